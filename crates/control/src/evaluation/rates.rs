//! Finds the clients through which a rate is reached.

use brama_core::controller::decision::{Action, Waiting};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::policy::Window;

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::table::window::WINDOW_DECAY;

/// The rate of some clients by one rule.
#[derive(Default)]
struct Rate {
    bad: f64,
    calls: f64,
    total: u64,
}

impl Rate {
    fn share(&self) -> f64 {
        self.bad / self.calls.max(f64::MIN_POSITIVE)
    }
}

impl<'a> Evaluation<'a> {
    pub(crate) fn evaluate_rate(&mut self, waiting: &Waiting) {
        let DecidingRule { kind, threshold, .. } = waiting.rule;
        let present = || self.clients().filter(|(_, client)| self.is_present(client));
        let (sick, rest): (Vec<_>, Vec<_>) = present().partition(|(id, client)| {
            let has_run = kind == RuleKind::FailureRate && client.failures() >= self.tuning.min_bad_calls;
            let has_rate =
                client.recent.has_bad_calls(self.tuning) && self.rate(kind, [*client]).share() >= threshold;
            has_run || has_rate || self.is_suspended(*id)
        });
        let rest_calls = self.make_calls(rest.iter().copied());
        let of_all = self.rate(kind, present().map(|(_, client)| client));
        let is_too_early = self.circuit.policy.window_per_client
            && of_all.bad > 0.0
            && !self.is_met(&of_all, threshold, present().count());
        // Just after its start, a fleet has reported few successes. The next one decides then.
        let successes = rest.iter().map(|(_, client)| client.successes).sum::<u64>();
        let is_starting = self.circuit.policy.window_per_client && successes > 1;
        let of_rest = self.rate(kind, rest.iter().map(|(_, client)| *client));
        let reason = Rule::RateOfFew.with([
            ("rate", of_all.share()),
            ("rate_of_rest", of_rest.share()),
            ("threshold", threshold),
            ("sick", sick.len() as f64),
        ]);
        if rest_calls && is_too_early {
            self.suspend_sick_clients(false);
            return self.act(Action::Dismiss { rule: kind }, reason);
        }
        if !(rest_calls || is_starting) || sick.is_empty() || of_rest.share() >= threshold / 2.0 {
            return self.open(None, Rule::RuleMet);
        }
        let succeeds = |(_, client): &(_, &Client)| {
            client.failures() == 0 && client.succeeded_at() > Some(waiting.began_at)
        };
        let has_success = rest.iter().any(succeeds);
        if has_success || self.is_near(waiting.ends_at) {
            if !has_success && !rest_calls {
                return self.open(None, Rule::RuleMet);
            }
            for (id, client) in sick {
                if !self.is_suspended(id) {
                    self.suspend(id, client, waiting.rule.clone(), self.now);
                }
            }
            self.act(Action::Dismiss { rule: kind }, reason);
        }
    }

    /// With `window_per_client`: the rate that a client reaches by itself, beside a healthy one.
    pub(crate) fn own_rate(&self, id: u128, client: &Client) -> Option<DecidingRule> {
        let policy = &self.circuit.policy;
        if !policy.window_per_client || !client.recent.has_bad_calls(self.tuning) {
            return None;
        }
        let rules = [
            (RuleKind::FailureRate, policy.failure_rate_threshold),
            (RuleKind::SlowCallRate, policy.slow_call_rate_threshold),
        ];
        rules.into_iter().find_map(|(kind, threshold)| {
            let rate = self.rate(kind, [client]);
            let is_met = self.is_met(&rate, threshold, 1) && self.healthy().any(|(other, _)| other != id);
            is_met.then(|| DecidingRule {
                kind,
                class: None,
                figure: rate.share(),
                threshold,
                calls: rate.calls.ceil() as u64,
            })
        })
    }

    fn rate<'c>(&self, kind: RuleKind, clients: impl IntoIterator<Item = &'c Client>) -> Rate {
        let mut sum = Rate::default();
        for client in clients {
            let recent = self.table.window.decayed(&client.recent);
            let bad = match kind {
                RuleKind::SlowCallRate => recent.slow,
                _ if self.circuit.policy.slow_as_failure => recent.failures + recent.slow,
                _ => recent.failures,
            };
            sum.bad += bad;
            // A slow call counts before it ends.
            sum.calls += recent.calls.max(bad);
            sum.total += recent.total;
        }
        sum
    }

    /// Whether a rate reaches its threshold with `minimum_calls` for each of these clients.
    fn is_met(&self, rate: &Rate, threshold: f64, clients: usize) -> bool {
        let policy = &self.circuit.policy;
        let minimum = match policy.window {
            Window::Calls(length) => policy.minimum_calls.min(length),
            Window::Ms(_) => policy.minimum_calls,
        };
        let needed = f64::from(minimum) * clients as f64;
        // The calls of one window have about half of their weight, and no success decays to 0.
        let has_calls = rate.total as f64 >= needed && rate.calls >= needed / 2.0;
        threshold > 0.0 && has_calls && rate.share() >= threshold.min(1.0 - WINDOW_DECAY * WINDOW_DECAY)
    }
}
