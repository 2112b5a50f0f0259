//! Sessions: batches of outcomes that count exactly once.
//!
//! A session has one batch in flight, and the cluster remembers its last sequence number and reply.
//! If a response is lost, the client sends the same batch again under the same number, through any
//! node. The cluster counts it once, and returns the first reply.
//!
//! This has three limits. The cluster forgets a session after 10 idle minutes, so a batch without a
//! response for about that long has an unknown outcome; the caller gets an error. A batch is lost
//! if the process ends before it is sent. And while the cluster's table of sessions is full, the
//! batches of a new session count at least once; the client logs a warning.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use brama_core::command::reply::{BatchReply, ItemReply};
use brama_core::limits::SESSION_IDLE_MS;
use brama_proto::reason::ErrorReason;
use brama_proto::rpc::Rpc as _;
use brama_proto::v1;
use tokio::time::Instant;

use crate::base::random;
use crate::base::wire::from_proto;
use crate::session::cache::client_state::SessionIds;
use crate::session::item::{Item, merge};
use crate::transport::pool::Pool;
use crate::transport::{fleet, retry};
use crate::types::error::Error;

/// How long a batch that may have been applied is sent again. If the cluster has forgotten the
/// session, the first batch of a session would start it again and count twice. Two minutes are left
/// for the last attempt, which can take one.
const RETRY_FOR: Duration = Duration::from_millis(SESSION_IDLE_MS - 120_000);

