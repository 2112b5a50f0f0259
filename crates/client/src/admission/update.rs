//! Applies the views that the cluster sends, and changes over to the offline breaker and back.
//!
//! A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
//! them. Views come over a stream and in the responses to reports, and from different nodes. So
//! they can arrive out of order. Each has a *revision*, its position in the cluster's log. For
//! example, a response says "open" at revision 15, and a slower stream then says "closed" at
//! revision 14. The circuit stays open.
//!
//! The *offline breaker* is a circuit breaker in this process. It decides while the client cannot
//! reach the cluster, and during a *suspension*. A suspension stops this client alone, because the
//! cluster has found that only its calls fail. It opens the offline breaker for a stated time. It
//! ends when a probe of that breaker succeeds, or with another generation or a mode.
//!
//! Terms:
//!
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
//!   them, or limits how many run at a time.
//! - A *session* is the random id under which a client reports. The cluster tells clients apart by
//!   it.
//! - The *own breaker* is a model that says when a breaker of this process alone would probe.
//!
//! The *pace* is what a node asks of all its clients, so that a large fleet does not overload it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::Refusal;
use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::policy::Policy;
use brama_proto::v1;
use rand::Rng;

use super::gate::{Gate, Phase};
use super::offline_breaker::OfflineBreaker;
use super::offline_breaker::policy::as_declared;
use super::own_breaker::OwnBreaker;
use super::registration::Registration;
use super::view::{CachedView, View, after_ms};
use crate::outcome::secrets::fitting_reason;

/// Where a view comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The stream of `Fleet.Watch`.
    Stream,
    /// The response to `Fleet.Sync`.
    Sync,
    /// The client has made it from a message without a view.
    Adapter,
}

