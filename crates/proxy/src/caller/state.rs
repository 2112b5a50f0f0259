//! How far the current request of a connection is, and what follows from a pause or an end.

use std::task::Waker;

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::guard::Call;
use crate::limits::{DRAIN_IDLE, EARLY_LEAVE, HEAD_TIMEOUT};
use crate::message::division::HeadStart;
use crate::message::screen::Screen;
use crate::message::splice::Splice;
use crate::problem::{Kind, Problem};
use crate::settings::Settings;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// No request has a complete head. hyper can still have the end of the last response.
    #[default]
    Idle,
    /// A request waits for the head of its response.
    Waiting,
    /// hyper has the head of the response, and takes its body.
    Responding,
}

/// How much of the request's body has gone to the upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Uploaded {
    Nothing,
    Part,
    #[default]
    All,
    /// The caller has not sent a valid body to its end.
    Broken,
}

/// The state of a connection. Only the body of a request and interim responses change it from the
/// task of the upstream's connection.
#[derive(Default)]
pub(super) struct State {
    pub(super) phase: Phase,
    pub(super) screen: Screen,
    pub(super) splice: Splice,
    /// The screen's verdict on the request that hyper is about to read.
    pub(super) verdict: Option<Result<HeadStart, Problem>>,
    pub(super) call: Option<Call>,
    pub(super) uploaded: Uploaded,
    /// An upload that goes on after its response has ended.
    pub(super) last_upload: Option<AbortOnDropHandle<()>>,
    pub(super) is_http_10: bool,

    /// When a byte of a body or of a response last moved.
    pub(super) moved_at: Option<Instant>,
    /// When the first byte of an incomplete head arrived.
    pub(super) head_began: Option<Instant>,
    /// When the request was complete.
    pub(super) received_at: Option<Instant>,
    /// When the caller counts as gone, unless a write shows before whether it is.
    pub(super) gone_at: Option<Instant>,
    /// Why the request gets no response of the upstream any more.
    pub(super) expired: Option<Problem>,

    /// Whether hyper wants more of the request's body, and the caller has sent none.
    pub(super) awaits_caller: bool,
    /// Whether hyper has bytes that the socket has not taken.
    pub(super) has_output: bool,
    /// Whether the caller has closed its direction.
    pub(super) has_input_ended: bool,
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
    /// A request begins, which hyper reads next.
    pub(super) fn begin(&mut self, verdict: Result<HeadStart, Problem>, now: Instant) {
        (self.phase, self.verdict, self.uploaded) = (Phase::Waiting, Some(verdict), Uploaded::All);
        (self.moved_at, self.head_began, self.received_at) = (Some(now), None, None);
        self.gone_at = None;
    }

    /// Whether all responses are written.
    pub(super) fn is_between_requests(&self) -> bool {
        self.phase == Phase::Idle && !self.has_output
    }

    /// When to call [`State::on_deadline`]. `opened_at`: when the connection was accepted.
    pub(super) fn deadline(&self, settings: &Settings, is_stopping: bool, opened_at: Instant) -> Instant {
        let moved_at = self.moved_at.unwrap_or(opened_at);
        let idle_at = moved_at + settings.idle_timeout;
        match (self.phase, self.head_began) {
            (Phase::Idle, Some(began)) => began + HEAD_TIMEOUT.min(settings.idle_timeout),
            (Phase::Idle, None) if is_stopping && !self.has_output && !self.screen.is_in_request() => {
                moved_at + DRAIN_IDLE
            }
            (Phase::Idle, None) => idle_at,
            (Phase::Waiting, _) => self.received_at.map_or(idle_at, |at| at + settings.timeout),
            (Phase::Responding, _) => [self.outcome_due_at(), self.gone_at]
                .into_iter()
                .flatten()
                .fold(idle_at, Instant::min),
        }
    }

    /// Returns whether the connection goes on.
    pub(super) fn on_deadline(&mut self, settings: &Settings, now: Instant) -> bool {
        let (timeout, idle) = (settings.timeout, settings.idle_timeout);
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
                let problem =
                    match (self.received_at, self.awaits_caller) {
                        (Some(_), _) => Kind::UpstreamTimeout
                            .because(format!("the upstream has not responded within {timeout:?}")),
                        (None, true) => Kind::RequestTimeout
                            .because(format!("the request's body has paused for {idle:?}")),
                        (None, false) => Kind::UpstreamTimeout
                            .because(format!("the upstream has read nothing for {idle:?}")),
                    };
                // If the last one is still here, hyper cannot write a response.
                self.expired.replace(problem).is_none()
            }
            Phase::Responding if self.outcome_due_at().is_some_and(|at| at <= now) => {
                self.call = None;
                true
            }
            Phase::Responding => {
                if !self.has_output && !self.awaits_caller && self.gone_at.is_none() {
                    self.fail(
                        &Kind::UpstreamTimeout
                            .because(format!("the upstream's response has paused for {idle:?}")),
                    );
                }
                false
            }
        }
    }

    /// The caller has left. If it has waited for the upstream, its own timeout has probably passed.
    pub(super) fn on_caller_gone(&mut self, now: Instant) {
        let waits_since = self.received_at.or(self.moved_at.filter(|_| !self.awaits_caller));
        if self.phase == Phase::Waiting && waits_since.is_some_and(|since| now >= since + EARLY_LEAVE) {
            self.fail(&Kind::UpstreamTimeout.because("the caller has stopped waiting for the upstream"));
        }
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

    fn outcome_due_at(&self) -> Option<Instant> {
        self.call.as_ref()?.due_at
    }
}
