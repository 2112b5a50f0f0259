//! Measures the [lost calls](super::lost_calls) of one group of clients, which is either one
//! service or the whole fleet.

use brama_core::controller::decision::Action;
use brama_core::controller::memory::{ClientId, Loss, LostCalls, MAX_VICTIMS};
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::incident::Ending;
use brama_core::types::stalls::Stalls;
use brama_core::{ClusterTime, Name};

use super::{PAUSE_MS, silence_ms};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::Table;
use crate::tuning::{INCIDENT_AFTER_MS, INCIDENT_CHECK_MS, MIN_INCIDENT_CLIENTS};

/// The shortest slice of calls, in milliseconds.
const SLICE_MS: u64 = 5000;
/// The fewest calls in a slice, so that its share of lost calls means something.
const SLICE_CALLS: f64 = 10.0;
/// The weight that the earlier slices of an episode keep at each new one.
const SLICE_DECAY: f64 = 0.9;
/// An episode lasts while more than one call in this many is lost.
const MOSTLY_LOST_ONE_IN: f64 = 2.0;
/// A slice has few losses if less than one call in this many is lost. That is fewer than an
/// episode needs, so that an incident does not flap.
const FEW_LOST_ONE_IN: f64 = 3.0;
/// An incident needs one rejected call in this many. Probes that fail are lost too, but a
/// suspension that rejects hardly anything does no harm of its own.
const REJECTED_ONE_IN: f64 = 3.0;
/// The longest pause after which the same clients continue their episode, in milliseconds.
const MAX_OWN_PAUSE_MS: u64 = 10 * 60_000;
/// The longest pause after which other clients continue an episode, such as the next run of a job,
/// in milliseconds.
const MAX_PAUSE_OF_OTHERS_MS: u64 = 2 * 60_000;
/// A gap of over this many milliseconds before new clients are hit is a pause, in which their
/// processes have started. The calls of healthy clients in it would hide the loss.
const MAX_START_GAP_MS: u64 = 2000;
/// The milliseconds after which a table knows the fleet. To a newer table, all clients are new.
const KNOWS_FLEET_MS: u64 = 30_000;
/// The milliseconds with few losses that end an incident.
const FEW_LOST_MS: u64 = 30_000;
/// The milliseconds without two hit clients after which the success of a victim ends an incident.
const CURED_MS: u64 = 5000;
/// A new process replaces the victims if its first success is at most this many milliseconds
/// earlier than their last hit.
const REPLACEMENT_LEAD_MS: u64 = 60_000;

/// The clients of one service, or all.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// `None`: the whole fleet.
    pub(super) service: Option<Name>,
    /// Whether the incident of the circuit is that of this group. The group is removed after it.
    has_incident: bool,
    /// The clients that were hit, and have neither succeeded nor left since. The last hit is last.
    victims: Vec<Victim>,
    /// The service of the last victim. Only its new processes replace the victims.
    victims_service: Option<Name>,
    /// When two clients were last hit at the same time.
    paired_at: Option<ClusterTime>,
    longest_pause_ms: u64,
    /// The calls since `paired_at`. They count if no pause follows.
    pending: Calls,
    slice: Calls,
    slice_began_at: ClusterTime,
    episode: Option<Episode>,
    /// Since when each slice has lost few calls.
    low_loss_since: Option<ClusterTime>,
    /// When a victim last succeeded.
    cured_at: ClusterTime,
    /// When a new process last had its first success.
    joined_at: ClusterTime,
}

/// A time in which most calls are lost.
#[derive(Clone, Copy, Debug)]
struct Episode {
    since: ClusterTime,
    /// The sums of the slices, with [`SLICE_DECAY`].
    calls: Calls,
}

/// A client that a suspension has hit.
#[derive(Clone, Copy, Debug)]
struct Victim {
    client: ClientId,
    first_hit_at: ClusterTime,
    last_hit_at: ClusterTime,
}

/// Why the incident of a group ends.
enum EndCase {
    /// Few calls have been lost for a while.
    FewLost,
    /// The victims succeed again.
    Cured,
    /// The victims have left, and new processes succeed.
    Replaced,
    /// The victims have left.
    Left,
}

/// Numbers of calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Calls {
    pub(super) all: f64,
    pub(super) lost: f64,
    /// The part of `lost` that was rejected.
    pub(super) rejected: f64,
}

