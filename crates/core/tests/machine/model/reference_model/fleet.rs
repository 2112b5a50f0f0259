//! How the reference model applies the rules for fleets: stopped clients, the wait for other
//! clients, and the grace period. It keeps each report and each failure of each client.
//!
//! These are the rules of level 8. [`super::controlled`] has what differs from level 9 on.
//!
//! The machine follows the last 8 callers. The tests have at most 7 reporters, so that is exact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::decision::{ProbeOrder, Shed};
use brama_core::event::{Cause, DecidingRule, EventDetails, EventKind};
use brama_core::policy::EffectivePolicy;
use brama_core::report::Outcome::{self, Failure, Success};
use brama_core::types::ids::Name;

use super::counting::open_period;
use super::rules::{Found, run_rule};
use super::{Call, ReferenceModel, TEN_MINUTES};

pub(super) const THIRTY_DAYS: u64 = 30 * 24 * 3_600_000;

#[derive(Clone, Default)]
pub(crate) struct Fleet {
    /// From the first report of a deciding client, or the first suspect, on.
    pub(super) is_followed: bool,
    /// From level 9 on. Only then are the next five fields used.
    pub(super) is_controlled: bool,
    /// Each report of a deciding client with a success.
    pub(super) successes: Vec<(u128, ClusterTime)>,
    /// The rule of the window for which the circuit waits.
    pub(super) window_rule: Option<Found>,
    pub(super) order: Option<ProbeOrder>,
    /// The last report of a deciding client, unless a report without `adaptive` has followed.
    pub(super) adaptive_at: Option<ClusterTime>,
    /// With the end of its lease.
    pub(crate) shed: Option<(Shed, ClusterTime)>,
    /// The stop for an outage that no success has followed.
    pub(super) unanswered_stop: Option<Shed>,
    last_deciding_report: Option<ClusterTime>,
    last_search: ClusterTime,
    /// Each report that shows that its client makes calls: the client, the time, the calls.
    pub(super) reports: Vec<(u128, ClusterTime, u64)>,
    /// The failures of each client since its last success or its stop.
    failures: Vec<OwnFailure>,
    pub(crate) stops: BTreeMap<u128, Stop>,
    /// The stops that a success of the current generation has ended.
    pub(super) lifted: BTreeMap<u128, Stop>,
    /// The reports of clients that are not stopped, whose failures continued the run of all.
    witnesses: Vec<(u128, ClusterTime)>,
    /// The start and the end of the wait for other clients.
    pub(crate) wait: Option<(ClusterTime, ClusterTime)>,
    pub(crate) grace: Option<Grace>,
    pub(super) doubtful: BTreeSet<u128>,
    /// The failed probes of this half-open state that did not count, and when their clients may
    /// probe again.
    pub(super) excused: BTreeMap<u128, Option<ClusterTime>>,
    /// The pause that the current item or timer has begun. Only the last one has an event.
    pub(super) new_pause: Option<(Found, Option<ClusterTime>)>,
}

#[derive(Clone)]
struct OwnFailure {
    client: u128,
    class: Option<Name>,
    time: ClusterTime,
    /// Whether another client has succeeded since.
    is_contradicted: bool,
}

#[derive(Clone)]
pub(crate) struct Stop {
    pub(crate) rule: DecidingRule,
    pub(crate) since: ClusterTime,
    pub(crate) pause_ms: u64,
    pub(crate) probe_at: Option<ClusterTime>,
    pub(crate) reason: Option<Arc<str>>,
    pub(crate) revision: u64,
    failed_probes: u32,
    /// Whether the client is known to fail alone.
    is_confirmed: bool,
}

#[derive(Clone)]
pub(crate) struct Grace {
    began_at: ClusterTime,
    probe_ms: u64,
    pub(super) has_success: bool,
}

/// What the rules for fleets make of an item.
#[derive(Default)]
pub(super) struct Verdict {
    /// The outcomes for the runs of all clients.
    pub(super) counted: Vec<Outcome>,
    pub(super) may_wait: bool,
    pub(super) others_are_busy: bool,
    /// The rule that stops the client, and whether others have succeeded during its failures.
    pub(super) stop: Option<(DecidingRule, bool)>,
}

