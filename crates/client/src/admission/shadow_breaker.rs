//! Models the breaker that this process would have without Brama, to time its offline probes.
//!
//! The offline breaker can start open because the fleet's circuit was open. If a failed probe then
//! blocked calls for a whole open period, the process could recover much later than with a breaker
//! of its own. So the next probe comes when this model would admit one. The model itself never
//! rejects a call. See "Shadow breaker" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_proto::v1::OfflineRules;

use super::view::after_ms;

/// The shortest pause after a failed probe, unless the open period is even shorter.
const SHORT_PAUSE: Duration = Duration::from_secs(5);

/// The default is a closed breaker. Nothing counts while the cluster has sent no rules.
#[derive(Debug, Default)]
pub(super) struct ShadowBreaker {
    /// The calls since the last success that the model would have admitted.
    attempts: u32,
    /// The calls since the last success that have really failed.
    failures: u32,
    /// When the model admits its next call. `None`: it is closed, or its opening has no end.
    probe_at: Option<Instant>,
    /// When `attempts` begins again, if only a failure rate opens the circuit.
    window_until: Option<Instant>,
}

impl ShadowBreaker {
    pub(super) fn on_failure(&mut self, rules: Option<OfflineRules>, now: Instant) {
        self.add(1, 1, rules, now);
    }

    pub(super) fn on_rejection(&mut self, rules: Option<OfflineRules>, now: Instant) {
        self.add(1, 0, rules, now);
    }

    /// Opens the model, because this client's failures have caused a hold or a suspension.
    pub(super) fn open(&mut self, rules: Option<OfflineRules>, now: Instant) {
        let limit = rules.map_or(0, limit);
        self.add(limit, limit, rules, now);
    }

    /// The pause after a probe that has failed now. `period` is the offline breaker's open period.
    /// If the policy has lengthened that, the model's probe is later by as much.
    pub(super) fn pause(&self, period: Duration, rules: OfflineRules, now: Instant) -> Duration {
        let growth = period.saturating_sub(Duration::from_millis(rules.open_ms.unwrap_or(0)));
        let probe_at = self.probe_at.filter(|_| self.failures >= limit(rules));
        let left = probe_at.map(|at| at.saturating_duration_since(now).saturating_add(growth));
        left.unwrap_or_default().max(SHORT_PAUSE).min(period)
    }

    /// Counts `calls` that have failed or were rejected. `failures` of them have really failed.
    fn add(&mut self, calls: u32, failures: u32, rules: Option<OfflineRules>, now: Instant) {
        let Some(rules) = rules else { return };
        self.failures = self.failures.saturating_add(failures);
        if Some(now) < self.probe_at {
            return;
        }
        // A rate needs enough calls within one window, so rare calls never open the model.
        if rules.failures == 0 && self.attempts < limit(rules) && Some(now) >= self.window_until {
            (self.attempts, self.window_until) = (0, after_ms(Some(rules.window_ms), now));
        }
        self.attempts = self.attempts.saturating_add(calls);
        if self.attempts >= limit(rules) {
            self.probe_at = after_ms(rules.open_ms, now);
        }
    }
}

/// The number of failed calls that opens the model.
fn limit(rules: OfflineRules) -> u32 {
    match rules.failures {
        0 => rules.min_calls.max(1),
        failures => failures,
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::policy::{EffectivePolicy, Expiry};
    use brama_core::report::Outcome;

    use crate::admission::tests::{TIME, Test, closed, status};

    /// The seconds at which the client probes a dependency that dies at 0 s. It has `failures`
    /// then, and calls every `gap` seconds. The cluster opens the circuit until 55 s, and goes
    /// away.
    fn probes(policy: EffectivePolicy, failures: u32, gap: usize) -> Vec<usize> {
        let mut circuit = closed(1, 1);
        (0..failures).for_each(|_| circuit.call(Outcome::Failure));
        let mut open = status(StateName::Open, 2, 2);
        (open.policy, open.expires_at) = (policy, Some(TIME.plus_ms(55_000)));
        circuit.on_status(&open);
        circuit.gate.go_offline(circuit.now);
        let call = |circuit: &mut Test| {
            let call = circuit.decide().unwrap().ok();
            let is_admitted = call.map(|call| circuit.end(call, Outcome::Failure)).is_some();
            circuit.pass(1000 * gap as u64);
            is_admitted
        };
        (0..200).step_by(gap).filter(|_| call(&mut circuit)).collect()
    }

    #[test]
    fn probes_after_an_inherited_opening_follow_a_breaker_of_this_client() {
        let usual = EffectivePolicy::default;
        assert_eq!(probes(usual(), 5, 1), [55, 60, 120, 180]);
        assert_eq!(probes(usual(), 0, 1), [55, 60, 65, 70, 75, 124, 184]);
        assert_eq!(probes(usual(), 0, 30), [60, 90, 120, 150, 180]);
        let with_expiry = |expiry| EffectivePolicy { expiry, ..usual() };
        assert_eq!(probes(with_expiry(Expiry::Ms(2000)), 0, 1)[..3], [55, 57, 59]);
        assert_eq!(probes(with_expiry(Expiry::Never), 0, 1), [55]);
        let rate = EffectivePolicy {
            max_attempts: u32::MAX,
            failure_rate_threshold: 0.5,
            minimum_calls: 5,
            window: brama_core::policy::Window::Ms(10_000),
            ..usual()
        };
        // A window never has 5 calls, so the model stays closed, and all calls from 60 s are
        // probes.
        assert_eq!(probes(rate, 0, 10).len(), 14);
    }

    #[test]
    fn an_opening_by_its_own_failures_keeps_the_whole_period() {
        let mut circuit = closed(1, 1);
        circuit.gate.go_offline(circuit.now);
        (0..5).for_each(|_| circuit.call(Outcome::Failure));
        circuit.pass(60_000);
        let probe = circuit.admit();
        circuit.reject();
        circuit.pass(20_000);
        circuit.end(probe, Outcome::Failure);
        assert_eq!(circuit.reject().retry_after.unwrap().as_secs(), 60);
    }

    #[test]
    fn the_first_call_after_the_open_period_of_the_view_is_a_probe() {
        let mut circuit = closed(1, 1);
        circuit.on_status(&status(StateName::Open, 2, 2));
        circuit.gate.go_offline(circuit.now);
        circuit.pass(30_000);
        assert!(circuit.admit().is_probe());
    }
}
