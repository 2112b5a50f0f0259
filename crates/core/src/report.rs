//! Outcomes of calls, and summaries of many outcomes.
//!
//! A client adds up the outcomes of its calls and regularly sends a [`Summary`]. So the load of the
//! cluster depends on the numbers of circuits and clients, not on the number of calls.
//!
//! To count *consecutive* failures, a summary needs the lengths of three runs of failures: the
//! first one, which can continue the current run, the longest one, and the last one, which the next
//! summary can continue. Summaries of consecutive outcomes can be merged with [`Summary::then`].
//! They are a monoid, like the segments of a maximum-subsequence tree (Bentley, *Programming
//! Pearls*, column 8).

mod client_errors;
pub mod meaning;
mod order;
mod streams;

use serde::{Deserialize, Serialize};

pub use self::client_errors::ClientErrors;
use self::meaning::{Facts, Finding, Group, Meaning};
pub use self::order::Order;
pub use self::streams::Streams;
use crate::limits::{MAX_CALL_MS, MAX_RUNNING_CALLS};
use crate::types::ids::Name;
use crate::types::time::ClusterTime;

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The call succeeded.
    Success,
    /// The call failed.
    Failure,
    /// The call neither succeeded nor failed: its end says nothing about the dependency.
    Ignored,
}

/// The summary of a sequence of outcomes of one circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The number of failures.
    pub failures: u64,
    /// The number of successes.
    pub successes: u64,
    /// The number of failures before the first success.
    pub leading_failures: u64,
    /// The length of the longest run of failures.
    pub longest_failures: u64,
    /// The number of failures after the last success.
    pub trailing_failures: u64,
    /// The number of successes before the first failure.
    pub leading_successes: u64,
    /// The number of ignored outcomes.
    pub ignored: u64,
    /// The number of calls that the client did not make because the circuit did not allow them.
    pub rejected: u64,
    /// The number of calls that took longer than `slow_call_duration`. Such a call is counted when
    /// it exceeds the limit, and not again when it ends. It neither continues nor ends a run of
    /// failures, but its [result](CallResults) does.
    #[serde(with = "crate::feature_level::since_3")]
    pub slow: u64,
}

/// What a report item says beyond the outcomes of its calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDetails {
    /// What the item adds to the rates of the window. `None`: the outcomes in its summary. Despite
    /// the name, these are not the sampled calls, which are in `consecutive`.
    pub sample: Option<Sample>,
    /// The failures in the summary by class, e.g. `timeout` or `503`. The other failures have none.
    /// At most 16 classes of 1 to 64 bytes.
    pub classes: Vec<(Name, u64)>,
    /// The time after which the dependency asked to try again, in milliseconds. See
    /// `honor_retry_after`.
    pub retry_after_ms: Option<u64>,
    /// The order of the calls in `sample`, or without one of those in the summary. At most 10,000
    /// runs. Events do not have it.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    pub order: Order,
    /// What the failure rules count. `None`: the summary and the fields above.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    pub results: Option<Box<CallResults>>,
    /// The sampled calls: those that count for the consecutive failures of a closed circuit.
    /// `None`: all calls count.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    pub consecutive: Option<Summary>,
    /// Whether the item can share its events with other such items of its log entry.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    pub shares_events: bool,
    /// The calls for which each sampled call in `consecutive` stands, in thousandths. *Pick* is an
    /// older word for a sampled call, which stays in this public name.
    ///
    /// For an adaptive circuit, the node sets it unless the client has stated its share. Below
    /// 1,000, a call stands for itself. Events do not have it.
    #[serde(with = "crate::feature_level::since_8_or_left_out")]
    pub calls_per_pick: u32,
    /// For the controller of an adaptive circuit. Events do not have it.
    #[serde(with = "crate::feature_level::since_9_or_left_out")]
    pub load: Option<Load>,
    /// What a client sends of the failures that have ended, the newest last. It is never stored.
    #[serde(skip)]
    pub facts: Vec<Group<Facts>>,
    /// What the node has made of `facts`. Events do not have it.
    #[serde(with = "crate::feature_level::since_11_or_left_out")]
    pub findings: Vec<Group<Finding>>,
    /// What the client has seen without a cluster. Events do not have it.
    #[serde(with = "crate::feature_level::since_11_or_left_out")]
    pub offline: Option<Box<OfflineCalls>>,
    /// The times that the node has found in `facts`. Events do not have them.
    #[serde(with = "crate::feature_level::since_12_or_left_out")]
    pub times: FailureTimes,
    /// The responses with a 4xx among the successes that have ended. Events do not have them.
    #[serde(with = "crate::feature_level::since_14_or_left_out")]
    pub client_errors: ClientErrors,
    /// Set if the client has had no answer for a while. Events do not have it.
    #[serde(with = "crate::feature_level::since_15_or_left_out")]
    pub unanswered: Option<Unanswered>,
    /// The streams among the calls. Events do not have them.
    #[serde(with = "crate::feature_level::since_15_or_left_out")]
    pub streams: Streams,
}

