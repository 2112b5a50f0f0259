//! Compares the history of the clients with the events of the cluster.

mod controls;

use std::collections::{BTreeMap, BTreeSet};

use brama_core::ClusterTime;
use brama_core::command::bulk::BulkAction;
use brama_core::command::query::Totals;
use brama_core::event::{Cause, Event, EventKind};
use brama_core::policy::Expiry;

use self::controls::Profile;
use crate::circuits::{Circuits, name, transition};
use crate::{Broken, History, Ms, Nodes, SeenEvent};

/// The policy of all circuits in a run.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// `half_open_max_probes`.
    pub max_probes: usize,
    /// `probe_timeout`.
    pub probe_timeout_ms: u64,
    /// `expiry`.
    pub expiry_ms: u64,
    /// The circuit that inherits its `expiry`: from the profile, or from the cluster, which has the
    /// one above.
    pub inheriting: &'static str,
}

/// Cluster time may run faster than real time by one part in this many (0.1 %).
const MAX_SPEEDUP: u64 = 1000;
/// The tolerance for times, which are recorded in milliseconds.
const TOLERANCE_MS: u64 = 2;

/// Runs all checks and returns all broken guarantees.
pub fn judge(history: &History, nodes: &Nodes, settings: &Settings) -> Vec<Broken> {
    let mut broken = Vec::new();
    order(history, &mut broken);
    counts(history, &mut broken);
    batches(history, nodes, &mut broken);
    manual(history, nodes, &mut broken);
    causes(history, nodes, &mut broken);
    let circuits = Circuits::of(nodes);
    controls::reads(history, &circuits, &mut broken);
    controls::modes(history, nodes, &mut broken);
    controls::bulk(history, nodes, &circuits, &mut broken);
    let profile = Profile::of(history, nodes, &mut broken);
    openings(history, nodes, settings, &profile, &mut broken);
    permits(history, settings, &mut broken);
    broken
}

/// G2 and G8: an operation that begins after another one was answered has a later position in the
/// log, whatever failed in between.
fn order(history: &History, broken: &mut Vec<Broken>) {
    let mut by_end: Vec<_> = history.positions.iter().collect();
    by_end.sort_by_key(|position| position.ended);
    let mut by_begin = by_end.clone();
    by_begin.sort_by_key(|position| position.invoked);
    let mut ended = by_end.into_iter().peekable();
    let mut newest: Option<&crate::Position> = None;
    for position in by_begin {
        while let Some(earlier) = ended.next_if(|earlier| earlier.ended < position.invoked) {
            if newest.is_none_or(|newest| newest.index < earlier.index) {
                newest = Some(earlier);
            }
        }
        let Some(newest) = newest else { continue };
        let least = newest.index + u64::from(position.writes);
        if position.index < least {
            let what = format!(
                "{} ({}..{} ms) is at log index {}, but {} was answered before it, at {} ms, with index {}",
                position.what,
                position.invoked,
                position.ended,
                position.index,
                newest.what,
                newest.ended,
                newest.index
            );
            broken.push(Broken::new("G2/G8", what));
        }
    }
}

/// G2 and G3: a read shows exactly the batches that were applied before.
fn counts(history: &History, broken: &mut Vec<Broken>) {
    for read in &history.reads {
        for (circuit, shown) in &read.totals {
            let (mut least, mut most) = (Totals::default(), Totals::default());
            for batch in &history.batches {
                let mut items = batch.items.iter().filter(|(of, _)| of == circuit);
                let Some((_, summary)) = items.next() else {
                    continue;
                };
                match batch.done {
                    Some(revision) if revision <= read.revision => {
                        add(&mut least, summary);
                        add(&mut most, summary);
                    }
                    Some(_) => {}
                    None => add(&mut most, summary),
                }
            }
            let fits = |shown: u64, least: u64, most: u64| (least..=most).contains(&shown);
            if !fits(shown.failures, least.failures, most.failures)
                || !fits(shown.successes, least.successes, most.successes)
            {
                let what = format!(
                    "at revision {} ({} ms) {circuit} has {} failures and {} successes, but the batches until then add up to {}..={} and {}..={}",
                    read.revision,
                    read.invoked,
                    shown.failures,
                    shown.successes,
                    least.failures,
                    most.failures,
                    least.successes,
                    most.successes
                );
                broken.push(Broken::new("G2/G3", what));
            }
        }
    }
}

