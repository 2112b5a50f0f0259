//! Joins the pauses of each client into suspensions.
//!
//! An event begins each pause, and none ends a suspension. With an adaptive policy, a client that
//! stays sick repeats its pause by itself, and the cluster only renews the suspension before it
//! would forget it. So pauses of a second can be 23 seconds apart. A minute also stores only its
//! first 60 pauses. Where events are missing for either reason, failed probes show the end.

use std::collections::HashMap;

use brama_core::ClusterTime;
use brama_core::status::shedding::MAX_PAUSE_MS;
use brama_proto::{convert, v1};

use crate::time::{minute_of, start_of, time_of};
use crate::timeline::Timeline;

/// A client probes between two pauses, and reports the result within so many milliseconds.
const PROBE_MS: u64 = 5000;
/// The controller begins each suspension with a pause of this length, and continues it with others.
const FIRST_PAUSE_MS: u64 = 500;
/// The cluster forgets a suspension this long after twice its pause.
const OVERDUE_MS: u64 = 30_000;
/// For so long, each pause of a suspension has an event.
const ANNOUNCED_MS: u64 = 60_000;
/// After that, a renewal comes at most this long after the end of the last announced pause.
const RENEWAL_MS: u64 = OVERDUE_MS - 2 * MAX_PAUSE_MS;

/// A time in which one client rejected its calls of a closed circuit.
#[derive(Clone, Debug, PartialEq)]
pub struct Suspension {
    /// Its session is empty for the clients without one.
    pub client: v1::SuspectClient,
    /// The start of the first pause.
    pub from: ClusterTime,
    /// The end of the last pause, or the last failed probe after it.
    pub to: ClusterTime,
}

/// A suspension that a later event can continue.
struct Unfinished {
    suspension: Suspension,
    /// The start of its last pause.
    paused_at: ClusterTime,
    /// The length of that pause.
    pause_ms: u64,
    /// The time before that pause in which the client has paused by itself.
    unrecorded_ms: u64,
}

impl Timeline {
    /// The suspensions that the events show, by their start. None goes beyond `end`.
    pub fn suspensions(&self, end: ClusterTime) -> Vec<Suspension> {
        let (mut found, mut generation) = (Vec::new(), 0);
        let mut open: HashMap<&[u8], Unfinished> = HashMap::new();
        // Some events of a circuit have no states.
        let of_circuit =
            |event: &&v1::Event| event.name.is_some() && event.new_state() != v1::State::Unspecified;
        for event in self.events.iter().filter(of_circuit) {
            let time = time_of(event);
            if event.generation != generation
                || event.mode.is_some()
                || event.new_state() != v1::State::Closed
            {
                found.extend(open.drain().map(|(_, last)| self.finished(last, time)));
                generation = event.generation;
            }
            if event.r#type() != v1::EventType::ReporterSuspect {
                continue;
            }
            let to = event.expires_at.as_ref().map_or(end, convert::cluster_time);
            let pause_ms = time.ms_until(to);
            let without_session = event.suspects.is_empty().then_some(&[][..]);
            for session in event.suspects.iter().map(Vec::as_slice).chain(without_session) {
                let named = event
                    .suspect_clients
                    .iter()
                    .find(|client| client.session == session);
                let client = named.cloned().unwrap_or_else(|| v1::SuspectClient {
                    session: session.to_vec(),
                    ..Default::default()
                });
                let mut next = Unfinished {
                    suspension: Suspension {
                        client,
                        from: time,
                        to,
                    },
                    paused_at: time,
                    pause_ms,
                    unrecorded_ms: 0,
                };
                if let Some(last) = open.remove(session) {
                    let gap_ms = self.hidden_until(&last).ms_until(time);
                    let is_renewal = pause_ms != FIRST_PAUSE_MS && gap_ms <= last.pause_ms + OVERDUE_MS;
                    if last.suspension.to.ms_until(time) <= PROBE_MS || is_renewal {
                        (next.suspension.from, next.unrecorded_ms) = (last.suspension.from, gap_ms);
                        if named.is_none() {
                            next.suspension.client = last.suspension.client;
                        }
                    } else {
                        found.push(self.finished(last, time));
                    }
                }
                open.insert(session, next);
            }
        }
        found.extend(open.into_values().map(|last| self.finished(last, end)));
        found.sort_by(|a, b| (a.from, &a.client.session).cmp(&(b.from, &b.client.session)));
        found
    }

    /// The end of the last pause, or of its minute if that had no room for the next one.
    fn hidden_until(&self, last: &Unfinished) -> ClusterTime {
        let (minute, to) = (minute_of(last.paused_at), last.suspension.to);
        let found = self.minutes.binary_search_by_key(&minute, |(each, _)| *each);
        if !found.is_ok_and(|index| self.minutes[index].1.events_left_out > 0) {
            return to;
        }
        let end = start_of(minute + 1);
        let earlier = &self.events[..self.events.partition_point(|event| time_of(event) < end)];
        let is_pause = |event: &&v1::Event| event.r#type() == v1::EventType::ReporterSuspect;
        let full_at = earlier.iter().rfind(is_pause).map_or(end, time_of);
        match to.ms_until(full_at) <= PROBE_MS {
            true => end.max(to),
            false => to,
        }
    }

    /// A client whose pauses have no events goes on for as long as probes fail. The next renewal
    /// is missing, so it has returned before that was due.
    fn finished(&self, last: Unfinished, limit: ClusterTime) -> Suspension {
        let hidden_until = self.hidden_until(&last);
        let mut suspension = last.suspension;
        let age_ms = |time| suspension.from.ms_until(time);
        let awaits_first_renewal = last.pause_ms <= MAX_PAUSE_MS
            && age_ms(last.paused_at) <= ANNOUNCED_MS
            && age_ms(hidden_until) + PROBE_MS > ANNOUNCED_MS;
        let due = match awaits_first_renewal || last.unrecorded_ms > PROBE_MS {
            true => hidden_until.plus_ms(RENEWAL_MS),
            false => hidden_until,
        };
        if due > suspension.to {
            suspension.to = self.last_failure_in(suspension.to, due).unwrap_or(suspension.to);
        }
        suspension.to = suspension.to.min(limit);
        suspension
    }
}
