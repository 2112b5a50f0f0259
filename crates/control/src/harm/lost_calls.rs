//! Makes an incident of suspensions that reject most calls of a service or of the fleet, as after a
//! revoked key.
//!
//! A client is *hit* if it rejects or fails calls during a suspension. Those calls are *lost*. A
//! group counts calls only while two of its clients are hit at the same time. So one sick replica
//! pages nobody, and neither a new session nor a pause between two bursts restarts the minute.
//!
//! | the incident ends | as |
//! | --- | --- |
//! | when the hit clients succeed, or few calls are lost | a recovery |
//! | when they have left, and new processes succeed | a recovery |
//! | when they have left | `silence` |

use brama_core::controller::decision::Action;
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::incident::{Ending, Trigger};
use brama_core::types::stalls::Stalls;
use brama_core::{ClusterTime, Machine, Name};

use super::{LASTING_MS, PAUSE_MS, SILENCE_MS, silence_ms};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::Table;

/// One sick replica pages nobody, even if it is the only one that calls.
const MIN_CLIENTS: usize = 2;
/// The services that are measured, and the hit clients that each group remembers.
const MAX_SERVICES: usize = 32;
const MAX_VICTIMS: usize = 32;
/// A slice is evaluated when it has this many milliseconds, and this many calls.
const SLICE_MS: u64 = 5000;
const SLICE_CALLS: f64 = 10.0;
/// The weight of the earlier slices at each new one.
const DECAY: f64 = 0.9;
/// The longest pause after which the same clients continue their episode, in milliseconds.
const MAX_PAUSE_MS: u64 = 10 * 60_000;
/// The same for other clients, such as the next run of a job.
const MAX_PAUSE_OF_OTHERS_MS: u64 = 2 * 60_000;
/// The time between two evaluations of an incident, in milliseconds.
const EVALUATE_EVERY_MS: u64 = 2000;

/// The lost calls of one circuit.
#[derive(Debug, Default)]
pub(crate) struct LostCalls {
    /// The groups with a hit client.
    groups: Vec<Group>,
}

/// The clients of one service, or all.
#[derive(Debug, Default)]
struct Group {
    /// `None`: the whole fleet.
    service: Option<Name>,
    /// The clients that were hit, and have neither succeeded nor left since. The last hit is last.
    victims: Vec<Victim>,
    /// When two clients were last hit at the same time.
    paired_at: Option<ClusterTime>,
    longest_pause_ms: u64,
    /// The calls since `paired_at`. They count if no pause follows.
    pending: Calls,
    slice: Calls,
    slice_began_at: ClusterTime,
    /// Since when most calls are lost, and their decayed sums.
    episode: Option<(ClusterTime, Calls)>,
    /// Since when each slice has lost few calls.
    low_loss_since: Option<ClusterTime>,
    /// When a victim last succeeded, and when a new process first did.
    cured_at: ClusterTime,
    joined_at: ClusterTime,
    has_incident: bool,
}

#[derive(Clone, Copy, Debug)]
struct Victim {
    session: u128,
    first_hit_at: ClusterTime,
    last_hit_at: ClusterTime,
}

#[derive(Clone, Copy, Debug, Default)]
struct Calls {
    all: f64,
    lost: f64,
    rejected: f64,
}

impl Calls {
    fn add(&mut self, details: Self, weight: f64) {
        self.all += weight * details.all;
        self.lost += weight * details.lost;
        self.rejected += weight * details.rejected;
    }

    /// Whether over half are lost beyond chance. Probes that fail are lost too, but a suspension
    /// that rejects hardly anything does no harm of its own.
    fn are_mostly_lost(self) -> bool {
        self.lost >= self.all / 2.0 + self.all.sqrt() && 3.0 * self.rejected >= self.all
    }
}

/// What one report says.
#[derive(Clone, Copy)]
struct Report {
    session: u128,
    at: ClusterTime,
    calls: Calls,
    /// The start of the suspension that hits the client. `None`: it has lost no call.
    suspended_at: Option<ClusterTime>,
    works: bool,
    is_first_success: bool,
}

impl Report {
    fn new(session: u128, calls: &ReportedCalls, table: &Table, at: ClusterTime) -> Self {
        let (summary, row) = (&calls.summary, table.clients.get(&session));
        let suspension = row.and_then(|client| client.suspension.as_deref());
        // The state machine forgets the suspension of a client that pauses. The client does not.
        let is_obeyed = suspension.is_some() && row.is_some_and(|client| client.is_rejecting);
        let lost = match calls.is_suspended || is_obeyed {
            true => summary.rejected as f64 + summary.failures as f64,
            false => 0.0,
        };
        // To a new table, all clients are new.
        let knows_fleet = table
            .began_at
            .is_some_and(|began| began.plus_ms(SILENCE_MS) <= at);
        let first_success_at = row.and_then(|client| Some(client.succeeded?.first));
        Self {
            session,
            at,
            calls: Calls {
                all: summary.successes as f64 + summary.failures as f64 + summary.rejected as f64,
                lost,
                rejected: lost.min(summary.rejected as f64),
            },
            suspended_at: (lost > 0.0).then(|| suspension.map_or(at, |own| own.since)),
            works: summary.successes > 0 && !calls.is_suspended,
            is_first_success: knows_fleet && first_success_at == Some(at),
        }
    }
}

