//! Updates a circuit with what the cluster sends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind, EventSubkind};
use brama_core::mode::Mode;
use brama_core::policy::Window;
use brama_core::query::CircuitStatus;
use brama_core::relevance;
use brama_core::reply::ItemReply;
use brama_proto::v1;

use super::closed_limit::Ramp;
use super::packed_state::{PackedState, Tag};
use super::permit_backoff::PermitBackoff;
use super::rate_sample::report_interval;
use super::{CachedCircuit, CircuitDetails, ClusterClock, LockedState};

impl CachedCircuit {
    /// The circuit as a snapshot or a response has it. What is older than the cached details is
    /// ignored: nodes can be behind each other.
    pub(crate) fn update_from_status(&self, status: &CircuitStatus, clock: &ClusterClock) {
        let mut locked = self.lock_to_change();
        let details = self.details.load();
        let is_older = status.revision < details.revision || status.generation < details.generation;
        let details = if is_older {
            // Setting the cached details again ends degraded mode.
            CircuitDetails::clone(&details)
        } else {
            CircuitDetails::from_status(status, clock)
        };
        self.set_details(&mut locked, details);
    }

    /// The view of a registered circuit. The local breaker needs the whole status.
    pub(crate) fn update_from_view(
        &self,
        view: &v1::CircuitView,
        mut status: CircuitStatus,
        clock: &ClusterClock,
    ) {
        status.last_reason = view
            .reason
            .as_deref()
            .map(Arc::from)
            .or(status.last_reason.filter(|_| status.state == StateName::Closed));
        self.set_reporting(view.report);
        self.update_from_status(&status, clock);
        let Some(suspension) = &view.suspension else {
            return;
        };
        let sessions = suspension.sessions.iter().filter_map(|id| id[..].try_into().ok());
        let sessions: Vec<_> = sessions.map(u128::from_be_bytes).collect();
        let mut locked = self.lock_to_change();
        let is_new =
            std::mem::replace(&mut locked.last_suspension, suspension.revision) != suspension.revision;
        if is_new
            && view.generation == self.packed_state().generation()
            && self.client.sessions.contain_any(&sessions)
        {
            let ends_at = suspension
                .remaining_ms
                .and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms)));
            self.suspend(&mut locked, suspension.reason.as_deref(), ends_at);
        }
    }

    /// The view of a circuit that the cluster does not have.
    pub(crate) fn update_from_missing(&self, view: &v1::CircuitView) {
        if view.unregistered {
            self.on_unregistered_before(view.revision);
        } else if self.is_missing_at(view.revision) {
            self.locked.lock().registration.on_removed();
        }
        self.update_not_registered(view.revision);
    }

    /// The circuit in a response. Decisions need not wait for the event.
    pub(crate) fn update_from_response(&self, status: &CircuitStatus) {
        if self.client.connectivity.has_stopped() {
            // Nothing would keep the state up to date.
            return;
        }
        // A response does not have the cluster time. It is at least that of the circuit's last
        // change.
        let latest = [status.opened_at, Some(status.changed_at), status.last_failure_at];
        let time = latest.into_iter().flatten().max().unwrap_or_default();
        self.update_from_status(status, &self.client.observe_time(time));
    }

    /// A snapshot at `revision` does not have the circuit.
    pub(crate) fn update_not_registered(&self, revision: u64) {
        let mut locked = self.lock_to_change();
        let mut details = CircuitDetails::clone(&self.details.load());
        if revision >= details.revision {
            (details.state, details.mode, details.revision) = (None, None, revision);
        }
        self.set_details(&mut locked, details);
    }

    /// Another cluster answers at the same addresses: whatever it sends next is newer. Until then
    /// the cached state decides.
    pub(crate) fn accept_any_revision(&self) {
        let mut locked = self.locked.lock();
        locked.registration.on_removed();
        let mut details = CircuitDetails::clone(&self.details.load());
        (details.revision, details.generation) = (0, 0);
        self.details.store(Arc::new(details));
    }

    pub(crate) fn update_from_event(&self, event: &Event, clock: &ClusterClock) {
        let mut locked = self.lock_to_change();
        let before = self.details.load();
        // The reply to a later report may have arrived earlier. It does not have the mode.
        let is_known =
            event.generation < before.generation && event.subkind != Some(EventSubkind::ModeChanged);
        if event.revision <= before.revision || is_known {
            return;
        }
        let mut details = before.after(event, clock);
        match event.kind {
            EventKind::ConnectionUnregistered => {
                details.state = None;
                locked.registration.forget();
            }
            EventKind::ConnectionRemoved => {
                details.state = None;
                locked.registration.on_removed();
            }
            _ => {}
        }
        let backoff = locked.permit_backoff;
        self.set_details(&mut locked, details);
        if event.kind == EventKind::ProbeGranted {
            // Another caller got a permit: no reason to ask for one earlier.
            locked.permit_backoff = backoff;
        }
        if self.is_suspected(event) {
            self.suspend(
                &mut locked,
                event.reason.as_deref(),
                event.expires_at.map(|at| clock.to_instant(at)),
            );
        }
    }

    /// Whether the policy, or the modes that return after a timed one, may be others after this
    /// event. The event does not have them.
    pub(crate) fn changes_policy(event: &Event) -> bool {
        use EventSubkind as S;
        let is_about_calls = matches!(
            event.subkind,
            Some(
                S::ReporterSuspect
                    | S::ShadowOpened
                    | S::ShadowHalfOpened
                    | S::ShadowClosed
                    | S::ShadowReset
                    | S::ShadowReporterSuspect
            )
        );
        let mode = event.details.as_ref().and_then(|details| details.mode);
        let may_return =
            mode.is_some_and(|change| change.previous != Mode::Normal && change.ends_at.is_some());
        may_return
            || (matches!(event.kind, EventKind::Configured | EventKind::Registration) && !is_about_calls)
    }

    /// The state in the reply to a report, which may arrive before the event. The event brings the
    /// other details.
    pub(crate) fn update_from_reply(&self, reply: &ItemReply, reason: Option<&Arc<str>>) {
        let ItemReply::Counted {
            state,
            generation,
            failure_count,
            ..
        } = *reply
        else {
            return;
        };
        let mut locked = self.lock_to_change();
        let details = self.details.load();
        if generation <= details.generation {
            // Other clients may have reported failures before this one.
            let packed = self.packed_state();
            let is_current = packed.is_closed() && packed.generation() == generation;
            if is_current && relevance::success_matters(failure_count) {
                self.set_packed_state(packed.with_success_matters(true));
            }
            return;
        }
        let mut details = CircuitDetails::clone(&details);
        (details.generation, details.failure_count) = (generation, failure_count);
        if details.mode.as_ref().is_some_and(|mode| mode.state() == state) {
            // The state underneath has changed. Calls still obey the mode.
            return self.set_details(&mut locked, details);
        }
        (details.state, details.mode) = (Some(state), None);
        if state == StateName::Open {
            details.openings_in_a_row += 1;
            details.reason = reason.cloned();
            let lasts_ms = details.policy.opening_ms(details.openings_in_a_row);
            details.half_opens_at =
                lasts_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms)));
        }
        let ramp_ms = details.policy.ramp_duration_ms;
        details.ramp = (state == StateName::Closed && ramp_ms > 0).then(|| {
            let began_at = self.client.cluster_time();
            let ends_at = began_at.plus_ms(ramp_ms);
            Ramp { began_at, ends_at }
        });
        self.set_details(&mut locked, details);
    }

    /// From now on the client decides alone, until the cluster sends the state again.
    pub(crate) fn enter_degraded_mode(&self) {
        let mut locked = self.locked.lock();
        let state = self.packed_state();
        self.collect_counted(&mut locked.pending, state);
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
        if self.packed_state().tag() == Tag::Unknown {
            self.set_packed_state(PackedState::new(Tag::Degraded, 0, false));
        }
    }

    /// Sets the details and the packed state that follows from them. This ends degraded mode.
    fn set_details(&self, locked: &mut LockedState, details: CircuitDetails) {
        let before = self.packed_state();
        self.collect_counted(&mut locked.pending, before);
        locked.pending.end_degraded_mode();
        let stayed_closed =
            details.state == Some(StateName::Closed) && details.generation == before.generation();
        locked.is_suspended &= stayed_closed && details.mode.is_none();
        let ended_hold = locked.hold.take_if(|_| !stayed_closed || details.mode.is_some());
        if !locked.is_suspended && locked.hold.is_none() {
            locked.local_breaker = None;
            self.set_shown_state(details.state);
        }
        locked.permit_backoff = PermitBackoff::default();
        if before.generation() != details.generation {
            locked.own_failures = 0;
            locked.own_runs.clear();
        }
        let tag = match details.state {
            None => Tag::NotRegistered,
            Some(StateName::Closed) => Tag::Closed,
            Some(StateName::Open) => Tag::Open,
            Some(StateName::HalfOpen) => Tag::HalfOpen,
        };
        if details.state.is_some() {
            locked.registration.on_registered();
        }
        let failures = details.failure_count.max(locked.own_failures);
        let counts = tag == Tag::Closed && details.counts_outcomes();
        let success_matters = counts && relevance::success_matters(failures);
        let state = PackedState::new(tag, details.generation, success_matters);
        self.client.decides_alone.store(false, Ordering::Relaxed);
        if let Some(interval) = report_interval(&details.policy) {
            self.client.rate_reports.shorten(interval);
        }
        let slow_ms = details.policy.slow_call_duration_ms;
        self.set_slow_limit(locked, (slow_ms > 0).then(|| Duration::from_millis(slow_ms)));
        self.call_window.set_policy(
            &details.policy,
            locked.reporting.map(|reporting| reporting.every_calls),
        );
        locked.pending.keeps_order = matches!(details.policy.window, Window::Calls(_));
        // Until the packed state says that the circuit is open, a call must not find all allowed.
        let allows_part = (tag != Tag::Closed && !self.allows_all())
            || locked.is_suspended
            || locked.hold.is_some()
            || details.ramp.is_some();
        self.allows_part.store(allows_part, Ordering::Relaxed);
        self.details.store(Arc::new(details));
        self.set_packed_state(state);
        if ended_hold.is_some() {
            self.became_known.notify_waiters();
        }
    }

    /// The caller holds the lock `locked`.
    pub(super) fn set_packed_state(&self, state: PackedState) {
        let are_checked = self.time_limits.are_set() || !self.allows_all() || self.call_window.is_set();
        let state = state.with_checked_calls(are_checked);
        let before = self.packed_state.swap(state.bits(), Ordering::AcqRel);
        if PackedState::from_bits(before).tag() == Tag::Unknown {
            self.became_known.notify_waiters();
        }
    }
}