fn add(totals: &mut Totals, summary: &brama_core::Summary) {
    totals.failures += summary.failures;
    totals.successes += summary.successes;
}

/// G3: the failures of a batch are in one event for each circuit.
fn batches(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) {
    let seen = by_reason(nodes, |event| event.kind == EventKind::Failure);
    for batch in &history.batches {
        let wanted = batch
            .items
            .iter()
            .filter(|(_, summary)| summary.failures > 0)
            .count();
        let found = seen.get(batch.reason.as_str()).map_or(0, Vec::len);
        let right = match batch.done {
            Some(_) => found == wanted,
            // The batch must be applied completely or not at all.
            None => found == 0 || found == wanted,
        };
        if !right {
            let what = format!(
                "batch {} ({:?}) has {found} failure events, expected {wanted}",
                batch.reason, batch.done
            );
            broken.push(Broken::new("G3", what));
        }
    }
}

/// An acknowledged manual operation has one event, at or before the revision in its answer. A
/// refused one has none.
fn manual(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) {
    let seen = by_reason(nodes, |event| event.cause == Cause::Manual);
    for act in &history.manual {
        let found = seen.get(act.reason.as_str()).map_or(&[][..], Vec::as_slice);
        let right = match (act.done, found) {
            (_, [_, _, ..]) => false,
            (Some(revision), [one]) => {
                one.event.revision <= revision && transition(&one.event) == Some(act.kind)
            }
            // Unregistering an unknown circuit causes no event.
            (Some(_), []) => act.kind == EventKind::ConnectionUnregistered,
            (None, [one]) => !act.refused && transition(&one.event) == Some(act.kind),
            (None, []) => true,
        };
        if !right {
            let revisions: Vec<_> = found.iter().map(|seen| seen.event.revision).collect();
            let what = format!(
                "{:?} of {} ({}, answered with {:?}, refused: {}) has events at {revisions:?}",
                act.kind, act.circuit, act.reason, act.done, act.refused
            );
            broken.push(Broken::new("G3/G9", what));
        }
    }
}

fn by_reason(nodes: &Nodes, wanted: impl Fn(&Event) -> bool) -> BTreeMap<&str, Vec<&SeenEvent>> {
    let mut found: BTreeMap<&str, Vec<&SeenEvent>> = BTreeMap::new();
    for seen in nodes.events().values().filter(|seen| wanted(&seen.event)) {
        if let Some(reason) = &seen.event.reason {
            found.entry(reason).or_default().push(seen);
        }
    }
    found
}

/// G9: each event has a request that caused it.
fn causes(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) {
    let names: BTreeMap<&str, Ms> = history
        .registered
        .iter()
        .rev()
        .map(|(name, at)| (name.as_str(), *at))
        .collect();
    let batches: BTreeSet<&str> = history
        .batches
        .iter()
        .map(|batch| batch.reason.as_str())
        .collect();
    let acts = history.manual.iter().map(|act| &act.reason);
    let modes = history.modes.iter().map(|command| &command.reason);
    let bulk = history.bulk.iter().map(|command| &command.reason);
    let acts: BTreeSet<&str> = acts.chain(modes).chain(bulk).map(String::as_str).collect();
    let probes: BTreeSet<u128> = history.probes.iter().map(|probe| probe.permit).collect();
    let mut previous = None;
    for (revision, seen) in nodes.events() {
        let event = &seen.event;
        let reason = event.reason.as_deref().unwrap_or_default();
        let known = match (event.kind, event.cause) {
            (EventKind::Registration, _) => event.name.as_ref().is_some_and(|name| {
                names
                    .get(name.identifier.as_str())
                    .is_some_and(|at| *at <= seen.at)
            }),
            (EventKind::Failure, _) => batches.contains(reason),
            (_, Cause::Manual) => acts.contains(reason),
            (EventKind::ProbeGranted | EventKind::ProbeExpired, _) => {
                event.permit.is_some_and(|permit| probes.contains(&permit.0))
            }
            _ => true,
        };
        if !known {
            broken.push(Broken::new("G9", format!("no client requested {event:?}")));
        }
        if previous.is_some_and(|previous| previous + 1 != *revision) {
            broken.push(Broken::new(
                "G7",
                format!("no node showed the events before {revision}"),
            ));
        }
        previous = Some(*revision);
    }
}

/// An open period, or a mode, in progress.
struct Period<'a> {
    begun: &'a SeenEvent,
    ends_at: Option<ClusterTime>,
}

