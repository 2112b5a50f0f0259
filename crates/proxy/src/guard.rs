//! Asks the circuit about each request, and tells it how the call has ended.
//!
//! | the call | counts as |
//! | --- | --- |
//! | has a whole response, or its caller leaves a flowing body | [`OwnedPermit::responded`] says |
//! | has no response, a cut one, or an [error event](crate::message::events) | a failure |
//! | loses its caller while it waits for the upstream | cancelled, which only the throttle counts |
//! | is a [redirect](redirects) that its caller follows | a part of the next call |
//! | ends in another way before the first byte of a good body | ignored |
//!
//! Many servers send good headers before they begin the work, so these alone do not count as an
//! answer. The body is a stream, and each piece or event is an [item](OwnedPermit::item).

mod redirects;
mod stream_pauses;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brama_client::{
    CallError, CallOutcome, Circuit, Classified, Error, Failure, HttpStatus, OwnedPermit, Policy,
    SheddingRejectionCause,
};
use http::{HeaderMap, StatusCode};
use tokio::time::{Instant, timeout};

use self::redirects::Redirects;
use self::stream_pauses::{Stream, StreamPauses};
use crate::error_log::ErrorLog;
use crate::limits::{CallSlot, MAX_ERROR_BYTES, URGENT_OUTCOME};
use crate::message::error_codes;
use crate::message::events::{Events, Seen};
use crate::message::responses::Rejection;
use crate::metrics::{Metrics, TOO_MANY_CALLS};
use crate::problem::{Kind, Problem};

/// The wait for the answer to a registration. The client then repeats it in the background.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) circuit: Circuit,
    timeout: Duration,
    stream_pauses: StreamPauses,
    redirects: Arc<Redirects>,
    metrics: Arc<Metrics>,
    log: ErrorLog,
}

/// An admitted request. Dropping it reports what is known: the status, or else nothing.
pub(crate) struct Call {
    pub(crate) guard: Arc<Guard>,
    /// `None` once the outcome is reported.
    permit: Option<OwnedPermit>,
    _slot: CallSlot,
    known: Known,
    /// When to [report](Call::report) a failed status, although its body goes on.
    pub(crate) due_at: Option<Instant>,
    /// Set for a probe whose next item may take minutes, so that the first one has to do.
    ends_at_first_item: bool,
    stream: Option<Stream>,
    /// Set while a good response has server-sent events, and none was an error.
    events: Option<Box<Events>>,
    /// Whether a byte of the response's body has come.
    pub(crate) has_data: bool,
    /// The start of the current silence, once that has lasted for the timeout.
    pub(crate) paused_since: Option<Instant>,
    /// Whether the body has gone on after such a silence.
    has_outlasted_pause: bool,
}

enum Known {
    Nothing,
    /// The caller has stopped waiting for the upstream.
    Cancelled,
    Success,
    /// A status from 400 on, with the start of its body.
    Error(Box<(StatusCode, HeaderMap, Vec<u8>)>),
    Failure(Box<Failure>),
    /// The text of a library's error, which can name hosts and certificates.
    NoConnection(String),
    Reported,
}

impl Guard {
    pub(crate) fn new(circuit: Circuit, timeout: Duration, metrics: Arc<Metrics>) -> Self {
        Self {
            circuit,
            timeout,
            stream_pauses: StreamPauses::default(),
            redirects: Arc::default(),
            metrics,
            log: ErrorLog::default(),
        }
    }

    /// Registers the circuit. That need not succeed, so the proxy also starts without the cluster.
    pub(crate) async fn register(&self) -> Result<(), Box<Error>> {
        let circuit = self.circuit.keep_policy();
        match timeout(REGISTER_TIMEOUT, circuit.register(Policy::new().adaptive(true))).await {
            Ok(Err(error @ Error::InvalidArgument { .. })) if self.circuit.name().validate().is_err() => {
                return Err(error.into());
            }
            Ok(Err(error)) => {
                let circuit = self.circuit.name().to_string();
                tracing::warn!(%error, circuit, "cannot register the circuit, so the proxy decides alone");
            }
            Ok(Ok(_)) | Err(_) => {}
        }
        Ok(())
    }