/// Why a batch was not acknowledged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    /// No response until the deadline. The session keeps the batch. The next
    /// [`report`](Reporter::report) or [`flush`](Reporter::flush) sends it again first, and it
    /// counts exactly once.
    #[error("the batch is not acknowledged yet; the next `report` or `flush` sends it again")]
    Pending(#[source] Error),
    /// The cluster refused the batch. It was not applied, and the session does not keep it.
    #[error("the batch was refused")]
    Refused(#[source] Error),
    /// The batch was sent, but the cluster may have forgotten the session since. So the client
    /// cannot find out whether the batch was applied. It does not keep the batch, and has started a
    /// new session.
    #[error("it is unknown whether the batch was applied")]
    OutcomeUnknown(#[source] Error),
    /// The *previous* batch is still pending, or has just failed. The items of this call were not
    /// accepted.
    #[error("the previous batch is not acknowledged, so this one was not accepted")]
    NotTaken {
        /// The items of this call.
        items: Vec<Item>,
        /// The error of the previous batch.
        #[source]
        earlier: Box<ReportError>,
    },
}

/// A session: batches of outcomes that count exactly once.
/// [`Client::session`](crate::Client::session) creates it.
///
/// If the future of a call is dropped, its batch stays pending, as after the deadline.
#[derive(Debug)]
pub struct Reporter {
    pub(super) pool: Arc<Pool>,
    timeout: Duration,
    id: u128,
    ids: Arc<SessionIds>,
    /// The number of the pending batch, or of the next one.
    sequence: u64,
    pending: Option<Pending>,
    /// The cluster that acknowledged the last batch. Empty: none has.
    pub(super) cluster_id: String,
    /// Whether the last response was `PERMISSION_DENIED`. [`Error::Denied`] also stands for unknown
    /// tokens.
    pub(super) lacked_rights: AtomicBool,
    /// Set for the reports of cached circuits, which use `Fleet.Sync`.
    pub(super) client: Option<v1::ClientInfo>,
}

#[derive(Debug)]
struct Pending {
    items: Vec<v1::ReportItem>,
    /// For each item of the caller, the index in `items` that it was merged into.
    merged_into: Vec<usize>,
    first_sent: Instant,
    may_be_applied: bool,
    can_wait: bool,
    circuits: Vec<v1::WantedCircuit>,
}

#[derive(Debug, Default)]
pub(crate) struct Acknowledgement {
    revision: u64,
    /// Only `Fleet.Sync` refuses single items.
    pub(crate) items: Vec<Result<ItemReply, v1::ReportError>>,
    /// The response of the node, which has the views and the pace.
    pub(crate) response: v1::SyncResponse,
}

impl Acknowledgement {
    fn into_reply(self) -> BatchReply {
        BatchReply {
            revision: self.revision,
            items: self.items.into_iter().flatten().collect(),
        }
    }
}

impl Reporter {
    /// `ids`: gets the ids of the sessions.
    pub(crate) fn new(pool: Arc<Pool>, timeout: Duration, ids: Arc<SessionIds>) -> Self {
        let mut reporter = Self {
            pool,
            timeout,
            id: 0,
            ids,
            sequence: 1,
            pending: None,
            cluster_id: String::new(),
            lacked_rights: AtomicBool::new(false),
            client: None,
        };
        reporter.start_session();
        reporter
    }

    /// Sends outcomes, and waits for the acknowledgement until the client's timeout.
    ///
    /// Items of one circuit are merged where that does not change their effect. At most 1,000 items
    /// may remain. The reply has one entry for each given item, in the same order: the state of the
    /// circuit after the merged item.
    ///
    /// # Errors
    /// [`ReportError`]. Only with [`Pending`](ReportError::Pending) the session keeps the items.
    pub async fn report(&mut self, items: Vec<Item>) -> Result<BatchReply, ReportError> {
        self.send(items, false, Vec::new())
            .await
            .map(Acknowledgement::into_reply)
    }

    /// As [`Reporter::report`]. `can_wait`: the node may delay the batch for a moment.
    /// `circuits`: those whose views the response has if they have changed.
    pub(crate) async fn send(
        &mut self,
        items: Vec<Item>,
        can_wait: bool,
        circuits: Vec<v1::WantedCircuit>,
    ) -> Result<Acknowledgement, ReportError> {
        let reconnect_at = self.pool.reconnect_at.lock().take_if(|_| can_wait);
        if let Some(at) = reconnect_at {
            tokio::time::sleep_until(at).await;
        }
        if let Err(earlier) = self.flush().await {
            return Err(ReportError::NotTaken {
                items,
                earlier: Box::new(earlier),
            });
        }
        for item in &items {
            item.check()
                .map_err(|refusal| ReportError::Refused(refusal.into()))?;
        }
        let (merged, merged_into) = merge(items);
        let items = merged.iter().map(Into::into).collect();
        self.pending = Some(Pending {
            items,
            merged_into,
            first_sent: Instant::now(),
            may_be_applied: false,
            can_wait,
            circuits,
        });
        self.send_pending().await
    }

    /// Sends the pending batch again. Returns `None` if no batch is pending.
    ///
    /// # Errors
    /// As [`Reporter::report`].
    pub async fn flush(&mut self) -> Result<Option<BatchReply>, ReportError> {
        match self.pending {
            Some(_) => Ok(Some(self.send_pending().await?.into_reply())),
            None => Ok(None),
        }
    }

    /// Whether a batch is not acknowledged yet.
    pub fn has_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(crate) async fn send_pending(&mut self) -> Result<Acknowledgement, ReportError> {
        // The reports of cached circuits are retried without an end, so a deadline only cuts an
        // attempt.
        let extra_time = self
            .client
            .as_ref()
            .map_or(Duration::ZERO, |_| self.pool.extra_time());
        let deadline = Instant::now() + self.timeout + extra_time;
        loop {
            let session = v1::Session {
                id: self.id.to_be_bytes().to_vec(),
                sequence: self.sequence,
            };
            let Some(pending) = &mut self.pending else {
                return Ok(Acknowledgement::default());
            };
            let before = pending.may_be_applied;
            if before && pending.first_sent.elapsed() > RETRY_FOR {
                let message =
                    format!("no response for {RETRY_FOR:?}; the cluster may have forgotten the session");
                return Err(self.give_up(Error::SessionExpired { message }));
            }
            if !before {
                pending.first_sent = Instant::now();
            }
            // If this future is dropped from here on, the batch may have been sent.
            pending.may_be_applied = true;
            let request = v1::SyncRequest {
                client: self.client.clone(),
                session: Some(session),
                items: pending.items.clone(),
                can_wait: pending.can_wait,
                circuits: pending.circuits.clone(),
                with_status: true,
                ..Default::default()
            };
            let lacked_rights = &self.lacked_rights;
            let response = retry::call(
                &self.pool,
                request.idempotency(),
                deadline,
                request,
                |channel, request| async move {
                    let response = fleet::report(channel, request).await;
                    let code = response.as_ref().err().map(tonic::Status::code);
                    lacked_rights.store(code == Some(tonic::Code::PermissionDenied), Relaxed);
                    response
                },
            )
            .await;
            let failed = match response {
                Ok(response) => return self.acknowledged(response),
                Err(failed) => failed,
            };
            pending.may_be_applied = before || failed.may_be_applied;
            if matches!(failed.error, Error::OutcomeUnknown { .. }) {
                // Many views can take longer than a short timeout. The outcomes matter more.
                pending.circuits.clear();
            }
            match failed.error {
                error if is_temporary(&error) => return Err(ReportError::Pending(error)),
                error if pending.may_be_applied => return Err(self.give_up(error)),
                // The session was idle for too long. The batch was not applied, so a new session
                // can send it.
                Error::SessionExpired { .. } if self.sequence > 1 => self.start_session(),
                error => {
                    self.pending = None;
                    return Err(ReportError::Refused(error));
                }
            }
        }
    }

    fn acknowledged(&mut self, response: v1::SyncResponse) -> Result<Acknowledgement, ReportError> {
        self.sequence += 1;
        if let Some(warning) = &response.warning {
            self.pool.log_warning(warning);
        }
        let header = response.header.clone().unwrap_or_default();
        self.cluster_id = header.cluster_id;
        let merged_into = self.pending.take().map_or_default(|pending| pending.merged_into);
        let items = merged_into
            .into_iter()
            .map(|index| match response.results.get(index) {
                Some(v1::SyncItemResult {
                    applied: Some(item), ..
                }) => from_proto::item_reply(*item).map(Ok),
                Some(v1::SyncItemResult {
                    error: Some(error), ..
                }) => Ok(Err(error.clone())),
                _ => Err(Error::protocol("the reply has too few items")),
            });
        Ok(Acknowledgement {
            revision: header.revision,
            items: items
                .collect::<Result<_, _>>()
                .map_err(ReportError::OutcomeUnknown)?,
            response,
        })
    }

    fn give_up(&mut self, error: Error) -> ReportError {
        self.pending = None;
        self.start_session();
        ReportError::OutcomeUnknown(error)
    }

    /// Starts a new session, so that a late copy of an old batch cannot take the number of a new
    /// one.
    fn start_session(&mut self) {
        self.id = random::random();
        self.ids.begin(self.id);
        self.sequence = 1;
    }
}

fn is_temporary(error: &Error) -> bool {
    match error {
        Error::LimitReached { limit, .. } => *limit == ErrorReason::TooManySessions.as_str_name(),
        _ => error.is_temporary(),
    }
}
