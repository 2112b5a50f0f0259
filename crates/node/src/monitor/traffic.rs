//! The calls of circuits in the last five minutes.
//!
//! Events say which circuits have calls, and the differences of their totals say how many. So the
//! cost of a sample is bounded at any rate of reports, and all nodes get the same figures.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::event::{Event, EventKind};
use brama_core::machine::CircuitHealth;
use brama_core::status::condition::Condition;
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::v1;
use brama_raft::Replica;

/// The length of a step of the series.
pub(crate) const STEP_MS: u64 = 5000;
const STEPS: u64 = 60;
/// The newest steps, from which rates are computed.
const RATE_STEPS: u64 = 6;
/// The time of these steps, in milliseconds.
pub(super) const RECENT_MS: u64 = RATE_STEPS * STEP_MS;
/// Circuits that are followed, and the higher limit for circuits with failed or slow calls.
const MAX_CIRCUITS: usize = 10_000;
const MAX_WITH_FAILING: usize = 12_000;
/// A sample looks for new circuits in this many of the newest events.
const MAX_EVENTS: u64 = 16_384;
/// Events or circuits that are read while the state machine waits.
pub(super) const CHUNK: usize = 512;
/// Clients report a call up to about this many milliseconds later.
const REPORT_DELAY_MS: u64 = 1500;
/// After so long without a majority, the node applies calls of unknown times. It skips them.
const MAX_OUTAGE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Traffic {
    circuits: HashMap<CircuitName, Series>,
    /// The revision of the last sample.
    revision: u64,
    /// The revision of the last sample that has read the totals of all circuits.
    complete_revision: u64,
    /// The last sample with a quorum. Not in cluster time, which jumps from 0 when a new cluster
    /// has its first entry.
    had_quorum_at: Option<Instant>,
    blindness: Blindness,
    /// The time of the last sample with a quorum.
    in_touch_at: Option<ClusterTime>,
    /// See [`Traffic::cut_off`].
    cut_off: Vec<std::ops::Range<ClusterTime>>,
    /// The last step in which a circuit had no room.
    full_in: Option<u64>,
    /// Rises when a [`Start`] is added, or changes for another reason than a new step.
    start_changes: u64,
}

/// The recent times of which the node has no reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Blindness {
    /// The time of the state, while no newer one is known.
    since: Option<ClusterTime>,
    /// The length of the stalls that interrupt the last [`RECENT_MS`] of reports.
    pub(super) stalled_ms: u64,
}

impl Blindness {
    fn of(machine: &Machine, has_quorum: bool, now: ClusterTime) -> Self {
        let is_blind = !has_quorum || machine.resumption(now, false).is_some();
        let since = is_blind.then(|| machine.time());
        let now = since.unwrap_or(now);
        let stalls: Vec<_> = machine.stalls().iter().collect();
        let stalled_ms = stalls.iter().rev().fold(0, |ms, stall| {
            let is_recent = stall.end.ms_until(now) < RECENT_MS + ms;
            ms + u64::from(is_recent) * stall.start.ms_until(stall.end.min(now))
        });
        Self { since, stalled_ms }
    }

    pub(super) fn known_until(self, now: ClusterTime) -> ClusterTime {
        self.since.unwrap_or(now)
    }

    /// `now`, less the stalls.
    fn without_stalls(self, now: ClusterTime) -> ClusterTime {
        ClusterTime::from_micros(
            now.as_micros()
                .saturating_sub(self.stalled_ms.saturating_mul(1000)),
        )
    }
}

struct Series {
    /// The totals at the last sample.
    totals: Counts,
    /// Totals begin again when the circuit is registered again.
    registered_at: ClusterTime,
    first_call_at: ClusterTime,
    /// The steps with calls, in their order: the number of each, and its counts.
    steps: VecDeque<(u32, [u32; 6])>,
    phase: Phase,
    /// When the calls of the current phase began to count, and the totals then.
    phase_start: Option<(ClusterTime, Counts)>,
    /// The reason of the last failure.
    cause: Option<Arc<str>>,
}

/// Calls, the failed and the slow ones among them, rejected calls, the ignored ones among the
/// calls, and the client errors among the failed ones.
pub(super) type Counts = [u64; 6];

