//! Shortens the time for which the offline breaker stays open after a failed probe.
//!
//! The *offline breaker* is a circuit breaker that decides in this process while the cluster
//! cannot. A *probe* is a call that it admits to test the dependency. After a failed probe, a
//! breaker usually stays open for a whole *open period*, such as 60 s.
//!
//! The offline breaker often begins open because the cluster had opened the circuit, perhaps for
//! the failures of other clients. Such an opening is *inherited*. A whole open period can then be
//! far too long. A breaker that knew only this client's calls might still be closed, or about to
//! probe.
//!
//! So the client keeps a model of such a breaker, the *own breaker*. The model admits and rejects
//! nothing. It counts the calls since the last success, and assumes that the rejected ones would
//! have failed too. After an inherited opening, the *pause* from a failed probe to the next probe
//! follows these rules:
//!
//! - If too few calls of this client have really failed to open a breaker, the pause is 5 s.
//! - Otherwise the pause lasts until the model would probe, but at least 5 s.
//! - The pause is never longer than one open period.
//!
//! For example, five failures open a circuit for 60 s. The dependency dies at 0 s, and the client
//! calls once a second. The inherited opening ends at 55 s, so the first probe is at that time.
//!
//! - Suppose that the client had five failures at 0 s. The model opened then, and probes every
//!   60 s. So the next probes are at 60, 120 and 180 s.
//! - Suppose that the client had no failure. It pauses for only 5 s, so it probes at 60, 65, 70 and
//!   75 s. With the probe at 55 s, five calls have now really failed, and the client follows the
//!   model. The model opened with the fifth rejected call, at 4 s, and probes every 60 s from then
//!   on. So the next probes are at 4 + 120 = 124 s and at 184 s.
//!
//! The methods get `rules` from the cluster. They say how many failures open a breaker, and for how
//! long.

use std::time::{Duration, Instant};

use brama_proto::v1::OfflineRules;

use super::view::after_ms;

/// The shortest pause after a failed probe, unless the open period is even shorter.
const SHORT_PAUSE: Duration = Duration::from_secs(5);

/// The model. The default is a closed breaker, and a success resets the model to it. While the
/// cluster has sent no rules, nothing counts.
#[derive(Debug, Default)]
pub(super) struct OwnBreaker {
    /// The calls since the last success that the model would have admitted.
    attempts: u32,
    /// The calls since the last success that have really failed.
    failures: u32,
    /// When the model admits its next call. `None`: it is closed, or its opening has no end.
    probe_at: Option<Instant>,
    /// When `attempts` is reset to 0. This is used only if the policy has a failure rate and no
    /// rule for consecutive failures. A rate counts only the calls of a recent time, its *window*.
    window_until: Option<Instant>,
}

impl OwnBreaker {
    pub(super) fn on_failure(&mut self, rules: Option<OfflineRules>, now: Instant) {
        self.add(1, 1, rules, now);
    }

    pub(super) fn on_rejection(&mut self, rules: Option<OfflineRules>, now: Instant) {
        self.add(1, 0, rules, now);
    }

    /// Counts as many failures as open the model. The client does this when its own failures have
    /// stopped its calls. That happens when they are enough to open the circuit, and when the
    /// cluster suspends this client because only its calls fail.
    pub(super) fn open(&mut self, rules: Option<OfflineRules>, now: Instant) {
        let limit = rules.map_or(0, limit);
        self.add(limit, limit, rules, now);
    }

    /// Returns the pause after a probe that has failed now. `period` is the open period that the
    /// offline breaker has chosen.
    ///
    /// `period` can be longer than the open period in `rules`, because a policy can lengthen it
    /// with each opening or at random. The time until the model's probe is then extended by the
    /// difference.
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
        // Only a failure rate opens this circuit. A rate needs enough calls within one window, so
        // the count begins again with each window. Rare calls then never open the model.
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

    /// Returns the seconds at which the client probes a dependency that dies at 0 s. The client has
    /// `failures` failed calls at 0 s, and then tries a call every `gap` seconds. The cluster opens
    /// the circuit until 55 s, and becomes unreachable right after that.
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
        // With a call every 10 s, a window never has 5 calls. So the model stays closed, and all 14
        // calls from 60 to 190 s are probes.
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