impl Calls {
    fn add(&mut self, other: Self, weight: f64) {
        self.all += weight * other.all;
        self.lost += weight * other.lost;
        self.rejected += weight * other.rejected;
    }

    fn are_mostly_lost(self) -> bool {
        MOSTLY_LOST_ONE_IN * self.lost > self.all
    }

    /// Whether most calls are lost beyond chance, and many of them are rejected.
    fn are_significant(self) -> bool {
        self.lost >= self.all / MOSTLY_LOST_ONE_IN + self.all.sqrt()
            && REJECTED_ONE_IN * self.rejected >= self.all
    }
}

/// What one report says.
#[derive(Clone, Copy)]
pub(super) struct Report<'a> {
    client: ClientId,
    service: Option<&'a str>,
    at: ClusterTime,
    calls: Calls,
    status: ClientStatus,
    /// Whether the report has the first success of a new process.
    is_first_success: bool,
}

/// What a report says about its client.
#[derive(Clone, Copy)]
enum ClientStatus {
    /// The client has lost calls to a suspension that began at this time.
    Hit {
        suspended_at: ClusterTime,
    },
    /// The client has succeeded, and is not suspended.
    Works,
    Unknown,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        client: ClientId,
        service: Option<&'a str>,
        calls: &ReportedCalls,
        table: &Table,
        at: ClusterTime,
    ) -> Self {
        let summary = &calls.summary;
        let row = table.clients.get(&client.session);
        let suspension = row.and_then(|client| client.suspension.as_deref());
        // The state machine forgets the suspension of a client that pauses. The client does not.
        let is_obeyed = suspension.is_some() && row.is_some_and(|client| client.is_rejecting);
        let lost = match calls.is_suspended || is_obeyed {
            true => summary.rejected as f64 + summary.failures as f64,
            false => 0.0,
        };
        let status = if lost > 0.0 {
            let suspended_at = suspension.map_or(at, |own| own.since);
            ClientStatus::Hit { suspended_at }
        } else if summary.successes > 0 && !calls.is_suspended {
            ClientStatus::Works
        } else {
            ClientStatus::Unknown
        };
        let knows_fleet = table
            .began_at
            .is_some_and(|began| began.plus_ms(KNOWS_FLEET_MS) <= at);
        let first_success_at = row.and_then(|client| Some(client.succeeded?.first));
        Self {
            client,
            service,
            at,
            calls: Calls {
                all: summary.successes as f64 + summary.failures as f64 + summary.rejected as f64,
                lost,
                rejected: lost.min(summary.rejected as f64),
            },
            status,
            is_first_success: knows_fleet && first_success_at == Some(at),
        }
    }

    /// Whether the client has lost calls.
    pub(super) fn is_hit(&self) -> bool {
        matches!(self.status, ClientStatus::Hit { .. })
    }
}

impl Group {
    pub(super) fn new(service: Option<Name>) -> Self {
        Self {
            service,
            ..Self::default()
        }
    }

    /// Continues from what a controller has stored.
    pub(super) fn restored(loss: Loss) -> Self {
        let victim = |client| Victim {
            client,
            first_hit_at: loss.paired_at,
            last_hit_at: loss.paired_at,
        };
        Self {
            victims: loss.victims.into_iter().map(victim).collect(),
            victims_service: loss.victims_service,
            paired_at: Some(loss.paired_at),
            longest_pause_ms: loss.longest_pause_ms,
            slice_began_at: loss.paired_at,
            episode: loss.since.map(|since| Episode {
                since,
                calls: Calls {
                    all: loss.calls.all.into(),
                    lost: loss.calls.lost.into(),
                    rejected: loss.calls.rejected.into(),
                },
            }),
            ..Self::new(loss.service)
        }
    }

    pub(super) fn to_store(&self) -> Loss {
        let calls = self.episode.map(|episode| episode.calls).unwrap_or_default();
        Loss {
            calls: LostCalls {
                all: calls.all as u32,
                lost: calls.lost as u32,
                rejected: calls.rejected as u32,
            },
            service: self.service.clone(),
            since: self.losing_since(),
            paired_at: self.paired_at.unwrap_or_default(),
            longest_pause_ms: self.longest_pause_ms,
            victims: self.victims.iter().map(|victim| victim.client).collect(),
            victims_service: self.victims_service.clone(),
        }
    }