/// The time and the generation of the report with which a circuit was found.
type FirstReport = (ClusterTime, u64);

/// A time in which a circuit treats its calls alike. With the calls of the phase before, a dead
/// dependency would look mild, and a recovered one sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Phase {
    generation: u64,
    condition: Condition,
}

impl Phase {
    pub(super) fn of(circuit: CircuitHealth<'_>, now: ClusterTime) -> Self {
        Self {
            generation: circuit.generation(),
            // Failures and suspensions begin no phase.
            condition: circuit.condition(now, true),
        }
    }
}

/// Where the recent calls of a circuit begin: at most 30 seconds ago, and in its current phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    pub(super) phase: Phase,
    pub(super) registered_at: ClusterTime,
    pub(super) totals: Counts,
    /// When the phase began, if it admits all calls and follows another one.
    pub(super) recovered_at: Option<ClusterTime>,
}

/// While this stays the same, so does each [`Start`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StartsVersion {
    step: u64,
    changes: u64,
    /// Whether circuits with calls are missing.
    pub(super) is_incomplete: bool,
    pub(super) blindness: Blindness,
}

pub(super) fn totals_of(circuit: CircuitHealth<'_>) -> Counts {
    let (totals, slow) = (circuit.totals(), circuit.slow_calls());
    let calls = [totals.successes, totals.failures, totals.ignored, slow];
    let calls = calls.into_iter().fold(0, u64::saturating_add);
    [
        calls,
        circuit.failed_calls(),
        slow,
        totals.rejected,
        totals.ignored,
        circuit.wrong_requests(),
    ]
}

fn counts_of(event: &Event) -> Counts {
    let summary = event.details.as_ref().and_then(|details| details.summary);
    let summary = summary.unwrap_or_default();
    let calls = event
        .count
        .saturating_add(summary.slow)
        .saturating_add(summary.ignored);
    let failures = if event.kind == EventKind::Failure {
        event.count
    } else {
        0
    };
    [
        calls,
        failures,
        summary.slow,
        summary.rejected,
        summary.ignored,
        0,
    ]
}

fn note_cause(causes: &mut HashMap<CircuitName, Option<Arc<str>>>, event: &Event) {
    let Some(name) = event.name.as_ref().filter(|_| event.kind == EventKind::Failure) else {
        return;
    };
    // Most failures are not the first of their circuit, and need no copy of its name.
    match causes.get_mut(name) {
        Some(cause) => cause.clone_from(&event.reason),
        None => drop(causes.insert(name.clone(), event.reason.clone())),
    }
}

fn plus(a: Counts, b: Counts) -> Counts {
    std::array::from_fn(|i| a[i].saturating_add(b[i]))
}

pub(super) fn minus(a: Counts, b: Counts) -> Counts {
    std::array::from_fn(|i| a[i].saturating_sub(b[i]))
}

fn step_of(time: ClusterTime) -> u64 {
    time.as_micros() / 1000 / STEP_MS
}

