//! The effect of reported outcomes.

use super::memory::{Counted, Memory, Ramp, Verdict};
use super::{Circuit, FeatureLevel, Item, Known, Moment, Output, Phase, State};
use crate::check::linear::entry::{APPLIED, LATE, Outcome};
use crate::check::linear::item_effect::{Change, ItemEffect};
use crate::history::{Details, ItemAnswer};
use crate::rules::{Class, ClassRule, ClassRules, Length, Rules};

/// What the product says about one item.
#[derive(Clone, Copy)]
struct Said<'a> {
    answer: Option<&'a ItemAnswer>,
    observed: Option<&'a ItemEffect>,
}

/// What the failures of an item count for.
enum FailuresCount {
    Generally,
    /// For the run of this class, which opens the circuit at this length.
    ForClass(Class, u32),
    NotAtAll,
}

impl State {
    /// Applies all items of a batch for this circuit, in order.
    pub(super) fn report(
        self,
        session: u128,
        items: &[Item],
        known: Known<'_>,
        at: Moment,
        after: &mut Vec<Self>,
    ) {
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
                .flat_map(|state| state.item(item, session, said, at))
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
    fn item(mut self, item: &Item, session: u128, said: Said<'_>, at: Moment) -> Vec<Self> {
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
                states.extend(same.count(item, session, false, said, at));
                states.extend(self.count(item, session, true, said, at));
            }
            Some(named) => {
                let is_other = named != circuit.generation;
                states.extend(self.count(item, session, is_other, said, at));
            }
            None => states.extend(self.count(item, session, false, said, at)),
        }
        states
    }

    fn count(
        mut self,
        item: &Item,
        session: u128,
        is_other_generation: bool,
        said: Said<'_>,
        at: Moment,
    ) -> Option<Self> {
        let late = is_other_generation || !self.return_permit(item.permit);
        let rules = self.rules()?;
        let failures_count = FailuresCount::of(item, &rules.added.classes);
        let mut outcomes = item.outcomes.as_slice();
        let without_failures: Vec<_>;
        if matches!(failures_count, FailuresCount::NotAtAll) {
            let counted = outcomes.iter().copied();
            without_failures = counted.filter(|outcome| *outcome != Outcome::Failure).collect();
            outcomes = &without_failures;
        }
        let circuit = self.circuit.as_mut()?;
        circuit.add_to_totals(item, outcomes);
        let counted = Counted {
            outcomes,
            details: &item.details,
            class: match failures_count {
                FailuresCount::ForClass(class, max) => Some((class, max)),
                _ => None,
            },
            session,
            rules: &rules,
            now: at.cluster,
        };
        let mut changes = Vec::new();
        match circuit.phase {
            Phase::Open { .. } => changes.extend(circuit.extend(&counted, item.generation)),
            _ if late => {}
            Phase::Closed => changes.extend(self.count_closed(&counted, at)),
            Phase::HalfOpen { .. } => {
                let (change, rest) = self.count_half_open(&counted, at);
                changes.extend(change);
                // If the item names a generation, the outcomes after the transition are late.
                if item.generation.is_none() && !rest.is_empty() {
                    let outcomes = rest.as_slice();
                    // Picked calls apply only to a circuit that was closed before the item.
                    let details = &Details {
                        picked: None,
                        ..item.details
                    };
                    let rest = Counted {
                        outcomes,
                        details,
                        ..counted
                    };
                    changes.extend(self.count_closed(&rest, at));
                }
            }
        }
        if let Some(observed) = said.observed
            && !self.explains(&changes, observed)
        {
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
            circuit.longest_run()
        })
    }

    /// Whether these changes are what the events say. The event of an opening determines how long
    /// it lasts.
    fn explains(&mut self, changes: &[Change<Length>], observed: &ItemEffect) -> bool {
        let pairs = || changes.iter().zip(&observed.changes);
        if changes.len() != observed.changes.len()
            || !pairs().all(|(change, observed)| change.allows(observed))
        {
            return false;
        }
        match (observed.changes.last(), &mut self.circuit) {
            (Some(Change::Opened { lasts, .. }), Some(circuit)) => circuit.lasts(*lasts),
            _ => true,
        }
    }

    /// Counts outcomes in a closed circuit, and opens it if a rule of its policy holds.
    fn count_closed(&mut self, counted: &Counted<'_>, at: Moment) -> Option<Change<Length>> {
        self.decide(at, |memory, failures| memory.count(counted, failures))
    }

    /// Whether the rules decide as the event says, when the wait for reporters ends.
    pub(super) fn end_wait(&mut self, observed: &[ItemEffect], at: Moment) -> bool {
        let (Some(rules), [observed]) = (self.rules(), observed) else {
            return false;
        };
        let nothing = Counted {
            outcomes: &[],
            details: &Details::default(),
            class: None,
            session: 0,
            rules: &rules,
            now: at.cluster,
        };
        let change = self.decide(at, |memory, failures| memory.end_wait(&nothing, *failures));
        self.explains(change.as_slice(), observed)
    }

    /// Opens the circuit, for the time that a failure has asked for if there is one.
    fn open_by_failure(&mut self, lasts: Option<Length>, at: Moment) {
        self.open(lasts.map(Some), at);
        if let Some(Circuit {
            phase: Phase::Open { asked, .. },
            ..
        }) = &mut self.circuit
        {
            *asked = lasts.map(|lasts| (at.cluster, at.cluster + lasts.least * 1000));
        }
    }

    /// Applies what the rules of a closed circuit say.
    fn decide(
        &mut self,
        at: Moment,
        judge: impl FnOnce(&mut Memory, &mut u32) -> Verdict,
    ) -> Option<Change<Length>> {
        let circuit = self.circuit.as_mut()?;
        let mut memory = circuit
            .memory
            .take()
            .map_or_else(Default::default, |memory| *memory);
        let verdict = judge(&mut memory, &mut circuit.failures);
        circuit.memory = memory.boxed();
        match verdict {
            Verdict::Nothing => None,
            Verdict::Suspects(change) => Some(change),
            Verdict::Opens {
                rule,
                failures,
                lasts,
            } => {
                circuit.failures = failures;
                self.open_by_failure(lasts, at);
                Some(Change::Opened {
                    rule: Some(rule).filter(|_| self.level >= FeatureLevel::Third),
                    lasts: self.opening(),
                })
            }
        }
    }

    /// Counts probes. Returns the change, and the outcomes after the circuit closed.
    fn count_half_open(
        &mut self,
        counted: &Counted<'_>,
        at: Moment,
    ) -> (Option<Change<Length>>, Vec<Outcome>) {
        if self.level < FeatureLevel::Seventh || counted.details.sample.is_some() {
            return self.count_probes(counted.outcomes, counted, at);
        }
        let mut runs = counted.outcomes.chunk_by(|a, b| a == b);
        while let Some(outcomes) = runs.next() {
            match self.count_probes(outcomes, counted, at) {
                (None, _) => {}
                (closed @ Some(Change::Closed { .. }), mut rest) => {
                    rest.extend(runs.flatten());
                    return (closed, rest);
                }
                opened => return opened,
            }
        }
        (None, Vec::new())
    }

    /// The same for outcomes whose order the cluster does not keep: the successes before the
    /// first failure count first, then all failures and slow calls, then the other successes.
    fn count_probes(
        &mut self,
        outcomes: &[Outcome],
        counted: &Counted<'_>,
        at: Moment,
    ) -> (Option<Change<Length>>, Vec<Outcome>) {
        let successes = |outcomes: &[Outcome]| {
            let successes = outcomes.iter().filter(|outcome| **outcome == Outcome::Success);
            successes.count()
        };
        let first_failure = outcomes.iter().position(|outcome| *outcome == Outcome::Failure);
        let (first, others) = outcomes.split_at(first_failure.unwrap_or(outcomes.len()));
        if let Some((used, change)) = self.succeed(successes(first), counted.rules, at) {
            let mut probes = 0;
            let rest = outcomes.iter().copied().filter(|outcome| {
                probes += usize::from(*outcome == Outcome::Success);
                *outcome != Outcome::Success || probes > used
            });
            return (Some(change), rest.collect());
        }
        let failures = outcomes.len() - successes(outcomes);
        if let Some(change) = self.fail(failures, counted, at) {
            return (Some(change), Vec::new());
        }
        match self.succeed(successes(others), counted.rules, at) {
            Some((used, change)) => {
                let rest = vec![Outcome::Success; successes(others) - used];
                (Some(change), rest)
            }
            None => (None, Vec::new()),
        }
    }

    /// Counts successful probes. Returns the change if they close the circuit, and how many of them
    /// it needed.
    fn succeed(&mut self, probes: usize, rules: &Rules, at: Moment) -> Option<(usize, Change<Length>)> {
        let circuit = self.circuit.as_mut()?;
        let Phase::HalfOpen { successes, .. } = &mut circuit.phase else {
            return None;
        };
        let missing = rules.successes.saturating_sub(*successes).max(1) as usize;
        if probes < missing {
            *successes += probes as u32;
            return None;
        }
        let ms = rules.added.ramp_ms;
        let ramp = (ms > 0).then(|| Ramp {
            ms,
            ends_at: at.cluster + ms * 1000,
            openings_before: circuit.openings,
        });
        self.close_by_itself();
        if let (Some(ramp), Some(circuit)) = (ramp, &mut self.circuit) {
            circuit.memory.get_or_insert_default().ramp = Some(ramp);
        }
        let ramp = ramp.map(|ramp| Length::exactly(ramp.ms));
        Some((missing, Change::Closed { ramp }))
    }

    /// Counts failed probes. Returns the change if they open the circuit.
    fn fail(&mut self, probes: usize, counted: &Counted<'_>, at: Moment) -> Option<Change<Length>> {
        let circuit = self.circuit.as_mut()?;
        let Phase::HalfOpen { failures, .. } = &mut circuit.phase else {
            return None;
        };
        let allowed = counted.rules.added.half_open_failures;
        let missing = allowed.saturating_sub(*failures).max(1);
        let failed = missing.min(probes as u32);
        *failures += failed;
        if self.level != FeatureLevel::First {
            circuit.failures += failed;
        }
        // The item's `retry_after` applies at its first failed probe, also if that is a slow one.
        let asked = counted.asked_to_wait().filter(|_| probes > 0);
        (failed == missing || asked.is_some()).then(|| {
            self.open_by_failure(asked, at);
            Change::Opened {
                rule: None,
                lasts: self.opening(),
            }
        })
    }

    /// How long the current opening can last.
    fn opening(&self) -> Option<Length> {
        match self.circuit.as_ref()?.phase {
            Phase::Open { lasts, .. } => lasts,
            Phase::Closed | Phase::HalfOpen { .. } => None,
        }
    }

    /// Returns a permit. False if the item names a permit that is not valid.
    fn return_permit(&mut self, permit: Option<u128>) -> bool {
        let Some(permit) = permit else { return true };
        let Some(Phase::HalfOpen { permits, .. }) = self.circuit.as_mut().map(|circuit| &mut circuit.phase)
        else {
            return false;
        };
        let before = permits.len();
        permits.retain(|(id, _)| *id != permit);
        permits.len() < before
    }
}

