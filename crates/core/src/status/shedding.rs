//! Shedding: with the option `adaptive`, a closed circuit admits only a share of the calls, or
//! limits those that run.
//!
//! An open circuit rejects all calls, which is too much for a dependency that is only overloaded.
//! If the fleet wants 1,000 calls a second and the dependency can answer 400, a *limit* lets about
//! 400 pass. If the dependency is down, a *stop* lets only *probe traffic* pass, which looks for
//! the recovery. The controller (`brama-controller`) chooses the numbers, and this module has the
//! types that show them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::limits::MAX_CALL_MS;
use crate::types::named_enum::named_enum;
use crate::types::time::ClusterTime;

/// The share of all calls, in millionths.
pub const ALL_CALLS: u32 = 1_000_000;
/// The shortest time after which a rejected call can be tried again, in milliseconds.
pub const RETRY_AFTER_MS: u64 = 100;
/// That time under a limit is `min(EXCESS * sqrt(rejected / admitted), LONGEST)`.
const EXCESS_RETRY_MS: f64 = 700.0;
const LONGEST_LIMIT_RETRY_MS: u64 = 5000;
/// That time during a stop is `min(FIRST + age / 4, LONGEST)`, like the pauses of the probe
/// traffic.
const FIRST_STOP_RETRY_MS: u64 = 1000;
const LONGEST_STOP_RETRY_MS: u64 = 5000;
/// The calls of a backlog return at this part of the rate that passes. They come at random times
/// and to any client, so at the full rate many would be rejected again.
const BACKLOG_LOAD: f64 = 0.75;
/// A backlog lasts at most `min(FACTOR * time to retry, LONGEST)`. So no advice exceeds a minute.
const BACKLOG_FACTOR: u64 = 30;
const LONGEST_BACKLOG_MS: u64 = 50_000;
/// If all calls are throttled, the advice is `min(rest of Retry-After, LONGEST) + MARGIN`. The
/// margin lets a call of the probe traffic end the stop first.
const LONGEST_STATED_MS: u64 = 60_000;
const STATED_MARGIN_MS: u64 = 1000;
/// With `adaptive`, a client that decides alone probes at least this often, in milliseconds.
pub const MAX_PAUSE_MS: u64 = 3000;

/// What an adaptive circuit admits, and why.
///
/// It lasts from the first reduction until the circuit has admitted all calls for some seconds. So
/// the share can be [`ALL_CALLS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shedding {
    /// The share of the calls that clients admit, in millionths. At least 1.
    pub share_ppm: u32,
    /// Why the share was last reduced.
    pub cause: SheddingCause,
    /// The time of the first reduction.
    pub since: ClusterTime,
    /// The calls a second that the dependency answered when it was last overloaded.
    pub capacity: Option<u64>,
}

impl Shedding {
    /// The share of the calls that clients admit: more than 0, and at most 1.
    pub fn share(&self) -> f64 {
        f64::from(self.share_ppm) / f64::from(ALL_CALLS)
    }

    /// Whether the share is below 1.
    pub fn rejects_calls(&self) -> bool {
        self.share_ppm < ALL_CALLS
    }

    /// Whether it stops the fleet, for a reader that has only this value. It also takes the first
    /// moments of a recovery for a stop.
    pub fn seems_stopped(&self) -> bool {
        self.cause == SheddingCause::Outage && self.rejects_calls()
    }

    /// Returns this shedding with all calls admitted.
    pub(crate) fn lifted(self) -> Self {
        Self {
            share_ppm: ALL_CALLS,
            ..self
        }
    }

    /// The time to retry under a limit, in milliseconds. It grows with the excess of the demand.
    pub(crate) fn limit_retry_after_ms(&self) -> u64 {
        let excess = 1.0 / self.share() - 1.0;
        ((EXCESS_RETRY_MS * excess.sqrt()) as u64).clamp(RETRY_AFTER_MS, LONGEST_LIMIT_RETRY_MS)
    }

