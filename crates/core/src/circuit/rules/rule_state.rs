//! What the rules of a policy remember of a circuit, besides the run of consecutive failures.

use serde::{Deserialize, Serialize};

use super::classes::{ClassCounts, ClassRun};
use super::reporters::{Reporters, RunReporters, distinct};
use super::rule_set::RuleSet;
use super::window::WindowCounts;
use crate::circuit::fleet::FleetState;
use crate::circuit::fleet::shares::Shares;
use crate::command::query::WindowFigures;
use crate::policy::EffectivePolicy;
use crate::report::ClientErrors;
use crate::types::ids::Name;
use crate::types::time::{ClusterTime, OptionalTime};

/// Most circuits have none: each part exists only while a rule needs it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RuleState {
    /// Only of closed circuits, like all parts except `classes` and the totals.
    pub(crate) window: Option<Box<WindowCounts>>,
    pub(crate) reporters: Option<Box<Reporters>>,
    pub(crate) ramp: Option<Box<Ramp>>,
    pub(crate) classes: Option<Box<ClassCounts>>,
    /// Slow calls since the circuit was registered.
    pub(crate) slow_calls: u64,
    /// Slow calls that have failed, since the circuit was registered.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) slow_failures: u64,
    /// The window of the [results](crate::report::CallResults), for the failure rules. `None`: it
    /// would equal `window`, because no item had results.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) results: Option<Box<WindowCounts>>,
    /// When the wait for reporters ends, if a rate has reached its threshold before.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) check_at: OptionalTime,
    /// From the first report of a deciding client, or the first suspect, on. Also of circuits that
    /// are not closed.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) fleet: Option<Box<FleetState>>,
    /// Only with `min_reporters` and a rate, from the first failure on.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) shares: Option<Box<WindowShares>>,
    /// The failures that were client errors. Below feature level 15, only with `adaptive`.
    #[serde(with = "crate::feature_level::since_12")]
    pub(crate) wrong_requests: u64,
    /// From the first success on that was a response with a 4xx.
    #[serde(with = "crate::feature_level::since_14")]
    pub(crate) client_errors: Option<Box<ClientErrorTotals>>,
}

/// What tells the [`ClientErrors`] of a circuit from its other successes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientErrorTotals {
    pub(crate) counts: ClientErrors,
    /// The time of the last report with a success that was no client error.
    pub(crate) served_at: OptionalTime,
}

/// The shares of [`RuleState::window`] and of [`RuleState::results`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WindowShares {
    pub(crate) calls: Shares,
    pub(crate) results: Shares,
}

/// The time after a circuit closed in which clients admit only a share of the calls.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ramp {
    pub(crate) ends_at: ClusterTime,
    /// The openings in a row before the circuit closed. An opening during the ramp continues them.
    pub(crate) openings_before: u32,
    /// Whether a timer ends it. Until then, the replicated condition is `limited`.
    #[serde(with = "crate::feature_level::since_11")]
    pub(crate) has_timer: bool,
}

impl RuleState {
    /// Whether the next report can depend on this state.
    pub(crate) fn matters(&self) -> bool {
        self.window.is_some()
            || self.reporters.is_some()
            || self.ramp.is_some()
            || self.fleet.is_some()
            || self.longest_class_run() > 0
    }

    /// Whether there is nothing to remember.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Removes everything that ends with a transition.
    pub(crate) fn on_transition(&mut self) {
        self.window = None;
        self.results = None;
        self.check_at = OptionalTime::NONE;
        self.reporters = None;
        self.shares = None;
        self.ramp = None;
        self.end_class_runs();
    }

    /// Forgets a ramp without a timer if its time is over.
    pub(crate) fn end_ramp_at(&mut self, now: ClusterTime) {
        self.ramp.take_if(|ramp| ramp.ends_at <= now && !ramp.has_timer);
    }

    /// Forgets who reported the calls in the window.
    pub(crate) fn forget_window_reporters(&mut self) {
        self.shares = None;
        if let Some(reporters) = &mut self.reporters {
            (reporters.failed, reporters.slow) = Default::default();
        }
    }

    /// The current run of a class with a rule of its own.
    pub(crate) fn class_run(&mut self, class: &Name) -> &mut ClassRun {
        self.classes.get_or_insert_default().run(class)
    }

    /// The reporters of the failures in the current run of a class, or of all failures.
    pub(crate) fn run_reporters(&self, class: Option<&Name>) -> RunReporters {
        let Some(class) = class else {
            let reporters = self.reporters.as_ref();
            return reporters.map_or_else(RunReporters::default, |reporters| reporters.run.clone());
        };
        let run = self.find_class_run(class);
        run.map_or_else(RunReporters::default, |run| run.reporters.clone())
    }