impl Stop {
    /// A client has left if its probe is a pause and 30 seconds overdue.
    pub(crate) fn lasts(&self, now: ClusterTime) -> bool {
        self.probe_at
            .is_none_or(|at| now < at.plus_ms(self.pause_ms + 30_000))
    }

    pub(super) fn pause_is_over(&self, now: ClusterTime) -> bool {
        self.probe_at.is_some_and(|at| at <= now)
    }

    fn first_pause_is_over(&self, now: ClusterTime) -> bool {
        self.pause_is_over(now) || self.failed_probes > 0
    }
}

impl Grace {
    fn ends_at(&self) -> ClusterTime {
        self.began_at.plus_ms(self.probe_ms * 3 / 2)
    }
}

impl Fleet {
    pub(super) fn new(is_controlled: bool) -> Self {
        Self {
            is_controlled,
            ..Self::default()
        }
    }

    pub(super) fn applies(&self, now: ClusterTime) -> bool {
        self.is_controlled
            || self
                .last_deciding_report
                .is_some_and(|at| now < at.plus_ms(TEN_MINUTES))
    }

    pub(super) fn deadline(&self) -> Option<ClusterTime> {
        let of_grace = self.grace.as_ref().map(Grace::ends_at);
        of_grace.or(self.wait.map(|(_, end)| end))
    }

    /// Whether the clients that `selects` by the time of their last report weigh six calls. A
    /// report adds up to four calls, which fade within two seconds. A client weighs up to twelve.
    pub(super) fn make_many_calls(&self, selects: impl Fn(u128, ClusterTime) -> bool) -> bool {
        let mut thousandths = BTreeMap::new();
        for &(client, time, calls) in &self.reports {
            let (before, weight) = thousandths.get(&client).copied().unwrap_or((time, 0));
            let left = weight * (2000 - before.ms_until(time).min(2000)) / 2000;
            thousandths.insert(client, (time, (left + 1000 * calls.min(4)).min(12_000)));
        }
        thousandths.retain(|client, (time, _)| selects(*client, *time));
        thousandths.values().map(|(_, weight)| weight).sum::<u64>() >= 6000
    }

    fn others_are_busy(&self, client: u128, now: ClusterTime) -> bool {
        self.make_many_calls(|other, last_report| {
            other != client
                && now <= last_report.plus_ms(1500)
                && !self.stops.contains_key(&other)
                && self.failures_of(other).count() < 2
        })
    }

    fn failures_of(&self, client: u128) -> impl Iterator<Item = &OwnFailure> {
        self.failures.iter().filter(move |own| own.client == client)
    }

    /// Every ten seconds, a report makes the circuit forget the clients that have left.
    pub(super) fn forget_absent(&mut self, now: ClusterTime) {
        if now < self.last_search.plus_ms(10_000) {
            return;
        }
        self.last_search = now;
        self.stops.retain(|_, stop| stop.lasts(now));
        self.lifted.retain(|_, stop| stop.lasts(now));
        let recent = self.failures.iter();
        let recent = recent.filter(|own| now < own.time.plus_ms(TEN_MINUTES));
        let present: Vec<_> = recent.map(|own| own.client).collect();
        self.failures.retain(|own| present.contains(&own.client));
    }

    pub(super) fn stop(&mut self, client: u128, rule: DecidingRule, pause: Option<u64>, now: ClusterTime) {
        self.is_followed = true;
        self.failures.retain(|own| own.client != client);
        let earlier = self.stops.get(&client).filter(|_| self.is_controlled);
        let stop = Stop {
            rule,
            since: earlier.map_or(now, |earlier| earlier.since),
            pause_ms: pause.unwrap_or(THIRTY_DAYS),
            probe_at: pause.map(|ms| now.plus_ms(ms)),
            reason: earlier.and_then(|earlier| earlier.reason.clone()),
            revision: 0,
            failed_probes: 0,
            is_confirmed: true,
        };
        self.stops.insert(client, stop);
        self.lifted.remove(&client);
    }

