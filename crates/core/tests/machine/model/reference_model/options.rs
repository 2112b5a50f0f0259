//! How the reference model compares policies: it splits them into policies with one option each.

use std::sync::Arc;

use brama_core::event::EventDetails;
use brama_core::layers::{LayerChange, LayerKind};
use brama_core::policy::{GlobalOptions, Policy, PolicyChange, PolicyOption};

use super::ReferenceModel;

/// A policy for each option that is set.
pub(super) fn each_option(policy: &Policy) -> Vec<Policy> {
    let only = |option: PolicyOption| {
        let mut one = policy.clone();
        for other in policy.options().into_iter().filter(|other| *other != option) {
            one.clear(other);
        }
        one
    };
    policy.options().into_iter().map(only).collect()
}

impl ReferenceModel {
    /// `Configure` at level 8. Whether the options have changed. `None`: they do not fit.
    pub(crate) fn configure_by_hand(
        &mut self,
        at: usize,
        set: &Policy,
        cleared: impl Fn(&Policy) -> Policy,
        reason: Option<Arc<str>>,
    ) -> Option<bool> {
        let circuit = &self.circuits[at];
        let all = |options: Vec<Policy>| {
            options
                .iter()
                .fold(Policy::default(), |all, one| all.overlaid(one))
        };
        let old_hand = all(circuit.configured.clone().unwrap_or_default());
        let stays = |one: &Policy| !cleared(one).is_empty() || one.overlaid(&old_hand) == old_hand;
        let code = all(each_option(&circuit.code).into_iter().filter(stays).collect());
        let hand = cleared(&old_hand).overlaid(set);
        let mut own = code.overlaid(&hand);
        let sets_range = (set.initial_expiry_ms, set.max_expiry_ms) != (None, None);
        if !sets_range && own.max_expiry_ms.is_some() && own.initial_expiry_ms > own.max_expiry_ms {
            let by_hand = hand.initial_expiry_ms.or(hand.max_expiry_ms);
            (own.initial_expiry_ms, own.max_expiry_ms) = (by_hand, by_hand);
        }
        let profiles = self.profiles_for(&circuit.status.name, &circuit.status.metadata);
        if !self.fits(&profiles, &circuit.own, &own) {
            return None;
        }
        let hidden = self.hidden(LayerKind::Hand, [&old_hand, &hand], [&circuit.own, &own]);
        let changed = self.configure(at, set, own, reason, hidden);
        let circuit = &mut self.circuits[at];
        circuit.code = code;
        if let Some(configured) = &mut circuit.configured {
            *configured = each_option(&hand);
        }
        Some(changed)
    }

    /// The change of a layer, if the circuit's own values do not show all of its options.
    pub(super) fn hidden(
        &self,
        kind: LayerKind,
        layer: [&Policy; 2],
        own: [&Policy; 2],
    ) -> Option<Box<LayerChange>> {
        let [change, shown] =
            [layer, own].map(|policies| self.changed(policies, Default::default()).policy_change);
        let names = |change: &PolicyChange| change.before.overlaid(&change.after).options();
        let (change, shown) = (*change?, names(&shown.unwrap_or_default()));
        let is_shown = names(&change).iter().all(|one| shown.contains(one));
        (self.has_level_9 && !is_shown).then(|| {
            Box::new(LayerChange {
                kind,
                owner: Default::default(),
                previous_owner: None,
                change,
                removed: false,
            })
        })
    }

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
