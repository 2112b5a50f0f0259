//! Finds out whether a few clients alone push a failure rate over its threshold. They are then
//! suspended, instead of opening the circuit for all.

use brama_core::controller::decision::{Action, Waiting};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::policy::Window;

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::table::window::WINDOW_DECAY;
use crate::verdict::Verdict;

/// Some clients cause a rate if the rest of the fleet stays below this share of the threshold. A
/// rest that is nearer to the threshold can have the same trouble.
const REST_OF_THRESHOLD: f64 = 0.5;
/// The weight that the calls of one window have on average, with [`WINDOW_DECAY`].
const MEAN_WEIGHT: f64 = 0.5;
/// The highest threshold that a decayed rate must reach, because no success decays to 0. A total
/// outage reaches it after two windows.
const HIGHEST_THRESHOLD: f64 = 1.0 - WINDOW_DECAY * WINDOW_DECAY;

/// What ends the wait of a circuit whose rate has reached its threshold.
enum RateCase {
    /// With `window_per_client`: the fleet has not reached the threshold with `minimum_calls` for
    /// each client.
    TooEarly,
    /// Some clients cause the rate, and the rest of the fleet works.
    SomeClients,
    /// No clients can be blamed, or the rest of the fleet does not show that it works.
    WholeFleet,
}

/// The present clients, divided by whether they can be the cause of a rate.
struct Split<'a> {
    sick: Vec<(u128, &'a Client)>,
    rest: Vec<(u128, &'a Client)>,
    rate_of_all: Rate,
    rate_of_rest: Rate,
}

/// The rate of some clients by one rule.
#[derive(Default)]
struct Rate {
    /// The failed or slow calls, with decay.
    bad: f64,
    /// All calls, with decay.
    calls: f64,
    /// All calls, without decay.
    total: u64,
}

impl Rate {
    fn share(&self) -> f64 {
        self.bad / self.calls.max(f64::MIN_POSITIVE)
    }
}

impl<'a> Evaluation<'a> {
    /// Opens the circuit for the rate that it waits for, suspends the clients that cause that rate,
    /// or lets the circuit wait.
    pub(crate) fn evaluate_rate(&mut self, waiting: &Waiting) {
        let split = self.split(&waiting.rule);
        match self.rate_case(waiting, &split) {
            Verdict::NotMet => return,
            Verdict::NotBefore(at) => return self.schedule(at),
            Verdict::Met(RateCase::WholeFleet) => return self.open(None, Rule::RuleMet),
            Verdict::Met(RateCase::TooEarly) => self.suspend_sick_clients(),
            Verdict::Met(RateCase::SomeClients) => {
                for (id, client) in &split.sick {
                    if !self.is_suspended(*id) {
                        self.suspend(*id, client, waiting.rule.clone(), self.now);
                    }
                }
            }
        }
        let reason = Rule::RateOfFew.with([
            ("rate", split.rate_of_all.share()),
            ("rate_of_rest", split.rate_of_rest.share()),
            ("threshold", waiting.rule.threshold),
            ("sick", split.sick.len() as f64),
        ]);
        let rule = waiting.rule.kind;
        self.act(Action::Dismiss { rule }, reason);
    }

    fn split(&self, rule: &DecidingRule) -> Split<'a> {
        let DecidingRule { kind, threshold, .. } = *rule;
        let (sick, rest): (Vec<_>, Vec<_>) = self.present().partition(|(id, client)| {
            let has_run = kind == RuleKind::FailureRate && client.failures() >= self.tuning.min_bad_calls;
            let has_rate =
                client.recent.has_bad_calls(self.tuning) && self.rate(kind, [*client]).share() >= threshold;
            has_run || has_rate || self.is_suspended(*id)
        });
        Split {
            rate_of_all: self.rate(kind, self.present().map(|(_, client)| client)),
            rate_of_rest: self.rate(kind, rest.iter().map(|(_, client)| *client)),
            sick,
            rest,
        }
    }

    fn rate_case(&self, waiting: &Waiting, split: &Split<'a>) -> Verdict<RateCase> {
        let Split { sick, rest, .. } = split;
        let (rate_of_all, rate_of_rest) = (&split.rate_of_all, &split.rate_of_rest);
        let threshold = waiting.rule.threshold;
        let is_per_client = self.circuit.policy.window_per_client;
        let rest_is_calling = self.are_calling(rest.iter().copied());

        let lacks_calls =
            rate_of_all.bad > 0.0 && !self.is_met(rate_of_all, threshold, sick.len() + rest.len());
        if is_per_client && lacks_calls && rest_is_calling {
            return Verdict::Met(RateCase::TooEarly);
        }
        if sick.is_empty() || rate_of_rest.share() >= threshold * REST_OF_THRESHOLD {
            return Verdict::Met(RateCase::WholeFleet);
        }
        // Just after its start, a fleet has reported few successes. The next one decides then.
        let successes = rest.iter().map(|(_, client)| client.successes).sum::<u64>();
        let is_starting = is_per_client && successes > 1;
        if !rest_is_calling && !is_starting {
            return Verdict::Met(RateCase::WholeFleet);
        }
        let has_new_success =
            |client: &Client| client.failures() == 0 && client.succeeded_at() > Some(waiting.began_at);
        if rest.iter().any(|(_, client)| has_new_success(client)) {
            return Verdict::Met(RateCase::SomeClients);
        }
        self.met_shortly_before(waiting.ends_at)
            .map(|()| match rest_is_calling {
                true => RateCase::SomeClients,
                false => RateCase::WholeFleet,
            })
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
            is_met.then(|| DecidingRule::new(kind, rate.share(), threshold, rate.calls.ceil() as u64))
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
        let has_calls = rate.total as f64 >= needed && rate.calls >= needed * MEAN_WEIGHT;
        threshold > 0.0 && has_calls && rate.share() >= threshold.min(HIGHEST_THRESHOLD)
    }
}