/// The calls that have begun and have got no answer.
///
/// A hang looks like this, but so do long polls and users who leave. So these calls count for no
/// rule, and only the status and an incident tell of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unanswered {
    /// The calls that still wait.
    pub running: u32,
    /// The calls that their callers have cancelled since the last answer.
    pub cancelled: u32,
}

impl Unanswered {
    /// The sum of both counts.
    pub fn total(self) -> u64 {
        u64::from(self.running) + u64::from(self.cancelled)
    }
}

/// A time in which a whole fleet gets no answer, and which is much longer than usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoAnswers {
    /// When the first client has reported unanswered calls.
    pub since: ClusterTime,
    /// Those of all clients.
    pub calls: Unanswered,
}

/// The times of the newest failures of a report item, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureTimes {
    /// How long the last call ran that has timed out. 0: that is not known.
    pub timed_out_after_ms: u32,
    /// The time to retry of the last call that a rate limit has refused, or 0 if it states none.
    /// `None`: there is no such call. A 503 is one only with a code of throttling.
    pub throttled_for_ms: Option<u32>,
}

/// The last calls of a client that was offline. They can stand for probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineCalls {
    /// The milliseconds since the last successful probe of its offline breaker began.
    pub probe_age_ms: Option<u64>,
    /// The milliseconds since its last failed call ended.
    pub failure_age_ms: Option<u64>,
    /// The successes since that failure, from a successful probe on. 0: only the probe is known.
    #[serde(with = "crate::feature_level::since_12_or_left_out")]
    pub successes: u32,
}

/// What a client measures of its calls. 0 stands for a value that it does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The calls that run.
    pub running: u32,
    /// How long the last success took, in microseconds.
    pub success_us: u64,
    /// The time limit of its calls, in milliseconds.
    pub timeout_ms: u64,
}

impl Load {
    /// Limits the values, so that their sums over a fleet cannot overflow.
    pub(crate) fn bounded(self) -> Self {
        Self {
            running: self.running.min(MAX_RUNNING_CALLS),
            success_us: self.success_us.min(1000 * MAX_CALL_MS),
            timeout_ms: self.timeout_ms.min(MAX_CALL_MS),
        }
    }
}

/// The outcomes that a report item would have without `slow_call_duration`.
///
/// The summary of an item has each call once, for the totals and the rate of slow calls: a slow
/// call when it exceeds the limit. The results have each call when it ends, slow or not. So a limit
/// hides no failure from the other rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallResults {
    /// The successes and failures.
    pub summary: Summary,
    /// See [`ReportDetails::sample`].
    pub sample: Option<Sample>,
    /// See [`ReportDetails::classes`].
    pub classes: Vec<(Name, u64)>,
    /// See [`ReportDetails::order`].
    pub order: Order,
}

/// The calls of a period, for rates.
///
/// A client reports failures at once, because they may open the circuit, and successes later. Rates
/// over what has arrived would be too high. So if the policy has rate rules, items that a client
/// sends early have an empty sample, and the next regular one has the calls of the whole period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The calls that succeeded, failed or were slow.
    pub calls: u64,
    /// The calls that failed.
    pub failures: u64,
    /// The slow calls.
    pub slow: u64,
}

