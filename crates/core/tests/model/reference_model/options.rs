//! How the reference model compares policies: it splits them into policies with one option each.

use brama_core::event::EventDetails;
use brama_core::policy::{AddedOption, GlobalOptions, Policy, PolicyChange, PolicyOption};

use super::ReferenceModel;

/// A policy for each option that is set.
pub(super) fn each_option(policy: &Policy) -> Vec<Policy> {
    let only = |first: Option<PolicyOption>, added: Option<AddedOption>| {
        let mut one = policy.clone();
        for other in policy.options().into_iter().filter(|other| Some(*other) != first) {
            one.clear(other);
        }
        for other in policy
            .added_options()
            .into_iter()
            .filter(|other| Some(*other) != added)
        {
            one.clear_added(other);
        }
        one
    };
    let first = policy
        .options()
        .into_iter()
        .map(|option| only(Some(option), None));
    first
        .chain(
            policy
                .added_options()
                .into_iter()
                .map(|option| only(None, Some(option))),
        )
        .collect()
}

impl ReferenceModel {
    /// What an event says about changed options. Tests change only one global option.
    pub(super) fn changed(&self, policies: [&Policy; 2], global: [GlobalOptions; 2]) -> EventDetails {
        let only_in = |one: &Policy, other: &Policy| {
            let others = each_option(other);
            let own = each_option(one)
                .into_iter()
                .filter(|option| !others.contains(option));
            own.fold(Policy::default(), |all, option| all.overlaid(&option))
        };
        let [global_before, global_after] = if global[0] == global[1] {
            Default::default()
        } else {
            global
        };
        let change = PolicyChange {
            before: only_in(policies[0], policies[1]),
            after: only_in(policies[1], policies[0]),
            global_before,
            global_after,
        };
        EventDetails {
            policy_change: (self.has_level_7 && change != PolicyChange::default()).then(|| Box::new(change)),
            ..EventDetails::default()
        }
    }
}
