//! How the reference model removes idle circuits.

use brama_core::circuit::StateName;
use brama_core::event::{Cause, EventKind};

use super::{Circuit, ReferenceModel};

const DAY_MS: u64 = 24 * 3_600_000;

impl ReferenceModel {
    fn is_idle(&self, circuit: &Circuit) -> bool {
        let idle_ms = circuit.active_at.ms_until(self.now);
        circuit.mode.is_none()
            && idle_ms >= self.global_options.inactive_threshold_ms.unwrap_or(DAY_MS)
            && (circuit.configured.is_none() || idle_ms >= 30 * DAY_MS)
    }

    /// No case lasts for 30 days, so only the golden scripts remove a circuit with failures.
    pub(super) fn clean_up(&mut self) {
        let is_removed = |model: &Self, at: usize| {
            let circuit = &model.circuits[at];
            let figures = (circuit.shown_figures(&model.policy_at(at), model.now)).unwrap_or_default();
            model.is_idle(circuit)
                && circuit.status.state == StateName::Closed
                && !(model.has_level_13 && circuit.has_incident())
                && circuit.longest_run() == 0
                && figures.failures + figures.slow + figures.reported_failures == 0
        };
        while let Some(at) = (0..self.circuits.len()).find(|at| is_removed(self, *at)) {
            self.remove(at, EventKind::ConnectionRemoved, Cause::Cleanup, None);
        }
    }

    /// The circuit that gives its place in a full table.
    pub(crate) fn longest_idle(&self) -> Option<usize> {
        (self.circuits.iter().enumerate())
            .filter(|(_, circuit)| self.has_level_11 && self.is_idle(circuit) && !circuit.has_incident())
            .min_by_key(|(_, circuit)| circuit.active_at)
            .map(|(at, _)| at)
    }

    /// The candidate that gives its place to a caller without a service.
    pub(crate) fn first_candidate(&mut self) -> Option<usize> {
        let is_crowding = self.candidates.crowding.contains(&"".into());
        for (place, id) in self.candidates.circuits.iter().enumerate() {
            let Some(at) = self.circuits.iter().position(|circuit| circuit.id == id.0) else {
                continue;
            };
            let circuit = &self.circuits[at];
            let has_ramp = circuit.ramp.is_some_and(|(end, _)| end > self.now);
            let is_failing = circuit.has_incident() || has_ramp || !circuit.fleet.stops.is_empty();
            let stays_open = circuit.status.state == StateName::Open
                && (circuit.opened_by_hand || circuit.status.expires_at.is_none());
            let is_reserved = self.candidates.circuits.len() - place <= self.candidates.reserved as usize;
            self.reached.push(match circuit {
                _ if is_crowding && is_reserved => "a place is reserved",
                _ if circuit.active_at > self.candidates.chosen_at => "an offered circuit was used",
                _ if stays_open || (is_failing && !self.has_level_15) => "an offered circuit is in trouble",
                _ if circuit.mode.is_some() || circuit.configured.is_some() => {
                    "an offered circuit has settings"
                }
                _ => return Some(at),
            });
        }
        None
    }

    /// The circuits before it leave the list of candidates too.
    pub(crate) fn evict(&mut self, at: usize) {
        let id = self.circuits[at].id;
        let place = self
            .candidates
            .circuits
            .iter()
            .position(|candidate| candidate.0 == id);
        self.candidates.circuits.drain(..=place.unwrap());
        self.reached.push("an offered circuit gives its place");
        let reason = "the cluster has reached max_circuits, and a new circuit needs the place";
        self.remove(
            at,
            EventKind::ConnectionRemoved,
            Cause::Cleanup,
            Some(reason.into()),
        );
    }
}
