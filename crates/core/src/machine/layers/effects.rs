//! Finds the [effects](crate::layers::effects) of planned entries: resolves the policy of each
//! circuit as it is and as it would be. This module changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::entry_plan::is_within;
use crate::circuit::Circuit;
use crate::feature_level::FeatureLevel;
use crate::layers::effects::{Effects, Groups, ManualValues, ValueChange};
use crate::layers::entries::{Apply, EntryChange};
use crate::layers::{Settings, Target};
use crate::machine::Machine;
use crate::policy::{EffectivePolicy, ExpiryStrategy, OptionSet, Policy, PolicyChange};
use crate::selector::Selector;
use crate::tables::cluster_state::ClusterState;
use crate::types::ids::CircuitName;
use crate::types::metadata::Metadata;

/// The number of comparisons that are remembered. Most circuits share a few policies.
const MAX_CACHED: usize = 1024;

impl Machine {
    /// The effects of the changes that [`Machine::try_entries`] has returned for a request.
    ///
    /// It can examine all circuits, so use a [reader](crate::format::snapshot::Frozen::reader).
    pub fn effects(&self, apply: &Apply, changes: &[EntryChange]) -> Effects {
        let mut outlook = Outlook::new(self, apply, changes);
        let named = outlook.named.clone();
        // Circuits that the request does not name come first: if there are too many groups, their
        // changes are the ones that no entry shows.
        if named.iter().any(|target| !matches!(target, Target::Circuit(_))) {
            for (name, id) in self.circuits.selected_names(&Selector::default(), None) {
                let target = Target::Circuit(name.clone());
                if let Some(circuit) = self.circuits.get(id)
                    && !named.contains(&target)
                    && is_within(&target, &apply.scopes)
                {
                    outlook.add_circuit(&target, circuit);
                }
            }
            for (name, _) in self.kept_settings(None) {
                let target = Target::Circuit(name.clone());
                if !named.contains(&target) && is_within(&target, &apply.scopes) {
                    outlook.add_kept(&target, name);
                }
            }
        }
        for target in named {
            outlook.add_named(target);
        }
        outlook.add_inherited_manual_values();
        let (unregistered_circuits, unregistered) = self.unregistered_names(apply);
        Effects {
            unregistered_circuits,
            unregistered,
            bindings: self.idle_bindings(apply, &outlook.after.profiles),
            other_owners: self.other_owners(apply),
            ..outlook.effects
        }
    }
}

impl Apply {
    /// The warnings of the entries if nothing else were set, in the cluster or in the code.
    pub fn warnings(&self) -> Groups<String> {
        let mut empty = Machine::new();
        empty.state.feature_level = FeatureLevel::NEWEST;
        let planned = self.entries.iter().map(|entry| empty.plan_entry(entry, false));
        empty
            .effects(self, &planned.flatten().collect::<Vec<_>>())
            .warnings
    }
}

/// Collects the effects, target by target.
struct Outlook<'a> {
    machine: &'a Machine,
    /// With the profiles and the policy of the cluster as they are afterwards.
    after: ClusterState,
    changes: BTreeMap<&'a Target, &'a EntryChange>,
    /// The targets of the request's entries, and of those that it removes.
    named: BTreeSet<&'a Target>,
    /// By the address of a circuit's own options, and by its profile before and afterwards.
    cached: BTreeMap<(usize, [Option<usize>; 2]), Rc<Comparison>>,
    /// The profiles of the concerned circuits, with the options that all of these set themselves.
    inherited: BTreeMap<Option<usize>, OptionSet>,
    effects: Effects,
}

/// The result for all circuits with the same options and profiles.
struct Comparison {
    change: Option<ValueChange>,
    warnings: Vec<String>,
    /// The options that the circuit sets itself afterwards.
    own: OptionSet,
    /// Whether it inherits from a profile or from the defaults of the request afterwards.
    inherits: bool,
}