    /// For a limit that lets a busy client make `client_rate` calls a second. 0: that is not known.
    pub(crate) fn backlog(&self, client_rate: f64) -> Option<Backlog> {
        let longest_ms = (BACKLOG_FACTOR * self.limit_retry_after_ms()).min(LONGEST_BACKLOG_MS);
        (client_rate > 0.0).then(|| Backlog {
            spacing_ms: ((1000.0 / (BACKLOG_LOAD * client_rate)) as u64).clamp(1, longest_ms),
            longest_ms,
        })
    }

    /// The time without a call after which the probe traffic of a stop is overdue, in milliseconds.
    pub fn stop_retry_after_ms(&self, now: ClusterTime) -> u64 {
        (FIRST_STOP_RETRY_MS + self.since.ms_until(now) / 4).min(LONGEST_STOP_RETRY_MS)
    }
}

/// The advice for a dependency that throttles until `retry_at`, in milliseconds. `None`: that time
/// has passed.
pub(crate) fn stated_retry_after_ms(retry_at: ClusterTime, now: ClusterTime) -> Option<u64> {
    (now < retry_at).then(|| now.ms_until(retry_at).min(LONGEST_STATED_MS) + STATED_MARGIN_MS)
}

/// What a caller learns whose call a shedding rejects.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// Whether the fleet is stopped, so that only probe traffic passes.
    pub is_down: bool,
    /// Why the call is rejected.
    pub cause: RejectionCause,
    /// After how many milliseconds to try again.
    pub retry_after_ms: u64,
    /// The reason of the last failure, if that belongs to the incident.
    pub reason: Option<Arc<str>>,
    /// Under a limit: how a client spreads that time over its rejections.
    pub backlog: Option<Backlog>,
}

named_enum! {
    /// Why a shedding rejects the calls of one client.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    #[non_exhaustive]
    pub enum RejectionCause {
        /// Almost all calls fail.
        Outage = "outage",
        /// The dependency answers fewer calls than it gets.
        Overload = "overload",
        /// A rate limit of the dependency refuses calls.
        Quota = "quota",
        /// The client's service is deprioritized, and leaves the limit to the other services.
        Yielding = "yielding",
    }
}

/// How a client queues the calls that it rejects. Times are milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// What each rejection adds to the time to retry of the next one.
    pub spacing_ms: u64,
    /// The most that earlier rejections add.
    pub longest_ms: u64,
}

/// What each client of a shedding circuit obeys in place of the share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunningLimit {
    /// The calls that one client may run at a time. A fraction is the probability of one more.
    pub running: f64,
    /// The calls that one client may begin in a second. 0: any number.
    pub rate: f64,
    /// The share of its calls that a client checks at all. It rejects the others.
    pub share: f64,
    /// After this time, in milliseconds, a call that has not ended gives its place back.
    pub max_call_ms: u64,
    /// About how many calls the whole fleet runs at this limit.
    pub total: f64,
}

impl RunningLimit {
    /// The nearest limit that clients can obey.
    /// `None`: a number is negative or not finite, or no call would pass.
    pub fn bounded(self) -> Option<Self> {
        let numbers = [self.running, self.rate, self.share, self.total];
        let are_valid = numbers.iter().all(|number| (0.0..f64::INFINITY).contains(number));
        (are_valid && self.share > 0.0).then_some(Self {
            share: self.share.min(1.0),
            max_call_ms: self.max_call_ms.clamp(1, MAX_CALL_MS),
            ..self
        })
    }
}

named_enum! {
    /// Why a circuit sheds calls.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum SheddingCause {
        /// Almost all calls fail.
        Outage = "outage",
        /// The dependency answers fewer calls than it gets.
        Overload = "overload",
        /// A rate limit of the dependency refuses calls. The API and the clients show this cause as
        /// an overload: see [`SheddingCause::shown`].
        Throttling = "throttling",
    }
}

impl SheddingCause {
    /// The cause in the API and in metrics, whose readers know only `outage` and `overload`.
    #[must_use]
    pub const fn shown(self) -> Self {
        match self {
            Self::Throttling => Self::Overload,
            other => other,
        }
    }

    /// The cause in words, for rejected callers and for people.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Outage => "the dependency has failed almost all calls",
            Self::Overload => "the dependency is overloaded",
            Self::Throttling => "the dependency throttles calls",
        }
    }
}
