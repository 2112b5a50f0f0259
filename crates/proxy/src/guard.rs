//! Asks the circuit about each request, and tells it how the call has ended.
//!
//! | the call | counts as |
//! | --- | --- |
//! | has a whole response, or its caller leaves a flowing body | [`OwnedPermit::responded`] says |
//! | has no response, or a cut one | a failure |
//! | loses its caller after a wait that [is not normal](crate::habits) | a timeout |
//! | ends in another way before the first byte of a good body | ignored |
//!
//! A good head alone is no answer: many servers send it before they begin the work. So a call runs,
//! for its latency and for a limit, until the first byte of its body.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brama_client::{
    CallError, CallOutcome, Circuit, Classified, Error, Failure, HttpStatus, OwnedPermit, Policy,
};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response, StatusCode};
use tokio::time::{Instant, timeout};

use crate::error_log::ErrorLog;
use crate::habits::{Habits, Silence, Stream};
use crate::limits::{CallSlot, MAX_ERROR_BYTES, URGENT_OUTCOME};
use crate::message::{error_codes, responses};
use crate::metrics::{Metrics, TOO_MANY_CALLS};
use crate::problem::{Kind, Problem};

/// The wait for the answer to a registration. The client then repeats it in the background.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) circuit: Circuit,
    habits: Habits,
    metrics: Arc<Metrics>,
    log: ErrorLog,
}

/// An admitted request. Dropping it reports what is known: the status, or else nothing.
#[derive(Debug)]
pub(crate) struct Call {
    guard: Arc<Guard>,
    /// `None` once the outcome is reported.
    permit: Option<OwnedPermit>,
    /// `None` once the caller has left.
    slot: Option<CallSlot>,
    known: Known,
    /// When to [report](Call::report) a failed status, although its body goes on.
    pub(crate) due_at: Option<Instant>,
    /// A probe succeeds with the first piece of its body from this time on.
    proves_at: Option<Instant>,
    stream: Option<Stream>,
    /// Whether a byte of the response's body has come.
    pub(crate) has_data: bool,
    /// The start of the current silence, once that has lasted for the timeout.
    pub(crate) paused_since: Option<Instant>,
    /// The longest such silence after which the body has gone on.
    outlasted: Option<Duration>,
    /// Whether the body is read without a caller, to learn whether its pauses are normal.
    pub(crate) is_scout: bool,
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
    Reported,
}

impl Guard {
    pub(crate) fn new(circuit: Circuit, timeout: Duration, metrics: Arc<Metrics>) -> Self {
        Self {
            circuit,
            habits: Habits::new(timeout),
            metrics,
            log: ErrorLog::default(),
        }
    }

    /// Registers the circuit. That need not succeed, so the proxy also starts without the cluster.
    pub(crate) async fn register(&self) -> Result<(), Box<Error>> {
        match timeout(
            REGISTER_TIMEOUT,
            self.circuit.keep_policy().register(Policy::new().adaptive(true)),
        )
        .await
        {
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

    /// Whether the cluster has refused the circuit, so that the offline breaker decides.
    pub(crate) fn is_refused(&self) -> bool {
        self.circuit.is_refused()
    }

    /// Admits a request, or returns its rejection. `slot`: `None` at the cap on running calls.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        slot: Option<CallSlot>,
    ) -> Result<Call, Box<Response<Bytes>>> {
        if slot.is_none() {
            let why = "the dependency has its limit of running calls in this proxy";
            return Err(self.reject(TOO_MANY_CALLS, why, Some(1)));
        }
        let permit = match self.circuit.try_acquire_owned_within(self.habits.timeout).await {
            Ok(permit) => Some(permit),
            Err(rejected @ CallError::Rejected { cause, .. }) => {
                return Err(self.reject(cause.name(), &rejected.to_string(), rejected.retry_after_secs()));
            }
            // The name is valid, and the client has room for far more circuits than a file has.
            Err(_) => None,
        };
        self.metrics.running_calls.fetch_add(1, Relaxed);
        Ok(Call {
            guard: self.clone(),
            permit,
            slot,
            known: Known::Nothing,
            due_at: None,
            proves_at: None,
            stream: None,
            has_data: false,
            paused_since: None,
            outlasted: None,
            is_scout: false,
        })
    }

    fn reject(&self, cause: &'static str, why: &str, retry_after_secs: Option<u64>) -> Box<Response<Bytes>> {
        self.metrics.count_rejection(cause);
        responses::rejection(self.circuit.name(), cause, why, retry_after_secs).into()
    }

    /// The proxy answers a request of this circuit with an error of its own.
    pub(crate) fn on_problem(&self, problem: &Problem) {
        self.metrics.count_error(problem.kind);
        self.log.add(self.circuit.name(), problem);
    }
}

impl Call {
    /// The head of the response has arrived, `took` after the end of the request.
    pub(crate) fn on_head(
        &mut self,
        status: StatusCode,
        headers: &HeaderMap,
        has_length: bool,
        took: Duration,
        now: Instant,
    ) {
        if status.as_u16() >= 400 {
            self.known = Known::Error(Box::new((status, headers.clone(), Vec::new())));
            self.due_at = Some(now + URGENT_OUTCOME);
            return self.stop_timing();
        }
        self.guard.habits.on_head(took);
        if !has_length {
            let kind = headers.get(CONTENT_TYPE).map(|kind| kind.as_bytes());
            self.stream = Some(
                match kind.is_some_and(|kind| kind.starts_with(b"text/event-stream")) {
                    true => Stream::Events,
                    false => Stream::Other,
                },
            );
        }
        // Such a stream waits for its next event, and not in a queue.
        let has_rhythm = self.has_rhythm(now);
        if has_rhythm {
            self.stop_timing();
        }
        if self.permit.as_ref().is_some_and(OwnedPermit::is_probe) {
            self.proves_at = Some(if has_rhythm { now } else { now + URGENT_OUTCOME });
        }
    }

