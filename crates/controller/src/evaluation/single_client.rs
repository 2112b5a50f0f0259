//! Opens an adaptive circuit whose only client is new or makes few calls.
//!
//! An adaptive circuit normally blocks calls only after more consecutive failures than chance can
//! explain. A new or quiet process has too few calls for that test. Yet a test of its program
//! expects an open circuit after five failures, and a failing nightly job must page. So such a
//! process opens its circuit. Five failures are weak evidence, so the first open periods are short.

use brama_core::controller::decision::Action;
use brama_core::event::{DecidingRule, RuleKind};

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;

/// The fewest successes of a fleet of one.
const MIN_FLEET_SUCCESSES: u64 = 10;
/// The fewest calls a second of a fleet of one. A loop that sleeps for a second has a little less
/// than one.
const MIN_FLEET_RATE: f64 = 0.9;
/// Below this many calls a second, a single client has no load to shed. So it follows what a user
/// or a rate limit has stated.
const MAX_STATED_RATE: f64 = 10.0;

/// How the circuit of a single client opens.
pub(crate) enum SingleClientOpening {
    /// For the short open periods, by the built-in `max_attempts`.
    Briefly(DecidingRule),
    /// For the open period of the policy, by the rule that the client meets.
    ByRule(DecidingRule),
    /// Until the time that a rate limit has stated, and at most for `expiry`.
    ForStatedTime {
        stated_ms: u64,
        expiry_ms: u64,
        refusals: u64,
    },
}

impl<'a> Evaluation<'a> {
    /// The opening of a circuit whose single client has few calls, and meets `max_attempts`. Unless
    /// a user has set that option, throttled calls count only if they state a long time.
    pub(crate) fn single_client_opening(&self) -> Option<SingleClientOpening> {
        let circuit = self.circuit;
        // After a silence, the first client of a stopped fleet seems to be alone.
        let has_incident = circuit.shed.is_some() || self.table.run.has_stopped;
        if has_incident || circuit.policy.min_reporters > 1 {
            return None;
        }
        let client = self.single_client()?;
        let is_below = |rate| client.successes < MIN_FLEET_SUCCESSES || 1000.0 * client.rate() < rate;
        let run = client.run.as_deref().filter(|_| is_below(MAX_STATED_RATE))?;
        let rule = run.rule.as_ref()?;

        let is_stated_rule = circuit.sets_max_attempts || rule.kind != RuleKind::MaxAttempts;
        let has_failed = rule.figure - run.rate_limited as f64 >= rule.threshold;
        if is_stated_rule || (has_failed && !circuit.has_built_in_expiry) {
            return Some(SingleClientOpening::ByRule(rule.clone()));
        }
        if has_failed && is_below(MIN_FLEET_RATE) {
            return Some(SingleClientOpening::Briefly(rule.clone()));
        }
        let is_blocked = run.long_refusals as f64 >= rule.threshold && self.now < run.retry_at;
        // With `expiry = never`, the user wants to end each opening.
        let expiry_ms = circuit
            .policy
            .opening_ms(1)
            .filter(|_| circuit.level.follows_throttling());
        is_blocked.then(|| match expiry_ms {
            Some(expiry_ms) => SingleClientOpening::ForStatedTime {
                stated_ms: self.now.ms_until(run.retry_at).max(1),
                expiry_ms,
                refusals: run.long_refusals,
            },
            None => SingleClientOpening::ByRule(rule.clone()),
        })
    }

    /// The present client, if all others have been silent for long.
    fn single_client(&self) -> Option<&'a Client> {
        let (id, client) = self.present().next()?;
        let is_gone = |other: &Client| {
            !self.is_present(other)
                && self.silence_ends(other.reported_at, self.tuning.max_silence_ms) < self.now
        };
        let is_alone = self
            .clients()
            .all(|(other_id, other)| other_id == id || is_gone(other));
        // Between bursts, the first client to return seems to be alone too. If its run has led to a
        // suspension, others have worked beside it, and an opening would hit them.
        let suspended_at = client.suspension.as_ref().map(|suspension| suspension.since);
        let is_sick = self.is_suspended(id)
            || (client.run.as_ref()).is_some_and(|run| Some(run.began_at) <= suspended_at);
        (is_alone && !is_sick).then_some(client)
    }

    /// Adds the action for the opening of a single client's circuit.
    pub(crate) fn open_for_single_client(&mut self, opening: SingleClientOpening) {
        match opening {
            SingleClientOpening::Briefly(rule) => {
                self.open_for(Some(self.tuning.first_period_ms), Some(rule), Rule::SingleClient);
            }
            SingleClientOpening::ByRule(rule) => self.open(Some(rule), Rule::SingleClient),
            SingleClientOpening::ForStatedTime {
                stated_ms,
                expiry_ms,
                refusals,
            } => {
                let action = Action::Open {
                    rule: Some(DecidingRule::of_retry_after(stated_ms, expiry_ms)),
                    period_ms: Some(stated_ms.min(expiry_ms)),
                };
                let inputs = [
                    ("throttled", refusals as f64),
                    ("retry_after", stated_ms as f64 / 1000.0),
                ];
                self.act(action, Rule::SingleClient.with(inputs));
            }
        }
    }
}