impl ReportDetails {
    /// Replaces `facts` by their `findings` and `times`, as a node does before it stores a report.
    pub fn judge_facts(&mut self) {
        let saturated = |ms| u32::try_from(ms).unwrap_or(u32::MAX);
        for group in std::mem::take(&mut self.facts) {
            let (facts, finding) = (&group.shared, group.shared.judge());
            if finding.meaning == Meaning::Timeout && facts.duration_ms > 0 {
                self.times.timed_out_after_ms = saturated(facts.duration_ms);
            }
            if finding.meaning == Meaning::Throttled
                && let Some(ms) = facts.throttled_for_ms()
            {
                self.times.throttled_for_ms = Some(saturated(ms));
            }
            // Almost every error has types. Unknown ones say nothing, so they stay out of the log.
            let of_class = group.class.as_deref().map_or(Meaning::Failure, Meaning::of_class);
            let is_plain = [finding.meaning, of_class] == [Meaning::Failure; 2] && finding.code.is_none();
            if !is_plain || facts.status > 0 || !facts.codes.is_empty() {
                self.findings.push(Group {
                    class: group.class,
                    failures: group.failures,
                    shared: finding,
                });
            }
        }
    }

    /// `None` if there is nothing to say: most items have no details.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

impl Summary {
    /// The summary of a single outcome.
    pub fn of(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Success => Self::of_successes(1),
            Outcome::Failure => Self::of_failures(1),
            Outcome::Ignored => Self {
                ignored: 1,
                ..Self::default()
            },
        }
    }

    #[doc(hidden)]
    pub fn of_successes(successes: u64) -> Self {
        Self {
            successes,
            leading_successes: successes,
            ..Self::default()
        }
    }

    /// The summary of so many consecutive failures.
    pub fn of_failures(failures: u64) -> Self {
        Self::of_calls(&Sample {
            calls: failures,
            failures,
            slow: 0,
        })
    }

    /// The summary of a sequence of outcomes.
    pub fn of_all(outcomes: impl IntoIterator<Item = Outcome>) -> Self {
        outcomes
            .into_iter()
            .fold(Self::default(), |sum, outcome| sum.then(&Self::of(outcome)))
    }

    /// The summary of the outcomes of this summary, followed by those of `next`. The operation is
    /// associative, and [`Summary::default`] is its identity.
    #[must_use]
    pub fn then(&self, next: &Self) -> Self {
        let across = self.trailing_failures.saturating_add(next.leading_failures);
        Self {
            failures: self.failures.saturating_add(next.failures),
            successes: self.successes.saturating_add(next.successes),
            leading_failures: if self.successes == 0 {
                across
            } else {
                self.leading_failures
            },
            longest_failures: self.longest_failures.max(next.longest_failures).max(across),
            trailing_failures: if next.successes == 0 {
                across
            } else {
                next.trailing_failures
            },
            leading_successes: if self.failures == 0 {
                self.successes.saturating_add(next.leading_successes)
            } else {
                self.leading_successes
            },
            ignored: self.ignored.saturating_add(next.ignored),
            rejected: self.rejected.saturating_add(next.rejected),
            slow: self.slow.saturating_add(next.slow),
        }
    }

    /// The number of calls that were made.
    pub fn calls(&self) -> u64 {
        self.failures
            .saturating_add(self.successes)
            .saturating_add(self.ignored)
            .saturating_add(self.slow)
    }

    /// What the outcomes add to the rates of the window.
    pub fn sample(&self) -> Sample {
        Sample {
            calls: self
                .failures
                .saturating_add(self.successes)
                .saturating_add(self.slow),
            failures: self.failures,
            slow: self.slow,
        }
    }
}

impl Sample {
    /// The calls of both periods.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self {
            calls: self.calls.saturating_add(other.calls),
            failures: self.failures.saturating_add(other.failures),
            slow: self.slow.saturating_add(other.slow),
        }
    }
}

/// Counts of calls since a circuit was registered, including late reports. Slow calls are counted
/// in the status of the circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Successful calls.
    pub successes: u64,
    /// Failed calls.
    pub failures: u64,
    /// Calls with ignored outcomes.
    pub ignored: u64,
    /// Calls that clients did not make because the circuit did not allow them.
    pub rejected: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, summary: &Summary) {
        self.successes = self.successes.saturating_add(summary.successes);
        self.failures = self.failures.saturating_add(summary.failures);
        self.ignored = self.ignored.saturating_add(summary.ignored);
        self.rejected = self.rejected.saturating_add(summary.rejected);
    }
}
