//! Bulk commands: one command for all circuits that a selector matches.

use std::sync::Arc;

use brama_core::command::bulk::BulkAction;
use brama_core::command::query::CircuitStatus;
use brama_core::selector::Selector;
use brama_proto::v1;

use crate::base::random;
use crate::base::wire::{from_proto, selection, to_proto};
use crate::client::Client;
use crate::types::error::Error;

/// Circuits on a page of a preview. Nodes do not send more.
const PREVIEW_SIZE: u32 = 1000;

/// A command for all circuits that a selector matches; see [`Client::bulk`].
///
/// ```
/// use brama_client::{Bulk, BulkAction, CircuitMode, Selector};
///
/// let shop = Selector { scope: Some("shop".into()), ..Selector::default() };
/// let maintenance = BulkAction::SetMode {
///     mode: CircuitMode::ForcedOpen,
///     duration_ms: Some(600_000),
/// };
/// let bulk = Bulk::new(shop, maintenance).because("maintenance until 10:30");
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a command does nothing until it is sent"]
pub struct Bulk {
    id: u128,
    selector: Selector,
    action: BulkAction,
    reason: Option<Arc<str>>,
}

impl Bulk {
    /// A command with a new random id. The cluster applies a command once, so the same one, or a
    /// clone, can be sent again.
    pub fn new(selector: Selector, action: BulkAction) -> Self {
        Self {
            id: random::random(),
            selector,
            action,
            reason: None,
        }
    }

    /// The reason, cut at 1 KiB. Events have it, and callers that an opened circuit rejects.
    pub fn because(mut self, reason: impl Into<Arc<str>>) -> Self {
        self.reason = Some(reason.into());
        self
    }
}

/// What a bulk command did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BulkResult {
    /// The circuits that the selector matched.
    pub matched: u64,
    /// The matched circuits that changed. The others were already as requested.
    pub changed: u64,
    /// The matched circuits that the action skipped: the new options do not fit the others of the
    /// circuit, or [`BulkAction::Unregister`] needs `force`.
    pub refused: u64,
}

/// A page of the circuits that a bulk command would change; see [`Client::preview`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Preview {
    /// The circuits that would change, as they are now. Sorted by scope and identifier.
    pub circuits: Vec<CircuitStatus>,
    /// The circuits that the selector matches, from those of the previous page up to those of this
    /// one.
    pub matched: u64,
    /// The matched circuits that the action would skip: see [`BulkResult::refused`].
    pub refused: u64,
    /// The page for the next call of [`Client::preview`]. `None`: this is the last page.
    pub next: Option<String>,
}

impl Client {
    /// Changes all circuits that the selector of the command matches, and waits until that is done.
    /// Circuits that are registered later are left out. [`Client::preview`] shows what would
    /// change.
    ///
    /// The cluster changes the circuits in steps, so that reports are not delayed.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::LimitReached`] if too many commands are in progress, or
    /// the cluster did not respond. After [`Error::OutcomeUnknown`] the command may still go on:
    /// send the same [`Bulk`] again to wait for its result.
    pub async fn bulk(&self, command: &Bulk) -> Result<BulkResult, Error> {
        let request = self.bulk_request(command)?;
        let response = self.call(request).await?;
        Ok(BulkResult {
            matched: response.matched,
            changed: response.changed,
            refused: response.refused,
        })
    }

    /// The circuits that a bulk command would change now, at most 1,000 on a page. Changes nothing.
    /// `page`: [`Preview::next`] of the previous page, or `None` for the first one.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], or the cluster did not respond.
    pub async fn preview(&self, command: &Bulk, page: Option<&str>) -> Result<Preview, Error> {
        let request = v1::PreviewBulkRequest {
            command: Some(self.bulk_request(command)?),
            page_size: PREVIEW_SIZE,
            page_token: page.unwrap_or_default().to_owned(),
            consistency: None,
        };
        let response = self.call(request).await?;
        Ok(Preview {
            circuits: from_proto::circuits(response.circuits)?,
            matched: response.matched,
            refused: response.refused,
            next: Some(response.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    fn bulk_request(&self, command: &Bulk) -> Result<v1::BulkRequest, Error> {
        let (actor, origin) = self.caller();
        Ok(v1::BulkRequest {
            selector: Some(selection::to_proto(&command.selector)?),
            reason: command.reason.as_deref().map(str::to_owned),
            command_id: command.id.to_be_bytes().to_vec(),
            actor,
            origin,
            ..to_proto::bulk_action(&command.action)?
        })
    }
}
