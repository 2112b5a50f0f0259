//! Serves the retained settings and other remains of circuits that the cleanup has removed.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use tokio::time::Instant;
use tonic::{Code, Status};

use brama_core::command::SetMode;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, Command, Machine, Refusal, Reply};
use brama_proto::{convert, v1};

use super::{pagination, read_frozen};
use crate::api::Api;
use crate::{access, errors};

/// The removed circuits that a bulk command brings back at the same time.
const PARALLEL_RESTORATIONS: usize = 32;
/// The settings on a page. With the most metadata, they stay below the limit of a message.
const PAGE_SIZE: usize = 200;

impl Api {
    /// Applies `SetMode` or `Open`. If the cleanup has removed the circuit while a connected client
    /// watches it, the circuit is registered again first.
    pub(super) async fn apply_to_watched(
        &self,
        command: Result<Command, Refusal>,
        deadline: Instant,
    ) -> Result<(Reply, u64), Status> {
        let command = command.map_err(errors::refusal)?;
        let result = self.apply(Ok(command.clone()), deadline).await;
        let (name, caller) = match &command {
            Command::SetMode(set) => (&set.name, &set.caller),
            Command::Open { name, caller, .. } => (name, caller),
            _ => return result,
        };
        let is_missing = result
            .as_ref()
            .is_err_and(|status| status.code() == Code::NotFound);
        if !is_missing {
            return result;
        }
        self.prepare_read(None, deadline).await?;
        let (selector, now) = (only(name), self.replica.now());
        let register = (self.replica).read(|machine| machine.restoration(name, &selector, caller, now));
        let Some(register) = register else {
            return result;
        };
        let question = v1::NodeClientsRequest {
            name: Some(name.into()),
            ..Default::default()
        };
        let (known, _) = self.ask_all_nodes(question, deadline).await?;
        if !known.clients.iter().any(|client| client.watching) {
            return result;
        }
        self.apply(Ok(Command::Register(Box::new(register))), deadline)
            .await?;
        self.apply(Ok(command), deadline).await
    }

    /// The removed circuits that a bulk command must bring back, because it changes what clients
    /// obey and a connected client watches them.
    pub(super) async fn watched_removed(
        &self,
        bulk: &Bulk,
        deadline: Instant,
    ) -> Result<BTreeSet<CircuitName>, Status> {
        // The dashboard sends a command for each circuit. These must not wait for a silent node.
        let name = bulk.selector.only_name();
        let may_match = |machine: &Machine| {
            machine.has_removed_circuits() && name.is_none_or(|name| machine.circuit_id(&name).is_none())
        };
        if !decides_calls(&bulk.action) || !self.replica.read(may_match) {
            return Ok(BTreeSet::new());
        }
        let question = v1::NodeClientsRequest {
            removed: Some((&bulk.selector).into()),
            ..Default::default()
        };
        let (known, _) = self.ask_all_nodes(question, deadline).await?;
        let names = known
            .uses
            .iter()
            .map(|used| convert::circuit_name(used.name.as_ref()));
        Ok(names.flatten().collect())
    }

    /// Registers these circuits again, and applies the action of a bulk command to each. Returns
    /// their number. One for which the cluster has no room is skipped.
    pub(super) async fn restore_watched(
        &self,
        bulk: &Bulk,
        names: BTreeSet<CircuitName>,
        deadline: Instant,
    ) -> Result<v1::RemovedCircuits, Status> {
        let restorations = names
            .into_iter()
            .map(async |name| (self.restore(bulk, &name, deadline).await, name));
        let mut results =
            futures::stream::iter(restorations.collect::<Vec<_>>()).buffered(PARALLEL_RESTORATIONS);
        let mut removed = v1::RemovedCircuits::default();
        while let Some((result, name)) = results.next().await {
            match result {
                Ok(()) => removed.restored += 1,
                Err(status) if status.code() != Code::ResourceExhausted => return Err(status),
                // `Api::add_skipped` counts the kept names.
                Err(_) if self.replica.read(|machine| machine.kept(&name).is_some()) => {}
                Err(_) => {
                    removed.skipped += 1;
                    removed.skipped_example = Some((&name).into());
                }
            }
        }
        Ok(removed)
    }

