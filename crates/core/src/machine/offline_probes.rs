//! Applies the report of a recovery that a client has observed while it was offline. Only clients
//! of 0.14.0 and earlier send this report, and old logs contain it.
//!
//! Its calls had no permit, so they count only in the totals. If it then stops calling, the circuit
//! would stay half-open for good. So its successes from its last offline probe on count as probes,
//! if they began after the open period and no known failure is later.

use super::Machine;
use crate::circuit::State;
use crate::command::ReportItem;
use crate::event::EventDetails;
use crate::report::OfflineCalls;
use crate::types::time::ClusterTime;

impl Machine {
    #[cold]
    pub(super) fn count_offline_calls(&mut self, item: &ReportItem, calls: OfflineCalls) {
        let now = self.state.time;
        let Some((id, circuit)) = self.circuits.id(&item.name).zip(self.circuit(&item.name)) else {
            return;
        };
        // The generation limits how long the item was on its way, which makes its ages too low.
        let generations = match circuit.state {
            State::HalfOpen { .. } => circuit.generation - 1..=circuit.generation,
            State::Open {
                expires_at: Some(end),
                ..
            } if end <= now => circuit.generation..=circuit.generation,
            State::Open { .. } | State::Closed => return,
        };
        let is_current = item.generation.is_some_and(|named| generations.contains(&named));
        if !is_current || !self.state.feature_level.counts_offline_probes() {
            return;
        }
        self.record_shared_reports();
        // When a cluster returns, a report can overtake the timer of the open period.
        self.half_open(id);
        let ago = |ms: u64| ClusterTime::from_micros(now.as_micros().saturating_sub(ms.saturating_mul(1000)));
        self.transition(id, None, EventDetails::default(), |circuit, rules| {
            // A failure in the same millisecond as the probe can be the later one.
            let after_failure = calls.failure_age_ms.map(|ms| ago(ms).plus_ms(1));
            after_failure.inspect(|at| circuit.discard_offline_probes_before(*at));
            let probed_at = ago(calls.probe_age_ms?);
            let began_at = match after_failure {
                Some(at) if calls.successes > 0 => at.max(probed_at),
                _ => probed_at,
            };
            Some((
                circuit.count_offline_probes(calls.successes.max(1), began_at, rules)?,
                (),
            ))
        });
    }
}
