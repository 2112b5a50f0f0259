//! Logs when this client starts and stops rejecting the calls of a circuit, at a bounded rate.
//!
//! A circuit has at most one pair of lines in a [`PERIOD`]. A client has at most [`MAX_LINES`] in
//! it, and then counts further circuits. The line of a rejection has the text of this process's
//! last failure, which no node gets. It never has the fleet's reason, which other programs write.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::CircuitName;
use brama_proto::convert::escaped;
use parking_lot::Mutex;

use crate::admission::Gate;
use crate::outcome::secrets::Reason;
use crate::types::call_error::{Rejection, RejectionCause};

const PERIOD: Duration = Duration::from_secs(10);
const MAX_LINES: u32 = 20;
/// An older failure does not explain a rejection.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    lines: Mutex<Lines>,
    /// One thread at a time writes, so that the lines keep their order.
    writer: Mutex<()>,
}

#[derive(Debug, Default)]
struct Lines {
    unwritten: VecDeque<Line>,
    period_until: Option<Instant>,
    /// The lines that this period can still have.
    capacity: u32,
    /// The circuits of this period that have no line.
    more_rejecting: u64,
    more_admitting: u64,
}

#[derive(Debug)]
enum Line {
    Rejects {
        name: CircuitName,
        cause: RejectionCause,
        message: Option<Arc<str>>,
        last_failure: Option<Reason>,
    },
    Admits(CircuitName),
    Missing(CircuitName),
    MoreReject(u64),
    MoreAdmit(u64),
}

/// The rejections of one circuit, and what the log says about them.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// The cause of the last rejection, with the cluster's message. `None`: all calls pass.
    cause: Option<(RejectionCause, Option<Arc<str>>)>,
    /// The text of the last failure in this process, and its time.
    last_failure: Option<(Reason, Instant)>,
    /// Whether the log says that calls are rejected, and whether it names the circuit for that.
    is_logged: bool,
    is_named: bool,
    quiet_until: Option<Instant>,
    /// When to [follow](Rejections::follow) the circuit again, also without a call.
    pub(super) check_at: Option<Instant>,
}

impl Rejections {
    pub(super) fn add(&mut self, rejection: &Rejection) {
        self.cause = Some((rejection.cause, rejection.message.clone()));
    }

    pub(super) fn on_failure(&mut self, text: Option<Reason>, now: Instant) {
        self.last_failure = text.map(|text| (text, now));
    }

    /// Returns whether the caller must [write](RejectionLog::write) the log.
    pub(super) fn follow(
        &mut self,
        name: &CircuitName,
        gate: &mut Gate,
        log: &RejectionLog,
        now: Instant,
    ) -> bool {
        self.cause.take_if(|_| gate.is_missing() || gate.admits_all(now));
        let is_due = self.check_at.take_if(|at| *at <= now).is_some();
        let is_quiet = self.cause.is_some() && Some(now) < self.quiet_until;
        let has_news = self.cause.is_some() != self.is_logged && !is_quiet;
        if is_due || has_news {
            let mut lines = log.lines.lock();
            lines.begin_period(now);
            if has_news {
                self.tell(name, gate, &mut lines, now);
            }
        }
        // A ramp ends without a message, a line can be delayed, and counts need their line.
        if has_news || self.is_logged || self.cause.is_some() {
            self.check_at.get_or_insert(now + PERIOD);
        }
        is_due || has_news
    }

    fn tell(&mut self, name: &CircuitName, gate: &Gate, lines: &mut Lines, now: Instant) {
        if self.cause.is_some() {
            (self.is_named, self.quiet_until) = (lines.capacity > 0, Some(now + PERIOD));
        }
        let line = match self.cause.clone() {
            Some((cause, message)) => Line::Rejects {
                name: name.clone(),
                cause,
                message,
                last_failure: (self.last_failure.clone())
                    .and_then(|(text, at)| (now < at + MAX_FAILURE_AGE).then_some(text)),
            },
            None if gate.is_missing() => Line::Missing(name.clone()),
            None => Line::Admits(name.clone()),
        };
        match (self.is_named, &self.cause) {
            // The last line about a circuit must come to be true, so it waits for capacity.
            (true, _) if lines.capacity == 0 => return,
            (true, _) => {
                lines.capacity -= 1;
                lines.unwritten.push_back(line);
            }
            (false, Some(_)) => lines.more_rejecting += 1,
            (false, None) => lines.more_admitting += 1,
        }
        (self.is_logged, self.check_at) = (self.cause.is_some(), None);
    }
}

impl Lines {
    fn begin_period(&mut self, now: Instant) {
        if Some(now) < self.period_until {
            return;
        }
        (self.period_until, self.capacity) = (Some(now + PERIOD), MAX_LINES);
        if let count @ 1.. = std::mem::take(&mut self.more_rejecting) {
            self.unwritten.push_back(Line::MoreReject(count));
        }
        if let count @ 1.. = std::mem::take(&mut self.more_admitting) {
            self.unwritten.push_back(Line::MoreAdmit(count));
        }
    }
}

impl RejectionLog {
    /// The caller holds no lock. It does not wait while another thread writes.
    #[cold]
    pub(super) fn write(&self) {
        let next = || self.lines.lock().unwritten.pop_front();
        let has_lines = || !self.lines.lock().unwritten.is_empty();
        while has_lines()
            && let Some(_writer) = self.writer.try_lock()
        {
            std::iter::from_fn(next).for_each(Line::write);
        }
    }
}

impl Line {
    fn write(self) {
        match self {
            Self::Rejects {
                name,
                cause,
                message,
                last_failure,
            } => {
                let last_failure = last_failure.and_then(Reason::into_public);
                let (name, why) = (escaped(&name), cause.explanation(message.as_deref()));
                tracing::warn!(
                    last_failure = last_failure.as_deref(),
                    "the circuit {name} rejects calls ({}): {why}",
                    cause.name()
                );
            }
            Self::Admits(name) => tracing::info!("the circuit {} admits calls again", escaped(&name)),
            Self::Missing(name) => {
                tracing::info!("the circuit {} is not registered any more", escaped(&name))
            }
            Self::MoreReject(count) => tracing::warn!("{count} more circuits reject calls"),
            Self::MoreAdmit(count) => tracing::info!("{count} more circuits admit calls again"),
        }
    }
}