    /// The current run of a class. `None`: no such failure since the last success.
    pub(crate) fn find_class_run(&self, class: &Name) -> Option<&ClassRun> {
        self.class_runs().iter().find(|run| run.class == *class)
    }

    pub(crate) fn set_run_reporters(&mut self, class: Option<&Name>, of_run: &RunReporters) {
        match (class, &mut self.reporters) {
            (Some(class), _) => self.class_run(class).reporters.clone_from(of_run),
            (None, Some(reporters)) => reporters.run.clone_from(of_run),
            (None, None) => {}
        }
    }

    /// Forgets the reporters of the runs of all classes.
    pub(crate) fn forget_class_reporters(&mut self) {
        if let Some(classes) = &mut self.classes {
            classes.runs.iter_mut().for_each(|run| run.reporters.clear());
        }
    }

    /// Ends all runs: a success was reported.
    pub(crate) fn end_runs(&mut self) {
        self.end_class_runs();
        if let Some(reporters) = &mut self.reporters {
            reporters.run.clear();
        }
    }

    /// Ends the runs of all classes. Remembers the classes of the last report.
    fn end_class_runs(&mut self) {
        if let Some(classes) = &mut self.classes {
            classes.runs.clear();
            if classes.last.is_empty() && classes.last_finding.is_none() {
                self.classes = None;
            }
        }
    }

    /// The length of the longest current run of a class.
    pub(crate) fn longest_class_run(&self) -> u32 {
        self.class_runs()
            .iter()
            .map(|run| run.failures)
            .max()
            .unwrap_or(0)
    }

    /// The failures of the last report that had classes, by class.
    pub(crate) fn last_classes(&self) -> &[(Name, u64)] {
        self.classes.as_ref().map_or(&[], |classes| &classes.last)
    }

    fn class_runs(&self) -> &[ClassRun] {
        self.classes.as_ref().map_or(&[], |classes| &classes.runs)
    }

    /// The ramp, if it has not ended.
    pub(crate) fn ramp_at(&self, now: ClusterTime) -> Option<&Ramp> {
        self.ramp.as_deref().filter(|ramp| now < ramp.ends_at)
    }

    /// The window, if it was counted with the options of this policy.
    pub(crate) fn window_of(&self, policy: &EffectivePolicy) -> Option<&WindowCounts> {
        let needed = RuleSet::of(policy).window?;
        self.window.as_deref().filter(|window| window.options() == needed)
    }

    /// The calls in the window at `now`. A call can be both slow and failed.
    pub(crate) fn figures_at(&self, now: ClusterTime) -> Option<WindowFigures> {
        let figures = self.window.as_ref()?.figures_at(now);
        let Some(results) = self.results.as_ref().map(|results| results.figures_at(now)) else {
            return Some(figures);
        };
        Some(WindowFigures {
            calls: figures.calls.max(results.calls),
            failures: results.failures,
            slow: figures.slow,
            reported_failures: figures.reported_failures.max(results.reported_failures),
        })
    }

    /// The calls in the window at `now`, if they were counted with the options of `policy`.
    pub(crate) fn figures_of(&self, policy: &EffectivePolicy, now: ClusterTime) -> Option<WindowFigures> {
        self.window_of(policy)?;
        self.figures_at(now)
    }

    /// The number of reporters of the failures in the current runs and in the window, if the policy
    /// counts them.
    pub(crate) fn reporter_count(&self, policy: &EffectivePolicy, now: ClusterTime) -> u32 {
        let counted = self.reporters.as_ref().filter(|_| policy.min_reporters > 1);
        let Some(reporters) = counted else {
            return 0;
        };
        let in_runs = self
            .class_runs()
            .iter()
            .flat_map(|run| run.reporters.all())
            .copied();
        let window = self.window_of(policy);
        let in_window = |bucket| window.is_some_and(|window| window.contains_at(bucket, now));
        let all = reporters.run.all().iter().copied().chain(in_runs);
        let results = window.and(self.results.as_deref()).or(window);
        let in_results = |bucket| results.is_some_and(|results| results.contains_at(bucket, now));
        let all = all.chain(reporters.failed.within(in_results));
        let count = distinct(all.chain(reporters.slow.within(in_window))).len();
        count.min(crate::limits::MAX_REPORTERS as usize) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Common sizes of allocations are 96 and 224 bytes.
    #[test]
    fn a_window_adds_at_most_320_bytes_to_a_circuit() {
        assert!(size_of::<RuleState>() <= 96, "{} bytes", size_of::<RuleState>());
        assert!(
            size_of::<WindowCounts>() <= 224,
            "{} bytes",
            size_of::<WindowCounts>()
        );
    }
}