/// The requested duration of a period, and when the request was first sent.
#[derive(Clone, Copy)]
struct Requested {
    lasts_ms: u64,
    invoked: Ms,
}

impl Period<'_> {
    /// G4: compares the end of the period with its duration, in cluster time and in real time.
    fn check_end(&self, end: &SeenEvent, requested: Option<Requested>, broken: &mut Vec<Broken>) {
        if self.ends_at.is_none_or(|ends_at| end.event.time < ends_at) {
            let what = format!(
                "{:?} comes before the end of {:?}, at {:?}",
                end.event, self.begun.event, self.ends_at
            );
            broken.push(Broken::new("G4", what));
        }
        let Some(Requested { lasts_ms, invoked }) = requested else {
            return;
        };
        let lasted = end.at.saturating_sub(invoked);
        if lasted + TOLERANCE_MS + lasts_ms / MAX_SPEEDUP < lasts_ms {
            let what = format!(
                "{:?} was requested for {lasts_ms} ms at {invoked} ms or later, but ended at {} ms",
                self.begun.event, end.at
            );
            broken.push(Broken::new("G4", what));
        }
    }
}

/// The requested durations of open periods, by reason.
fn requested_openings(history: &History) -> BTreeMap<&str, Requested> {
    let by_hand = history.manual.iter().filter_map(|act| {
        let requested = Requested {
            lasts_ms: act.expiry_ms?,
            invoked: act.invoked,
        };
        Some((act.reason.as_str(), requested))
    });
    let in_bulk = history.bulk.iter().filter_map(|command| {
        let BulkAction::Open {
            expiry: Some(Expiry::Ms(lasts_ms)),
        } = command.action
        else {
            return None;
        };
        let requested = Requested {
            lasts_ms,
            invoked: command.invoked,
        };
        Some((command.reason.as_str(), requested))
    });
    by_hand.chain(in_bulk).collect()
}

/// G4: an opening lasts as long as it should, in cluster time and in real time.
fn openings(
    history: &History,
    nodes: &Nodes,
    settings: &Settings,
    profile: &Profile,
    broken: &mut Vec<Broken>,
) {
    let requested = requested_openings(history);
    let requested = |event: &Event| requested.get(event.reason.as_deref()?).copied();
    let by_policy = |name: &str, revision: u64| {
        let inherited = (name == settings.inheriting).then(|| profile.expiry_ms(revision));
        inherited.flatten().unwrap_or(settings.expiry_ms)
    };
    let mut open: BTreeMap<&str, Period<'_>> = BTreeMap::new();
    for (revision, seen) in nodes.events() {
        let event = &*seen.event;
        let Some(name) = name(event) else { continue };
        let wrong_end = |expected: ClusterTime| {
            (event.expires_at != Some(expected))
                .then(|| Broken::new("G4", format!("{event:?} should end at {expected}")))
        };
        if event.kind == EventKind::ExpiryChanged {
            let Some(period) = open.get_mut(name) else {
                broken.push(Broken::new("G9", format!("the circuit was not open: {event:?}")));
                continue;
            };
            let opened_at = period.begun.event.time;
            broken.extend(wrong_end(opened_at.plus_ms(by_policy(name, *revision))));
            period.ends_at = event.expires_at;
            continue;
        }
        match transition(event) {
            Some(EventKind::CircuitOpened) => {
                let lasts_ms = requested(event).map(|requested| requested.lasts_ms);
                let lasts_ms = lasts_ms.unwrap_or_else(|| by_policy(name, *revision));
                broken.extend(wrong_end(event.time.plus_ms(lasts_ms)));
                let period = Period {
                    begun: seen,
                    ends_at: event.expires_at,
                };
                open.insert(name, period);
            }
            Some(EventKind::CircuitHalfOpened) => match open.remove(name) {
                Some(period) => period.check_end(seen, requested(&period.begun.event), broken),
                None => broken.push(Broken::new("G9", format!("the circuit was not open: {event:?}"))),
            },
            Some(
                EventKind::CircuitClosed
                | EventKind::CircuitReset
                | EventKind::ConnectionUnregistered
                | EventKind::ConnectionRemoved,
            ) => {
                open.remove(name);
            }
            _ => {}
        }
    }
}