    pub(super) fn begin_grace(&mut self, call: &Call, probe_ms: u64, now: ClusterTime) {
        let shortest = match self.is_controlled {
            true if self.has_others(call, now) => 100,
            false if self.others_are_busy(call.reporter, now) => 1,
            _ => 250,
        };
        self.grace = (probe_ms >= shortest).then_some(Grace {
            began_at: now,
            probe_ms,
            has_success: false,
        });
    }

    /// Begins a generation. In an outage, these become doubtful: the clients that are known to
    /// fail alone, the first three other stopped ones, and the one with the most failures.
    pub(super) fn enter(&mut self, state: StateName) {
        if self.is_controlled {
            (self.wait, self.window_rule, self.grace, self.shed) = (None, None, None, None);
            self.unanswered_stop = None;
            self.order.take_if(|_| state != StateName::HalfOpen);
            return;
        }
        let mut stops: Vec<_> = std::mem::take(&mut self.stops).into_iter().collect();
        stops.sort_by_key(|(_, stop)| stop.since);
        let confirmed = stops.iter().filter(|(_, stop)| stop.is_confirmed);
        let first = stops.iter().filter(|(_, stop)| !stop.is_confirmed).take(3);
        self.doubtful
            .extend(confirmed.chain(first).map(|(client, _)| *client));
        let clients = self.failures.iter().map(|own| own.client);
        let runs = clients.map(|client| (self.failures_of(client).count(), client));
        if let Some((2.., client)) = runs.max() {
            self.doubtful.insert(client);
        }
        if state == StateName::Closed {
            self.doubtful.clear();
        }
        self.excused.clear();
        self.lifted.clear();
        self.failures.clear();
        self.witnesses.clear();
        (self.wait, self.grace) = (None, None);
    }
}

impl ReferenceModel {
    /// Notes that a client makes calls, and follows its probes if it is stopped. Also for late
    /// items.
    pub(super) fn follow_client(&mut self, at: usize, call: &Call, has_failed: bool) {
        let (now, client, longest) = (self.now, call.reporter, longest_pause(&self.policy_at(at)));
        let is_closed = self.circuits[at].status.state == StateName::Closed;
        let current = self.circuits[at].status.generation;
        let is_late = call.generation.is_some_and(|generation| generation != current);
        let fleet = &mut self.circuits[at].fleet;
        if call.decides {
            (fleet.is_followed, fleet.last_deciding_report) = (true, Some(now));
        }
        if !fleet.is_followed {
            return;
        }
        if fleet.is_controlled {
            return self.follow_successes(at, call, is_late);
        }
        fleet.forget_absent(now);
        let successes = count(call.outcomes, Success);
        let calls = call.rejected + if is_closed { successes } else { 0 };
        if calls > 0 {
            fleet.reports.push((client, now, calls));
        }
        if is_late && (successes > 0 || has_failed) {
            let lifted = fleet.lifted.remove(&client);
            if let Some(stop) = lifted.filter(|_| successes == 0) {
                fleet.stops.insert(client, stop);
                self.reached
                    .push("a failed probe shows that a client is still suspended");
            }
        }
        let Some(stop) = fleet.stops.get_mut(&client) else {
            return;
        };
        let pause_is_over = |stop: &Stop| stop.pause_is_over(now);
        if successes > 0 && is_late && stop.first_pause_is_over(now) {
            fleet.stops.remove(&client);
            self.reached.push("a stopped client recovers");
        } else if successes > 0 && pause_is_over(stop) {
            fleet.lifted.extend(fleet.stops.remove_entry(&client));
            self.reached.push("an ordinary success ends a stop");
        } else if successes > 0 {
            self.reached.push("a success in a pause ends no stop");
        } else if has_failed && call.decides && pause_is_over(stop) {
            stop.failed_probes += 1;
            while pause_is_over(stop) {
                stop.pause_ms = (2 * stop.pause_ms).min(longest);
                stop.probe_at = stop.probe_at.map(|at| at.plus_ms(stop.pause_ms));
            }
            stop.reason = call.reason.clone().or(stop.reason.take());
            fleet.new_pause = Some((Found::new(stop.rule.clone(), vec![client]), stop.probe_at));
            self.reached.push(if stop.pause_ms == longest {
                "a pause reaches the open period"
            } else {
                "a pause doubles"
            });
        }
    }