impl Traffic {
    /// Adds the calls since the last sample to the current step. With `only`, the calls of other
    /// circuits can wait for a later sample.
    pub(super) fn sample(&mut self, replica: &Replica, only: Option<&CircuitName>) {
        let has_quorum = replica.has_quorum();
        // A node that starts applies the calls of the time in which it was away.
        if !replica.is_recovered() || (!has_quorum && self.had_quorum_at.is_none()) {
            return;
        }
        let (now, revision) = (replica.now(), replica.read(Machine::revision));
        let is_late = self.had_quorum_at.is_some_and(|at| at.elapsed() > MAX_OUTAGE);
        if has_quorum {
            self.had_quorum_at = Some(Instant::now());
            self.follow_quorum(now);
        }
        self.blindness = replica.read(|machine| Blindness::of(machine, has_quorum, now));
        let now = self.known_until(now);
        // At the start, the event log can have reports of the last moments.
        let last = std::mem::replace(&mut self.revision, revision);
        if last != revision {
            self.discover(
                replica,
                last.max(revision.saturating_sub(MAX_EVENTS))..revision,
                now,
            );
        }
        let mut advance = |machine: &Machine, name: &CircuitName, series: &mut Series| {
            let phase_start = series.phase_start;
            let added = machine.health(name).map(|circuit| series.advance(circuit, now));
            self.start_changes += u64::from(is_late || series.phase_start != phase_start);
            series.add(added.filter(|_| !is_late).unwrap_or_default(), step_of(now));
        };
        // Only this sample knows that it is late, so it skips the calls of all circuits.
        if let Some(name) = only.filter(|_| !is_late) {
            if let Some(series) = self.circuits.get_mut(name) {
                replica.read(|machine| advance(machine, name, series));
            }
            return;
        }
        if std::mem::replace(&mut self.complete_revision, revision) != revision {
            let mut all = self.circuits.iter_mut().peekable();
            while all.peek().is_some() {
                replica.read(|machine| {
                    for (name, series) in all.by_ref().take(CHUNK) {
                        advance(machine, name, series);
                    }
                });
            }
        }
        let oldest = step_of(self.blindness.without_stalls(now)).saturating_sub(STEPS - 1);
        self.circuits.retain(|_, series| series.keep_from(oldest));
        self.full_in.take_if(|step| *step < oldest);
    }

    /// `now`, or the time of the state if the last sample has found no newer one.
    pub(crate) fn known_until(&self, now: ClusterTime) -> ClusterTime {
        self.blindness.known_until(now)
    }

    /// The reason of the last failure of a circuit, if it had one.
    pub(crate) fn last_cause(&self, name: &CircuitName) -> Option<&str> {
        self.circuits.get(name)?.cause.as_deref()
    }

    /// Notes a sample with a quorum, and the time before it that had none.
    fn follow_quorum(&mut self, now: ClusterTime) {
        let last = self.in_touch_at.replace(now);
        self.cut_off.extend(
            last.filter(|last| last.ms_until(now) > STEP_MS)
                .map(|last| last..now),
        );
        self.cut_off
            .retain(|time| step_of(time.end) + STEPS > step_of(now));
    }

    /// The times of the series in which this node was paused or had no quorum. Their calls count in
    /// a later step.
    pub(crate) fn cut_off(&self) -> impl Iterator<Item = std::ops::Range<ClusterTime>> {
        self.cut_off.iter().cloned()
    }

    /// Begins to follow the circuits that have reports after `revisions.start`, and notes causes.
    fn discover(&mut self, replica: &Replica, revisions: std::ops::Range<u64>, now: ClusterTime) {
        let mut found: HashMap<CircuitName, (FirstReport, Counts)> = HashMap::new();
        let mut causes: HashMap<CircuitName, Option<Arc<str>>> = HashMap::new();
        for after in revisions.clone().step_by(CHUNK) {
            let end = revisions.end.min(after + CHUNK as u64);
            replica.read(|machine| {
                let events = machine
                    .kept_events_after(after)
                    .take_while(|event| event.revision <= end);
                for event in events.filter(|event| event.is_report()) {
                    let Some(name) = &event.name else { continue };
                    note_cause(&mut causes, event);
                    if event.time.ms_until(now) < 2 * STEP_MS && !self.circuits.contains_key(name) {
                        let first = (event.time, event.generation);
                        let (_, counts) = found.entry(name.clone()).or_insert((first, [0; 6]));
                        *counts = plus(*counts, counts_of(event));
                    }
                }
            });
        }
        let mut names: Vec<_> = found.keys().cloned().collect();
        let mut position = revisions.end;
        while !names.is_empty() {
            replica.read(|machine| {
                // The totals include what the node has applied meanwhile.
                for event in machine
                    .kept_events_after(position)
                    .filter(|event| event.is_report())
                {
                    if let Some((_, counts)) = event.name.as_ref().and_then(|name| found.get_mut(name)) {
                        *counts = plus(*counts, counts_of(event));
                    }
                }
                position = machine.revision();
                for name in names.drain(names.len().saturating_sub(CHUNK)..) {
                    if let (Some(circuit), Some((since, counts))) =
                        (machine.health(&name), found.remove(&name))
                    {
                        self.follow(circuit, since, counts, now);
                    }
                }
            });
        }
        for (name, cause) in causes {
            if let Some(series) = self.circuits.get_mut(&name) {
                series.cause = cause;
            }
        }
    }

