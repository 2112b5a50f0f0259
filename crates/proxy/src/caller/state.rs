//! Tracks the progress of the current request on a connection. When the request pauses or the
//! connection closes, that shows whether the caller or the upstream has caused it.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::caller::Shared;
use crate::caller::bodies::Upload;
use crate::guard::Call;
use crate::limits::{DRAIN_IDLE, EARLY_LEAVE, HEAD_TIMEOUT, UNSURE_END};
use crate::message::division::HeadStart;
use crate::message::screen::Screen;
use crate::message::splice::Splice;
use crate::problem::{Kind, Problem};
use crate::upstream::link::Link;
use crate::upstream::socket::Output;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No request has a complete head. hyper can still have the end of the last response.
    Idle,
    /// A request waits for the head of its response.
    Waiting,
    /// hyper has the head of the response, and takes its body.
    Responding,
}

/// How much of the request's body has gone to the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uploaded {
    Nothing,
    Part,
    All,
    /// The caller has not sent a valid body to its end.
    Broken,
}

/// The state of a connection. Only the body of a request and interim responses change it from the
/// task of the upstream's connection.
pub(super) struct State {
    /// The settings of the current or the last request. A reload changes only later requests.
    pub(super) shared: Arc<Shared>,
    /// The dependency that has taken the current request in place of `shared`.
    pub(super) fallback: Option<Arc<Shared>>,
    /// The timeouts of the current request's route.
    pub(super) timeout: Duration,
    stream_timeout: Option<Duration>,
    pub(super) phase: Phase,
    pub(super) screen: Screen,
    pub(super) splice: Splice,
    /// The screen's verdict on the request that hyper is about to read.
    pub(super) verdict: Option<Result<HeadStart, Problem>>,
    pub(super) call: Option<Call>,
    /// A call whose response is complete, until [`State::report_answered`].
    pub(super) answered: Option<Call>,
    pub(super) uploaded: Uploaded,
    /// The socket to the upstream that has got the current request.
    pub(super) sent_to: Option<Arc<Mutex<Output>>>,
    /// An upload that goes on after its response has ended.
    pub(super) last_upload: Option<AbortOnDropHandle<()>>,
    /// Whether the caller has logged a connection in. No other caller may get its connections.
    pub(super) has_login: bool,
    /// The unused connection to the upstream of such a caller.
    pub(super) own_link: Option<Link<Upload>>,
    pub(super) is_http_10: bool,

    /// When a byte of a body or of a response last moved, or else the connection was accepted.
    pub(super) moved_at: Instant,
    /// When the first byte of an incomplete head arrived.
    pub(super) head_began: Option<Instant>,
    /// When the request was complete.
    pub(super) received_at: Option<Instant>,
    /// When the caller has closed its direction during the response, if nothing was written since.
    pub(super) closed_at: Option<Instant>,
    /// When the connection has lost its caller, or has ended. A response goes nowhere from then on.
    pub(super) left_at: Option<Instant>,
    /// Why the request gets no response of the upstream any more.
    pub(super) expired: Option<Problem>,

    /// Whether hyper wants more of the request's body, and the caller has sent none.
    pub(super) awaits_caller: bool,
    /// Whether hyper has bytes that the socket has not taken.
    pub(super) has_output: bool,
    /// Whether the caller has closed its direction.
    pub(super) has_input_ended: bool,
    /// Whether a read has failed after the end of the request.
    pub(super) is_reset: bool,
    /// Whether the response has no proper end.
    pub(super) is_cut: bool,
    /// Whether the response's body waits until hyper's buffer is empty.
    pub(super) awaits_flush: bool,
    /// Whether the socket has kept input from hyper, which belongs after the current response.
    pub(super) has_deferred_input: bool,
    /// Wakes the task of the connection.
    pub(super) waker: Option<Waker>,
}

impl State {
    pub(super) fn new(shared: Arc<Shared>, now: Instant) -> Self {
        Self {
            timeout: shared.settings.timeout,
            stream_timeout: None,
            shared,
            fallback: None,
            phase: Phase::Idle,
            screen: Screen::default(),
            splice: Splice::default(),
            verdict: None,
            call: None,
            answered: None,
            uploaded: Uploaded::All,
            sent_to: None,
            last_upload: None,
            has_login: false,
            own_link: None,
            is_http_10: false,
            moved_at: now,
            head_began: None,
            received_at: None,
            closed_at: None,
            left_at: None,
            expired: None,
            awaits_caller: false,
            has_output: false,
            has_input_ended: false,
            is_reset: false,
            is_cut: false,
            awaits_flush: false,
            has_deferred_input: false,
            waker: None,
        }
    }

