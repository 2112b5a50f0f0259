//! Limits the calls of a closed circuit. There are two reasons for that:
//!
//! - A ramp or shedding allows only a share of the calls. A ramp follows the closing of a circuit,
//!   so that the fleet does not overload a dependency that has just recovered.
//! - A suspension stops this client alone, because the cluster has found that only its calls fail.
//!   The client's [own breaker](super::local_breaker) opens, and the circuit stays closed for the
//!   others.
//!
//! Calls of other closed circuits do not get here, see [`super::packed_state`].

use std::sync::atomic::Ordering;

use brama_core::circuit::StateName;
use brama_core::query::CircuitStatus;
use brama_core::reply::Admission;
use brama_core::{ClusterTime, ramp};
use brama_proto::v1;

use super::admitted_call::AdmittedCall;
use super::details::from_now;
use super::packed_state::PackedState;
use super::{CachedCircuit, LockedState};
use crate::random;
use crate::reports::item::fitting_reason;

/// The time after a circuit closed in which clients allow a rising share of the calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ramp {
    pub(super) began_at: ClusterTime,
    pub(super) ends_at: ClusterTime,
    /// The share at the beginning.
    pub(super) min: f64,
}

impl Ramp {
    /// The ramp of a circuit in a state machine.
    pub(crate) fn of(status: &CircuitStatus) -> Option<Self> {
        Some(Self {
            began_at: status.changed_at,
            ends_at: status.ramp_ends_at?,
            min: status.policy.ramp_min,
        })
    }

    /// Decides by chance about a call at `now`. Returns the rejection if the call is not in the
    /// share.
    pub(crate) fn reject(self, now: ClusterTime, generation: u64) -> Option<Admission> {
        let share = ramp::share(self.began_at, self.ends_at, self.min, now);
        let is_rejected = share < 1.0 && random::random::<f64>() >= share;
        is_rejected.then(|| Admission {
            admitted: false,
            state: StateName::Closed,
            generation,
            permit: None,
            retry_after_ms: Some(ramp::retry_after_ms(self.ends_at, now)),
            reason: Some(ramp::REASON.into()),
            opened_at: None,
        })
    }
}

impl CachedCircuit {
    /// Decides about a call of a closed circuit whose calls are checked.
    ///
    /// # Errors
    /// The rejection.
    pub(crate) fn admit_checked(&self, state: PackedState) -> Result<AdmittedCall, Admission> {
        if self.allows_all() {
            return Ok(self.admit(state));
        }
        let locked = self.locked.lock();
        if locked.offline.is_suspended() {
            drop(locked);
            return self.ask_local_breaker();
        }
        let details = self.details.load();
        if details.running_ramp().is_none() && self.packed_state().is_closed() {
            self.update_allowed_part(&locked);
        }
        drop(locked);
        match details.reject_by_ramp() {
            Some(rejection) => Err(rejection),
            None => Ok(self.admit(state)),
        }
    }

    /// Whether the circuit allows all calls while it is closed.
    pub(crate) fn allows_all(&self) -> bool {
        !self.allows_part.load(Ordering::Relaxed)
    }

    /// Updates whether the closed circuit allows all calls, also in the packed state.
    pub(super) fn update_allowed_part(&self, locked: &LockedState) {
        let allows_part = locked.stops_own_calls() || self.details.load().running_ramp().is_some();
        self.allows_part.store(allows_part, Ordering::Relaxed);
        self.set_packed_state(self.packed_state());
    }

    /// Stops the calls of this client if the suspension is new and names it. It replaces a running
    /// one. Then probes decide, as for any open circuit.
    pub(super) fn suspend(&self, locked: &mut LockedState, suspension: &v1::Suspension) {
        let applies =
            self.packed_state().is_closed() && self.client.sessions.contain_any(&suspension.sessions);
        if !applies || !locked.offline.begin_suspension(suspension.revision) {
            return;
        }
        let mut text = "only the calls of this client fail".to_owned();
        if let Some(reason) = &suspension.reason {
            text.push_str(": ");
            text.push_str(reason);
        }
        let ends_at = suspension.remaining_ms.and_then(from_now);
        self.new_local_breaker(locked, Some((ends_at, fitting_reason(&text))));
        self.set_shown_state(Some(StateName::Open));
        self.update_allowed_part(locked);
    }

    /// The calls of this client succeed again.
    pub(super) fn end_suspension(&self, locked: &mut LockedState) {
        locked.offline.end_suspension();
        if self.packed_state().is_closed() {
            locked.offline.drop_breaker();
        }
        self.update_allowed_part(locked);
    }
}

#[cfg(test)]
mod tests {
    use brama_core::event::{Event, EventDetails, EventKind, EventSubkind};
    use brama_core::report::Outcome;

    use super::*;
    use crate::cache::tests::{clock, closed, end, status, take_items, view};
    use crate::cache::{ClusterClock, Source};

    #[test]
    fn the_allowed_share_rises_until_the_ramp_ends() {
        let share = |ms| {
            let at = |ms| ClusterTime::from_micros(1_000_000).plus_ms(ms);
            let ramp = Ramp {
                began_at: at(0),
                ends_at: at(1000),
                min: 0.1,
            };
            let allowed = (0..10_000).filter(|_| ramp.reject(at(ms), 1).is_none()).count();
            allowed as f64 / 10_000.0
        };
        // The standard deviation is 0.005 at most.
        for (ms, expected) in [(0, 0.1), (250, 0.25), (700, 0.7), (999, 0.999), (1000, 1.0)] {
            assert!((share(ms) - expected).abs() < 0.03, "{} at {ms} ms", share(ms));
        }
    }