    /// A piece of the body has arrived. Most pieces need no clock.
    pub(crate) fn on_data(&mut self, data: &[u8], is_last: bool) {
        // Most bodies have one piece. Their end follows at once, which saves a lock of the client.
        if !std::mem::replace(&mut self.has_data, true) && !is_last {
            self.on_answer();
            self.stop_timing();
        }
        if let Some(since) = self.paused_since.take() {
            self.outlasted = self.outlasted.max(Some(since.elapsed()));
        }
        if let Known::Error(error) = &mut self.known {
            let start = &mut error.2;
            start.extend_from_slice(&data[..data.len().min(MAX_ERROR_BYTES - start.len())]);
        }
        if !is_last && self.proves_at.is_some_and(|at| at <= Instant::now()) {
            self.report();
        }
    }

    /// The body is complete.
    pub(crate) fn on_end(mut self) {
        self.on_answer();
        if self.paused_since.is_none() {
            self.on_brisk_end();
        }
    }

    /// The body has been silent for the timeout. A caller that is patient gets the rest.
    ///
    /// `is_unattended`: no caller will show by leaving that the wait was too long.
    pub(crate) fn on_pause(&mut self, since: Instant, is_unattended: bool, now: Instant) {
        self.paused_since = Some(since);
        if let Some((stream, pause)) = self.stream.zip(self.outlasted) {
            self.guard.habits.on_rhythm(stream, pause, now);
            self.end_scout();
        }
        if (is_unattended || self.proves_at.is_some()) && !self.has_rhythm(now) {
            self.note_silence();
            self.report();
        }
    }

    /// The caller has left before the head.
    pub(crate) fn on_leave_before_head(&mut self, waited: Duration, now: Instant) {
        if self.guard.habits.is_late_for_head(waited, now) {
            self.note(&Kind::UpstreamTimeout.because("the caller has stopped waiting for the upstream"));
        }
    }

    /// The caller has left at `now`, and the body has been silent for the timeout or longer.
    pub(crate) fn on_leave_in_pause(&mut self, since: Instant, now: Instant) {
        self.on_pause(since, false, now);
        let judge = |stream| self.guard.habits.judge(stream, now - since, self.has_data, now);
        match self.stream.map_or(Silence::Timeout, judge) {
            // If no reader stays for the first event, nothing else could end a stop.
            Silence::Normal => self.on_answer(),
            Silence::Timeout => self.note_silence(),
            Silence::Unknown { is_timeout, is_scout } => {
                self.is_scout = is_scout;
                match self.known {
                    _ if is_timeout => self.note_silence(),
                    Known::Success => self.known = Known::Nothing,
                    _ => {}
                }
            }
        }
        self.slot = None;
        self.report();
    }

    /// Whether the call is worth reading on after its caller has left.
    pub(crate) fn needs_more(&self) -> bool {
        self.is_scout || (matches!(self.known, Known::Nothing | Known::Error(_)) && !self.has_data)
    }

    /// The call has no whole response.
    pub(crate) fn end_with(mut self, problem: &Problem) {
        self.note(problem);
        if problem.kind == Kind::UpstreamTimeout {
            self.on_brisk_end();
        }
    }

    /// Reports what is known, unless the call has an outcome.
    pub(crate) fn report(&mut self) {
        let known = std::mem::replace(&mut self.known, Known::Reported);
        (self.due_at, self.proves_at) = (None, None);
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

    fn on_brisk_end(&self) {
        if let Some(stream) = self.stream.filter(|_| self.outlasted.is_none()) {
            self.guard.habits.on_brisk_end(stream);
        }
    }

    fn has_rhythm(&self, now: Instant) -> bool {
        self.stream
            .is_some_and(|stream| self.guard.habits.has_rhythm(stream, now))
    }

    fn stop_timing(&mut self) {
        if let Some(permit) = &mut self.permit {
            permit.stop_timing();
        }
    }

    fn end_scout(&mut self) {
        if let Some(stream) = self.stream.filter(|_| std::mem::take(&mut self.is_scout)) {
            self.guard.habits.end_scout(stream);
        }
    }

    fn note_silence(&mut self) {
        let timeout = self.guard.habits.timeout;
        self.note(
            &Kind::UpstreamTimeout.because(format!("the upstream's response has paused for {timeout:?}")),
        );
    }

    /// A failed status says more than the cut of its body.
    fn note(&mut self, problem: &Problem) {
        let is_settled = match &self.known {
            Known::Error(error) => {
                HttpStatus::failure_of(error.0, &error.1, &error_codes::find(&error.2)).is_some()
            }
            Known::Failure(_) | Known::NoConnection(_) | Known::Reported => true,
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
        self.end_scout();
        self.report();
    }
}
