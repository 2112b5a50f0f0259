//! Exports the options that are set as the [entries](crate::layers::entries) of a policy file.
//! Applying the result to the same state changes nothing.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::LazyLock;

use super::entry_plan::is_within;
use crate::layers::Target;
use crate::layers::entries::{ExportQuery, Exported};
use crate::machine::Machine;
use crate::policy::OptionSet;
use crate::selector::Selector;

impl Machine {
    /// The cluster and the profiles, then circuits by name.
    ///
    /// It can examine all circuits, so use a [reader](crate::format::snapshot::Frozen::reader).
    pub fn export(&self, query: &ExportQuery) -> Vec<Exported> {
        let has_scope = |target: &Target| {
            query.scope.as_deref().is_none_or(|scope| {
                matches!(target, Target::Circuit(name) if name.scope.as_deref().unwrap_or_default() == scope)
            })
        };
        let export = |target: Target| {
            let is_selected = is_within(&target, &query.scopes) && has_scope(&target);
            is_selected.then(|| self.exported(target, query))?
        };
        let profiles = self
            .state
            .profiles
            .iter()
            .map(|profile| Target::Profile(profile.name.clone()));
        let inherited: BTreeSet<_> = profiles.chain([Target::Cluster]).collect();
        let inherited = inherited.into_iter().filter(|_| query.after.is_none());
        let circuits = self.circuit_targets(query).filter_map(export);
        inherited
            .filter_map(export)
            .chain(circuits.take(query.limit))
            .collect()
    }

    /// The circuits that are registered, have an entry or have requested kept settings, by name.
    fn circuit_targets<'a>(&'a self, query: &'a ExportQuery) -> impl Iterator<Item = Target> + 'a {
        static ALL: LazyLock<Selector> = LazyLock::new(Selector::default);
        let after = query.after.as_ref();
        let start = after.map_or(Bound::Unbounded, |name| {
            Bound::Excluded(Target::Circuit(name.clone()))
        });
        let entries = self.state.entries.range((start, Bound::Unbounded));
        let entries = entries.filter_map(|(target, _)| match target {
            Target::Circuit(name) => Some(name),
            Target::Cluster | Target::Profile(_) => None,
        });
        let registered = self.circuits.selected_names(&ALL, after).map(|(name, _)| name);
        let (mut entries, mut registered) = (entries.peekable(), registered.peekable());
        let kept = query.with_kept.then(|| self.kept_settings(after));
        let mut kept = kept.into_iter().flatten().map(|(name, _)| name).peekable();
        std::iter::from_fn(move || {
            let next = *[entries.peek(), registered.peek(), kept.peek()]
                .into_iter()
                .flatten()
                .min()?;
            kept.next_if_eq(&next);
            entries.next_if_eq(&next);
            registered.next_if_eq(&next);
            Some(Target::Circuit(next.clone()))
        })
    }

    fn exported(&self, target: Target, query: &ExportQuery) -> Option<Exported> {
        let owner = self.state.entries.get(&target).map(|entry| entry.owner.clone());
        if query.owner.is_some() && query.owner != owner {
            return None;
        }
        let layers = self.layers_of(&target);
        let follows = matches!(&target, Target::Circuit(name) if self.followed_service(name).is_some());
        // An end of the range of the expiry that has adapted to the other is not set by anybody.
        let (overlaid, merged) = (layers.overlaid(), layers.merged());
        let set = merged.without(merged.differing(&overlaid));
        let mut settings = match (&query.owner, query.with_code.unwrap_or(!follows)) {
            (Some(_), _) => layers.file.clone(),
            (None, true) => set.overlaid(&layers.file),
            (None, false) => {
                let by_hand = set.only(layers.hand.fields());
                (by_hand.with(OptionSet::CLASSES, &layers.hand)).overlaid(&layers.file)
            }
        };
        let (policy, file) = (&mut settings.policy, &layers.file.policy);
        if policy.max_expiry_ms.is_some() && policy.initial_expiry_ms > policy.max_expiry_ms {
            // The end that is set by hand does not fit that of the entry.
            (policy.initial_expiry_ms, policy.max_expiry_ms) = (file.initial_expiry_ms, file.max_expiry_ms);
        }
        (owner.is_some() || !settings.is_empty() || matches!(target, Target::Profile(_))).then_some(
            Exported {
                target,
                owner,
                settings,
                hand: layers.hand,
            },
        )
    }
}
