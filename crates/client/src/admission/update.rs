//! Applies the views that the cluster sends, and switches to the offline breaker and back.
//! See "Gates and views" and "Suspension" in docs/internals/protocol.md.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::Refusal;
use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::policy::Policy;
use brama_proto::v1;
use rand::RngExt;

use super::gate::{Gate, Phase};
use super::last_known_mode::LastKnownMode;
use super::offline_breaker::OfflineBreaker;
use super::offline_breaker::policy::as_declared;
use super::registration::Registration;
use super::shadow_breaker::ShadowBreaker;
use super::view::{CachedView, View, after_ms};
use crate::outcome::secrets::fitting_reason;

/// Where a view comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The stream of `Fleet.Watch`.
    Stream,
    /// The response to `Fleet.Sync`.
    Sync,
    /// The client has made the view itself, from a message of the cluster that has none.
    Adapter,
}

impl Gate {
    /// Applies a view, unless the cached one is newer. `sessions`: the client's current session and
    /// the one before it, or 0. A suspension applies if it names one of them.
    pub fn on_view(&mut self, view: View, source: Source, sessions: [u128; 2], now: Instant) {
        let (mut new, view) = (CachedView::of(&view, now), view.message);
        let cached = &self.view;
        if source == Source::Sync && self.phase == Phase::Offline && new.generation <= cached.generation {
            // The view has no newer state than the offline breaker, and no stream would follow it.
            return;
        }
        let is_missing = new.state.is_none();
        if is_missing {
            // Its running calls still count by the last rules.
            (new.generation, new.rules) = (cached.generation, cached.rules.clone());
        }
        let is_older = new.revision < cached.revision || new.generation < cached.generation;
        if is_missing && !is_older && cached.state.is_some() {
            self.registration.on_missing(view.unregistered);
        }

        // While a stream watches the circuit, only its views say how to report. And the rules in a
        // node's view are better than those that the client has derived from a status.
        self.is_watched |= source == Source::Stream;
        let follows_stream = self.is_watched && cached.state.is_some();
        if is_older {
            // Keep the cached view, but apply it again below, because that ends the offline state.
            let older = std::mem::replace(&mut new, cached.clone());
            if source == Source::Stream && older.has_rules_of(cached) {
                new.rules = older.rules;
            }
        } else if source == Source::Adapter && follows_stream && new.has_rules_of(cached) {
            new.rules = cached.rules.clone();
        }
        // Only a node's view says what to tell the calls that shedding rejects.
        if source == Source::Adapter && new.shedding.is_some() && new.generation == cached.generation {
            new.shedding_rejection.clone_from(&cached.shedding_rejection);
        }
        // A new view can mean a free permit. But a response to `Sync` also repeats unchanged views.
        if source != Source::Sync || (new.state, new.generation) != (cached.state, cached.generation) {
            self.probes.end_pause();
        }
        // Outcomes that are only counted so far still belong to the old generation.
        self.collect(now);
        if let Some(reporting) = view.report
            && (source == Source::Stream || !(is_older || follows_stream))
        {
            (self.reporting, self.pending.keeps_order) = (reporting, reporting.order);
            self.set_max_share(self.max_share);
        }

        let may_suspend = view.generation == new.generation && !new.has_mode;
        // The bucket is filled at the old rate up to now, and then fitted to the new limit.
        self.load.refill(self.view.limit.as_ref(), now);
        self.load.refill(new.limit.as_ref(), now);
        self.view = new;
        self.obey_view(now);
        let is_own = |id: &Vec<u8>| sessions.iter().any(|own| *own != 0 && *id == own.to_be_bytes());
        if let Some(suspension) = view.suspension.filter(|_| may_suspend)
            && suspension.sessions.iter().any(is_own)
        {
            self.suspend(&suspension, now);
        }
    }

    /// Sets the largest share of sampled calls, from the node's pace.
    pub fn set_max_share(&mut self, max_share: f64) {
        self.max_share = max_share;
        self.sampler
            .set_share(self.reporting.share.unwrap_or(0.0).min(max_share));
    }