impl Circuit {
    /// Extends an opening that a `retry_after` caused, if the item asks for more. Its calls were
    /// admitted right before the opening at the earliest.
    fn extend(&mut self, counted: &Counted<'_>, generation: Option<u64>) -> Option<Change<Length>> {
        let Phase::Open {
            asked: Some((start, end)),
            lasts,
            ..
        } = &mut self.phase
        else {
            return None;
        };
        let until = (counted.now + counted.asked_to_wait()?.least * 1000)
            .min(*start + counted.rules.longest_ms() * 1000);
        let is_recent =
            generation.is_none_or(|named| named == self.generation || named + 1 == self.generation);
        (is_recent && until > *end).then(|| {
            (*end, *lasts) = (until, Some(Length::exactly((until - *start) / 1000)));
            Change::Extended { until }
        })
    }

    /// `counted`: the outcomes without ignored failures.
    fn add_to_totals(&mut self, item: &Item, counted: &[Outcome]) {
        self.totals.ignored += (item.outcomes.len() - counted.len()) as u64;
        for outcome in counted {
            let total = match outcome {
                Outcome::Success => &mut self.totals.successes,
                Outcome::Failure => &mut self.totals.failures,
                Outcome::Slow => &mut self.totals.slow,
            };
            *total += 1;
        }
        if item.details.classes.iter().any(|failures| *failures > 0) {
            self.memory.get_or_insert_default().last_classes = item.details.classes;
        }
    }
}

impl FailuresCount {
    /// All failures of an item have one rule. If the rules of their classes differ, or if some have
    /// no class, the general rules apply: the order of the failures is unknown.
    fn of(item: &Item, rules: &ClassRules) -> Self {
        let named: Vec<Class> = Class::ALL
            .into_iter()
            .filter(|class| item.details.classes[*class as usize] > 0)
            .collect();
        let failures = item
            .outcomes
            .iter()
            .filter(|outcome| **outcome == Outcome::Failure);
        let have_classes = item.details.classes.iter().sum::<u32>() as usize == failures.count();
        if named.is_empty() || !have_classes {
            return Self::Generally;
        }
        let is_ignored = |class: &Class| rules.get(*class) == Some(ClassRule::Ignored);
        match named.as_slice() {
            named if named.iter().all(is_ignored) => Self::NotAtAll,
            [class] => match rules.get(*class) {
                Some(ClassRule::MaxAttempts(max)) => Self::ForClass(*class, max),
                _ => Self::Generally,
            },
            _ => Self::Generally,
        }
    }
}
