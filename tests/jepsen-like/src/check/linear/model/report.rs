//! The effect of reported outcomes.

use brama_proto::v1::{DecidingRule, RuleKind};

use super::{FeatureLevel, Item, Known, Moment, Output, Phase, State};
use crate::check::linear::entry::{APPLIED, LATE, Outcome};
use crate::check::linear::item_effect::{Change, ItemEffect};
use crate::history::ItemAnswer;

/// What the product says about one item.
#[derive(Clone, Copy)]
struct Said<'a> {
    answer: Option<&'a ItemAnswer>,
    observed: Option<&'a ItemEffect>,
}

impl State {
    /// Applies all items of a batch for this circuit, in order.
    pub(super) fn report(self, items: &[Item], known: Known<'_>, at: Moment, after: &mut Vec<Self>) {
        let answer = match known.output {
            None => None,
            Some(Output::Reported(answer)) if answer.len() == items.len() => Some(answer),
            // The answer to a single outcome can say that the circuit is not registered.
            Some(Output::Absent) if self.circuit.is_none() => None,
            Some(_) => return,
        };
        let mut states = vec![self];
        for (n, item) in items.iter().enumerate() {
            let said = Said {
                answer: answer.and_then(|answer| answer.get(n)),
                observed: known.observed.get(n),
            };
            states = states
                .into_iter()
                .flat_map(|state| state.item(item, said, at))
                .collect();
        }
        after.extend(
            states
                .into_iter()
                .filter_map(|mut state| state.advance_log(known.position).then_some(state)),
        );
    }

    /// Returns several states if the item names a generation that the circuit may have, but that no
    /// answer has shown.
    fn item(mut self, item: &Item, said: Said<'_>, at: Moment) -> Vec<Self> {
        let Some(circuit) = &mut self.circuit else {
            // The circuit is not registered, so nothing is counted.
            let fits = said.answer.is_none_or(ItemAnswer::is_not_found) && said.observed.is_none();
            return if fits { vec![self] } else { Vec::new() };
        };
        let mut states = Vec::new();
        match item.generation {
            Some(named) if circuit.generation_is_minimum && named >= circuit.generation => {
                let mut same = self.clone();
                if let Some(circuit) = &mut same.circuit {
                    circuit.generation = named;
                    circuit.generation_is_minimum = false;
                }
                states.extend(same.count(item, false, said, at));
                states.extend(self.count(item, true, said, at));
            }
            Some(named) => {
                let is_other = named != circuit.generation;
                states.extend(self.count(item, is_other, said, at));
            }
            None => states.extend(self.count(item, false, said, at)),
        }
        states
    }

    fn count(mut self, item: &Item, is_other_generation: bool, said: Said<'_>, at: Moment) -> Option<Self> {
        let late = is_other_generation || !self.return_permit(item);
        let circuit = self.circuit.as_mut()?;
        let outcomes = item.outcomes.iter();
        let failures = outcomes.filter(|outcome| **outcome == Outcome::Failure).count();
        circuit.totals.failures += failures as u64;
        circuit.totals.successes += (item.outcomes.len() - failures) as u64;
        // Sampled calls apply only to a circuit that was closed before the item.
        let counted = match item.sampled.filter(|_| circuit.phase == Phase::Closed) {
            _ if late => Vec::new(),
            Some((successes, sampled)) => {
                let successes = vec![Outcome::Success; successes.into()];
                [successes, vec![Outcome::Failure; failures.min(sampled.into())]].concat()
            }
            None => item.outcomes.clone(),
        };
        let mut changes = Vec::new();
        for outcome in counted {
            changes.extend(self.count_outcome(outcome, at));
            // If the item names a generation, the outcomes after a transition are late.
            if item.generation.is_some() && !changes.is_empty() {
                break;
            }
        }
        if said.observed.is_some_and(|observed| *observed != changes) {
            return None;
        }
        let Some(answer) = said.answer else {
            return Some(self);
        };
        let result = if late { LATE } else { APPLIED };
        let fits = answer.result == result
            && Some(answer.state) == self.state()
            && Some(answer.failure_count) == self.failures_in_answer()
            && self.has_generation(answer.generation);
        fits.then_some(self)
    }

    /// The failures in the answer to a report. Clients report successes at once while there are
    /// some, which makes no sense while no outcome counts.
    fn failures_in_answer(&self) -> Option<u32> {
        let circuit = self.circuit.as_ref()?;
        let is_open = matches!(circuit.phase, Phase::Open { .. });
        Some(if is_open && self.mode().passes_all() {
            0
        } else {
            circuit.failures
        })
    }

    /// Counts one call or probe, and returns the transition that it causes.
    fn count_outcome(&mut self, outcome: Outcome, at: Moment) -> Option<Change> {
        let rules = self.rules()?;
        let circuit = self.circuit.as_mut()?;
        let rule = match (&mut circuit.phase, outcome) {
            (Phase::Open { .. }, _) => return None,
            (Phase::Closed, Outcome::Success) => {
                circuit.failures = 0;
                return None;
            }
            (Phase::Closed, Outcome::Failure) => {
                circuit.failures += 1;
                if circuit.failures < rules.max_attempts {
                    return None;
                }
                (self.level >= FeatureLevel::Third).then(|| DecidingRule {
                    kind: RuleKind::MaxAttempts.into(),
                    figure: circuit.failures.into(),
                    threshold: rules.max_attempts.into(),
                    ..Default::default()
                })
            }
            (Phase::HalfOpen { successes, .. }, Outcome::Success) => {
                *successes += 1;
                if *successes < rules.successes {
                    return None;
                }
                self.reset();
                return Some(Change::Closed { has_ramp: false });
            }
            (Phase::HalfOpen { .. }, Outcome::Failure) => {
                circuit.failures += u32::from(self.level != FeatureLevel::First);
                None
            }
        };
        self.open(None, at);
        let lasts = self.phase()?.lasts_us();
        Some(Change::Opened { rule, lasts })
    }

    /// Returns the permit of an item. False if the outcome does not count with this permit.
    fn return_permit(&mut self, item: &Item) -> bool {
        let Some(permit) = item.permit else { return true };
        let Some(Phase::HalfOpen { permits, overdue, .. }) =
            self.circuit.as_mut().map(|circuit| &mut circuit.phase)
        else {
            return false;
        };
        let before = permits.len();
        permits.retain(|(id, _)| *id != permit);
        permits.len() < before || (overdue.remove(&permit) && item.outcomes == [Outcome::Success])
    }
}