impl LostCalls {
    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        let of_group = |group: &Group| size_of::<Victim>() * group.victims.capacity();
        size_of::<Self>()
            + size_of::<Group>() * self.groups.capacity()
            + self.groups.iter().map(of_group).sum::<usize>()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Counts a report that the table has seen. Returns whether the circuit must be evaluated.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        table: &Table,
        machine: &Machine,
        at: ClusterTime,
    ) -> bool {
        let Some(session) = calls.client else { return false };
        let (report, service) = (
            Report::new(session, calls, table, at),
            machine.service_of(session),
        );
        if report.suspended_at.is_some() {
            self.add_group(None);
            self.add_group(service.filter(|name| !name.is_empty()));
        }
        let own = |group: &&mut Group| group.service.is_none() || group.service.as_deref() == service;
        let groups = self.groups.iter_mut().filter(own);
        groups.fold(false, |is_due, group| {
            group.count(&report, machine.stalls()) | is_due
        })
    }

    /// Without room, the group takes the place of the one that has the least to show.
    fn add_group(&mut self, service: Option<&str>) -> &mut Group {
        let known = (self.groups.iter()).position(|group| group.service.as_deref() == service);
        let index = known.unwrap_or_else(|| {
            let retention_rank =
                |group: &Group| (group.has_incident, group.service.is_none(), group.paired_at);
            let least = (0..self.groups.len()).min_by_key(|index| retention_rank(&self.groups[*index]));
            if let Some(least) = least.filter(|_| self.groups.len() > MAX_SERVICES) {
                self.groups.remove(least);
            }
            self.groups.reserve_exact(1);
            self.groups.push(Group {
                service: service.map(Name::from),
                ..Group::default()
            });
            self.groups.len() - 1
        });
        &mut self.groups[index]
    }

    /// The victims of the incident that have not reported for a while. They can have left.
    pub(crate) fn silent_victims(&self, now: ClusterTime) -> impl Iterator<Item = u128> {
        let groups = self.groups.iter().filter(|group| group.has_incident);
        groups.flat_map(move |group| group.silent_victims(now))
    }

    /// Forgets clients that have left.
    pub(crate) fn forget(&mut self, sessions: &[u128]) {
        for group in &mut self.groups {
            group.victims.retain(|victim| !sessions.contains(&victim.session));
        }
    }

    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation, machine: &Machine) {
        let own = (evaluation.circuit.incident)
            .filter(|incident| matches!(incident.trigger, Trigger::Suspension(_)));
        if let Some(incident) = own {
            return self
                .add_group(incident.service.as_deref())
                .evaluate_end(evaluation);
        }
        self.groups.retain(|group| {
            let hit_at = group.victims.last().map(|victim| victim.last_hit_at);
            !group.has_incident
                && hit_at.is_some_and(|at| evaluation.now < evaluation.silence_ends(at, MAX_PAUSE_MS))
        });
        if !evaluation.is_free_of_incidents() || evaluation.circuit.suspended.is_empty() {
            return;
        }
        let harmed = self
            .groups
            .iter()
            .filter_map(|group| Some((group, group.lasting_loss(evaluation)?)));
        if let Some((group, calls)) = harmed.min_by_key(|(group, _)| group.service.is_some()) {
            let service = group.service.clone();
            let is_member = |id| service.is_none() || machine.service_of(id) == service.as_deref();
            let trigger = Trigger::Suspension(evaluation.suspended_fleet(is_member));
            let inputs = [
                ("lost_share", calls.lost / calls.all),
                ("rejected_share", calls.rejected / calls.all),
            ];
            evaluation.act(
                Action::BeginIncident { trigger, service },
                Rule::MostSuspended.with(inputs),
            );
        }
    }
}

impl Group {
    /// Returns whether a slice has ended.
    fn count(&mut self, report: &Report, stalls: &Stalls) -> bool {
        let (at, last) = (report.at, self.victims.last().copied());
        self.pending.add(report.calls, 1.0);
        if report.is_first_success {
            self.joined_at = at;
        }
        let known = (self.victims.iter()).position(|victim| victim.session == report.session);
        let Some(suspended_at) = report.suspended_at else {
            if let Some(index) = known.filter(|_| report.works) {
                self.victims.remove(index);
                self.cured_at = at;
                self.episode.take_if(|_| self.victims.len() < MIN_CLIENTS);
            }
            return false;
        };
        let oldest = (self.victims.len() >= MAX_VICTIMS).then_some(0);
        let removed = known.or(oldest).map(|index| self.victims.remove(index));
        let first_hit_at = removed
            .filter(|_| known.is_some())
            .map_or(at, |own| own.first_hit_at);
        self.victims.push(Victim {
            session: report.session,
            first_hit_at,
            last_hit_at: at,
        });
        let is_paired = last.is_some_and(|other| {
            other.session != report.session && other.last_hit_at >= suspended_at.min(first_hit_at)
        });
        is_paired && self.count_pair(first_hit_at, stalls, at)
    }

