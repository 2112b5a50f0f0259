//! What the controller learns from applied entries.
//!
//! The *controller* (`brama-controller`) judges which client of a fleet is sick, so it must know
//! who has reported what. Events do not say that. So the machine also notes an *observation* for
//! each report item and each other change of such a circuit. One says, for example: "client A has
//! reported 3 failures, and the circuit is closed and waits for a decision".
//!
//! Each node's controller reads them in order. They are in no snapshot and no hash, and a reader
//! that falls behind loses the oldest.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::policy::Window;
use crate::report::{Load, Sample, Streams, Summary, Unanswered};
use crate::status::state::StateName;
use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// The observations that a machine keeps. They take about 6 MiB.
const MAX_OBSERVATIONS: usize = 16_384;

/// A circuit with deciding clients, after a report item or another change.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The circuit.
    pub circuit: CircuitId,
    /// The time of the log entry.
    pub at: ClusterTime,
    /// The generation of the circuit.
    pub generation: u64,
    /// The state that it has by its policy.
    pub state: StateName,
    /// Whether it waits for a decision.
    pub is_waiting: bool,
    /// Whether it sheds calls. Most changes of what it admits have no event.
    pub is_shedding: bool,
    /// `None`: the change is no report.
    pub calls: Option<ReportedCalls>,
}

/// The calls of a report item. Failures of ignored classes are ignored outcomes here.
#[derive(Clone, Debug)]
pub struct ReportedCalls {
    /// The session of the deciding client. `None`: a caller of the plain API.
    pub client: Option<u128>,
    /// Whether they count only in the totals. Most clients report their own probes like this.
    pub is_late: bool,
    /// Whether the client is suspended after them.
    pub is_suspended: bool,
    /// Whether the call had a permit.
    pub is_probe: bool,
    /// The successes and failures that have ended, and the calls that were slow, ignored or
    /// rejected.
    pub summary: Summary,
    /// The successes and failures that count for the fleet's run. `None`: all of them.
    pub sampled: Option<Sample>,
    /// The class of the failures, if it has a rule of its own.
    pub class: Option<Name>,
    /// How many such failures in a row meet their rule. [`u64::MAX`]: the rule is off.
    pub limit: u64,
    /// The reason of the last failure.
    pub reason: Option<Arc<str>>,
    /// The commonest status of the successes, if all were responses with a 4xx.
    pub success_status: Option<u16>,
    /// The status of the failures, if all have the same 4xx as their class.
    pub failure_status: Option<u16>,
    /// The window of the policy, if it has a rate.
    pub window: Option<Window>,
    /// The option `window_per_client`.
    pub window_per_client: bool,
    /// The client errors among the calls.
    pub wrong: WrongCalls,
    /// Set if the item says only that the client gets no answers.
    pub unanswered: Option<Unanswered>,
    /// The streams among the calls.
    pub streams: Streams,
    /// Only with the option `adaptive`.
    pub adaptive: Option<AdaptiveCalls>,
}

/// The calls of a report item with which the dependency has blamed the request, as with a 404.
#[derive(Clone, Copy, Debug, Default)]
pub struct WrongCalls {
    /// Those among the failures.
    pub failures: u64,
    /// The part of `failures` that a correct program can get for hours, such as missing rows.
    pub routine: u64,
    /// The part of `failures` that does not count for `max_attempts`.
    pub spared: u64,
    /// Those among the successes.
    pub responses: Option<WrongResponses>,
}

/// What a report item says about the capacity of the dependency.
#[derive(Clone, Copy, Debug)]
pub struct AdaptiveCalls {
    /// `None`: the caller states none, as with the plain API. The values are only its claim.
    pub load: Option<Load>,
    /// The calls for which a sampled one stands. At least 1.
    pub calls_per_sample: f64,
    /// The failures that have timed out.
    pub timeouts: u64,
    /// The failures with which the dependency has asked for fewer calls.
    pub throttled: u64,
    /// The part of `throttled` that a rate limit has refused. A 503 that only states a time to
    /// retry is not among them.
    pub rate_limited: u64,
    /// The time to retry of the last of those, in milliseconds. 0: it states none.
    pub retry_after_ms: u64,
    /// How long the last of `timeouts` ran, in milliseconds. 0: that is not known.
    pub timed_out_after_ms: u32,
    /// The option `slow_call_duration`, in milliseconds. 0: off.
    pub slow_ms: u64,
}

/// The [client errors](crate::report::ClientErrors) of an item that count as client errors.
#[derive(Clone, Copy, Debug)]
pub struct WrongResponses {
    /// Their number.
    pub count: u64,
    /// Their commonest status.
    pub status: u16,
}

/// The last observations, each with a position that only rises.
#[derive(Debug, Default)]
pub struct Observations {
    kept: VecDeque<Observation>,
    end: u64,
}

impl Observations {
    /// The position of the next observation.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The kept observations from a position on.
    pub fn since(&self, position: u64) -> impl Iterator<Item = &Observation> {
        let new = self.end.saturating_sub(position).min(self.kept.len() as u64);
        self.kept.range(self.kept.len() - new as usize..)
    }

    /// Whether all observations from a position on are kept.
    pub fn is_complete_since(&self, position: u64) -> bool {
        self.end.saturating_sub(position) <= self.kept.len() as u64
    }

    /// Continues the positions of a machine that a snapshot has replaced. It skips one, so that
    /// readers know that they have missed something.
    pub(crate) fn continue_from(&mut self, replaced: &Self) {
        self.end += replaced.end + 1;
    }

    /// Drops the oldest observation if there is no room.
    pub(crate) fn push(&mut self, observation: Observation) {
        if self.kept.len() == MAX_OBSERVATIONS {
            self.kept.pop_front();
        }
        self.end += 1;
        self.kept.push_back(observation);
    }
}
