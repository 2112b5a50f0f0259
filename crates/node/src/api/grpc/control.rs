//! The service `brama.v1.Control`.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

use brama_core::command::bulk::{Bulk, BulkStatus, KeptCounts};
use brama_core::command::reply::Reply;
use brama_core::layers::profile::Profile;
use brama_core::layers::{Settings, Target};
use brama_core::{Command, Machine, Refusal};
use brama_proto::reason::ErrorReason;
use brama_proto::v1::control_server::Control;
use brama_proto::{convert, v1};
use v1::consistency::Level;

use super::{RpcResult, open, pagination, read_frozen};
use crate::api::{Api, unexpected};
use crate::{access, errors};

/// How long a response waits until this node has the profile about which it may warn.
const WAIT_FOR_WARNINGS: Duration = Duration::from_millis(200);

#[tonic::async_trait]
impl Control for Api {
    async fn set_mode(&self, request: Request<v1::SetModeRequest>) -> RpcResult<v1::SetModeResponse> {
        let (message, deadline) = open(request)?;
        match self
            .apply_to_watched(convert::set_mode(message), deadline)
            .await?
        {
            (Reply::Changed { circuit }, revision) => Ok(Response::new(v1::SetModeResponse {
                header: self.header(revision),
                circuit: Some(self.described(&circuit)),
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn bulk(&self, request: Request<v1::BulkRequest>) -> RpcResult<v1::BulkResponse> {
        let (message, deadline) = open(request)?;
        let bulk = convert::bulk(message, rand::random()).map_err(errors::refusal)?;
        let mut command = Command::Bulk(Box::new(bulk.clone()));
        access::authorize(&mut command)?;
        command.check_values().map_err(errors::refusal)?;
        // The registered circuits do not wait for the answers of the other nodes.
        let (result, watched) = tokio::join!(
            self.run_bulk(&bulk, deadline),
            self.watched_removed(&bulk, deadline)
        );
        let (status, revision) = result?;
        let unfinished = |error: Status| {
            let problem = format!(
                "has changed the registered circuits, but perhaps not the removed ones ({}): send it again with this command_id",
                error.message()
            );
            unknown_result(status.id, &problem)
        };
        let watched = watched.map_err(unfinished)?;
        let restored = self.restore_watched(&bulk, watched, deadline).await;
        let mut removed = restored.map_err(unfinished)?;
        let skipped = self.add_skipped(&bulk, BTreeSet::new(), &mut removed).await;
        skipped.map_err(unfinished)?;
        let revision = match removed.restored {
            0 => revision,
            _ => self.replica.read(Machine::revision).max(revision),
        };
        Ok(Response::new(v1::BulkResponse {
            header: self.header(revision),
            command_id: status.id.to_be_bytes().to_vec(),
            matched: status.matched,
            changed: status.changed,
            refused: status.refused,
            removed: Some(with_kept(removed, status.kept)),
        }))
    }

    async fn preview_bulk(
        &self,
        request: Request<v1::PreviewBulkRequest>,
    ) -> RpcResult<v1::PreviewBulkResponse> {
        let (message, deadline) = open(request)?;
        let limit = pagination::limit(message.page_size)?;
        let after = pagination::decode_token(&message.page_token)?;
        let refused = |refusal: Refusal| errors::refusal(refusal.within("command"));
        let command = message.command.unwrap_or_default();
        let bulk = convert::bulk(command, 0).map_err(refused)?;
        self.prepare_read(message.consistency, deadline).await?;
        let mut command = Command::Bulk(Box::new(bulk.clone()));
        access::authorize(&mut command)?;
        self.replica
            .read(|machine| machine.precheck(&command))
            .map_err(refused)?;
        let mut removed = v1::RemovedCircuits::default();
        if after.is_none() {
            let watched = self.watched_removed(&bulk, deadline).await?;
            removed.restored = watched.len() as u64;
            self.add_skipped(&bulk, watched, &mut removed).await?;
        }
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let frozen = self
            .replica
            .read(Machine::freeze)
            .for_selector(&bulk.selector, now);
        let preview = move |machine: &Machine| {
            let mut preview = machine.preview(&bulk, after.as_ref(), limit);
            let circuits = pagination::fill(
                preview
                    .circuits
                    .iter()
                    .map(|status| conditions.describe(status, machine, now)),
            );
            if circuits.len() < preview.circuits.len() {
                // The numbers must be those of this page.
                preview = machine.preview(&bulk, after.as_ref(), circuits.len());
            }
            (circuits, preview, machine.revision())
        };
        let (circuits, preview, revision) = read_frozen(frozen, preview).await?;
        let next = preview.next.as_ref().map(Into::into);
        Ok(Response::new(v1::PreviewBulkResponse {
            header: self.header(revision),
            circuits,
            matched: preview.matched,
            refused: preview.refused,
            removed: Some(with_kept(removed, preview.kept)),
            next_page_token: next.as_ref().map(pagination::encode_token).unwrap_or_default(),
        }))
    }

    async fn put_profile(
        &self,
        request: Request<v1::PutProfileRequest>,
    ) -> RpcResult<v1::PutProfileResponse> {
        let (message, deadline) = open(request)?;
        let command = convert::put_profile(message).map_err(errors::refusal)?;
        let (name, put) = match &command {
            Command::PutProfile(put) => (put.name.clone(), Settings::from(put.profile.clone())),
            _ => Default::default(),
        };
        match self.apply(Ok(command), deadline).await? {
            (Reply::ProfilePut { changed, revision }, applied) => {
                // A follower can get the reply before the entry. The change is made in any case.
                let wait = deadline.min(Instant::now() + WAIT_FOR_WARNINGS);
                let is_applied = self
                    .ensure_consistency(None, Level::AtLeast(applied), wait)
                    .await
                    .is_ok();
                let policy = self.replica.read(|machine| machine.profile_policy(&name));
                let policy = policy.filter(|_| is_applied);
                let is_cleared = |field| put.value(field).is_none();
                let hidden = self
                    .hidden_values(Target::Profile(name), put.policy.clone(), is_cleared)
                    .await;
                Ok(Response::new(v1::PutProfileResponse {
                    header: self.header(applied),
                    changed,
                    revision,
                    warnings: policy.map(|policy| policy.warnings()).unwrap_or_default(),
                    hidden,
                }))
            }
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn remove_profile(
        &self,
        request: Request<v1::RemoveProfileRequest>,
    ) -> RpcResult<v1::RemoveProfileResponse> {
        let (message, deadline) = open(request)?;
        match self.apply(Ok(convert::remove_profile(message)), deadline).await? {
            (Reply::ProfileRemoved { existed }, revision) => Ok(Response::new(v1::RemoveProfileResponse {
                header: self.header(revision),
                existed,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn set_limits(&self, request: Request<v1::SetLimitsRequest>) -> RpcResult<v1::SetLimitsResponse> {
        let (message, deadline) = open(request)?;
        match self.apply(Ok(convert::set_limits(message)), deadline).await? {
            (Reply::Done, revision) => Ok(Response::new(v1::SetLimitsResponse {
                header: self.header(revision),
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn list_profiles(
        &self,
        request: Request<v1::ListProfilesRequest>,
    ) -> RpcResult<v1::ListProfilesResponse> {
        let (message, deadline) = open(request)?;
        self.prepare_read(message.consistency, deadline).await?;
        let limited = access::limited_rights();
        let is_visible = |profile: &Profile| {
            limited
                .as_ref()
                .is_none_or(|rights| access::sees_profile(rights, profile))
        };
        let state = self.replica.read(Machine::freeze).reader();
        Ok(Response::new(v1::ListProfilesResponse {
            header: self.header(state.revision()),
            profiles: state
                .profiles()
                .iter()
                .filter(|profile| is_visible(&profile.profile))
                .map(|profile| convert::profile_with_layers(&state, profile))
                .collect(),
        }))
    }
}

impl Api {
    /// Applies a bulk command, and waits until it is done. See [`Api::bulk_result`].
    async fn run_bulk(&self, bulk: &Bulk, deadline: Instant) -> Result<(BulkStatus, u64), Status> {
        match self
            .apply(Ok(Command::Bulk(Box::new(bulk.clone()))), deadline)
            .await?
        {
            (Reply::Bulk(status), revision) if status.is_done => Ok((status, revision)),
            (Reply::Bulk(status), _) => self.bulk_result(status.id, deadline).await,
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    /// Waits until a bulk command is done on this node. Returns its result, and the revision of the
    /// state that contains it.
    async fn bulk_result(&self, id: u128, deadline: Instant) -> Result<(BulkStatus, u64), Status> {
        let mut applied = self.replica.applied();
        let mut is_known = false;
        loop {
            applied.borrow_and_update();
            let (status, revision) = self
                .replica
                .read(|machine| (machine.bulk_status(id), machine.revision()));
            match status {
                Some(status) if status.is_done => return Ok((status, revision)),
                Some(_) => is_known = true,
                // This node has not applied the command yet.
                None if !is_known => {}
                None => return Err(unknown_result(id, "is done, but its result is no longer kept")),
            }
            let is_applied = tokio::select! {
                () = self.end_streams.cancelled() => false,
                changed = timeout_at(deadline, applied.changed()) => matches!(changed, Ok(Ok(()))),
            };
            if !is_applied {
                let problem = "is not done yet: it goes on, and you can send it again with this \
                               command_id to wait for its result";
                return Err(unknown_result(id, problem));
            }
        }
    }
}

fn with_kept(mut removed: v1::RemovedCircuits, kept: KeptCounts) -> v1::RemovedCircuits {
    (removed.matched, removed.changed, removed.refused) = (kept.matched, kept.changed, kept.refused);
    removed
}

fn unknown_result(id: u128, problem: &str) -> Status {
    let text = format!("the bulk command {id:032x} {problem}");
    errors::plain(Code::DeadlineExceeded, ErrorReason::OutcomeUnknown, text)
}
