//! Applies changes of profiles, which are policies for many circuits.
//!
//! The cost of a change does not grow with the number of circuits. The change only drops the cached
//! policies, and each circuit resolves its policy again at its next use. Open circuits need more,
//! because their deadlines can move. [`crate::machine::expiry_changes`] updates them in steps.

use std::sync::Arc;

use crate::command::reply::{Answer, Refusal, Reply};
use crate::command::{Caller, PutProfile, RemoveProfile};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::feature_level::FeatureLevel;
use crate::layers::profile::{Profile, ProfileStatus};
use crate::layers::{LayerChange, LayerKind, Layers, Settings, Target};
use crate::limits::{MAX_ALL_BINDINGS, MAX_BASES, MAX_PROFILES};
use crate::machine::Machine;
use crate::policy::{ClassRules, EffectivePolicy, OptionSet, Policy, PolicyChange};
use crate::tables::profile_table::Profiles;
use crate::types::ids::{CircuitId, Name};

impl Machine {
    pub(in crate::machine) fn put_profile(&mut self, put: &PutProfile) -> Answer {
        let (name, profile, caller) = (&put.name, &put.profile, &put.caller);
        let current = self.state.profiles.get(name);
        let revision = current.map_or(0, |current| current.revision);
        check_revision(put.if_revision, revision)?;
        let target = Target::Profile(name.clone());
        let before = self.layers_of(&target);
        let level = self.state.feature_level;
        let mut put = Settings::from(profile.clone());
        put.policy = (profile.policy.stored(level, [&before.merged().policy])).into_owned();
        let layers = put_by_hand(before.clone(), put, level);
        let hidden = LayerChange::hidden(LayerKind::Hand, [&before, &layers], level);
        let profile = &Profile::from(layers.merged());
        if current.is_some_and(|current| current.profile == *profile) {
            self.remember_hand(&target, layers.hand);
            if hidden.is_some() {
                self.replace_profiles((*self.state.profiles).clone(), name, caller, hidden);
            }
            return Ok(Reply::ProfilePut {
                changed: false,
                revision,
            });
        }
        if current.is_none() && self.state.profiles.iter().len() >= MAX_PROFILES {
            let limit = MAX_PROFILES as u64;
            return Err(Refusal::TooManyProfiles { limit });
        }
        let revision = self.state.events.revision() + 1;
        let mut changed = (*self.state.profiles).clone();
        changed.put(ProfileStatus {
            name: name.clone(),
            profile: profile.clone(),
            revision,
            changed_at: self.state.time,
        });
        check_bases(&changed, profile)?;
        check_bindings(&changed, profile)?;
        self.check_profile_options(&changed, name)?;
        self.remember_hand(&target, layers.hand);
        self.replace_profiles(changed, name, caller, hidden);
        Ok(Reply::ProfilePut {
            changed: true,
            revision,
        })
    }

    pub(in crate::machine) fn remove_profile(&mut self, remove: &RemoveProfile) -> Answer {
        let RemoveProfile { name, caller, .. } = remove;
        let current = self.state.profiles.get(name);
        check_revision(remove.if_revision, current.map_or(0, |current| current.revision))?;
        if current.is_none() {
            return Ok(Reply::ProfileRemoved { existed: false });
        }
        let is_derived = |other: &&ProfileStatus| other.profile.base.as_ref() == Some(name);
        if let Some(other) = self.state.profiles.iter().find(is_derived) {
            let problem = format!(
                "is the base of {:?}: change or remove that profile first",
                other.name
            );
            return Err(Refusal::invalid("name", problem));
        }
        let mut changed = (*self.state.profiles).clone();
        changed.remove(name, self.state.events.revision() + 1);
        self.state.entries.remove(&Target::Profile(name.clone()));
        self.replace_profiles(changed, name, caller, None);
        Ok(Reply::ProfileRemoved { existed: true })
    }

    /// Stores the profiles after a change of one of them, and records the event.
    pub(in crate::machine) fn replace_profiles(
        &mut self,
        changed: Profiles,
        name: &Name,
        caller: &Caller,
        layer_change: Option<Box<LayerChange>>,
    ) {
        let options = |profiles: &Profiles| {
            profiles
                .get(name)
                .map(|found| found.profile.policy.clone())
                .unwrap_or_default()
        };
        let change = PolicyChange::of(&options(&self.state.profiles), &options(&changed));
        self.state.profiles = Arc::new(changed);
        self.state.sweeps.update_expiries_from = Some(CircuitId(0));
        self.resolver = None;
        let details = EventDetails {
            profile: Some(name.clone()),
            layer_change,
            ..self.details_of_change(caller, change)
        };
        let event = Event {
            kind: EventKind::ProfileChanged,
            cause: Cause::Request,
            details: details.boxed(),
            ..Event::default()
        };
        self.events().record(event, None);
    }

