//! Recognizes client errors, such as a 404 or a duplicate key, among the failures of calls.
//!
//! Such an error shows that the request was wrong and that the dependency still answers. So it
//! neither opens the offline breaker nor begins a hold, unless the policy has a rule that counts
//! it. See "Offline" in docs/internals/protocol.md.

use brama_core::Name;
use brama_core::policy::{ClassRule, Policy, class_entry};
use brama_core::report::meaning::{Facts, Meaning};

use super::gate::Gate;
use super::outcomes::recorded::Outcomes;

impl Gate {
    /// Whether a rule of the user counts the calls with this 4xx as failures.
    pub(crate) fn counts_client_error(&self, status: u16) -> bool {
        self.own_rule(&status.to_string().into()) == Some(true)
    }

    /// Marks a failure whose facts show a client error, unless a rule of the user counts it.
    pub(super) fn judge_client_error(&self, failure: &mut Outcomes) {
        let Some(facts) = failure.facts.as_deref() else {
            return;
        };
        let is_by_client = match facts.members.as_slice() {
            [] => is_client_error(facts),
            members => members.iter().all(is_client_error),
        };
        // The facts of a stated failure come from its text, and must not overrule the program.
        if is_by_client && failure.is_stated && (!self.is_adaptive() || matches!(facts.status, 401 | 403)) {
            failure.facts = None;
        } else {
            failure.is_spared = is_by_client
                && (failure.class.as_ref())
                    .and_then(|class| self.own_rule(class))
                    .is_none();
        }
    }

    /// Whether a failure opens no offline breaker and begins no hold.
    pub(super) fn spares(&self, failure: &Outcomes) -> bool {
        failure.is_spared || self.view.rules.spares(failure.class.as_ref())
    }

    /// Whether the user's rule for a class counts its failures. `None`: the class has no such rule.
    fn own_rule(&self, class: &Name) -> Option<bool> {
        if self.view.state.is_some() {
            let rule = self.view.rules.class(Some(class)).filter(|rule| !rule.implied)?;
            return Some(!rule.ignored);
        }
        let (_, rule) = class_entry(self.policy_without_view()?.classes.as_ref()?, class, true)?;
        Some(*rule != ClassRule::Ignored)
    }

    fn is_adaptive(&self) -> bool {
        if self.view.state.is_some() {
            return self.reporting.load;
        }
        let declared = self.policy_without_view().and_then(|policy| policy.adaptive);
        declared.unwrap_or_else(|| self.defaults.as_ref().is_some_and(|defaults| defaults.adaptive))
    }

    fn policy_without_view(&self) -> Option<&Policy> {
        self.registration.local_policy(false)
    }
}

/// One process cannot tell whether a 4xx hits all requests, so it counts only one that says so.
fn is_client_error(facts: &Facts) -> bool {
    let finding = facts.judge();
    let is_4xx = matches!(facts.status, 400..500) && ![408, 429].contains(&facts.status);
    let says_more =
        facts.timeout || facts.network || facts.retry_after_ms.is_some() || finding.code.is_some();
    finding.meaning == Meaning::WrongRequest || (is_4xx && !says_more)
}