    /// `outcomes`: all of the item. `sampled`: those that count without the rules for fleets.
    pub(super) fn judge_client(
        &mut self,
        at: usize,
        (outcomes, sampled): (&[Outcome], &[Outcome]),
        (class, max): (Option<&Name>, u32),
        call: &Call,
        has_samples: bool,
    ) -> Verdict {
        let (now, client) = (self.now, call.reporter);
        let run_of_all = u64::from(self.circuits[at].run_length(class));
        let fleet = &mut self.circuits[at].fleet;
        let mut counted = sampled.to_vec();
        if !fleet.applies(now) {
            return Verdict {
                counted,
                ..Verdict::default()
            };
        }
        for outcome in outcomes {
            if *outcome == Failure {
                fleet.failures.push(OwnFailure {
                    client,
                    class: class.cloned(),
                    time: now,
                    is_contradicted: false,
                });
            } else {
                fleet.failures.retain(|own| own.client != client);
                fleet.grace.iter_mut().for_each(|grace| grace.has_success = true);
            }
        }
        let ends_with_failure = outcomes.last() == Some(&Failure);
        let of_class = fleet
            .failures_of(client)
            .filter(|own| own.class.as_ref() == class);
        let own_run = of_class.count() as u32;
        let others_succeeded = fleet.failures_of(client).any(|own| own.is_contradicted);
        let others_are_busy = fleet.others_are_busy(client, now);
        let is_stopped = fleet.stops.contains_key(&client);
        let stops = call.decides
            && ends_with_failure
            && own_run >= max
            && (others_succeeded || others_are_busy)
            && !is_stopped
            && fleet.grace.is_none();

        let has_probed = fleet
            .stops
            .get(&client)
            .is_some_and(|stop| stop.first_pause_is_over(now));
        if has_probed || (is_stopped && others_are_busy) {
            counted.retain(|outcome| *outcome == Success);
            if counted != sampled {
                self.reached.push("the failures of a stopped client do not count");
            }
        } else if fleet.wait.is_some() && !has_samples && counted.last() == Some(&Failure) {
            counted = vec![Failure; last_failures(sampled)];
            if counted != sampled {
                self.reached.push("successes before a failure end no wait");
            }
        }
        if counted.contains(&Success) {
            fleet.witnesses.clear();
            if fleet.wait.take().is_some() {
                self.reached.push("a success ends a wait");
            }
        }
        if counted.last() == Some(&Success) && !ends_with_failure && client != 0 {
            fleet
                .failures
                .iter_mut()
                .for_each(|own| own.is_contradicted = true);
            let stops = fleet.stops.values_mut().chain(fleet.lifted.values_mut());
            stops.for_each(|stop| stop.is_confirmed = true);
        }
        if counted.last() == Some(&Failure) && !stops && !is_stopped {
            fleet.witnesses.push((client, now));
        }
        if stops && !others_succeeded {
            let before = if counted.contains(&Success) { 0 } else { run_of_all };
            while before + (last_failures(&counted) as u64) < own_run.into() {
                counted.push(Failure);
                self.reached.push("the unsampled failures of a stop count");
            }
        }
        Verdict {
            counted,
            may_wait: others_are_busy || fleet.wait.is_some() || fleet.grace.is_some(),
            others_are_busy,
            stop: stops.then(|| (run_rule(class, own_run, max), others_succeeded)),
        }
    }