    /// `counts`: the calls since `first_call_at`, which the next sample adds.
    fn follow(
        &mut self,
        circuit: CircuitHealth<'_>,
        (first_call_at, generation): FirstReport,
        mut counts: Counts,
        now: ClusterTime,
    ) {
        let [_, failures, slow, rejected, ..] = counts;
        // Events do not count client errors, so these get their share of all failures.
        counts[5] = failures.saturating_mul(circuit.wrong_requests()) / circuit.failed_calls().max(1);
        let limit = if failures > 0 || slow > 0 || rejected > 0 {
            MAX_WITH_FAILING
        } else {
            MAX_CIRCUITS
        };
        if self.circuits.len() >= limit {
            self.full_in = Some(step_of(now));
            return;
        }
        // The first calls can be those of an incident that has ended already.
        let has_changed = circuit.generation() != generation;
        let series = Series {
            phase: Phase::of(circuit, now),
            phase_start: has_changed.then(|| (now.plus_ms(REPORT_DELAY_MS), totals_of(circuit))),
            totals: minus(totals_of(circuit), counts),
            registered_at: circuit.registered_at(),
            first_call_at,
            steps: VecDeque::new(),
            cause: None,
        };
        self.circuits.insert(circuit.name().clone(), series);
        self.start_changes += 1;
    }

    /// Whether circuits with calls are missing.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.full_in.is_some()
    }

    /// The rates of one circuit, or of all. The messages have neither names nor series.
    pub(crate) fn rates(
        &self,
        only: Option<&CircuitName>,
        now: ClusterTime,
    ) -> impl Iterator<Item = (&CircuitName, v1::CircuitTraffic)> {
        let all = only.is_none().then_some(&self.circuits);
        (all.into_iter().flatten())
            .chain(only.and_then(|name| self.circuits.get_key_value(name)))
            .map(move |(name, series)| (name, series.rates(now)))
    }

    pub(super) fn starts_version(&self, now: ClusterTime) -> StartsVersion {
        StartsVersion {
            step: step_of(self.blindness.without_stalls(now)),
            changes: self.start_changes,
            is_incomplete: self.is_incomplete(),
            blindness: self.blindness,
        }
    }

    /// The start of the recent calls of each circuit.
    pub(super) fn starts(&self, now: ClusterTime) -> impl Iterator<Item = (&CircuitName, Start)> {
        let now = self.blindness.without_stalls(now);
        self.circuits
            .iter()
            .map(move |(name, series)| (name, series.start(now)))
    }

    pub(crate) fn series(&self, name: &CircuitName, now: ClusterTime) -> Option<v1::TrafficSeries> {
        let steps = &self.circuits.get(name)?.steps;
        let column = |index: usize| {
            let mut counts = vec![0; STEPS as usize];
            for (step, of_step) in steps {
                let age = step_of(now).saturating_sub((*step).into());
                if let Some(count) = counts.iter_mut().rev().nth(age as usize) {
                    *count = of_step[index];
                }
            }
            counts
        };
        Some(v1::TrafficSeries {
            calls: column(0),
            failures: column(1),
            rejected: column(3),
            ignored: column(4),
            slow: column(2),
        })
    }
}

impl Series {
    /// Returns the calls since the last sample.
    fn advance(&mut self, circuit: CircuitHealth<'_>, now: ClusterTime) -> Counts {
        let last_phase = std::mem::replace(&mut self.phase, Phase::of(circuit, now));
        if std::mem::replace(&mut self.registered_at, circuit.registered_at()) != self.registered_at {
            (self.totals, self.phase_start) = ([0; 6], Some((now, [0; 6])));
        } else if last_phase != self.phase {
            self.phase_start = Some((now.plus_ms(REPORT_DELAY_MS), self.totals));
        }
        let before = std::mem::replace(&mut self.totals, totals_of(circuit));
        if let Some((_, totals)) = self.phase_start.as_mut().filter(|(at, _)| now < *at) {
            *totals = self.totals;
        }
        minus(self.totals, before)
    }

