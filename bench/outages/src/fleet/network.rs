//! The model of the network, the requests that cross it, and the clocks of its machines.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use brama_core::command::reply::Admission;
use brama_core::command::{PermitId, ReportBatch};
use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;
use rand::RngExt;

use super::{Event, Fleet};
use crate::simulation::Clock;

/// The mean time of a message between a client and a node.
const LATENCY: f64 = 0.0005;
/// The cluster time at which a run begins, in microseconds.
const FIRST_CLUSTER_TIME: u64 = 1_700_000_000_000_000;

/// The instant at which all runs begin. Only differences of instants have an effect.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);
/// The only circuit.
pub(super) static CIRCUIT: LazyLock<CircuitName> =
    LazyLock::new(|| CircuitName::new(None, "dependency").expect("a valid name"));

/// A request of `Fleet.Sync`.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) process: usize,
    pub(super) session: u128,
    pub(super) body: Body,
    /// Set if the response is to have the view.
    pub(super) wanted: Option<v1::WantedCircuit>,
}

#[derive(Clone)]
pub(super) enum Body {
    Report { batch: ReportBatch, can_wait: bool },
    Acquire(PermitId),
}

/// A response of `Fleet.Sync`.
pub(super) struct Response {
    pub(super) node: usize,
    pub(super) pace: v1::Pace,
    /// `None`: the client has it, or has not asked for it.
    pub(super) view: Option<v1::CircuitView>,
    /// For a request for a permit: its id, the answer, and the pause after a refusal.
    pub(super) permit: Option<(PermitId, Admission, Duration)>,
}

/// Delivers a message.
pub(super) fn send(event: Event, clock: &mut Clock<Fleet>) {
    let nanos = arrival(clock);
    clock.at_nanos(nanos, event);
}

/// When a message arrives that is sent now, in nanoseconds.
pub(super) fn arrival(clock: &mut Clock<Fleet>) -> u64 {
    after_about(LATENCY, clock)
}

/// The time in nanoseconds after 0.5 to 1.5 times these seconds.
pub(super) fn after_about(seconds: f64, clock: &mut Clock<Fleet>) -> u64 {
    clock.nanos() + (seconds * clock.dice.random_range(0.5e9..1.5e9)) as u64
}

/// The current time of the monotonic clocks.
pub(super) fn instant(clock: &Clock<Fleet>) -> Instant {
    *START + Duration::from_nanos(clock.nanos())
}

/// The time of the run at this instant, in nanoseconds.
pub(super) fn nanos(at: Instant) -> u64 {
    at.saturating_duration_since(*START).as_nanos() as u64
}

/// The current time of the cluster. All clocks are exact.
pub(super) fn cluster_time(clock: &Clock<Fleet>) -> ClusterTime {
    ClusterTime::from_micros(FIRST_CLUSTER_TIME + clock.nanos() / 1000)
}

/// The earliest event that is scheduled for something whose deadline changes.
#[derive(Default)]
pub(super) struct Alarm(Option<u64>);

impl Alarm {
    /// Schedules `event` for this time in nanoseconds, unless an earlier one is still to come.
    pub(super) fn set(&mut self, nanos: u64, event: Event, clock: &mut Clock<Fleet>) {
        if self.0.is_none_or(|at| at <= clock.nanos() || nanos < at) {
            self.0 = Some(nanos);
            clock.at_nanos(nanos, event);
        }
    }
}
