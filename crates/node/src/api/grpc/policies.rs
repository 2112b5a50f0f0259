//! The service `brama.v1.Policies`. This file also finds the values of other layers that keep a
//! manual change from taking effect.

use std::collections::BTreeMap;

use tokio::time::Instant;
use tonic::{Request, Response, Status};

use brama_core::layers::effects::Effects;
use brama_core::layers::entries::{Action, Apply, EntryChange, ExportQuery};
use brama_core::layers::{Field, Hiding, Settings, Target};
use brama_core::limits::MAX_APPLIED;
use brama_core::policy::Policy;
use brama_core::selector::Pattern;
use brama_core::{Command, Machine, Name, Reply};
use brama_proto::v1::policies_server::Policies;
use brama_proto::{convert, v1};

use super::{RpcResult, deadline, open, pagination, read_frozen};
use crate::api::{Api, unexpected};
use crate::{access, errors};

/// What a request would do with the state of a revision.
struct Trial {
    apply: Apply,
    changes: Vec<EntryChange>,
    hidings: Vec<Hiding>,
    effects: Effects,
    revision: u64,
}

#[tonic::async_trait]
impl Policies for Api {
    async fn export(
        &self,
        request: Request<v1::ExportPoliciesRequest>,
    ) -> RpcResult<v1::ExportPoliciesResponse> {
        let (message, deadline) = open(request)?;
        let query = ExportQuery {
            owner: message.owner.map(Name::new),
            scope: message.scope.map(Name::new),
            scopes: own_scopes(),
            with_code: message.with_code,
            with_kept: message.with_kept,
            after: pagination::decode_token(&message.page_token)?,
            // One more than the page has, to know whether there is a next page.
            limit: MAX_APPLIED + 1,
        };
        self.prepare_read(message.consistency, deadline).await?;
        let export = move |machine: &Machine| {
            let mut entries = machine.export(&query);
            let circuits = entries
                .iter()
                .filter(|entry| matches!(entry.target, Target::Circuit(_)));
            let has_more = circuits.count() > MAX_APPLIED && entries.pop().is_some();
            let mut response = convert::exported(&entries);
            let last = response
                .circuits
                .last()
                .filter(|_| has_more)
                .and_then(|last| last.name.as_ref());
            response.next_page_token = last.map(pagination::encode_token).unwrap_or_default();
            (response, machine.revision())
        };
        let (mut response, revision) = read_frozen(self.replica.read(Machine::freeze), export).await?;
        response.header = self.header(revision);
        Ok(Response::new(response))
    }

    async fn list_kept(&self, request: Request<v1::ListKeptRequest>) -> RpcResult<v1::ListKeptResponse> {
        let (message, deadline) = open(request)?;
        self.kept_page(message, deadline).await.map(Response::new)
    }

    async fn diff(&self, request: Request<v1::DiffPoliciesRequest>) -> RpcResult<v1::ApplyPoliciesResponse> {
        let deadline = deadline(request.metadata());
        let trial = self.try_entries(request.into_inner().into(), deadline).await?;
        self.respond_with(trial).await
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyPoliciesRequest>,
    ) -> RpcResult<v1::ApplyPoliciesResponse> {
        let deadline = deadline(request.metadata());
        let mut trial = self.try_entries(request.into_inner(), deadline).await?;
        // Neither a refusal nor a repetition enters the log.
        if trial.changes.iter().any(|change| change.action != Action::Keep) {
            let command = Command::Apply(Box::new(trial.apply.clone()));
            (trial.changes, trial.revision) = match Api::apply(self, Ok(command), deadline).await? {
                (Reply::Applied(changes), revision) => (changes, revision),
                (reply, _) => return Err(unexpected(&reply)),
            };
        }
        self.respond_with(trial).await
    }
}

impl Api {
    /// Checks a request, and tries it on the newest state.
    async fn try_entries(
        &self,
        message: v1::ApplyPoliciesRequest,
        deadline: Instant,
    ) -> Result<Trial, Status> {
        let mut apply = convert::apply_command(message).map_err(errors::refusal)?;
        apply.scopes = own_scopes();
        let mut signed = Command::Apply(Box::new(apply.clone()));
        access::authorize(&mut signed)?;
        self.prepare_read(None, deadline).await?;
        let attempt = move |machine: &Machine| {
            machine.precheck(&signed)?;
            let (changes, hidings) = match &signed {
                Command::Apply(signed) => machine.try_entries(signed)?,
                _ => Default::default(),
            };
            Ok(Trial {
                effects: machine.effects(&apply, &changes),
                apply,
                changes,
                hidings,
                revision: machine.revision(),
            })
        };
        let trial = read_frozen(self.replica.read(Machine::freeze), attempt).await?;
        trial.map_err(errors::refusal)
    }

    /// The response has texts for up to 11,000 entries, so a thread for blocking work writes it.
    async fn respond_with(&self, trial: Trial) -> RpcResult<v1::ApplyPoliciesResponse> {
        let header = self.header(trial.revision);
        let written = tokio::task::spawn_blocking(move || v1::ApplyPoliciesResponse {
            header,
            effects: Some((&trial.effects).into()),
            ..convert::applied(&trial.apply, &trial.changes, &trial.hidings)
        });
        let response = written
            .await
            .map_err(|error| Status::internal(format!("cannot describe the changes: {error}")))?;
        Ok(Response::new(response))
    }

    /// What hides a change by hand that this node has applied. `set`: the options that it has set.
    pub(super) async fn hidden_values(
        &self,
        target: Target,
        set: Policy,
        is_cleared: impl Fn(Field) -> bool,
    ) -> Vec<v1::HiddenValue> {
        let mut hidden = self
            .replica
            .read(|machine| convert::kept_by_file(machine, &target, is_cleared));
        if !set.is_empty() && !matches!(target, Target::Circuit(_)) {
            let find = move |machine: &Machine| {
                let hidings = machine.hidings(&BTreeMap::from([(target, set.clone())]));
                let set = Settings::from(set);
                let hidden = hidings
                    .iter()
                    .filter_map(|hiding| convert::hidden_by_circuits(hiding, &set));
                hidden.collect::<Vec<_>>()
            };
            // The change is made, so the response must not be an error.
            let found = read_frozen(self.replica.read(Machine::freeze), find).await;
            hidden.extend(found.unwrap_or_default());
        }
        hidden
    }
}

/// The scopes of the caller. Empty: all.
fn own_scopes() -> Vec<Pattern> {
    access::limited_rights().map_or_default(|rights| rights.scopes)
}