    fn add(&mut self, counts: Counts, step: u64) {
        if counts == [0; 6] {
            return;
        }
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        match self.steps.back_mut() {
            Some((last, sums)) if u64::from(*last) >= step => {
                *sums = plus(sums.map(u64::from), counts).map(narrow)
            }
            _ => self.steps.push_back((narrow(step), counts.map(narrow))),
        }
    }

    /// Returns whether calls are left.
    fn keep_from(&mut self, oldest: u64) -> bool {
        while self
            .steps
            .front()
            .is_some_and(|(step, _)| u64::from(*step) < oldest)
        {
            self.steps.pop_front();
        }
        !self.steps.is_empty()
    }

    /// The first of the steps from which rates are computed, and their calls.
    fn recent(&self, now: ClusterTime) -> (u64, Counts) {
        let first = step_of(now).saturating_sub(RATE_STEPS - 1);
        let steps = self.steps.iter().rev();
        let recent = steps.take_while(|(step, _)| u64::from(*step) >= first);
        (
            first,
            recent.map(|(_, counts)| counts.map(u64::from)).fold([0; 6], plus),
        )
    }

    fn start(&self, now: ClusterTime) -> Start {
        let (first, recent) = self.recent(now);
        let of_phase = self.phase_start.filter(|(at, _)| step_of(*at) >= first);
        Start {
            phase: self.phase,
            registered_at: self.registered_at,
            totals: of_phase.map_or(minus(self.totals, recent), |(_, totals)| totals),
            recovered_at: of_phase
                .map(|(at, _)| at)
                .filter(|_| self.phase.condition == Condition::Failing),
        }
    }

    fn rates(&self, now: ClusterTime) -> v1::CircuitTraffic {
        let (first, [calls, failures, slow, rejected, _, wrong]) = self.recent(now);
        // A new circuit has had less time for its calls. Its first report covers about a second.
        let window_ms = now.as_micros() / 1000 - first * STEP_MS;
        let seconds = window_ms.min(self.first_call_at.ms_until(now) + 1000).max(1) as f64 / 1000.0;
        // A slow call is counted before its failure.
        let share = |part: u64| (part as f64 / calls.max(1) as f64).min(1.0);
        v1::CircuitTraffic {
            calls_per_second: calls as f64 / seconds,
            failed_share: share(failures),
            slow_share: share(slow),
            rejected_per_second: rejected as f64 / seconds,
            calls,
            failures,
            wrong_requests: wrong.min(failures),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> ClusterTime {
        ClusterTime::from_micros((1_000_000 + second) * 1_000_000)
    }

    #[test]
    fn rates_follow_the_last_30_seconds_and_the_series_five_minutes() {
        let mut series = Series {
            totals: [0; 6],
            registered_at: at(0),
            first_call_at: at(1),
            steps: VecDeque::new(),
            phase: Phase {
                generation: 1,
                condition: Condition::Failing,
            },
            phase_start: None,
            cause: None,
        };
        for second in 1..=100 {
            series.add([50, 14, 0, 2, 0, 0], step_of(at(second)));
            let rates = series.rates(at(second));
            assert!(
                (49.0..53.0).contains(&rates.calls_per_second),
                "{second}: {rates:?}"
            );
            assert_eq!(rates.failed_share, 0.28);
        }
        let stopped = series.rates(at(130));
        assert_eq!((stopped.calls_per_second, stopped.failed_share), (0.0, 0.0));

        let name = CircuitName::new(None, "a").unwrap();
        let mut traffic = Traffic::default();
        traffic.circuits.insert(name.clone(), series);
        let shown = traffic.series(&name, at(110)).unwrap();
        assert_eq!(shown.calls.len(), 60);
        assert_eq!(shown.calls[56..], [250, 50, 0, 0]);
        assert_eq!(shown.failures.iter().sum::<u32>(), 1400);
        let series = traffic.circuits.get_mut(&name).unwrap();
        assert!(series.keep_from(step_of(at(100))));
        assert!(!series.keep_from(step_of(at(105))));
    }
}