impl<'a> Outlook<'a> {
    fn new(machine: &'a Machine, apply: &'a Apply, changes: &'a [EntryChange]) -> Self {
        let mut after = machine.state.clone();
        for change in changes {
            match change.target {
                Target::Cluster => after.global_policy = Arc::new(change.after().merged().policy),
                Target::Profile(_) => machine.change_profile(Arc::make_mut(&mut after.profiles), change),
                Target::Circuit(_) => {}
            }
        }
        let changes: BTreeMap<_, _> = changes.iter().map(|change| (&change.target, change)).collect();
        let named = apply.entries.iter().map(|entry| &entry.target);
        let named = named.chain(changes.keys().copied());
        Self {
            machine,
            after,
            named: named.filter(|target| is_within(target, &apply.scopes)).collect(),
            changes,
            cached: BTreeMap::new(),
            inherited: BTreeMap::new(),
            effects: Effects::default(),
        }
    }

    fn add_named(&mut self, target: &Target) {
        let machine = self.machine;
        let file = || match self.changes.get(target) {
            Some(change) => change.file.clone(),
            None => machine.layers_of(target).file,
        };
        // What a circuit would have that is registered without options and metadata.
        let (own, profile) = match target {
            Target::Circuit(name) => match machine.circuit(name) {
                Some(circuit) => return self.add_circuit(target, circuit),
                None if machine.kept(name).is_some() => return self.add_kept(target, name),
                None => (
                    file().policy,
                    self.after.profiles.find(name, &Metadata::default()),
                ),
            },
            Target::Profile(name) => {
                let mut profiles = self.after.profiles.iter();
                // A profile that is only a base need not be complete.
                let found = profiles.position(|it| it.name == *name && !it.profile.bindings.is_empty());
                let Some(profile) = found else { return };
                (Policy::default(), Some(profile))
            }
            Target::Cluster => (Policy::default(), None),
        };
        for warning in Resolved::new(&self.after, &own, profile).policy.warnings() {
            self.effects.warnings.add(&warning, target);
        }
    }

    fn add_circuit(&mut self, target: &Target, circuit: &Circuit) {
        let profiles = [&self.machine.state, &self.after].map(|state| state.profiles.of(circuit));
        let (none, change) = (Policy::default(), self.changes.get(target).copied());
        let own = circuit.overrides().unwrap_or(&none);
        let key = (
            circuit
                .overrides()
                .map_or(0, |own| std::ptr::from_ref(own).addr()),
            profiles,
        );
        let comparison = match (change, self.cached.get(&key)) {
            (Some(change), _) => Rc::new(self.compare([own, &change.after().merged().policy], profiles)),
            (None, Some(cached)) => cached.clone(),
            (None, None) => {
                if self.cached.len() >= MAX_CACHED {
                    self.cached.clear();
                }
                let comparison = Rc::new(self.compare([own, own], profiles));
                self.cached.insert(key, comparison.clone());
                comparison
            }
        };
        if let Some(change) = &comparison.change {
            self.effects.changed_circuits += 1;
            self.effects.changes.add(change, target);
        }
        self.add_notes(target, circuit, profiles[1], &comparison);
    }

    /// Adds a name with kept settings. No circuit changes now, so it gets only its notes.
    fn add_kept(&mut self, target: &Target, name: &CircuitName) {
        let Ok(circuit) = self.machine.find(name) else {
            return;
        };
        let profiles = [&self.machine.state, &self.after].map(|state| state.profiles.of(&circuit));
        let before = circuit.overrides().cloned().unwrap_or_default();
        let after = (self.changes.get(target)).map(|change| change.after().merged().policy);
        let comparison = self.compare([&before, after.as_ref().unwrap_or(&before)], profiles);
        self.add_notes(target, &circuit, profiles[1], &comparison);
    }

    /// Adds the warnings and the manual values of a circuit, if the request concerns it. `profile`:
    /// its profile afterwards.
    fn add_notes(
        &mut self,
        target: &Target,
        circuit: &Circuit,
        profile: Option<usize>,
        comparison: &Comparison,
    ) {
        if comparison.change.is_none() && !comparison.inherits && !self.named.contains(target) {
            return;
        }
        for warning in &comparison.warnings {
            self.effects.warnings.add(warning, target);
        }
        let own_of_all = self.inherited.entry(profile).or_insert(comparison.own);
        *own_of_all = own_of_all.intersection(comparison.own);
        if circuit.configured().is_some() {
            self.add_manual_values(target, self.hand(target));
        }
    }