    /// Since when most calls are lost. `None`: they are not.
    pub(super) fn losing_since(&self) -> Option<ClusterTime> {
        self.episode.map(|episode| episode.since)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Victim>() * self.victims.capacity()
    }

    pub(super) fn has_incident(&self) -> bool {
        self.has_incident
    }

    /// Whether the group has had no incident, and its clients can still continue their episode.
    pub(super) fn is_measuring(&self, evaluation: &Evaluation) -> bool {
        let is_recent =
            |victim: &Victim| evaluation.now < evaluation.silence_ends(victim.last_hit_at, MAX_OWN_PAUSE_MS);
        !self.has_incident && self.victims.last().is_some_and(is_recent)
    }

    /// A circuit keeps the groups with the highest rank.
    pub(super) fn retention_rank(&self) -> impl Ord + use<> {
        (self.has_incident(), self.service.is_none(), self.paired_at)
    }

    /// Counts a report of one of the group's clients. Returns whether a slice has ended.
    pub(super) fn count(&mut self, report: &Report, stalls: &Stalls) -> bool {
        let Report {
            client, service, at, ..
        } = *report;
        // A node that starts reads its log again, and the stored loss includes these reports.
        if Some(at) < self.paired_at {
            return false;
        }
        let is_of_victims = self.victims_service.as_deref() == service;
        self.pending.add(report.calls, 1.0);
        if report.is_first_success && is_of_victims {
            self.joined_at = at;
        }
        match report.status {
            ClientStatus::Hit { suspended_at } => {
                if !is_of_victims {
                    self.victims_service = service.map(Name::from);
                }
                let last = self.victims.last().copied();
                let first_hit_at = self.add_victim(client, at);
                let hit_since = suspended_at.min(first_hit_at);
                match last.filter(|other| !other.client.is(client) && other.last_hit_at >= hit_since) {
                    Some(_) => self.count_pair(first_hit_at, stalls, at),
                    None => false,
                }
            }
            ClientStatus::Works => {
                self.cure(client, at);
                false
            }
            ClientStatus::Unknown => false,
        }
    }

    fn remove_victim(&mut self, client: ClientId) -> Option<Victim> {
        let index = self.victims.iter().position(|victim| victim.client.is(client))?;
        Some(self.victims.remove(index))
    }

    /// Makes a client the last victim. Returns when it was first hit.
    fn add_victim(&mut self, client: ClientId, at: ClusterTime) -> ClusterTime {
        let known = self.remove_victim(client);
        if known.is_none() && self.victims.len() >= MAX_VICTIMS {
            self.victims.remove(0);
        }
        let first_hit_at = known.map_or(at, |own| own.first_hit_at);
        self.victims.push(Victim {
            client,
            first_hit_at,
            last_hit_at: at,
        });
        first_hit_at
    }

    /// Follows the success of a client.
    fn cure(&mut self, client: ClientId, at: ClusterTime) {
        if self.remove_victim(client).is_none() {
            return;
        }
        self.cured_at = at;
        if self.victims.len() < MIN_INCIDENT_CLIENTS {
            self.episode = None;
        }
    }

    /// Counts the pending calls, because two clients are hit at the same time. One of them was
    /// first hit at `first_hit_at`. Returns whether a slice has ended.
    fn count_pair(&mut self, first_hit_at: ClusterTime, stalls: &Stalls, at: ClusterTime) -> bool {
        let pending = std::mem::take(&mut self.pending);
        let last_at = self.paired_at.replace(at);
        let pause_ms = last_at.map_or(u64::MAX, |last_at| stalls.ms_between(last_at, at));
        let (longest_gap_ms, longest_ms) = match Some(first_hit_at) <= last_at {
            true => (PAUSE_MS, MAX_OWN_PAUSE_MS),
            false => (MAX_START_GAP_MS, MAX_PAUSE_OF_OTHERS_MS),
        };
        if pause_ms > longest_ms {
            self.episode = None;
            self.begin_slice(at);
            return false;
        }
        self.longest_pause_ms = self.longest_pause_ms.max(pause_ms);
        if pause_ms <= longest_gap_ms || pending.lost == pending.all {
            self.slice.add(pending, 1.0);
        } else if self.episode.is_none() && !self.slice.are_mostly_lost() {
            self.begin_slice(at);
        }
        let is_complete = self.slice_began_at.plus_ms(SLICE_MS) <= at && self.slice.all >= SLICE_CALLS;
        if is_complete {
            self.end_slice();
            self.begin_slice(at);
        }
        is_complete
    }