    async fn restore(&self, bulk: &Bulk, name: &CircuitName, deadline: Instant) -> Result<(), Status> {
        let (reason, caller, now) = (bulk.reason.clone(), bulk.caller.clone(), self.replica.now());
        // Its client can have registered it meanwhile.
        let register = (self.replica).read(|machine| machine.restoration(name, &only(name), &caller, now));
        if let Some(register) = register {
            self.apply(Ok(Command::Register(Box::new(register))), deadline)
                .await?;
        }
        let name = name.clone();
        let command = match bulk.action {
            BulkAction::Open { expiry } => Command::Open {
                name,
                expiry,
                reason,
                caller,
            },
            BulkAction::SetMode { mode, duration_ms } => Command::SetMode(Box::new(SetMode {
                name,
                mode,
                duration_ms,
                reason,
                caller,
            })),
            _ => return Ok(()),
        };
        self.apply(Ok(command), deadline).await.map(drop)
    }

    /// Counts the names with kept settings that a bulk command leaves out, although it would change
    /// their circuits. `except`: those that it will restore.
    pub(super) async fn add_skipped(
        &self,
        bulk: &Bulk,
        except: BTreeSet<CircuitName>,
        removed: &mut v1::RemovedCircuits,
    ) -> Result<(), Status> {
        let (level, (kept, _)) = (self.replica).read(|machine| (machine.feature_level(), machine.kept_use()));
        let skips_settings = bulk.action.changes_settings() && !level.changes_kept_settings();
        if kept == 0 || !(decides_calls(&bulk.action) || skips_settings) {
            return Ok(());
        }
        let (selector, now) = (bulk.selector.clone(), self.replica.now());
        let count = move |machine: &Machine| {
            let (all, first) = machine.count_kept(&selector, now);
            let restored = except.iter().filter(|name| machine.kept(name).is_some()).count();
            let example = first.filter(|name| !except.contains(name));
            (
                all.saturating_sub(restored as u64),
                example.map(v1::CircuitName::from),
            )
        };
        let (skipped, example) = read_frozen(self.replica.read(Machine::freeze), count).await?;
        removed.skipped += skipped;
        removed.skipped_example = example.or(removed.skipped_example.take());
        Ok(())
    }

    /// A page of the kept settings that the caller may see.
    pub(super) async fn kept_page(
        &self,
        message: v1::ListKeptRequest,
        deadline: Instant,
    ) -> Result<v1::ListKeptResponse, Status> {
        let (after, rights) = (
            pagination::decode_token(&message.page_token)?,
            access::limited_rights(),
        );
        self.prepare_read(message.consistency, deadline).await?;
        let list = move |machine: &Machine| {
            let is_listed = |name: &CircuitName| {
                let scope = name.scope.as_deref();
                rights.as_ref().is_none_or(|rights| rights.include_scope(scope))
                    && message
                        .scope
                        .as_deref()
                        .is_none_or(|wanted| wanted == scope.unwrap_or_default())
            };
            let found = machine
                .kept_settings(after.as_ref())
                .filter(|(name, _)| is_listed(name));
            let page = found
                .take(PAGE_SIZE + 1)
                .map(|(name, kept)| convert::kept_settings(name, kept));
            (page.collect::<Vec<_>>(), machine.revision())
        };
        let (mut circuits, revision) = read_frozen(self.replica.read(Machine::freeze), list).await?;
        let has_more = circuits.len() > PAGE_SIZE && circuits.pop().is_some();
        let last = circuits.last().and_then(|last| last.name.as_ref());
        Ok(v1::ListKeptResponse {
            header: self.header(revision),
            next_page_token: last
                .filter(|_| has_more)
                .map(pagination::encode_token)
                .unwrap_or_default(),
            circuits,
        })
    }
}

/// Whether the action changes what the clients of a new circuit would obey.
fn decides_calls(action: &BulkAction) -> bool {
    match action {
        BulkAction::Open { .. } => true,
        BulkAction::SetMode { mode, .. } => *mode != Mode::Normal,
        _ => false,
    }
}

/// A selector of one name.
fn only(name: &CircuitName) -> Selector {
    Selector {
        scope: Some(Pattern::exact(name.scope.as_deref().unwrap_or_default())),
        identifier: Some(Pattern::exact(&name.identifier)),
        ..Selector::default()
    }
}