    /// Admits a request, or returns its rejection. `slot`: `None` at the cap on running calls.
    /// `target`: its path and query.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        slot: Option<CallSlot>,
        target: &[u8],
    ) -> Result<Call, Box<Rejection>> {
        let Some(slot) = slot else {
            return Err(self.reject(Rejection {
                circuit: self.circuit.name().clone(),
                cause: TOO_MANY_CALLS,
                shedding_cause: None,
                why: "the dependency has its limit of running calls in this proxy".to_owned(),
                retry_after_secs: Some(1),
                allows_fallback: false,
            }));
        };
        let admission = match self.redirects.follow(target) {
            Some(permit) => Ok(permit),
            None => self.circuit.try_acquire_owned_within(self.timeout).await,
        };
        let permit = match admission {
            Ok(permit) => Some(permit),
            Err(rejected @ CallError::Rejected { cause, .. }) => {
                let shedding_cause = rejected.shedding_cause();
                return Err(self.reject(Rejection {
                    circuit: self.circuit.name().clone(),
                    cause: cause.name(),
                    shedding_cause: shedding_cause.map(SheddingRejectionCause::name),
                    why: rejected.to_string(),
                    retry_after_secs: rejected.retry_after_secs(),
                    allows_fallback: shedding_cause != Some(SheddingRejectionCause::Yielding),
                }));
            }
            // The name is valid, and the client has room for far more circuits than a file has.
            Err(_) => None,
        };
        self.metrics.running_calls.fetch_add(1, Relaxed);
        Ok(Call {
            guard: self.clone(),
            permit,
            _slot: slot,
            known: Known::Nothing,
            due_at: None,
            ends_at_first_item: false,
            stream: None,
            events: None,
            has_data: false,
            paused_since: None,
            has_outlasted_pause: false,
        })
    }

    fn reject(&self, rejection: Rejection) -> Box<Rejection> {
        self.metrics.count_rejection(rejection.cause);
        rejection.into()
    }

    /// The proxy answers a request of this circuit with an error of its own.
    pub(crate) fn on_problem(&self, problem: &Problem) {
        self.metrics.count_error(problem.kind);
        self.log.add(self.circuit.name(), problem);
    }
}

impl Call {
    /// The response is a redirect to this path and query of the same upstream.
    pub(crate) fn on_redirect(&mut self, target: Vec<u8>) {
        self.guard.redirects.add(target, &mut self.permit);
    }

    pub(crate) fn on_head(
        &mut self,
        status: StatusCode,
        headers: &HeaderMap,
        has_length: bool,
        now: Instant,
    ) {
        if status.as_u16() >= 400 {
            self.known = Known::Error(Box::new((status, headers.clone(), Vec::new())));
            self.due_at = Some(now + URGENT_OUTCOME);
            return self.permit.iter_mut().for_each(OwnedPermit::stop_timing);
        }
        self.events = Events::of(headers);
        if !has_length {
            self.stream = Some(self.events.as_ref().map_or(Stream::Other, |_| Stream::Events));
        }
        // Such a stream waits for its next event, and not in a queue.
        if self.are_normal(now) {
            self.permit.iter_mut().for_each(OwnedPermit::stop_timing);
            self.ends_at_first_item = self.permit.as_ref().is_some_and(OwnedPermit::is_probe);
        }
    }

    pub(crate) fn on_data(&mut self, data: &[u8], is_last: bool) {
        self.has_data = true;
        self.on_answer();
        self.has_outlasted_pause |= self.paused_since.take().is_some();
        if let Known::Error(error) = &mut self.known {
            let start = &mut error.2;
            return start.extend_from_slice(&data[..data.len().min(MAX_ERROR_BYTES - start.len())]);
        }
        match self
            .events
            .as_mut()
            .map_or(Seen::Item, |events| events.read(data))
        {
            Seen::Error(codes) => self.on_error_event(&codes),
            // Most bodies have one piece. Their end follows at once, as in any other call.
            _ if is_last => {}
            Seen::Item if self.ends_at_first_item => self.report(),
            Seen::Item => self.permit.iter_mut().for_each(OwnedPermit::item),
            Seen::Nothing => {}
        }
    }

