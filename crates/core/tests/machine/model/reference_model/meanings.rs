//! What the failures of an adaptive circuit mean. The model's only client error is a 404.

use brama_core::report::Outcome;
use brama_core::report::meaning::{Finding, Meaning};

use super::{Call, ReferenceModel};

impl ReferenceModel {
    fn has_rule_for_404(&self, at: usize) -> bool {
        let rules = self.policy_at(at).classes;
        rules.contains_key("404") || rules.contains_key("4xx")
    }

    /// The failures of the item that do not count for `max_attempts`.
    pub(super) fn spared(&self, at: usize, call: &Call) -> usize {
        let (circuit, policy) = (&self.circuits[at], self.policy_at(at));
        let profiles = self.profiles_for(&circuit.status.name, &circuit.status.metadata);
        let layers = profiles.iter().map(|profile| &profile.profile.policy);
        let mut layers = layers.chain([&circuit.own, &self.global, &self.defaults]);
        let is_set = layers.any(|layer| layer.max_attempts.is_some()) && policy.max_attempts != u32::MAX;
        let spares = self.has_level_11 && policy.adaptive && !is_set && !self.has_rule_for_404(at);
        call.classes
            .iter()
            .filter(|class| spares && class.as_deref() == Some("404"))
            .count()
    }

    /// Follows an item whose failures are not ignored.
    pub(super) fn note_meaning(&mut self, at: usize, call: &Call) {
        if !self.has_level_11 || !call.outcomes.contains(&Outcome::Failure) {
            return;
        }
        let last = call.details.as_ref().and_then(|details| details.classes.last());
        let meaning = match last.map(|(class, _)| class.as_str()) {
            Some("timeout") => Meaning::Timeout,
            Some("404") if !self.has_rule_for_404(at) => Meaning::WrongRequest,
            _ if call.retry_after_ms.is_some() => Meaning::Throttled,
            _ => Meaning::Failure,
        };
        self.circuits[at].status.last_finding = self
            .policy_at(at)
            .adaptive
            .then_some(Finding { meaning, code: None });
    }
}

/// The outcomes without the first `spared` failures of each run.
pub(super) fn with_shorter_runs(outcomes: &[Outcome], spared: usize) -> Vec<Outcome> {
    let runs = outcomes.chunk_by(|a, b| a == b);
    let kept = runs.flat_map(|run| {
        run.iter()
            .skip(if run[0] == Outcome::Failure { spared } else { 0 })
    });
    kept.copied().collect()
}