    /// Checks a changed profile together with what it inherits.
    fn check_profile_options(&self, changed: &Profiles, name: &Name) -> Result<(), Refusal> {
        let options = |profiles: &Profiles| {
            let index = profiles.iter().position(|profile| profile.name == *name);
            index.map_or_else(Policy::default, |index| profiles.options(Some(index)))
        };
        let after = options(changed);
        let cluster = self.state.inherited_policy(&self.state.global_policy);
        let (before, all) = (options(&self.state.profiles), cluster.overlaid(&after));
        after.check_change(&before, &all)?;
        all.check_room(&cluster.overlaid(&before))
    }

    /// All profiles, ordered by name.
    pub fn profiles(&self) -> Vec<ProfileStatus> {
        let mut profiles: Vec<_> = self.state.profiles.iter().cloned().collect();
        profiles.sort_by(|a, b| a.name.cmp(&b.name));
        profiles
    }

    /// The effective policy of circuits that have this profile and no options of their own.
    pub fn profile_policy(&self, name: &str) -> Option<EffectivePolicy> {
        let index = self
            .state
            .profiles
            .iter()
            .position(|profile| profile.name == name)?;
        Some(self.state.resolve_policy(Some(index), &Policy::default()))
    }

    /// The profile with this name.
    pub fn profile(&self, name: &str) -> Option<ProfileStatus> {
        self.state.profiles.get(name).cloned()
    }
}

/// The layers of a profile after `PutProfile`. Callers read the profile, and send it back with
/// their changes. So a value counts as set by hand if it was before, or if it is new and not the
/// file's. That holds for each class of failures.
fn put_by_hand(layers: Layers, put: Settings, level: FeatureLevel) -> Layers {
    let changed = put.differing(&layers.merged());
    let stays = layers.hand.fields().without(changed);
    let mut hand = put.only(changed.intersection(put.differing(&layers.file)).union(stays));
    if let (Some(put), Some(file)) = (&hand.policy.classes, &layers.file.policy.classes)
        && level.merges_class_rules()
    {
        let earlier = layers.hand.policy.classes.as_ref();
        let file_replaces = file.replaces() && !earlier.is_some_and(ClassRules::replaces);
        if changed.intersection(OptionSet::CLASSES).is_empty() {
            hand.policy.classes = earlier.cloned();
        } else if !put.replaces() || (file_replaces && !put.is_empty()) {
            hand.policy.classes = put.beyond(file, earlier);
        }
    }
    Layers { hand, ..layers }
}

/// Checks the revision that a change expects.
pub(in crate::machine) fn check_revision(expected: Option<u64>, found: u64) -> Result<(), Refusal> {
    match expected {
        Some(expected) if expected != found => Err(Refusal::PolicyChanged { expected, found }),
        _ => Ok(()),
    }
}

pub(in crate::machine) fn check_bindings(changed: &Profiles, profile: &Profile) -> Result<(), Refusal> {
    let (found, all) = (profile.bindings.len(), changed.bindings());
    if all > MAX_ALL_BINDINGS {
        let others = all - found;
        let problem = format!(
            "has {found} selectors, and the other profiles have {others}: at most {MAX_ALL_BINDINGS} are allowed \
             together"
        );
        return Err(Refusal::invalid("profile.bindings", problem));
    }
    Ok(())
}

/// Checks the bases of all profiles after a change of `profile`.
pub(in crate::machine) fn check_bases(changed: &Profiles, profile: &Profile) -> Result<(), Refusal> {
    if let Some(base) = &profile.base
        && changed.get(base).is_none()
    {
        return Err(Refusal::invalid(
            "profile.base",
            format!("is {base:?}, which does not exist"),
        ));
    }
    let too_deep =
        (0..changed.iter().len()).any(|index| changed.with_bases(Some(index)).count() > MAX_BASES + 1);
    if too_deep {
        let problem = format!("leads back to the profile itself, or to more than {MAX_BASES} bases in a row");
        return Err(Refusal::invalid("profile.base", problem));
    }
    Ok(())
}