    /// Delays the first request for a permit by chance, with the `spread` of the node's pace. The
    /// whole fleet learns at once that the circuit is half-open, and one client gets the permit.
    pub fn spread_permit_requests(&mut self, spread: Duration, now: Instant) {
        if spread >= Duration::from_millis(100) {
            self.probes
                .pause_until(now + (2 * spread).mul_f64(self.random.random()));
        }
    }

    /// From now on the client decides alone, until the cluster sends the state again.
    pub fn go_offline(&mut self, now: Instant) {
        self.leave_view(Phase::Offline, now);
    }

    /// The cached view decides again, if there is one.
    pub fn go_online(&mut self, now: Instant) {
        if self.view.state.is_some() {
            self.collect(now);
            self.obey_view(now);
        }
    }

    /// After a pause of the process, the view may be out of date, so calls wait for the next one.
    pub(crate) fn await_view(&mut self, now: Instant) {
        self.end_streaks();
        if self.phase != Phase::Offline {
            self.first_wait = None;
            self.leave_view(Phase::Unknown, now);
        }
    }

    /// The cluster was replaced, so its next view counts as newer. Until then the cached one
    /// decides.
    pub(crate) fn accept_any_revision(&mut self) {
        self.registration.on_removed();
        self.defaults = None;
        self.last_known_mode = LastKnownMode::default();
        (self.view.revision, self.view.generation) = (0, 0);
        self.offline.suspended_at = 0;
    }

    /// Changes the registration, and gives the offline breaker the policy that results.
    pub(crate) fn change_registration<T>(
        &mut self,
        change: impl FnOnce(&mut Registration) -> T,
        now: Instant,
    ) -> T {
        let result = change(&mut self.registration);
        self.effects.registers |= self.registration.unanswered().is_some();
        if self.offline.has_breaker()
            && let Some(policy) = self.declared_policy()
            && let Some(breaker) = self.offline.breaker(now)
        {
            breaker.set_policy(&policy);
            self.watched_calls.set_limit(breaker.slow_call_duration(), now);
        }
        result
    }

    /// The program's policy, if the offline breaker must use it in place of the cluster's.
    fn declared_policy(&self) -> Option<Policy> {
        let own = self.registration.local_policy(self.view.state.is_some())?;
        Some(match self.settings.is_standalone {
            // A standalone client ignores `adaptive`.
            true => own.clone(),
            false => as_declared(own, self.defaults.as_deref()),
        })
    }

    /// The status of the circuit in the offline breaker, for a client without a cluster.
    pub(crate) fn local_status(&mut self, now: Instant) -> Option<CircuitStatus> {
        if self.offline.breaker(now).is_none() {
            self.start_offline_breaker(None, now);
        }
        self.offline.breaker(now)?.status()
    }

    /// Fails if a cluster with the built-in defaults refuses this policy.
    pub(crate) fn check_local_policy(&self, policy: &Policy, now: Instant) -> Result<(), Refusal> {
        OfflineBreaker::new(&self.name, &CachedView::default(), None, None, 0, now).check(policy)
    }

    /// Creates the offline breaker in the last known state. With `opening`, it begins open, until
    /// that time or for the open period, and with that reason.
    pub(super) fn start_offline_breaker(
        &mut self,
        opening: Option<(Option<Instant>, Arc<str>)>,
        now: Instant,
    ) {
        let own = self.declared_policy();
        let (defaults, seed) = (self.defaults.as_deref(), self.random.random());
        let mut breaker = OfflineBreaker::new(&self.name, &self.view, own.as_ref(), defaults, seed, now);
        if let Some((ends_at, reason)) = opening {
            breaker.suspend(ends_at, reason);
            self.retry_delay.reset();
        }
        self.watched_calls.set_limit(breaker.slow_call_duration(), now);
        self.offline.set_breaker(breaker);
        self.follow_mode(now);
    }

