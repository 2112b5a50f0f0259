//! Decides whether the rules of the tried policy open a closed circuit in one step. They may open
//! it if some possible order of the calls meets a rule, and they must if every order does.

use brama_core::circuit::rule_definitions::longest_expiry_ms;
use brama_core::event::DecidingRule;
use brama_core::policy::{ClassRule, EffectivePolicy};
use brama_core::{FeatureLevel, Name};

use super::bounds::Bounds;
use super::step::{Class, MANY, Step};
use super::window::WindowRule;
use crate::slices::encoding::failure_runs;

/// What rules do in a step.
#[derive(Debug, Default)]
pub(super) struct Finding {
    /// When they may open the circuit.
    pub(super) may: Option<Bounds>,
    /// A rule that is certainly met, with the lowest figure that it can have.
    pub(super) must: Option<DecidingRule>,
}

/// The rules for closed circuits.
pub(super) struct Rules<'a> {
    policy: &'a EffectivePolicy,
    /// The limits of failures in a row: of classes, and of all other failures.
    runs: Vec<(Option<&'a Name>, u64)>,
    windows: Vec<WindowRule>,
}

impl<'a> Rules<'a> {
    pub(super) fn new(policy: &'a EffectivePolicy, level: FeatureLevel) -> Self {
        let of_classes = policy.classes.iter().filter_map(|(class, rule)| match rule {
            ClassRule::MaxAttempts(max) => Some((Some(class), *max)),
            _ => None,
        });
        let runs = of_classes
            .chain([(None, policy.max_attempts)])
            .filter(|(_, max)| *max != u32::MAX);
        Self {
            policy,
            runs: runs.map(|(class, max)| (class, max.into())).collect(),
            windows: WindowRule::all(policy, level),
        }
    }

    /// The runs of a circuit that closes with this failure count.
    pub(super) fn first_runs(&self, failure_count: Bounds) -> Vec<Bounds> {
        let length = |class: Option<&Name>| class.map_or(failure_count, |_| Bounds::ZERO);
        self.runs.iter().map(|(class, _)| length(*class)).collect()
    }

    /// Whether no other rule can open the circuit first.
    pub(super) fn has_one(&self) -> bool {
        self.runs.len() + self.windows.len() == 1 && !self.policy.honor_retry_after
    }

    /// Adds the next calls to the windows.
    pub(super) fn push(&mut self, step: &Step<'_>) {
        self.windows.iter_mut().for_each(|window| window.push(step));
    }

    /// The steps that the windows keep in memory.
    pub(super) fn kept_steps(&self) -> usize {
        self.windows.iter().map(WindowRule::kept_steps).sum()
    }

    /// Applies the last step to a circuit that closed at the [position](super::window) `since`.
    /// `is_whole`: that was before the step.
    pub(super) fn check(
        &self,
        step: &Step<'_>,
        since: Bounds,
        runs: &mut [Bounds],
        is_whole: bool,
    ) -> Finding {
        let mut found = Finding::default();
        for ((class, max), length) in self.runs.iter().zip(runs) {
            let longest = continue_run(length, *class, step, is_whole);
            found.add(Finding {
                may: (longest.hi >= *max).then_some(step.time),
                must: (longest.lo >= *max).then(|| DecidingRule::of_run(*class, *max, *max)),
            });
        }
        found.add(Finding {
            may: step.retry_after.map(|_| step.time),
            must: (is_whole && step.must_wait()).then(|| {
                DecidingRule::of_retry_after(step.slice.retry_after_ms, longest_expiry_ms(self.policy))
            }),
        });
        for window in &self.windows {
            found.add(window.check(step, since));
        }
        // The history does not say who reported.
        found.must.take_if(|_| self.policy.min_reporters > 1);
        found
    }
}

impl Finding {
    fn add(&mut self, other: Self) {
        self.may = self.may.into_iter().chain(other.may).reduce(Bounds::or);
        self.must = self.must.take().or(other.must);
    }
}

/// Continues a run of failures. Returns the longest run that a failure of the step completes.
fn continue_run(length: &mut Bounds, class: Option<&Name>, step: &Step<'_>, is_whole: bool) -> Bounds {
    let ended = step.slice.consecutive();
    let is_own = step.class == class.map_or(Class::General, Class::Own);
    let unfinished = if step.may_be_faster {
        step.slice.ended.slow.saturating_add(step.extra.slow)
    } else {
        0
    };
    let recorded = failure_runs(ended);
    let after = |before: u64, runs: [u64; 3], has_success: bool| {
        let [first, longest, last] = runs.map(|run| run.min(MANY));
        let continued = if first > 0 { before + first } else { 0 };
        (
            longest.max(continued),
            if has_success {
                last
            } else {
                (before + first).min(MANY)
            },
        )
    };

    let most = match is_own || step.class == Class::Unknown {
        true if step.is_optional => [ended.failures; 3],
        true => recorded,
        false => [0; 3],
    };
    let most = most.map(|run| run.saturating_add(step.extra.failures).saturating_add(unfinished));
    let most = after(length.hi, most, ended.successes > 0 && !step.is_optional);

    let may_be_interrupted = unfinished > 0 || step.extra.calls > step.extra.failures;
    let is_certain = is_own && is_whole && !step.is_optional && !may_be_interrupted;
    let fewest = after(
        length.lo,
        if is_certain { recorded } else { [0; 3] },
        ended.successes > 0 || may_be_interrupted,
    );

    *length = Bounds::new(fewest.1, most.1);
    Bounds::new(fewest.0, most.0)
}
