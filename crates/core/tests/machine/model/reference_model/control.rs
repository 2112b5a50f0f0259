//! How the reference model applies modes, profiles and bulk commands.

use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::Admission;
use brama_core::event::{Cause, Event, EventDetails, EventKind, ModeChange, ShadowStates};
use brama_core::layers::profile::{Profile, ProfileStatus};
use brama_core::policy::{EffectivePolicy, InheritedOptions, Origin, Policy, PolicyOption};
use brama_core::selector::Selector;
use brama_core::status::mode::{Mode, ModeStatus, ReplacedMode, UnderlyingState};
use brama_core::{CircuitName, ClusterTime, Metadata, Name};

use super::{Circuit, ReferenceModel};

/// A mode that is not normal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SetMode {
    pub(crate) mode: Mode,
    pub(crate) set_at: ClusterTime,
    pub(crate) ends_at: Option<ClusterTime>,
    pub(crate) reason: Option<Arc<str>>,
}

impl SetMode {
    fn state(&self) -> StateName {
        if self.mode == Mode::ForcedOpen {
            StateName::Open
        } else {
            StateName::Closed
        }
    }

    pub(super) fn admission(&self, circuit: &Circuit, now: ClusterTime) -> Admission {
        let is_open = self.mode == Mode::ForcedOpen;
        Admission {
            admitted: !is_open,
            state: self.state(),
            generation: circuit.status.generation,
            permit: None,
            retry_after_ms: self
                .ends_at
                .filter(|_| is_open)
                .map(|end| now.ms_until(end).max(1)),
            reason: self.reason.clone().filter(|_| is_open),
            opened_at: is_open.then_some(self.set_at),
        }
    }
}

impl Circuit {
    /// The status as clients see it.
    pub(super) fn seen(&self, status: CircuitStatus) -> CircuitStatus {
        let Some(mode) = &self.mode else {
            return status;
        };
        let is_open = mode.mode == Mode::ForcedOpen;
        let mut replaced: Vec<ReplacedMode> = Vec::new();
        for earlier in self.earlier_modes.iter().rev().map_while(Option::as_ref) {
            let end = replaced.last().map_or(mode.ends_at, |last| last.ends_at);
            if end.is_some_and(|end| earlier.ends_at.is_none_or(|later| later > end)) {
                replaced.push(ReplacedMode {
                    mode: earlier.mode,
                    ends_at: earlier.ends_at,
                    reason: earlier.reason.clone(),
                });
            }
        }
        CircuitStatus {
            state: mode.state(),
            opened_at: is_open.then_some(mode.set_at),
            expires_at: mode.ends_at.filter(|_| is_open),
            changed_at: mode.set_at,
            ramp_ends_at: None,
            last_reason: if is_open {
                mode.reason.clone()
            } else {
                status.last_reason
            },
            mode: Some(Box::new(ModeStatus {
                mode: mode.mode,
                set_at: mode.set_at,
                ends_at: mode.ends_at,
                reason: mode.reason.clone(),
                caller: Default::default(),
                replaced,
                underlying: UnderlyingState {
                    state: status.state,
                    opened_at: status.opened_at,
                    expires_at: status.expires_at,
                    changed_at: status.changed_at,
                },
            })),
            ..status
        }
    }
}

const TRANSITIONS: [(EventKind, EventKind); 4] = [
    (EventKind::CircuitOpened, EventKind::ShadowOpened),
    (EventKind::CircuitHalfOpened, EventKind::ShadowHalfOpened),
    (EventKind::CircuitClosed, EventKind::ShadowClosed),
    (EventKind::CircuitReset, EventKind::ShadowReset),
];

/// The event of a circuit with this mode. `event`: the one that it would have without a mode.
pub(super) fn through_mode(event: Event, mode: &SetMode) -> Event {
    let shown = |state: Option<StateName>| state.map(|_| mode.state());
    let shadow = TRANSITIONS.iter().find(|(kind, _)| *kind == event.kind);
    let is_suspicion = event.kind == EventKind::ReporterSuspect;
    let details = (shadow.is_some() || is_suspicion).then(|| {
        Box::new(EventDetails {
            shadow: Some(ShadowStates {
                previous_state: event.previous_state.unwrap(),
                new_state: event.new_state.unwrap(),
            }),
            ..event.details.as_deref().cloned().unwrap_or_default()
        })
    });
    Event {
        previous_state: shown(event.previous_state),
        new_state: shown(event.new_state),
        kind: match shadow {
            Some((_, shadow)) => *shadow,
            None if is_suspicion => EventKind::ShadowReporterSuspect,
            None => event.kind,
        },
        details: details.or(event.details.clone()),
        ..event
    }
}