    /// Both arguments have the value before and the value afterwards.
    fn compare(&self, own: [&Policy; 2], profiles: [Option<usize>; 2]) -> Comparison {
        let before = Resolved::new(&self.machine.state, own[0], profiles[0]);
        let after = Resolved::new(&self.after, own[1], profiles[1]);
        let mut inherited = self.inherited_targets(profiles[1]);
        Comparison {
            change: before.change_to(&after, self.after.feature_level),
            warnings: after.policy.warnings(),
            own: OptionSet::decided_by(own[1]),
            inherits: inherited.any(|(target, _)| self.named.contains(&target)),
        }
    }

    /// Adds what is set by hand for the request's profiles and defaults. Of other profiles and of
    /// the cluster, it adds only the values that a concerned circuit gets.
    fn add_inherited_manual_values(&mut self) {
        let mut found = BTreeMap::<Target, OptionSet>::new();
        for (profile, own) in &self.inherited {
            let mut decided = *own;
            for (target, policy) in self.inherited_targets(*profile) {
                let options = found.entry(target).or_default();
                *options = options.union(OptionSet::of(policy).without(decided));
                decided = decided.union(OptionSet::decided_by(policy));
            }
        }
        let named = self
            .named
            .iter()
            .filter(|target| !matches!(target, Target::Circuit(_)));
        found.extend(named.map(|target| ((*target).clone(), self.hand(target).fields())));
        for (target, options) in found {
            self.add_manual_values(&target, self.hand(&target).only(options));
        }
    }

    fn add_manual_values(&mut self, target: &Target, settings: Settings) {
        if !settings.is_empty() {
            let values = ManualValues {
                inherited_from: (!matches!(target, Target::Circuit(_))).then(|| target.clone()),
                settings,
            };
            self.effects.manual.add(&values, target);
        }
    }

    /// What is set by hand afterwards.
    fn hand(&self, target: &Target) -> Settings {
        match self.changes.get(target) {
            Some(change) => change.hand.clone(),
            None => self.machine.layers_of(target).hand,
        }
    }

    /// A profile, its bases and the cluster, with their options afterwards.
    fn inherited_targets(&self, profile: Option<usize>) -> impl Iterator<Item = (Target, &Policy)> {
        let profiles = self.after.profiles.with_bases(profile);
        let profiles = profiles.map(|it| (Target::Profile(it.name.clone()), &it.profile.policy));
        profiles.chain([(Target::Cluster, &*self.after.global_policy)])
    }
}

/// The policy of a circuit in one state.
struct Resolved {
    /// With the profile, and with the own options on which warnings depend.
    policy: EffectivePolicy,
    /// The options that any layer sets.
    set: Policy,
}

impl Resolved {
    fn new(state: &ClusterState, own: &Policy, profile: Option<usize>) -> Self {
        let cluster = state.inherited_policy(&state.global_policy);
        let name = state
            .profiles
            .with_bases(profile)
            .next()
            .map(|it| it.name.clone());
        Self {
            policy: EffectivePolicy {
                own: own.options(),
                profile: name,
                ..state.resolve_policy(profile, own)
            },
            set: cluster.overlaid(&state.profiles.options(profile)).overlaid(own),
        }
    }

    fn change_to(&self, after: &Self, level: FeatureLevel) -> Option<ValueChange> {
        let (old, mut new) = (self.policy.all_values(), after.policy.all_values());
        // The defaults of these two follow `expiry`. That is no news unless a rule reads them.
        if after.policy.expiry_strategy == ExpiryStrategy::Fixed {
            let set = self.set.overlaid(&after.set);
            if set.initial_expiry_ms.is_none() {
                new.initial_expiry_ms = old.initial_expiry_ms;
            }
            if set.max_expiry_ms.is_none() && !after.policy.honor_retry_after {
                new.max_expiry_ms = old.max_expiry_ms;
            }
        }
        let profiles = [self, after].map(|it| it.policy.profile.clone());
        let profile = (profiles[0] != profiles[1]).then_some(profiles);
        let [began_short, begins_short] = [self, after].map(|it| !it.set.sets_open_periods());
        let has_short_periods = level.has_controller() && !after.policy.adaptive;
        let begins_short = (has_short_periods && began_short != begins_short).then_some(begins_short);
        let PolicyChange { before, after, .. } = PolicyChange::of(&old, &new);
        (old != new || profile.is_some() || begins_short.is_some()).then_some(ValueChange {
            before,
            after,
            profile,
            begins_short,
        })
    }
}