    fn begin_slice(&mut self, at: ClusterTime) {
        self.slice = Calls::default();
        self.slice_began_at = at;
    }

    /// Begins, continues or ends the episode with a complete slice.
    fn end_slice(&mut self) {
        let mut calls = self.slice;
        if FEW_LOST_ONE_IN * calls.lost < calls.all {
            self.low_loss_since.get_or_insert(self.slice_began_at);
            self.episode = None;
            return;
        }
        self.low_loss_since = None;
        let mut since = self.slice_began_at;
        if let Some(episode) = self.episode {
            since = episode.since;
            calls.add(episode.calls, SLICE_DECAY);
        }
        self.episode = calls.are_mostly_lost().then_some(Episode { since, calls });
    }

    /// The calls of an episode that is an incident.
    pub(super) fn lasting_loss(&self, evaluation: &Evaluation) -> Option<Calls> {
        let Episode { since, calls } = self.episode?;
        let is_current = evaluation.now < self.slice_began_at.plus_ms(SLICE_MS);
        let lasts = evaluation.silence_ends(since, INCIDENT_AFTER_MS) <= self.slice_began_at;
        (is_current && lasts && calls.are_significant()).then_some(calls)
    }

    /// The victims that have not been hit for [`PAUSE_MS`].
    pub(super) fn silent_victims(&self, now: ClusterTime) -> impl Iterator<Item = ClientId> {
        let silent = (self.victims.iter()).filter(move |victim| victim.last_hit_at.plus_ms(PAUSE_MS) <= now);
        silent.map(|victim| victim.client)
    }

    /// Forgets clients that have left.
    pub(super) fn forget(&mut self, sessions: &[u128]) {
        self.victims
            .retain(|victim| !sessions.contains(&victim.client.session));
    }

    /// Follows the incident of this group, and ends it if the harm is over.
    pub(super) fn evaluate_end(&mut self, evaluation: &mut Evaluation) {
        if !self.has_incident {
            self.enter_incident(evaluation);
        }
        // A client that leaves causes no report.
        evaluation.schedule(evaluation.now.plus_ms(INCIDENT_CHECK_MS));
        let ending = match self.end_case(evaluation) {
            Some(EndCase::FewLost | EndCase::Cured | EndCase::Replaced) => None,
            Some(EndCase::Left) => Some(Ending::Silence),
            None => return,
        };
        let reason = Rule::FewSuspended.with([("suspended", self.victims.len() as f64)]);
        evaluation.act(Action::EndIncident(ending), reason);
    }

    /// If the incident began below feature level 13 and before this controller, the suspended
    /// clients become its victims.
    fn enter_incident(&mut self, evaluation: &Evaluation) {
        self.has_incident = true;
        if self.paired_at.is_some() {
            return;
        }
        let now = evaluation.now;
        let victim = |session: &u128| Victim {
            client: ClientId {
                session: *session,
                instance: None,
            },
            first_hit_at: now,
            last_hit_at: now,
        };
        self.victims = evaluation
            .circuit
            .suspended
            .keys()
            .take(MAX_VICTIMS)
            .map(victim)
            .collect();
        self.paired_at = Some(now);
        self.slice_began_at = now;
    }

    /// Why the incident ends. `None`: it goes on.
    fn end_case(&self, evaluation: &Evaluation) -> Option<EndCase> {
        let now = evaluation.now;
        let paired_at = self.paired_at.unwrap_or(now);
        let has_passed = |from, ms| evaluation.silence_ends(from, ms) <= now;
        let loses_few = self
            .low_loss_since
            .is_some_and(|since| has_passed(since, FEW_LOST_MS));
        if loses_few && self.silent_victims(now).count() < MIN_INCIDENT_CLIENTS {
            Some(EndCase::FewLost)
        } else if self.victims.len() >= MIN_INCIDENT_CLIENTS {
            None
        } else if self.cured_at >= paired_at && has_passed(paired_at, CURED_MS) {
            Some(EndCase::Cured)
        } else if !has_passed(paired_at, silence_ms(self.longest_pause_ms)) {
            None
        } else if self.joined_at.plus_ms(REPLACEMENT_LEAD_MS) >= paired_at {
            Some(EndCase::Replaced)
        } else {
            Some(EndCase::Left)
        }
    }
}
