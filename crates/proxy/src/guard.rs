//! Asks the circuit about each request, and tells it how the call has ended.
//!
//! | the call | counts as |
//! | --- | --- |
//! | has a whole response, or its caller leaves during the body | [`OwnedPermit::responded`] says |
//! | has no response, or a cut one | a failure |
//! | ends without a status, by a mistake of its caller or by the stop of the proxy | ignored |

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brama_client::{
    CallError, CallOutcome, Circuit, Classified, Error, Failure, HttpStatus, OwnedPermit, Policy,
};
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use tokio::time::{Instant, timeout};

use crate::limits::{MAX_ERROR_BYTES, URGENT_OUTCOME};
use crate::message::{error_codes, responses};
use crate::metrics::Metrics;
use crate::problem::{Kind, Problem};
use crate::settings::StartError;

/// The wait for the answer to a registration. The client then repeats it in the background.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) circuit: Circuit,
    timeout: Duration,
    metrics: Arc<Metrics>,
}

/// An admitted request. Dropping it reports what is known: the status, or else nothing.
#[derive(Debug)]
pub(crate) struct Call {
    /// `None` once the outcome is reported.
    permit: Option<OwnedPermit>,
    metrics: Arc<Metrics>,
    known: Known,
    /// When to drop the call although its response goes on, because the fleet needs its outcome.
    pub(crate) due_at: Option<Instant>,
}

#[derive(Debug)]
enum Known {
    Nothing,
    Success,
    /// A status from 400 on, with the start of its body.
    Error(Box<(StatusCode, HeaderMap, Vec<u8>)>),
    Failure(Box<Failure>),
    /// The text of a library's error, which can name hosts and certificates.
    NoConnection(String),
}

impl Guard {
    /// Registers the circuit. That need not succeed, so the proxy also starts without the cluster.
    pub(crate) async fn start(
        circuit: Circuit,
        timeout: Duration,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StartError> {
        let guard = Self {
            circuit,
            timeout,
            metrics,
        };
        guard.register().await.map_err(StartError::Circuit)?;
        Ok(guard)
    }

    async fn register(&self) -> Result<(), Box<Error>> {
        match timeout(
            REGISTER_TIMEOUT,
            self.circuit.keep_policy().register(Policy::new().adaptive(true)),
        )
        .await
        {
            Ok(Err(error @ Error::InvalidArgument { .. })) if self.circuit.name().validate().is_err() => {
                return Err(error.into());
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot register the circuit"),
            Ok(Ok(_)) | Err(_) => {}
        }
        Ok(())
    }

    /// Admits a request, or returns its rejection.
    pub(crate) async fn admit(&self) -> Result<Call, Box<Response<Bytes>>> {
        let permit = match self.circuit.try_acquire_owned_within(self.timeout).await {
            Ok(permit) => Some(permit),
            Err(rejected @ CallError::Rejected { cause, .. }) => {
                self.metrics.count_call(CallOutcome::Rejected);
                return Err(responses::rejection(cause, &rejected).into());
            }
            // The name is valid, and the client has room for its only circuit.
            Err(_) => None,
        };
        self.metrics.running_calls.fetch_add(1, Relaxed);
        Ok(Call {
            permit,
            metrics: self.metrics.clone(),
            known: Known::Nothing,
            due_at: None,
        })
    }
}

impl Call {
    /// The head of the response has arrived. The time of the body is no latency.
    pub(crate) fn on_head(&mut self, status: StatusCode, headers: &HeaderMap) {
        let is_error = status.as_u16() >= 400;
        self.known = match is_error {
            true => Known::Error(Box::new((status, headers.clone(), Vec::new()))),
            false => Known::Success,
        };
        if let Some(permit) = &mut self.permit {
            permit.stop_timing();
            self.due_at = (is_error || permit.is_probe()).then(|| Instant::now() + URGENT_OUTCOME);
        }
    }

    /// Keeps a copy of the start of an error's body.
    pub(crate) fn on_data(&mut self, data: &[u8]) {
        if let Known::Error(error) = &mut self.known {
            let start = &mut error.2;
            start.extend_from_slice(&data[..data.len().min(MAX_ERROR_BYTES - start.len())]);
        }
    }

    /// The call has no whole response. A failed status says more than the cut of its body.
    pub(crate) fn end_with(mut self, problem: &Problem) {
        let failure = Failure::new(problem.sentence.as_ref());
        let failure = match problem.kind {
            Kind::UpstreamTimeout => failure.class("timeout"),
            Kind::UpstreamFailed => failure,
            Kind::UpstreamUnreachable => return self.known = Known::NoConnection(failure.reason),
            _ => return,
        };
        let has_failed = match &self.known {
            Known::Error(error) => {
                HttpStatus::failure_of(error.0, &error.1, &error_codes::find(&error.2)).is_some()
            }
            Known::Failure(_) | Known::NoConnection(_) => true,
            Known::Nothing | Known::Success => false,
        };
        if !has_failed {
            self.known = Known::Failure(Box::new(failure));
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.metrics.running_calls.fetch_sub(1, Relaxed);
        let Some(permit) = self.permit.take() else { return };
        self.metrics
            .count_call(match std::mem::replace(&mut self.known, Known::Nothing) {
                Known::Nothing => {
                    permit.ignore();
                    CallOutcome::Ignored
                }
                Known::Success => {
                    permit.success();
                    CallOutcome::Success
                }
                Known::Error(error) => permit.responded(error.0, &error.1, &error_codes::find(&error.2)),
                Known::Failure(failure) => {
                    permit.failed(*failure);
                    CallOutcome::Failure
                }
                Known::NoConnection(text) => {
                    permit.complete(Classified::Failure(text));
                    CallOutcome::Failure
                }
            });
    }
}