    /// Two clients are hit at the same time. One of them was first hit at `first_hit_at`.
    fn count_pair(&mut self, first_hit_at: ClusterTime, stalls: &Stalls, at: ClusterTime) -> bool {
        let (pending, last_at) = (std::mem::take(&mut self.pending), self.paired_at.replace(at));
        let pause_ms = last_at.map_or(u64::MAX, |last_at| stalls.ms_between(last_at, at));
        let longest_ms = match Some(first_hit_at) <= last_at {
            true => MAX_PAUSE_MS,
            false => MAX_PAUSE_OF_OTHERS_MS,
        };
        if pause_ms > longest_ms {
            (self.episode, self.slice, self.slice_began_at) = (None, Calls::default(), at);
            return false;
        }
        self.longest_pause_ms = self.longest_pause_ms.max(pause_ms);
        if pause_ms <= PAUSE_MS || pending.lost == pending.all {
            self.slice.add(pending, 1.0);
        } else if self.episode.is_none() && self.slice.lost <= self.slice.all / 2.0 {
            (self.slice, self.slice_began_at) = (Calls::default(), at);
        }
        let is_complete = self.slice_began_at.plus_ms(SLICE_MS) <= at && self.slice.all >= SLICE_CALLS;
        if is_complete {
            self.end_slice(at);
        }
        is_complete
    }

    fn end_slice(&mut self, at: ClusterTime) {
        let mut sum = std::mem::take(&mut self.slice);
        let began_at = std::mem::replace(&mut self.slice_began_at, at);
        let loses_few = 3.0 * sum.lost < sum.all;
        self.low_loss_since = loses_few.then(|| self.low_loss_since.unwrap_or(began_at));
        let (since, earlier) = self.episode.unwrap_or((began_at, Calls::default()));
        sum.add(earlier, DECAY);
        self.episode = (!loses_few && 2.0 * sum.lost > sum.all).then_some((since, sum));
    }

    /// The calls of an episode that is an incident.
    fn lasting_loss(&self, evaluation: &Evaluation) -> Option<Calls> {
        let (since, calls) = self.episode?;
        let is_current = evaluation.now < self.slice_began_at.plus_ms(SLICE_MS);
        let lasts = evaluation.silence_ends(since, LASTING_MS) <= self.slice_began_at;
        (is_current && lasts && calls.are_mostly_lost()).then_some(calls)
    }

    fn silent_victims(&self, now: ClusterTime) -> impl Iterator<Item = u128> {
        let silent = (self.victims.iter()).filter(move |victim| victim.last_hit_at.plus_ms(PAUSE_MS) <= now);
        silent.map(|victim| victim.session)
    }

    fn evaluate_end(&mut self, evaluation: &mut Evaluation) {
        let now = evaluation.now;
        if !std::mem::replace(&mut self.has_incident, true) && self.paired_at.is_none() {
            self.recall_victims(evaluation);
        }
        evaluation.has_come(now.plus_ms(EVALUATE_EVERY_MS));
        let paired_at = self.paired_at.unwrap_or(now);
        let has_passed = |from, ms| evaluation.silence_ends(from, ms) <= now;
        let are_few = self.victims.len() < MIN_CLIENTS;
        let loses_few = self
            .low_loss_since
            .is_some_and(|since| has_passed(since, SILENCE_MS))
            && self.silent_victims(now).count() < MIN_CLIENTS;
        let is_cured = are_few && self.cured_at >= paired_at && has_passed(paired_at, SLICE_MS);
        let have_left = are_few && has_passed(paired_at, silence_ms(self.longest_pause_ms));
        if loses_few || is_cured || have_left {
            let are_replaced = self.joined_at.plus_ms(LASTING_MS) >= paired_at;
            let ending = (!loses_few && !is_cured && !are_replaced).then_some(Ending::Silence);
            let reason = Rule::FewSuspended.with([("suspended", self.victims.len() as f64)]);
            evaluation.act(Action::EndIncident(ending), reason);
        }
    }

    /// Takes over an incident that began before this controller.
    fn recall_victims(&mut self, evaluation: &Evaluation) {
        let (now, suspended) = (evaluation.now, evaluation.circuit.suspended.keys());
        let victim = |session: &u128| Victim {
            session: *session,
            first_hit_at: now,
            last_hit_at: now,
        };
        self.victims = suspended.take(MAX_VICTIMS).map(victim).collect();
        (self.paired_at, self.slice_began_at) = (Some(now), now);
    }
}