/// G6: clients never hold more valid permits at once than the policy allows.
fn permits(history: &History, settings: &Settings, broken: &mut Vec<Broken>) {
    let mut held: BTreeMap<(&str, u64), Vec<(Ms, Ms)>> = BTreeMap::new();
    for probe in &history.probes {
        let Some((granted, generation)) = probe.granted else {
            continue;
        };
        let lasts = settings.probe_timeout_ms - settings.probe_timeout_ms / MAX_SPEEDUP;
        let mut end = (probe.invoked + lasts).saturating_sub(TOLERANCE_MS);
        end = end.min(probe.reported.unwrap_or(Ms::MAX));
        if granted < end {
            let key = (probe.circuit.as_str(), generation);
            held.entry(key).or_default().push((granted, end));
        }
    }
    for ((circuit, generation), held) in held {
        for (begin, _) in &held {
            let at_once = held
                .iter()
                .filter(|(from, to)| from <= begin && begin < to)
                .count();
            if at_once > settings.max_probes {
                let what = format!(
                    "{at_once} permits of {circuit}, generation {generation}, are valid at {begin} ms"
                );
                broken.push(Broken::new("G6", what));
                break;
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may panic")]
mod tests {
    use brama_core::Summary;
    use brama_core::report::Outcome;

    use super::*;
    use crate::{Batch, Position, Probe, Read};

    const SETTINGS: Settings = Settings {
        max_probes: 1,
        probe_timeout_ms: 1000,
        expiry_ms: 500,
        inheriting: "profiled",
    };

    fn guarantees(history: &History) -> Vec<&'static str> {
        let broken = judge(history, &Nodes::default(), &SETTINGS);
        broken.iter().map(|broken| broken.guarantee).collect()
    }

    fn position(invoked: Ms, ended: Ms, index: u64, writes: bool) -> Position {
        Position {
            invoked,
            ended,
            index,
            writes,
            what: String::new(),
        }
    }

    #[test]
    fn a_stale_read_and_a_lost_write_are_refused() {
        let mut history = History {
            positions: vec![position(0, 10, 5, true), position(11, 12, 5, false)],
            ..History::default()
        };
        assert!(guarantees(&history).is_empty());
        history.positions.push(position(11, 14, 4, false));
        assert_eq!(guarantees(&history), ["G2/G8"]);
        history.positions[2] = position(11, 14, 5, true);
        assert_eq!(
            guarantees(&history),
            ["G2/G8"],
            "consecutive writes cannot share a position"
        );
        history.positions[2] = position(9, 14, 5, true);
        assert!(guarantees(&history).is_empty(), "they overlap");
    }

    fn batch(done: Option<u64>) -> Batch {
        let items = vec![("a".to_owned(), Summary::of(Outcome::Success))];
        Batch {
            reason: "r".into(),
            invoked: 0,
            items,
            done,
        }
    }

    fn read(revision: u64, successes: u64) -> Read {
        let totals = Totals {
            successes,
            ..Totals::default()
        };
        Read {
            invoked: 50,
            revision,
            totals: [("a".to_owned(), totals)].into(),
            circuits: BTreeMap::new(),
        }
    }

    #[test]
    fn a_batch_that_is_lost_or_counted_twice_is_refused() {
        let mut history = History {
            batches: vec![batch(Some(3)), batch(Some(7)), batch(None)],
            ..History::default()
        };
        for (revision, successes, right) in [
            (2, 0, true),
            (2, 1, true),
            (2, 2, false),
            (3, 0, false),
            (7, 1, false),
            (7, 2, true),
            (7, 3, true),
            (7, 4, false),
        ] {
            history.reads = vec![read(revision, successes)];
            assert_eq!(
                guarantees(&history).is_empty(),
                right,
                "{successes} at {revision}"
            );
        }
    }

    #[test]
    fn two_permits_at_once_are_refused() {
        let probe = |invoked, granted, reported| Probe {
            circuit: "a".into(),
            permit: 1,
            invoked,
            granted: Some((granted, 4)),
            reported,
        };
        let mut history = History {
            probes: vec![probe(0, 10, None), probe(300, 310, None)],
            ..History::default()
        };
        assert_eq!(guarantees(&history), ["G6"]);
        history.probes[0] = probe(0, 10, Some(305));
        assert!(guarantees(&history).is_empty(), "the first permit was returned");
        history.probes = vec![probe(0, 10, None), probe(1200, 1210, None)];
        assert!(guarantees(&history).is_empty(), "the first permit expired");
    }
}
