//! Applies the views that the cluster sends to a cached circuit, see docs/reference/protocol.md.
//!
//! Nodes can be behind each other, so a view replaces the cached one only if it is not older. This
//! module also switches the circuit to the local breaker when the client goes offline.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use brama_core::circuit::StateName;
use brama_proto::v1;

use super::admitted_call::CallKey;
use super::details::View;
use super::packed_state::{PackedState, Tag};
use super::{CachedCircuit, CircuitDetails, LockedState};

/// Where a view comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The stream of `Fleet.Watch`.
    Stream,
    /// The response to `Fleet.Sync`.
    Sync,
    /// The client has made it, see [`crate::sync::legacy::views`].
    Adapter,
}

impl CachedCircuit {
    /// Names the circuit in a request for its view, with the tag of the cached one.
    pub(crate) fn wanted(&self) -> v1::WantedCircuit {
        let details = self.details.load();
        v1::WantedCircuit {
            name: Some((&self.name).into()),
            tag: details.tag.clone(),
            seen: details.state.map_or(0, |_| details.revision),
            register: None,
        }
    }

    /// Replaces the cached view, unless that is newer: nodes can be behind each other.
    pub(crate) fn update(&self, view: View, source: Source) {
        self.update_with(source, |_| Some(view));
    }

    /// As [`CachedCircuit::update`], with a view that `make` derives from the cached one.
    pub(crate) fn update_with(&self, source: Source, make: impl FnOnce(&CircuitDetails) -> Option<View>) {
        let locked = &mut *self.lock_to_change();
        let cached = self.details.load();
        let Some(view) = make(&cached) else { return };
        let (mut new, view) = (CircuitDetails::of(&view), view.message);
        let is_degraded = self.packed_state().tag() == Tag::Degraded;
        if source == Source::Sync && is_degraded && new.generation <= cached.generation {
            // No stream keeps this view up to date, and the local breaker knows as much.
            return;
        }
        let is_missing = new.state.is_none();
        if is_missing {
            // Calls in progress still end by the last rules.
            (new.generation, new.rules) = (cached.generation, cached.rules.clone());
        }
        let is_older = new.revision < cached.revision || new.generation < cached.generation;
        if is_missing && !is_older && cached.state.is_some() {
            locked.registration.on_missing(view.unregistered);
        }

        // The stream has the last word on how to report, and a node on the rules.
        locked.is_watched |= source == Source::Stream;
        let follows_stream = locked.is_watched && cached.state.is_some();
        if let Some(reporting) = view.report
            && (source == Source::Stream || !(is_older || follows_stream))
        {
            self.set_reporting(&mut locked.outcomes, reporting);
        }
        if is_older {
            // Setting the cached view again ends the offline state.
            let older = std::mem::replace(&mut new, CircuitDetails::clone(&cached));
            if source == Source::Stream && older.has_rules_of(&cached) {
                new.rules = older.rules;
            }
        } else if source == Source::Adapter && follows_stream && new.has_rules_of(&cached) {
            new.rules = cached.rules.clone();
        }

        // A stream sends a view when a permit may be free again, and `Sync` also without a change.
        if source != Source::Sync || (new.state, new.generation) != (cached.state, cached.generation) {
            locked.admission.end_permit_pause();
        }
        let may_suspend = view.generation == new.generation && !new.has_mode;
        self.set_details(locked, new);
        if let Some(suspension) = view.suspension.filter(|_| may_suspend) {
            self.suspend(locked, &suspension);
        }
    }

    /// The cluster has no streams of views any more.
    pub(crate) fn end_watching(&self) {
        self.locked.lock().is_watched = false;
    }

    /// Another cluster answers at the same addresses: whatever it sends next is newer. Until then
    /// the cached state decides.
    pub(crate) fn accept_any_revision(&self) {
        let mut locked = self.locked.lock();
        locked.registration.on_removed();
        locked.offline.forget_revision();
        let mut details = CircuitDetails::clone(&self.details.load());
        (details.revision, details.generation) = (0, 0);
        self.details.store(Arc::new(details));
    }

