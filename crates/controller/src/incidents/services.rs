//! Tracks [client errors](super::client_errors) for each service that uses a circuit. Services have
//! their own credentials, so one of them can get nothing but a 401 while the others succeed.
//!
//! Only the measurements of the whole fleet are replicated. Every node derives those of the
//! services from the log, so they survive a change of the leader.

use brama_core::Name;
use brama_core::event::incident::Trigger;

use super::client_errors::WrongRequests;
use crate::evaluation::Evaluation;

/// The most services that a circuit follows. Another one replaces the one that has been idle for
/// longest.
const MAX_SERVICES: usize = 32;

#[derive(Debug, Default)]
pub(super) enum Services {
    #[default]
    None,
    /// The measurements of the fleet are those of its only service.
    One(Name),
    Several(Vec<(Name, WrongRequests)>),
}

impl Services {
    /// The measurements of a service that reports. `None`: it has no name, or is the only one.
    /// `fleet` must not have counted the report yet.
    pub(super) fn of(&mut self, service: &str, fleet: &WrongRequests) -> Option<&mut WrongRequests> {
        match self {
            _ if service.is_empty() => return None,
            Self::None => *self = Self::One(Name::new(service)),
            Self::One(only) if only != service => *self = Self::Several(vec![(only.clone(), fleet.clone())]),
            Self::One(_) | Self::Several(_) => {}
        }
        let Self::Several(all) = self else { return None };
        Some(entry(all, service))
    }

    /// Begins or ends the incident of a service. An incident of the fleet comes first.
    pub(super) fn evaluate(&mut self, evaluation: &mut Evaluation) {
        let incident = (evaluation.circuit.incident)
            .filter(|incident| matches!(incident.trigger, Trigger::WrongRequests { .. }));
        // A new controller must end the incident too.
        if let Some(service) = incident.and_then(|incident| incident.service.as_ref()) {
            match self {
                Self::Several(all) => _ = entry(all, service),
                _ => *self = Self::Several(vec![(service.clone(), WrongRequests::default())]),
            }
        }
        let Self::Several(all) = self else { return };
        for (service, own) in all {
            if !evaluation.has_acted() {
                own.evaluate(Some(service), evaluation);
            }
        }
    }

    /// An estimate of the memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::None | Self::One(_) => 0,
            Self::Several(all) => (all.iter())
                .map(|(name, own)| size_of::<Name>() + name.len() + own.bytes())
                .sum(),
        }
    }
}

fn entry<'a>(all: &'a mut Vec<(Name, WrongRequests)>, service: &str) -> &'a mut WrongRequests {
    let known = all.iter().position(|(name, _)| name == service);
    let index = known.unwrap_or_else(|| {
        let idlest = (0..all.len()).min_by_key(|index| all[*index].1.active_at());
        if let Some(index) = idlest.filter(|_| all.len() >= MAX_SERVICES) {
            all.swap_remove(index);
        }
        all.push((Name::new(service), WrongRequests::default()));
        all.len() - 1
    });
    &mut all[index].1
}
