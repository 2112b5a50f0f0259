//! Applies the views that the cluster sends, and switches to the offline breaker and back.
//!
//! A *view* is the cluster's message about one circuit. It says whether to admit calls, and when to
//! report them. Views come from different nodes, and in two ways: in the responses to reports, and
//! over a *stream*, a lasting request on which a node sends each change. So views can arrive out of
//! order. Each has a *revision*, its position in the cluster's log, and the higher revision wins.
//! For example, a response says "open" at revision 15, and a slower stream then says "closed" at
//! revision 14. The circuit stays open.
//!
//! The *offline breaker* is a circuit breaker in this process. It decides while the client is
//! *offline*, which means that it cannot reach a working cluster. It also decides during a
//! *suspension*: the cluster stops this client alone, because only its calls fail. A suspension
//! opens the offline breaker for a time that the cluster states. The suspension ends when a probe
//! of that breaker succeeds, when the circuit's state changes, or when an operator sets a mode.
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
//! - A *status* is the cluster's full description of a circuit, with its state and its policy.
//! - The *rules* of a view are what the client must know of the policy, such as the number of
//!   failures that begins a hold.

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
    /// The response to `Fleet.Sync`, the request with which the client reports and asks for views.
    Sync,
    /// The client has made the view itself, from a message of the cluster that has none.
    Adapter,
}

impl Gate {
    /// Applies a view. It replaces the cached view, unless the cached one is newer.
    ///
    /// A *session* is the random id under which a client reports. `sessions` has the client's
    /// current session and the one before it, or 0 for none. A suspension in the view applies to
    /// this client if it names one of them.
    pub fn on_view(&mut self, view: View, source: Source, sessions: [u128; 2], now: Instant) {
        let (mut new, view) = (CachedView::of(&view, now), view.message);
        let cached = &self.view;
        if source == Source::Sync && self.phase == Phase::Offline && new.generation <= cached.generation {
            // The client stays offline. The view has no newer state than the offline breaker began
            // with, and no stream would keep the view up to date.
            return;
        }
        let is_missing = new.state.is_none();
        if is_missing {
            // The circuit is not registered any more. Its running calls still count by the last
            // rules.
            (new.generation, new.rules) = (cached.generation, cached.rules.clone());
        }
        let is_older = new.revision < cached.revision || new.generation < cached.generation;
        if is_missing && !is_older && cached.state.is_some() {
            // If somebody has deleted the circuit on purpose, the client must not register it
            // again.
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
        // Only a node's view has the `retry_after` and the reason for calls that shedding rejects.
        // So a view that the client has made keeps these from the cached view.
        if source == Source::Adapter && new.shedding.is_some() && new.generation == cached.generation {
            new.shedding_rejection.clone_from(&cached.shedding_rejection);
        }
        // After a refused permit, the client pauses its requests. A new view ends that pause,
        // because a permit may be free again. But a response to `Sync` also repeats unchanged
        // views, so it ends the pause only if the state has changed.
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
        // A limit of shedding can also allow only so many calls a second, by a bucket of tokens.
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

    /// Sets the largest fraction of its calls that the client may *sample*. Sampled calls are
    /// chosen at random and reported at once. `max_share` comes from the node's *pace*, the values
    /// with which it slows down all its clients so that they do not overload it.
    pub fn set_max_share(&mut self, max_share: f64) {
        self.max_share = max_share;
        self.sampler
            .set_share(self.reporting.share.unwrap_or(0.0).min(max_share));
    }

    /// Delays the first request for a permit, after a stream has said that the circuit is
    /// half-open. The whole fleet learns that at once, and only one client gets the permit. So the
    /// clients of a node with many clients ask at random times.
    ///
    /// `spread` comes from the node's pace. If it is at least 100 ms, the delay is up to twice as
    /// long as `spread`.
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

    /// Handles a long time in which the process did not run. The view may be out of date, so calls
    /// wait for the next one.
    pub(crate) fn await_view(&mut self, now: Instant) {
        self.end_own_runs();
        if self.phase != Phase::Offline {
            self.first_wait = None;
            self.leave_view(Phase::Unknown, now);
        }
    }

    /// Handles a cluster that was replaced, for example by a restore from a backup. The new
    /// cluster's revisions have nothing to do with the known ones, so its next view counts as
    /// newer. Until that view comes, the cached one decides.
    pub(crate) fn accept_any_revision(&mut self) {
        self.registration.on_removed();
        self.defaults = None;
        // Forget a mode that a node of the old cluster has stated, and what the calls have shown
        // while the client was offline.
        (self.heard_mode, self.offline_calls) = Default::default();
        (
            self.view.revision,
            self.view.generation,
            self.offline.suspended_at,
        ) = (0, 0, 0);
    }

    /// Applies `change` to the program's registration, the request that creates the circuit with a
    /// policy. If that changes the policy for the offline breaker, the breaker gets the new one.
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
            // The policy also says after which time a running call counts as slow.
            breaker.set_policy(&policy);
            self.watched_calls.set_limit(breaker.slow_call_duration(), now);
        }
        result
    }