    /// Shortens the open period from `began`, if the shadow breaker would probe earlier.
    pub(super) fn follow_shadow_breaker(&mut self, began: Instant, now: Instant) {
        if let Some((breaker, rules)) = self.offline.breaker(now).zip(self.view.rules.offline) {
            let passed = now.saturating_duration_since(began);
            breaker.shorten(|period| {
                self.shadow_breaker
                    .pause(period, rules, began)
                    .saturating_sub(passed)
            });
        }
    }

    /// Opens the offline breaker, once for each suspension: a response and the stream both bring
    /// it.
    fn suspend(&mut self, suspension: &v1::Suspension, now: Instant) {
        if self.phase != Phase::Closed || suspension.revision <= self.offline.suspended_at {
            return;
        }
        (self.offline.is_suspended, self.offline.suspended_at) = (true, suspension.revision);
        self.shadow_breaker.open(self.view.rules.offline, now);
        let message = suspension.message.as_deref();
        self.offline.suspension_message = message.map(Arc::from);
        let mut text = message.unwrap_or("only the calls of this client fail").to_owned();
        if let Some(reason) = &suspension.reason {
            text.push_str(": ");
            text.push_str(reason);
        }
        let ends_at = after_ms(suspension.remaining_ms, now);
        self.start_offline_breaker(Some((ends_at, fitting_reason(&text))), now);
        self.obeyed_state = Some(StateName::Open);
    }

    /// Stops deciding by the cached view, and wakes the waiting calls.
    fn leave_view(&mut self, phase: Phase, now: Instant) {
        self.collect(now);
        (self.phase, self.success_matters, self.effects.wakes) = (phase, false, true);
        self.follow_mode(now);
    }

    /// Lets the cached view decide, and ends what it makes obsolete. The caller must `collect`
    /// first, because counted outcomes belong to the old generation.
    fn obey_view(&mut self, now: Instant) {
        self.view.end_ramp(now);
        self.pending.end_offline();
        self.rate_alarm
            .set_rules(self.view.rules.offline, self.view.generation);
        let is_new_generation = self.view.generation != self.generation;
        if is_new_generation {
            self.end_streaks();
            self.probes
                .on_transition(self.view.state == Some(StateName::Closed));
            if self.view.state != Some(StateName::HalfOpen) {
                self.retry_delay.reset();
            }
        }
        let view = &self.view;
        // A hold and a suspension last only while the policy keeps the circuit closed.
        if is_new_generation || view.state != Some(StateName::Closed) || view.has_mode {
            self.hold = None;
            self.offline.is_suspended = false;
        }
        if is_new_generation && view.state == Some(StateName::Closed) {
            self.shadow_breaker = ShadowBreaker::default();
        }
        if is_new_generation || view.state != Some(StateName::HalfOpen) {
            self.probes.end_unanswered();
        }
        // The offline breaker stays for a hold, a suspension, unanswered requests for permits, and
        // a missing circuit.
        let stays_missing = self.phase == Phase::NotRegistered && view.state.is_none();
        if !self.stops_own_calls() && !self.probes.is_offline(now) && !stays_missing {
            self.offline.drop_breaker();
            self.obeyed_state = view.state;
        }
        self.generation = view.generation;
        self.phase = match view.state {
            None => Phase::NotRegistered,
            Some(StateName::Closed) => Phase::Closed,
            Some(StateName::Open) => Phase::Open,
            Some(StateName::HalfOpen) => Phase::HalfOpen,
        };
        let ends_run = self.has_failed || self.reporting.next_success;
        self.success_matters = self.phase == Phase::Closed && view.counts_outcomes() && ends_run;
        self.watched_calls.set_limit(view.rules.slow_limit, now);
        // The circuit exists, but the program may still have to tell the cluster its policy.
        self.effects.registers |= view.state.is_some() && self.registration.on_registered();
        (self.effects.has_view, self.effects.wakes) = (true, true);
        self.follow_mode(now);
        self.review_backoff(now);
    }
}

#[cfg(test)]
mod tests;