    /// A failure has left a run at its limit. Returns whether the circuit waits.
    pub(super) fn waits(&mut self, at: usize, others_are_busy: bool, has_samples: bool) -> bool {
        let now = self.now;
        let fleet = &mut self.circuits[at].fleet;
        let began_at = fleet.wait.map_or(now, |(began_at, _)| began_at);
        let witnesses: BTreeSet<_> = fleet.witnesses.iter().map(|(client, _)| client).collect();
        let mut ends = vec![(began_at.plus_ms(450), "a run waits for other clients")];
        if !others_are_busy {
            ends.push((now, "a wait ends because no other client is busy"));
        } else if witnesses.len() >= 5 && has_samples {
            ends.push((now, "five sampled witnesses end a wait"));
        } else if witnesses.len() >= 5 {
            ends.push((fleet.witnesses[0].1.plus_ms(50), "five witnesses shorten a wait"));
        }
        let (mut end, mut why) = ends.into_iter().min().unwrap();
        if let Some(grace) = fleet.grace.as_ref().filter(|grace| grace.ends_at() > end) {
            (end, why) = (grace.ends_at(), "a run waits for the grace period");
        }
        fleet.wait = Some((began_at, end));
        self.reached.push(why);
        now < end
    }

    /// Stops a client by its own run, unless the item has made other clients suspect.
    pub(super) fn stop_client(&mut self, at: usize, client: u128, rule: DecidingRule, is_confirmed: bool) {
        let longest = longest_pause(&self.policy_at(at));
        let fleet = &mut self.circuits[at].fleet;
        if matches!(&fleet.new_pause, Some((found, _)) if found.reporters != [client]) {
            return;
        }
        // The longest pause of up to 750 ms whose doublings add up to the open period.
        let mut pauses = (1..).map(|doublings| longest.div_ceil((1 << doublings) - 1));
        fleet.stop(client, rule.clone(), pauses.find(|ms| *ms <= 750), self.now);
        let stop = fleet.stops.get_mut(&client).unwrap();
        stop.is_confirmed = is_confirmed;
        self.reached.push(match (&rule.class, is_confirmed) {
            (Some(_), _) => "the run of a class stops a client",
            (None, true) => "a client stops because others succeed",
            (None, false) => "a client stops because others are busy",
        });
        fleet.new_pause = Some((Found::new(rule, vec![client]), stop.probe_at));
    }

    /// Records the pause that has begun, unless the circuit has opened.
    pub(super) fn record_pause(&mut self, at: usize, reason: &Option<Arc<str>>) {
        let circuit = &mut self.circuits[at];
        let pause = circuit.fleet.new_pause.take();
        let Some((found, until)) = pause.filter(|_| circuit.status.state == StateName::Closed) else {
            return;
        };
        for (client, stop) in &mut circuit.fleet.stops {
            if found.reporters.contains(client) {
                stop.revision = self.events.len() as u64 + 1;
                stop.reason = reason.clone().or(stop.reason.take());
            }
        }
        self.record(at, EventKind::ReporterSuspect, Cause::Threshold, |event| {
            event.reason.clone_from(reason);
            event.expires_at = until;
            event.details = Some(Box::new(EventDetails {
                rule: Some(Box::new(found.rule)),
                reporters: found.reporters.len() as u32,
                suspects: found.reporters.into_iter().filter(|id| *id != 0).collect(),
                ..EventDetails::default()
            }));
        });
    }

    /// Whether the grace period lasts. After one with a slow probe and a success, the window
    /// begins again.
    pub(super) fn is_in_grace(&mut self, at: usize) -> bool {
        let (now, policy) = (self.now, self.policy_at(at));
        let circuit = &mut self.circuits[at];
        let ended = circuit.fleet.grace.take_if(|grace| grace.ends_at() <= now);
        if ended.is_some_and(|grace| grace.probe_ms >= 100 && grace.has_success) {
            if !circuit.items.is_empty() {
                self.reached.push("the window begins again after a grace period");
            }
            circuit.begin_window(&policy);
        }
        circuit.fleet.grace.is_some()
    }
}

fn longest_pause(policy: &EffectivePolicy) -> u64 {
    open_period(policy, 1).unwrap_or(THIRTY_DAYS)
}

fn count(outcomes: &[Outcome], of: Outcome) -> u64 {
    outcomes.iter().filter(|outcome| **outcome == of).count() as u64
}

/// The number of failures after the last success.
pub(super) fn last_failures(outcomes: &[Outcome]) -> usize {
    let last = outcomes.iter().rev().take_while(|outcome| **outcome != Success);
    last.filter(|outcome| **outcome == Failure).count()
}