pub(crate) fn kind_without_mode(event: &Event) -> EventKind {
    let shadow = TRANSITIONS.iter().find(|(_, shadow)| *shadow == event.kind);
    shadow.map_or(event.kind, |(kind, _)| *kind)
}

impl ReferenceModel {
    pub(crate) fn set_mode(
        &mut self,
        at: usize,
        mode: Mode,
        duration_ms: Option<u64>,
        reason: Option<Arc<str>>,
    ) -> bool {
        let now = self.now;
        let new = (mode != Mode::Normal).then(|| SetMode {
            mode,
            set_at: now,
            ends_at: duration_ms.map(|ms| now.plus_ms(ms)),
            reason: reason.clone(),
        });
        // Setting the same mode again, without an end, has no effect.
        let same = match (&self.circuits[at].mode, &new) {
            (None, None) => true,
            (Some(old), Some(new)) => {
                let old = SetMode {
                    set_at: now,
                    ..old.clone()
                };
                old == *new && new.ends_at.is_none()
            }
            _ => false,
        };
        if !same {
            let circuit = &mut self.circuits[at];
            circuit
                .earlier_modes
                .push(circuit.mode.clone().filter(|_| self.has_level_7));
            self.change_mode(at, new, Cause::Manual, reason);
        }
        !same
    }

    pub(super) fn change_mode(
        &mut self,
        at: usize,
        new: Option<SetMode>,
        cause: Cause,
        reason: Option<Arc<str>>,
    ) {
        let name = self.circuits[at].status.name.clone();
        let before = self.status(&name).unwrap();
        let circuit = &mut self.circuits[at];
        circuit.active_at = self.now;
        if new.is_none() && before.state == StateName::Closed {
            circuit.ramp = None;
        }
        circuit.mode.clone_from(&new);
        circuit.fleet.stops.clear();
        circuit.fleet.lifted.clear();
        let after = self.status(&name).unwrap();
        let why_not_closed = match &new {
            Some(mode) => mode.reason.clone().filter(|_| after.state == StateName::Open),
            None => self.circuits[at].opening_reason.clone(),
        };
        let revision = self.events.len() as u64 + 1;
        self.events.push(Event {
            revision,
            time: self.now,
            name: Some(name),
            kind: EventKind::ModeChanged,
            previous_state: Some(before.state),
            new_state: Some(after.state),
            failure_count: after.failure_count,
            cause,
            reason: reason.or(why_not_closed),
            metadata: after.metadata.clone(),
            generation: after.generation,
            expires_at: after.expires_at,
            openings_in_a_row: after.openings_in_a_row,
            details: Some(Box::new(EventDetails {
                mode: Some(ModeChange {
                    previous: before.mode(),
                    mode: after.mode(),
                    ends_at: new.and_then(|mode| mode.ends_at),
                }),
                ramp_ends_at: after.ramp_ends_at,
                condition: self.condition_of_shedding(at),
                ..EventDetails::default()
            })),
            ..Event::default()
        });
        self.circuits[at].status.revision = revision;
        self.tell_conditions();
    }

    /// The profile of a circuit with this name and metadata, and its bases.
    pub(crate) fn profiles_for(&self, name: &CircuitName, metadata: &Metadata) -> Vec<&ProfileStatus> {
        let matches = |profile: &&ProfileStatus| {
            let mut bindings = profile.profile.bindings.iter();
            bindings.any(|binding| binding.matches_name(name) && binding.matches_metadata(metadata))
        };
        let matching = self.profiles.iter().filter(matches);
        let mut next = matching.min_by_key(|found| (u32::MAX - found.profile.priority, found.name.clone()));
        let mut found = Vec::new();
        while let Some(profile) = next {
            found.push(profile);
            next = self.base(&profile.profile);
        }
        found
    }

    fn base(&self, profile: &Profile) -> Option<&ProfileStatus> {
        let base = profile.base.as_ref()?;
        self.profiles.iter().find(|other| other.name == *base)
    }

    pub(crate) fn policy_at(&self, at: usize) -> EffectivePolicy {
        let circuit = &self.circuits[at];
        let profiles = self.profiles_for(&circuit.status.name, &circuit.status.metadata);
        EffectivePolicy {
            revision: circuit.policy_revision,
            ..self.resolve(&circuit.own, &profiles)
        }
    }