    #[test]
    fn a_ramp_ends_by_itself() {
        let circuit = closed(1, 1);
        let mut after = status(StateName::Closed, 3, 3);
        after.ramp_ends_at = Some(after.changed_at.plus_ms(3_600_000));
        after.policy.ramp_min = 0.001;
        circuit.update_from_status(&after, &clock());
        assert!(circuit.packed_state().is_closed() && !circuit.packed_state().is_closed_and_unchecked());
        let allowed = (0..1000)
            .filter(|_| circuit.admit_checked(circuit.packed_state()).is_ok())
            .count();
        assert!(allowed < 50, "{allowed}");
        // A view from shortly before the end, and no further one.
        circuit.update_from_status(&after, &ClusterClock::new(after.changed_at.plus_ms(3_599_980)));
        std::thread::sleep(std::time::Duration::from_millis(25));
        assert!(circuit.admit_checked(circuit.packed_state()).is_ok());
        assert!(circuit.packed_state().is_closed_and_unchecked());
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspected_client_stops_until_its_own_probe_succeeds() {
        let circuit = closed(1, 1);
        let mut quick = status(StateName::Closed, 1, 2);
        quick.policy.expiry = brama_core::policy::Expiry::Ms(30);
        circuit.update_from_status(&quick, &clock());
        circuit.client.sessions.begin(7);
        let suspects = |suspects: Vec<u128>, revision| Event {
            revision,
            kind: EventKind::Configured,
            subkind: Some(EventSubkind::ReporterSuspect),
            new_state: Some(StateName::Closed),
            reason: Some("boom".into()),
            generation: 1,
            details: Some(Box::new(EventDetails {
                suspects,
                ..EventDetails::default()
            })),
            ..Event::default()
        };
        let admit = || circuit.admit_checked(circuit.packed_state());
        circuit.update_from_event(&suspects(vec![8], 3), &clock());
        assert!(circuit.packed_state().is_closed_and_unchecked(), "another client");
        circuit.update_from_event(&suspects(vec![8, 7], 4), &clock());
        let rejection = admit().unwrap_err();
        assert_eq!(rejection.state, StateName::Open);
        assert_eq!(
            rejection.reason.as_deref(),
            Some("only the calls of this client fail: boom")
        );
        // Events of other clients do not end it.
        circuit.update_from_status(&status(StateName::Closed, 1, 5), &clock());
        assert!(admit().is_err());
        tokio::time::advance(std::time::Duration::from_millis(40)).await;
        end(&circuit, admit().unwrap(), Outcome::Failure);
        assert!(admit().is_err(), "the probe failed");
        tokio::time::advance(std::time::Duration::from_millis(40)).await;
        let probe = admit().unwrap();
        assert!(admit().is_err(), "one probe at a time");
        end(&circuit, probe, Outcome::Success);
        assert!(circuit.packed_state().is_closed());
        end(&circuit, admit().unwrap(), Outcome::Success);
        let items = take_items(&circuit);
        assert!(items.iter().all(|item| item.0.generation == Some(1)), "{items:?}");

        // A change of the circuit's state ends it.
        circuit.update_from_event(&suspects(vec![7], 6), &clock());
        assert!(admit().is_err());
        circuit.update_from_status(&status(StateName::Closed, 3, 7), &clock());
        assert!(circuit.packed_state().is_closed_and_unchecked());
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_suspension_replaces_the_running_one() {
        let circuit = closed(1, 1);
        circuit.client.sessions.begin(7);
        let send = |revision, remaining_ms: Option<u64>| {
            let mut view = view(&status(StateName::Closed, 1, revision));
            view.message.suspension = remaining_ms.map(|ms| v1::Suspension {
                revision,
                sessions: vec![7_u128.to_be_bytes().to_vec()],
                remaining_ms: Some(ms),
                reason: None,
            });
            // Only the probe can be a reason to report at once.
            view.message.report = Some(v1::Reporting::default());
            circuit.update(view, Source::Stream);
        };
        let admit = || circuit.admit_checked(circuit.packed_state());
        let pause_ms = || admit().unwrap_err().retry_after_ms.unwrap();
        send(2, Some(5000));
        send(3, None);
        assert!(
            (4000..=5000).contains(&pause_ms()),
            "it goes on without a suspension"
        );
        send(5, Some(20_000));
        send(4, Some(1));
        assert!(
            (19_000..=20_000).contains(&pause_ms()),
            "an earlier one is ignored"
        );
        for (revision, outcome) in [(6, Outcome::Failure), (7, Outcome::Success)] {
            send(revision, Some(1));
            tokio::time::advance(std::time::Duration::from_millis(5)).await;
            end(&circuit, admit().unwrap(), outcome);
            assert_eq!(circuit.client.take_urgent().len(), 1, "{outcome:?}");
            take_items(&circuit);
        }
        send(7, Some(5000));
        assert!(
            circuit.packed_state().is_closed_and_unchecked(),
            "each is obeyed once"
        );
    }
}