    /// From now on the client decides alone, until the cluster sends the state again.
    pub(crate) fn enter_degraded_mode(&self) {
        let mut locked = self.locked.lock();
        let state = self.packed_state();
        self.collect_counted(&mut locked.outcomes.pending, state);
        self.set_packed_state(PackedState::new(Tag::Degraded, state.generation(), false));
    }

    /// The cached details decide again, if there are any.
    pub(crate) fn leave_degraded_mode(&self) {
        let mut locked = self.lock_to_change();
        let details = self.details.load();
        if details.state.is_some() {
            self.set_details(&mut locked, CircuitDetails::clone(&details));
        }
    }

    /// The cluster has not sent the state in time: the client decides alone, unless the state has
    /// arrived meanwhile.
    pub(crate) fn stop_waiting(&self) {
        let _locked = self.locked.lock();
        let state = self.packed_state();
        if state.tag() == Tag::Unknown {
            self.set_packed_state(PackedState::new(Tag::Degraded, state.generation(), false));
        }
    }

    /// The process was paused, so the view is out of date: calls wait for the next one.
    pub(crate) fn await_view(&self) {
        let mut locked = self.locked.lock();
        let state = self.packed_state();
        locked.end_own_runs();
        if state.tag() != Tag::Degraded {
            self.collect_counted(&mut locked.outcomes.pending, state);
            locked.admission.first_wait = None;
            self.set_packed_state(PackedState::new(Tag::Unknown, state.generation(), false));
        }
    }

    /// Sets the details and the packed state that follows from them. This ends the offline state.
    fn set_details(&self, locked: &mut LockedState, details: CircuitDetails) {
        let before = self.packed_state();
        self.collect_counted(&mut locked.outcomes.pending, before);
        locked.outcomes.pending.end_degraded_mode();
        locked
            .outcomes
            .pending
            .own_rate
            .set_rules(details.rules.offline, details.generation);
        let is_new_generation = details.generation != before.generation();
        if is_new_generation {
            locked.end_own_runs();
        }
        // A hold and a suspension last only while the policy keeps the circuit closed.
        let cluster_decides =
            is_new_generation || details.state != Some(StateName::Closed) || details.has_mode;
        let has_ended_hold = cluster_decides && locked.admission.end_hold();
        if cluster_decides {
            locked.offline.end_suspension();
        }
        if !locked.stops_own_calls() {
            locked.offline.drop_breaker();
            self.set_shown_state(details.state);
        }
        let tag = match details.state {
            None => Tag::NotRegistered,
            Some(StateName::Closed) => Tag::Closed,
            Some(StateName::Open) => Tag::Open,
            Some(StateName::HalfOpen) => Tag::HalfOpen,
        };
        if details.state.is_some() && locked.registration.on_registered() {
            self.client.registration_unanswered.notify_one();
        }
        let success_matters =
            tag == Tag::Closed && details.counts_outcomes() && locked.outcomes.awaits_success();
        let state = PackedState::new(tag, details.generation, success_matters);
        self.client.decides_alone.store(false, Ordering::Relaxed);
        self.set_slow_limit(&mut locked.outcomes, details.rules.slow_limit);
        // Until the packed state says that the circuit is open, a call must not find all allowed.
        let allows_part = (tag != Tag::Closed && !self.allows_all())
            || locked.stops_own_calls()
            || details.running_ramp().is_some();
        self.allows_part.store(allows_part, Ordering::Relaxed);
        self.details.store(Arc::new(details));
        self.set_packed_state(state);
        if has_ended_hold {
            self.became_known.notify_waiters();
        }
    }

    /// The caller holds the lock `locked`.
    pub(super) fn set_packed_state(&self, state: PackedState) {
        let are_checked = self.time_limits.are_set()
            || !self.allows_all()
            || self.call_window.is_set()
            || !CallKey::fits(state);
        let state = state.with_checked_calls(are_checked);
        let before = self.packed_state.swap(state.bits(), Ordering::AcqRel);
        if PackedState::from_bits(before).tag() == Tag::Unknown {
            self.became_known.notify_waiters();
        }
    }
}
