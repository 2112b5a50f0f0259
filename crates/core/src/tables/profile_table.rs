//! The profiles of a cluster, and how circuits find theirs.
//!
//! A circuit remembers its profile, and the version of the profiles at which it was found: see
//! [`PolicySource`]. After a change of bindings, the next use of the circuit compares it with all
//! bindings once. So a report does not depend on the number of profiles, and a change of bindings
//! does not depend on the number of circuits.

use std::cmp::Reverse;

use crate::circuit::Circuit;
use crate::circuit::policy_source::PolicySource;
use crate::layers::profile::ProfileStatus;
use crate::limits::MAX_BASES;
use crate::policy::Policy;
use crate::types::ids::CircuitName;
use crate::types::metadata::Metadata;

/// All profiles. Part of the replicated state, except the version.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Profiles {
    /// The first one with a matching binding is the profile of a circuit: sorted by priority, the
    /// highest first, then by name.
    sorted: Vec<ProfileStatus>,
    /// Differs after each change of which circuit has which profile. 0 without profiles.
    version: u64,
}

impl Profiles {
    /// The profiles of a snapshot. `None`: two have the same name.
    pub(crate) fn restore(profiles: Vec<ProfileStatus>) -> Option<Self> {
        let mut restored = Self::default();
        for profile in profiles {
            if restored.get(&profile.name).is_some() {
                return None;
            }
            restored.put(profile);
        }
        let revisions = restored.sorted.iter().map(|profile| profile.revision);
        restored.version = revisions.max().unwrap_or(0);
        Some(restored)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &ProfileStatus> {
        self.sorted.iter()
    }

    pub(crate) fn bindings(&self) -> usize {
        let each = self.sorted.iter().map(|profile| profile.profile.bindings.len());
        each.sum()
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn get(&self, name: &str) -> Option<&ProfileStatus> {
        self.sorted.iter().find(|profile| profile.name == name)
    }

    /// Adds or replaces a profile. Its revision is higher than those of all others.
    pub(crate) fn put(&mut self, new: ProfileStatus) {
        let found = self.sorted.iter_mut().find(|profile| profile.name == new.name);
        if let Some(found) = found
            && (&found.profile.bindings, found.profile.priority)
                == (&new.profile.bindings, new.profile.priority)
        {
            *found = new;
            return;
        }
        self.version = new.revision;
        self.sorted.retain(|profile| profile.name != new.name);
        self.sorted.push(new);
        self.sorted.sort_by(|a, b| {
            (Reverse(a.profile.priority), &a.name).cmp(&(Reverse(b.profile.priority), &b.name))
        });
    }

    /// Removes a profile. `revision`: higher than those of all profiles.
    pub(crate) fn remove(&mut self, name: &str, revision: u64) {
        self.sorted.retain(|profile| profile.name != name);
        self.version = if self.sorted.is_empty() { 0 } else { revision };
    }

    /// The profile that a circuit with this name and metadata has.
    pub(crate) fn find(&self, name: &CircuitName, metadata: &Metadata) -> Option<usize> {
        self.sorted.iter().position(|profile| {
            let mut bindings = profile.profile.bindings.iter();
            bindings.any(|binding| binding.matches_name(name) && binding.matches_metadata(metadata))
        })
    }

    pub(crate) fn of(&self, circuit: &Circuit) -> Option<usize> {
        if PolicySource::version(circuit.policy_source.as_deref()) == self.version {
            return circuit.policy_source.as_ref()?.profile;
        }
        self.find(&circuit.name, &circuit.metadata)
    }

    /// A profile and its bases, in the order of precedence.
    pub(crate) fn with_bases(&self, profile: Option<usize>) -> impl Iterator<Item = &ProfileStatus> {
        let first = profile.and_then(|index| self.sorted.get(index));
        let next = |profile: &&ProfileStatus| self.get(profile.profile.base.as_deref()?);
        // One more than allowed, so that a change that leads to more can be refused.
        std::iter::successors(first, next).take(MAX_BASES + 2)
    }

    /// What determines the policy of a circuit, in the order of precedence. `cluster`: what all
    /// circuits inherit.
    pub(crate) fn layers<'a>(
        &'a self,
        overrides: &'a Policy,
        profile: Option<usize>,
        cluster: &'a Policy,
    ) -> Vec<&'a Policy> {
        let profiles = self.with_bases(profile).map(|profile| &profile.profile.policy);
        [overrides].into_iter().chain(profiles).chain([cluster]).collect()
    }

    /// The options of a profile, with those that it inherits from its bases.
    pub(crate) fn options(&self, profile: Option<usize>) -> Policy {
        let policies = self.with_bases(profile).map(|profile| &profile.profile.policy);
        policies.fold(Policy::default(), |options, base| base.overlaid(&options))
    }
}
