//! Retries of a request on several nodes.
//!
//! | an attempt ended with | an idempotent request | any other request |
//! | --- | --- | --- |
//! | no connection, no node, or a reason that says *not applied* | next node | next node |
//! | a refused token, if the token file has changed | next node | next node |
//! | a broken connection, a timeout, `OUTCOME_UNKNOWN` | next node | [`Error::OutcomeUnknown`] |
//! | a reset stream, a proxy's 502, 503 or 504 | next node | [`Error::OutcomeUnknown`] |
//! | any other error | that error | that error |
//!
//! [`brama_proto::reason`] lists the reasons. The next node is tried at once. After each round over
//! all nodes there is a pause. Pauses grow and have jitter, so that clients that lost a node
//! together do not return together. All attempts together end at the caller's deadline.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use brama_proto::rpc::Idempotency;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::attempt_error::{AttemptError, Unavailable};
use super::pool::Pool;
use super::tls::Channel;
use crate::types::error::Error;

/// The longest attempt of a request that can be retried: a node that hangs must not use up the
/// deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The first and the longest pause between rounds over all nodes.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The node's deadline is this much earlier than the client's, so that its error arrives. It says
/// more than a timeout of the client.
const DEADLINE_MARGIN: Duration = Duration::from_millis(50);

/// The error of a request after all attempts.
#[derive(Debug)]
pub(crate) struct RequestError {
    pub(crate) error: Error,
    /// Whether any attempt may have been applied, also if the last one was not.
    pub(crate) may_be_applied: bool,
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        error.error
    }
}

/// Sends `request` until a node responds, or until `deadline`.
pub(crate) async fn call<M, R, Fut>(
    pool: &Pool,
    idempotency: Idempotency,
    deadline: Instant,
    request: M,
    send: impl Fn(Channel, Request<M>) -> Fut,
) -> Result<R, RequestError>
where
    M: Clone,
    Fut: Future<Output = Result<Response<R>, Status>>,
{
    pool.check_cluster().map_err(|error| RequestError {
        error,
        may_be_applied: false,
    })?;
    let started = Instant::now();
    let mut pauses = pauses();
    let mut node = pool.preferred();
    let mut tried = 0_usize;
    let mut may_be_applied = false;
    let mut earlier = None;
    let error = loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let timeout = if idempotency.is_repeatable() {
            left.min(ATTEMPT_TIMEOUT + pool.extra_time())
        } else {
            left
        };
        let result = attempt(pool, &mut node, timeout, request.clone(), &send).await;
        // That a short deadline has passed says nothing against a busy node. If all its clients
        // left it, they would overload the next one.
        let stays = pool.is_node_busy()
            && left < ATTEMPT_TIMEOUT + pool.extra_time()
            && deadline.saturating_duration_since(Instant::now()) <= 4 * DEADLINE_MARGIN;
        let last = match result {
            Ok(response) => return Ok(response),
            Err(AttemptError::Final(error)) => break error,
            Err(AttemptError::Unknown(message)) => {
                may_be_applied = idempotency != Idempotency::ReadOnly;
                if !stays {
                    pool.drop_connection(node);
                }
                let message = format!("{}: {message}", pool.address(node));
                if !idempotency.is_repeatable() {
                    pool.advance(node);
                    let waited = started.elapsed();
                    break Error::OutcomeUnknown { waited, message };
                }
                LastError::Unknown(message)
            }
            Err(AttemptError::NotApplied(unavailable)) => LastError::NotApplied(unavailable),
        };
        tried += 1;
        // The watch leaves a node that has no leader for long.
        let waits = pool.is_node_busy() && matches!(last, LastError::NotApplied(Unavailable::NoLeader(_)));
        if !stays && !waits {
            node = pool.advance(node);
        }
        let pause = if stays || waits {
            MAX_PAUSE
        } else if tried.is_multiple_of(pool.len()) {
            pauses.next().unwrap_or(MAX_PAUSE)
        } else {
            Duration::ZERO
        };
        // An attempt just before the deadline could only replace the error by a timeout.
        if Instant::now() + pause + pause.min(DEADLINE_MARGIN) >= deadline {
            let was_cut_short = Instant::now() >= deadline
                && matches!(last, LastError::NotApplied(Unavailable::NotConnected(_)));
            let last = earlier.filter(|_| was_cut_short).unwrap_or(last);
            let error = last.into_error(pool.len().min(tried), started.elapsed(), may_be_applied);
            break pool.explain(error);
        }
        earlier = Some(last);
        tokio::time::sleep(pause).await;
    };
    Err(RequestError {
        error,
        may_be_applied,
    })
}

/// Pauses between rounds. They grow, have jitter, and never end.
pub(crate) fn pauses() -> impl Iterator<Item = Duration> + Send + Unpin {
    ExponentialBuilder::default()
        .with_min_delay(MIN_PAUSE)
        .with_max_delay(MAX_PAUSE)
        .with_jitter()
        .without_max_times()
        .build()
}

async fn attempt<M, R, Fut>(
    pool: &Pool,
    node: &mut usize,
    timeout: Duration,
    request: M,
    send: impl Fn(Channel, Request<M>) -> Fut,
) -> Result<R, AttemptError>
where
    Fut: Future<Output = Result<Response<R>, Status>>,
{
    let until = Instant::now() + timeout;
    let channel = match tokio::time::timeout_at(until, pool.moving_channel(node)).await {
        Ok(Ok(channel)) => channel,
        Ok(Err(message)) => return Err(not_connected(&message)),
        Err(_) => return Err(not_connected("connect timeout")),
    };
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(not_connected("no time left to send"));
    }
    let mut request = Request::new(request);
    request.set_timeout(if left > 4 * DEADLINE_MARGIN {
        left - DEADLINE_MARGIN
    } else {
        left
    });
    let token = channel.token().cloned();
    match tokio::time::timeout_at(until, send(channel, request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => {
            let error = pool.check_token(status.into(), token.as_ref()).await;
            if let AttemptError::NotApplied(Unavailable::NotConnected(_) | Unavailable::NotANode(_)) = error {
                // The next attempt makes a new connection, and finds out where it leads.
                pool.drop_connection(*node);
            }
            Err(error)
        }
        Err(_) => Err(AttemptError::Unknown(format!("no response within {timeout:?}"))),
    }
}

pub(crate) fn not_connected(message: &str) -> AttemptError {
    AttemptError::NotApplied(Unavailable::NotConnected(message.to_owned()))
}

enum LastError {
    NotApplied(Unavailable),
    Unknown(String),
}

impl LastError {
    fn into_error(self, endpoints: usize, waited: Duration, may_be_applied: bool) -> Error {
        match self {
            Self::Unknown(message) if may_be_applied => Error::OutcomeUnknown { waited, message },
            Self::Unknown(message) => Unavailable::NotConnected(message).into_error(endpoints, waited),
            // The last attempt was not applied, but an earlier one may have been.
            Self::NotApplied(unavailable) if may_be_applied => Error::OutcomeUnknown {
                waited,
                message: unavailable.into_error(endpoints, waited).to_string(),
            },
            Self::NotApplied(unavailable) => unavailable.into_error(endpoints, waited),
        }
    }
}