    /// A request begins, which hyper reads next.
    pub(super) fn begin(&mut self, verdict: Result<HeadStart, Problem>, now: Instant) {
        self.report_answered();
        if let Ok(start) = &verdict {
            let route = self.shared.route(start);
            (self.timeout, self.stream_timeout) = (route.timeout, route.stream_timeout);
            self.has_login |= start.has_login;
        }
        (self.phase, self.verdict, self.uploaded) = (Phase::Waiting, Some(verdict), Uploaded::All);
        (self.moved_at, self.head_began, self.received_at) = (now, None, None);
        (self.closed_at, self.fallback) = (None, None);
    }

    /// A fallback takes the request. Its time begins now, whatever the rejections have taken.
    pub(super) fn fail_over(&mut self, to: &Arc<Shared>, start: &HeadStart, now: Instant) {
        let route = to.route(start);
        (self.timeout, self.stream_timeout) = (route.timeout, route.stream_timeout);
        (self.moved_at, self.received_at) = (now, self.received_at.map(|_| now));
        self.fallback = Some(to.clone());
    }

    /// Reports the call whose response is complete. The caller need not wait for that, so hyper
    /// first tries to write. The report still comes before the next request and any other task.
    pub(super) fn report_answered(&mut self) {
        if let Some(call) = self.answered.take() {
            call.on_end();
        }
    }

    /// Whether all responses are written.
    pub(super) fn is_between_requests(&self) -> bool {
        self.phase == Phase::Idle && !self.has_output
    }

