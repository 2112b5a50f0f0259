//! Serves what is left of the circuits that the cleanup has removed.

use tokio::time::Instant;
use tonic::{Code, Status};

use brama_core::command::Register;
use brama_core::{CircuitName, Command, Machine, Refusal, Reply};
use brama_proto::{convert, v1};
use v1::consistency::Level;

use super::{pagination, read_frozen};
use crate::api::Api;
use crate::{access, errors};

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
        if !is_missing || !self.is_watched_after_cleanup(name, deadline).await? {
            return result;
        }
        let register = Register {
            caller: caller.clone(),
            ..Register::placeholder(name.clone())
        };
        self.apply(Ok(Command::Register(Box::new(register))), deadline)
            .await?;
        self.apply(Ok(command), deadline).await
    }

    async fn is_watched_after_cleanup(&self, name: &CircuitName, deadline: Instant) -> Result<bool, Status> {
        self.ensure_consistency(None, Level::Linearizable(true), deadline)
            .await?;
        if !self.replica.read(|machine| machine.was_cleaned_up(name)) {
            return Ok(false);
        }
        let question = v1::NodeClientsRequest {
            name: Some(name.into()),
            ..Default::default()
        };
        let (known, _) = self.ask_all_nodes(question, deadline).await?;
        Ok(known.clients.iter().any(|client| client.watching))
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
        self.ensure_consistency(message.consistency, Level::Linearizable(true), deadline)
            .await?;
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
            let page = found.take(PAGE_SIZE + 1).map(|(name, kept)| v1::KeptSettings {
                name: Some(name.into()),
                configured: Some((&kept.hand).into()),
                registered: Some((&kept.registered).into()),
                metadata: convert::metadata_message(&kept.metadata),
                removed_at: Some(convert::timestamp(kept.removed_at)),
            });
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