    /// The policy of circuits without options and without a profile.
    pub(crate) fn cluster_policy(&self) -> EffectivePolicy {
        EffectivePolicy {
            revision: self.global_revision,
            ..self.resolve(&Policy::default(), &[])
        }
    }

    /// Finds the origin of each option for itself.
    pub(super) fn origins(&self, own: &Policy, profiles: &[&ProfileStatus]) -> Vec<InheritedOptions> {
        let profiles = profiles.iter();
        let mut levels: Vec<(Origin, &Policy)> = profiles
            .map(|profile| (Origin::Profile(profile.name.clone()), &profile.profile.policy))
            .collect();
        levels.extend([
            (Origin::Cluster, &self.global),
            (Origin::Defaults, &self.defaults),
        ]);
        let mut found: Vec<_> = levels
            .iter()
            .map(|(origin, _)| InheritedOptions {
                origin: origin.clone(),
                options: Vec::new(),
            })
            .collect();
        for option in PolicyOption::ALL {
            let sets = |policy: &Policy| policy.options().contains(&option);
            if let Some(level) = levels.iter().position(|(_, policy)| sets(policy))
                && !sets(own)
            {
                found[level].options.push(option);
            }
        }
        found.retain(|found| !found.options.is_empty());
        found
    }

    /// Whether the profile has changed.
    ///
    /// # Errors
    /// The invalid field.
    pub(crate) fn put_profile(&mut self, name: &Name, profile: &Profile) -> Result<bool, &'static str> {
        let current = self.profiles.iter().position(|known| known.name == *name);
        if current.is_some_and(|at| self.profiles[at].profile == *profile) {
            return Ok(false);
        }
        let mut next = profile.base.clone();
        while let Some(base) = next {
            let found = self.profiles.iter().find(|known| known.name == base);
            let found = found.filter(|_| base != *name).ok_or("profile.base")?;
            next = found.profile.base.clone();
        }
        let before = current.map_or_else(Policy::default, |at| self.all_options(&self.profiles[at].profile));
        let after = self.all_options(profile);
        if !self.fits(&[], &before, &after) {
            return Err("policy.initial_expiry_ms");
        }
        let before = self.options_of(name);
        self.profiles.retain(|known| known.name != *name);
        self.profiles.push(ProfileStatus {
            name: name.clone(),
            profile: profile.clone(),
            revision: self.events.len() as u64 + 1,
            changed_at: self.now,
        });
        self.profile_changed(name, &before);
        Ok(true)
    }

    /// False: refused, because it is the base of another one.
    pub(crate) fn remove_profile(&mut self, name: &Name) -> bool {
        if self
            .profiles
            .iter()
            .any(|other| other.profile.base.as_ref() == Some(name))
        {
            return false;
        }
        let before = self.options_of(name);
        self.profiles.retain(|known| known.name != *name);
        self.profile_changed(name, &before);
        true
    }

    /// The options of a profile and those of its bases.
    fn all_options(&self, profile: &Profile) -> Policy {
        match self.base(profile) {
            Some(base) => self.all_options(&base.profile).overlaid(&profile.policy),
            None => profile.policy.clone(),
        }
    }

    fn options_of(&self, name: &Name) -> Policy {
        let found = self.profiles.iter().find(|known| known.name == *name);
        found
            .map(|found| found.profile.policy.clone())
            .unwrap_or_default()
    }

    fn profile_changed(&mut self, name: &Name, before: &Policy) {
        let details = self.changed([before, &self.options_of(name)], Default::default());
        self.events.push(Event {
            revision: self.events.len() as u64 + 1,
            time: self.now,
            kind: EventKind::ProfileChanged,
            details: Some(Box::new(EventDetails {
                profile: Some(name.clone()),
                ..details
            })),
            ..Event::default()
        });
        for at in 0..self.circuits.len() {
            self.update_expiry(at);
        }
    }

    /// The circuits that match, ordered by name.
    pub(crate) fn select(&self, selector: &Selector) -> Vec<CircuitName> {
        let matches = |name: &CircuitName| {
            let status = self.status(name).unwrap();
            selector.matches_name(name)
                && selector.matches_metadata(&status.metadata)
                && selector.matches_state(status.state, status.mode())
        };
        let names = self.circuits.iter().map(|circuit| circuit.status.name.clone());
        let mut names: Vec<_> = names.filter(matches).collect();
        names.sort();
        names
    }

    pub(crate) fn set_active(&mut self, at: usize) {
        self.circuits[at].active_at = self.now;
    }
}