    /// Since when the connection has nothing to do. `None`: closing it would lose something.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let is_busy = self.screen.leaves_input() || self.last_upload.is_some() || self.left_at.is_some();
        (self.is_between_requests() && !is_busy).then_some(self.moved_at)
    }

    /// When to call [`State::on_deadline`].
    pub(super) fn deadline(&self, is_stopping: bool) -> Instant {
        let idle = self.shared.settings.idle_timeout;
        let idle_at = self.moved_at + idle;
        match (self.phase, self.head_began) {
            (Phase::Idle, Some(began)) => began + HEAD_TIMEOUT.min(idle),
            (Phase::Idle, None) if is_stopping && !self.has_output && !self.screen.is_in_request() => {
                self.moved_at + DRAIN_IDLE
            }
            (Phase::Idle, None) => idle_at,
            (Phase::Waiting, _) => self.waits_since().map_or(idle_at, |since| since + self.timeout),
            (Phase::Responding, _) => {
                let unattended_ends_at = self.left_at.map(|at| at + idle);
                let others = [
                    self.outcome_due_at(),
                    self.pause_at(),
                    self.gone_at(),
                    unattended_ends_at,
                ];
                let stalled = self.silent_since().zip(self.stream_timeout);
                let cut_at = stalled.map_or(idle_at, |(since, limit)| since + limit);
                others.into_iter().flatten().fold(cut_at, Instant::min)
            }
        }
    }

    /// Returns whether the connection goes on.
    pub(super) fn on_deadline(&mut self, now: Instant) -> bool {
        let (timeout, idle) = (self.timeout, self.shared.settings.idle_timeout);
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        match self.phase {
            Phase::Idle if self.head_began.is_some() => {
                let sentence = format!(
                    "the request's head is incomplete after {:?}",
                    HEAD_TIMEOUT.min(idle)
                );
                self.screen.refuse();
                self.begin(Err(Kind::RequestTimeout.because(sentence)), now);
                true
            }
            Phase::Idle => false,
            Phase::Waiting => {
                let problem = match (self.received_at, self.awaits_caller) {
                    (Some(_), _) => Kind::UpstreamTimeout
                        .because(format!("the upstream has not responded within {timeout:?}")),
                    (None, true) => {
                        Kind::RequestTimeout.because(format!("the request's body has paused for {idle:?}"))
                    }
                    (None, false) => Kind::UpstreamTimeout
                        .because(format!("the upstream has read nothing for {timeout:?}")),
                };
                // If the last one is still here, hyper cannot write a response.
                self.expired.replace(problem).is_none()
            }
            Phase::Responding if is_due(self.gone_at()) => self.on_caller_gone(now),
            Phase::Responding if is_due(self.outcome_due_at()) => {
                self.call.iter_mut().for_each(Call::report);
                true
            }
            Phase::Responding if is_due(self.pause_at()) => {
                // The close of a caller waits behind an upload that nobody reads.
                let is_unattended = self.left_at.is_some() || self.screen.is_in_request();
                if let Some((since, call)) = self.silent_since().zip(self.call.as_mut()) {
                    call.on_pause(since, is_unattended, now);
                }
                true
            }
            Phase::Responding => {
                if self.silent_since().is_some() && self.closed_at.is_none() {
                    let limit = self.stream_timeout.unwrap_or(idle);
                    self.fail(
                        &Kind::UpstreamTimeout
                            .because(format!("the upstream's response has paused for {limit:?}")),
                    );
                }
                false
            }
        }
    }

    /// The caller has left. Returns whether the request goes on without it.
    pub(super) fn on_caller_gone(&mut self, now: Instant) -> bool {
        let left_at = self.closed_at.take().unwrap_or(now);
        if self.left_at.replace(left_at).is_some() || self.uploaded == Uploaded::Broken {
            return false;
        }
        match (self.phase, self.waits_since(), self.silent_since()) {
            // A caller that does not wait expects its request to arrive, as it would without us.
            (Phase::Waiting, Some(since), _) if now < since + EARLY_LEAVE => {
                self.received_at.is_some() && !self.is_sent()
            }
            (Phase::Waiting, Some(since), _) | (Phase::Responding, _, Some(since)) => {
                if let Some(call) = self.call.as_mut().filter(|_| left_at >= since + EARLY_LEAVE) {
                    call.on_leave(left_at >= since + self.timeout, left_at);
                }
                false
            }
            _ => false,
        }
    }

    /// Whether a request that has gone on without its caller has served its purpose.
    pub(super) fn is_abandoned(&self, is_stopping: bool) -> bool {
        let is_wanted = |call: &Call| call.needs_more() && !is_stopping;
        self.left_at.is_some() && self.phase != Phase::Waiting && !self.call.as_ref().is_some_and(is_wanted)
    }

    /// Ends the call. After a broken upload, the upstream is not to blame.
    pub(super) fn fail(&mut self, problem: &Problem) {
        if let Some(call) = self.call.take().filter(|_| self.uploaded != Uploaded::Broken) {
            call.end_with(problem);
        }
    }

    pub(super) fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    /// Whether the kernel has the whole request for the upstream.
    fn is_sent(&self) -> bool {
        let is_written = |output: &Arc<Mutex<Output>>| output.lock().is_written();
        self.uploaded == Uploaded::All && self.sent_to.as_ref().is_some_and(is_written)
    }

    /// Since when the request waits for the upstream. `None`: it waits for its caller.
    fn waits_since(&self) -> Option<Instant> {
        self.received_at
            .or((!self.awaits_caller).then_some(self.moved_at))
    }

    /// Since when the response's body waits for the upstream. A head alone ends no silence.
    fn silent_since(&self) -> Option<Instant> {
        let since = match self.call.as_ref()?.has_data {
            true => self.moved_at,
            false => self.received_at.unwrap_or(self.moved_at),
        };
        (!self.has_output && !self.awaits_caller).then_some(since)
    }

    /// When the current silence of the response's body has lasted for the timeout.
    fn pause_at(&self) -> Option<Instant> {
        let is_noted = self.call.as_ref()?.paused_since.is_some();
        Some(self.silent_since().filter(|_| !is_noted)? + self.timeout)
    }

    /// When the caller counts as gone, unless a write shows before whether it is. Nobody closes
    /// only their own direction after a long wait.
    fn gone_at(&self) -> Option<Instant> {
        let closed_at = self.closed_at?;
        let has_waited = self
            .silent_since()
            .is_some_and(|since| closed_at >= since + self.timeout);
        Some(if has_waited {
            closed_at
        } else {
            closed_at + UNSURE_END
        })
    }

    fn outcome_due_at(&self) -> Option<Instant> {
        self.call.as_ref()?.due_at
    }
}