    /// The program's policy, if the offline breaker must use it. `None`: the breaker uses the
    /// policy that the cluster has sent.
    fn declared_policy(&self) -> Option<Policy> {
        let own = self.registration.local_policy(self.view.state.is_some())?;
        Some(match self.settings.is_standalone {
            // A standalone client runs without any cluster. It ignores `adaptive`, so its policy
            // needs no adaptation.
            true => own.clone(),
            // The offline breaker cannot adapt. So for an adaptive policy, `as_declared` gives it a
            // short, fixed time to stay open.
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

    /// Creates the offline breaker with the last known state. With `opening`, the breaker begins
    /// open. That pair has the end of the opening and its reason. Without an end, the policy says
    /// how long the breaker stays open.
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
            // `advice` is the growing `retry_after` of calls that are rejected while a probe is
            // due. Each opening lets it begin again.
            self.advice.reset();
        }
        self.watched_calls.set_limit(breaker.slow_call_duration(), now);
        self.offline.set_breaker(breaker);
        // A mode holds offline too, so the breaker gets the newest one that is known.
        self.follow_mode(now);
    }

    /// Shortens the time for which the offline breaker stays open, if the *own breaker* would probe
    /// earlier. That time counts from `began`. The own breaker, `own`, decides about no call. It is
    /// a model of a breaker that knows only the calls of this process.
    pub(super) fn follow_own_breaker(&mut self, began: Instant, now: Instant) {
        if let Some((breaker, rules)) = self.offline.breaker(now).zip(self.view.rules.offline) {
            let passed = now.saturating_duration_since(began);
            breaker.shorten(|period| self.own.pause(period, rules, began).saturating_sub(passed));
        }
    }

    /// Obeys a suspension: opens the offline breaker, whose probes then decide when calls resume.
    ///
    /// Does nothing if the client has already obeyed this suspension or a later one. The stream can
    /// bring a suspension that the response to a report has brought before.
    fn suspend(&mut self, suspension: &v1::Suspension, now: Instant) {
        if self.phase != Phase::Closed || suspension.revision <= self.offline.suspended_at {
            return;
        }
        (self.offline.is_suspended, self.offline.suspended_at) = (true, suspension.revision);
        // This client's own calls fail, so the own breaker would be open too.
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

    /// Lets the cached view decide. Ends a hold, a suspension and the pauses after rejections, if
    /// the view makes them obsolete.
    ///
    /// The caller must call `collect` first. Some outcomes are only counted so far, and `collect`
    /// files them under the old generation, before this method changes it.
    fn obey_view(&mut self, now: Instant) {
        // Forget a finished *ramp*, the time after a closing in which a rising share of calls
        // passes.
        self.view.end_ramp(now);
        self.pending.end_offline();
        // `own_rate` is the failure rate of this client's calls. It begins anew with each
        // generation.
        self.own_rate
            .set_rules(self.view.rules.offline, self.view.generation);
        let is_new_generation = self.view.generation != self.generation;
        if is_new_generation {
            // This client's failures in a row, and its treatment of the calls beside a probe,
            // belong to the old state.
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
        // The offline breaker stays during a hold or a suspension, and while the requests for
        // permits get no answer.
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
        // The circuit exists, but the program may still have to tell the cluster its policy.
        self.effects.registers |= view.state.is_some() && self.registration.on_registered();
        (self.effects.has_view, self.effects.wakes) = (true, true);
        self.follow_mode(now);
        if !self.probes.is_offline(now) {
            // If the circuit is not closed, the next report says what the calls have shown while
            // the client was offline. A successful probe of that time can close the circuit.
            self.end_offline_calls();
        }
        // After a rejection, consumers of a queue are told to pause. End that if its cause is gone.
        self.review_backoff(now);
    }
}

#[cfg(test)]
mod tests;