    /// The body is complete.
    pub(crate) fn on_end(mut self) {
        self.on_answer();
        if let Some(Seen::Error(codes)) = self.events.take().map(|events| events.end()) {
            self.on_error_event(&codes);
        }
    }

    /// Reports at once, because a reader stops at such an event even if the stream stays open.
    fn on_error_event(&mut self, codes: &[String]) {
        // This keeps the codes that the cluster may learn. The status goes with the reason.
        let with = |codes| HttpStatus::failure_of(StatusCode::BAD_GATEWAY, &HeaderMap::new(), codes);
        let mut failure = with(codes).unwrap_or_default();
        // The client sends no facts with a class of our own, so a known code takes its place.
        let has_known_code = with(&[]).as_ref() != Some(&failure);
        failure.class = (!has_known_code).then(|| "error_event".into());
        failure.reason = "the upstream has sent an error event".to_owned();
        self.known = Known::Failure(failure.into());
        self.report();
    }

    /// The body has been silent for the timeout. A caller that is patient gets the rest.
    ///
    /// `is_unattended`: the caller has left, or cannot leave before somebody reads its upload.
    pub(crate) fn on_pause(&mut self, since: Instant, is_unattended: bool, now: Instant) {
        self.paused_since = Some(since);
        if let Some(stream) = self.stream.filter(|_| self.has_outlasted_pause) {
            self.guard.stream_pauses.on_normal_pause(stream, now);
        }
        if is_unattended && !self.are_normal(now) {
            let sentence = format!("the upstream's response has paused for {:?}", self.guard.timeout);
            self.note(&Kind::UpstreamTimeout.because(sentence));
            self.report();
        }
    }

    /// The caller has left while the upstream was silent. That is no failure, because callers also
    /// leave long polls and slow calls. `has_paused`: the silence has lasted for the timeout.
    pub(crate) fn on_leave(&mut self, has_paused: bool, now: Instant) {
        match self.known {
            // If no reader stays for the first event, nothing else could end a stop.
            _ if has_paused && self.are_normal(now) => self.on_answer(),
            Known::Nothing => self.known = Known::Cancelled,
            Known::Success if has_paused => self.known = Known::Cancelled,
            _ => {}
        }
    }

    /// Whether the call is worth reading on after its caller has left.
    pub(crate) fn needs_more(&self) -> bool {
        matches!(self.known, Known::Nothing | Known::Error(_)) && !self.has_data
    }

    /// The call has no whole response.
    pub(crate) fn end_with(mut self, problem: &Problem) {
        self.note(problem);
    }

    /// Reports what is known, unless the call has an outcome.
    pub(crate) fn report(&mut self) {
        let known = std::mem::replace(&mut self.known, Known::Reported);
        (self.due_at, self.events) = (None, None);
        let metrics = &self.guard.metrics;
        if !matches!(known, Known::Reported) {
            metrics.running_calls.fetch_sub(1, Relaxed);
        }
        let Some(permit) = self.permit.take() else { return };
        metrics.count_call(match known {
            Known::Nothing | Known::Reported => {
                permit.ignore();
                CallOutcome::Ignored
            }
            Known::Cancelled => {
                drop(permit);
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

    fn on_answer(&mut self) {
        if matches!(self.known, Known::Nothing) {
            self.known = Known::Success;
        }
    }

    fn are_normal(&self, now: Instant) -> bool {
        self.stream
            .is_some_and(|stream| self.guard.stream_pauses.are_normal(stream, now))
    }

    /// A failed status says more than the cut of its body.
    fn note(&mut self, problem: &Problem) {
        let is_settled = match &self.known {
            Known::Error(error) => {
                HttpStatus::failure_of(error.0, &error.1, &error_codes::find(&error.2)).is_some()
            }
            Known::Cancelled | Known::Failure(_) | Known::NoConnection(_) | Known::Reported => true,
            Known::Nothing | Known::Success => false,
        };
        let failure = Failure::new(problem.sentence.as_ref());
        self.known = match problem.kind {
            _ if is_settled => return,
            Kind::UpstreamTimeout => Known::Failure(failure.class("timeout").into()),
            Kind::UpstreamFailed => Known::Failure(failure.into()),
            Kind::UpstreamUnreachable => Known::NoConnection(failure.reason),
            _ => return,
        };
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.report();
    }
}