impl Gate {
    /// Replaces the cached view, unless that is newer: nodes can be behind each other.
    /// `sessions`: the client's current session and the one before it, or 0.
    pub fn on_view(&mut self, view: View, source: Source, sessions: [u128; 2], now: Instant) {
        let (mut new, view) = (CachedView::of(&view, now), view.message);
        let cached = &self.view;
        if source == Source::Sync && self.phase == Phase::Offline && new.generation <= cached.generation {
            // No stream keeps this view up to date, and the offline breaker knows as much.
            return;
        }
        let is_missing = new.state.is_none();
        if is_missing {
            // Calls in progress still end by the last rules.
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
            // Setting the cached view again ends the offline state.
            let older = std::mem::replace(&mut new, cached.clone());
            if source == Source::Stream && older.has_rules_of(cached) {
                new.rules = older.rules;
            }
        } else if source == Source::Adapter && follows_stream && new.has_rules_of(cached) {
            new.rules = cached.rules.clone();
        }
        // Only a node's view says what the rejections of a shedding state, so keep that part.
        if source == Source::Adapter && new.shedding.is_some() && new.generation == cached.generation {
            new.shedding_rejection.clone_from(&cached.shedding_rejection);
        }
        // A stream sends a view when a permit may be free again, and `Sync` also without a change.
        if source != Source::Sync || (new.state, new.generation) != (cached.state, cached.generation) {
            self.probes.end_pause();
        }
        self.collect(now);
        if let Some(reporting) = view.report
            && (source == Source::Stream || !(is_older || follows_stream))
        {
            (self.reporting, self.pending.keeps_order) = (reporting, reporting.order);
            self.set_max_share(self.max_share);
        }

        let may_suspend = view.generation == new.generation && !new.has_mode;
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

    /// Limits the share of calls that are sampled for a report at once, as the `max_share` of the
    /// node's pace says.
    pub fn set_max_share(&mut self, max_share: f64) {
        self.max_share = max_share;
        self.sampler
            .set_share(self.reporting.share.unwrap_or(0.0).min(max_share));
    }

    /// Delays the first request for a permit, after a stream has said that the circuit is
    /// half-open. A whole fleet learns that at once, and only one client gets the permit. So the
    /// clients of a crowded node ask at random times. `spread`: that of the node's pace.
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

    /// The process was paused, so the view is out of date: calls wait for the next one.
    pub(crate) fn await_view(&mut self, now: Instant) {
        self.end_own_runs();
        if self.phase != Phase::Offline {
            self.first_wait = None;
            self.leave_view(Phase::Unknown, now);
        }
    }

    /// Notes that no stream keeps the view up to date any more.
    pub(crate) fn end_watching(&mut self) {
        self.is_watched = false;
    }

    /// Handles a replaced cluster, as after a restore. Its revisions have nothing to do with the
    /// known ones, so its next view counts as newer. Until then the cached state decides.
    pub(crate) fn accept_any_revision(&mut self) {
        self.registration.on_removed();
        self.defaults = None;
        (self.heard_mode, self.offline_calls) = Default::default();
        (
            self.view.revision,
            self.view.generation,
            self.offline.suspended_at,
        ) = (0, 0, 0);
    }

    /// Changes how the program registers the circuit. The offline breaker follows its policy.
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

    /// The policy for the offline breaker. `None`: that of the cluster applies.
    fn declared_policy(&self) -> Option<Policy> {
        let own = self.registration.local_policy(self.view.state.is_some())?;
        Some(match self.settings.is_standalone {
            // The offline breaker ignores `adaptive`.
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

    /// Creates the offline breaker with the last known state. `opening`: its end and its reason, if
    /// the breaker begins open.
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
            self.advice.reset();
        }
        self.watched_calls.set_limit(breaker.slow_call_duration(), now);
        self.offline.set_breaker(breaker);
        self.follow_mode(now);
    }

    /// Lets an open period of the offline breaker end when a breaker of this client would probe.
    /// `began`: from when the period counts.
    pub(super) fn follow_own_breaker(&mut self, began: Instant, now: Instant) {
        if let Some((breaker, rules)) = self.offline.breaker(now).zip(self.view.rules.offline) {
            let passed = now.saturating_duration_since(began);
            breaker.shorten(|period| self.own.pause(period, rules, began).saturating_sub(passed));
        }
    }

    /// Stops the calls of this client, unless it has obeyed this suspension or a later one: the
    /// stream can be behind the responses to reports. Then probes decide, as for any open circuit.
    fn suspend(&mut self, suspension: &v1::Suspension, now: Instant) {
        if self.phase != Phase::Closed || suspension.revision <= self.offline.suspended_at {
            return;
        }
        (self.offline.is_suspended, self.offline.suspended_at) = (true, suspension.revision);
        self.own.open(self.view.rules.offline, now);
        let mut text = "only the calls of this client fail".to_owned();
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

    /// Lets the cached view decide, and ends the holds, suspensions and pauses that it makes
    /// obsolete. The caller must `collect` first, so that counted outcomes keep their old
    /// generation.
    fn obey_view(&mut self, now: Instant) {
        self.view.end_ramp(now);
        self.pending.end_offline();
        self.own_rate
            .set_rules(self.view.rules.offline, self.view.generation);
        let is_new_generation = self.view.generation != self.generation;
        if is_new_generation {
            self.end_own_runs();
            self.probes
                .on_transition(self.view.state == Some(StateName::Closed));
            if self.view.state != Some(StateName::HalfOpen) {
                self.advice.reset();
            }
        }
        let view = &self.view;
        // A hold and a suspension last only while the policy keeps the circuit closed.
        if is_new_generation || view.state != Some(StateName::Closed) || view.has_mode {
            self.holds.end();
            self.offline.is_suspended = false;
        }
        if is_new_generation && view.state == Some(StateName::Closed) {
            self.own = OwnBreaker::default();
        }
        if is_new_generation || view.state != Some(StateName::HalfOpen) {
            self.probes.end_unanswered();
        }
        if !self.stops_own_calls() && !self.probes.is_offline(now) {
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
        // The next success ends consecutive failures, of this client or of others.
        let ends_run = self.has_failed || self.reporting.next_success;
        self.success_matters = self.phase == Phase::Closed && view.counts_outcomes() && ends_run;
        self.watched_calls.set_limit(view.rules.slow_limit, now);
        self.effects.registers |= view.state.is_some() && self.registration.on_registered();
        (self.effects.has_view, self.effects.wakes) = (true, true);
        self.follow_mode(now);
        if !self.probes.is_offline(now) {
            self.end_offline_calls();
        }
        self.review_backoff(now);
    }
}

#[cfg(test)]
mod tests;
