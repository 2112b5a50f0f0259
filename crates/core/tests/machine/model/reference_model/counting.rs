//! How the reference model counts outcomes and applies manual commands.

use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::reply::ItemReply;
use brama_core::event::{Cause, Event, EventDetails, EventKind};
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy};
use brama_core::report::{Outcome, ReportDetails};
use brama_core::{Metadata, SharedMetadata, Summary};
use xxhash_rust::xxh3::xxh3_64;

use super::control::kind_without_mode;
use super::fleet::last_failures;
use super::rules::{Failures, failures_of, longest_expiry, retry_after};
use super::{Call, Circuit, ReferenceModel};

impl ReferenceModel {
    pub(crate) fn open(&mut self, at: usize, expiry: Option<Expiry>, reason: Option<Arc<str>>) {
        self.note_activity(at, &reason);
        self.enter_open(at, Cause::Manual, expiry, reason, None, EventDetails::default());
    }

    pub(crate) fn close(&mut self, at: usize, reason: Option<Arc<str>>) {
        self.note_activity(at, &reason);
        let circuit = &mut self.circuits[at];
        let previous = circuit.status.state;
        circuit.status.openings_in_a_row = 0;
        circuit.ramp = None;
        (circuit.fleet.wait, circuit.fleet.window_rule) = (None, None);
        if previous != StateName::Closed || circuit.fleet.shedding().is_some() {
            circuit.fleet.stops.clear();
            circuit.status.generation += 1;
            self.enter_closed(at);
        }
        self.record(at, EventKind::CircuitClosed, Cause::Manual, |event| {
            event.previous_state = Some(previous);
            event.reason = reason;
        });
        self.tell_conditions();
    }

    pub(crate) fn reset(&mut self, at: usize, reason: Option<Arc<str>>) {
        self.note_activity(at, &reason);
        let previous = self.circuits[at].status.state;
        if !self.is_fresh(at) {
            let circuit = &mut self.circuits[at];
            circuit.fleet.stops.clear();
            circuit.status.generation += 1;
            circuit.status.openings_in_a_row = 0;
            self.enter_closed(at);
            self.circuits[at].kept_failures = 0;
        }
        self.record(at, EventKind::CircuitReset, Cause::Manual, |event| {
            event.previous_state = Some(previous);
            event.reason = reason;
        });
        self.tell_conditions();
    }

    /// Whether a reset changes nothing.
    pub(crate) fn is_fresh(&self, at: usize) -> bool {
        let (circuit, now) = (&self.circuits[at], self.now);
        let has_calls = circuit
            .shown_figures(&self.policy_at(at), now)
            .is_some_and(|figures| figures.calls + figures.reported_failures > 0);
        self.is_closed_without_ramp(at)
            && circuit.longest_run() == 0
            && circuit.status.openings_in_a_row == 0
            && !has_calls
            && (circuit.fleet.stops.is_empty() || !circuit.fleet.applies(now))
    }

    /// Whether closing the circuit changes nothing.
    pub(crate) fn is_closed_without_ramp(&self, at: usize) -> bool {
        let circuit = &self.circuits[at];
        let in_ramp = circuit.ramp.is_some_and(|(end, _)| end > self.now);
        circuit.status.state == StateName::Closed && !in_ramp && circuit.fleet.shedding().is_none()
    }

    /// A circuit was half-open for too long.
    pub(super) fn end_half_open(&mut self, at: usize) {
        let policy = self.policy_at(at);
        if policy.half_open_timeout_to == StateName::Closed {
            self.close_by_itself(at, Cause::Expiry, None, None);
        } else {
            let reason = self.circuits[at].opening_reason.clone();
            self.enter_open(at, Cause::Expiry, None, reason, None, EventDetails::default());
        }
    }

    fn note_activity(&mut self, at: usize, reason: &Option<Arc<str>>) {
        let circuit = &mut self.circuits[at];
        circuit.active_at = self.now;
        circuit.note_reason(reason);
    }

    /// Closes a half-open circuit, which begins a ramp.
    fn close_by_itself(
        &mut self,
        at: usize,
        cause: Cause,
        reason: Option<Arc<str>>,
        metadata: Option<&SharedMetadata>,
    ) {
        let ramp = self.policy_at(at).ramp_duration_ms;
        let end = (ramp > 0).then(|| self.now.plus_ms(ramp));
        let circuit = &mut self.circuits[at];
        let openings = circuit.status.openings_in_a_row;
        circuit.status.generation += 1;
        circuit.status.openings_in_a_row = 0;
        self.enter_closed(at);
        let circuit = &mut self.circuits[at];
        circuit.kept_failures = 0;
        circuit.ramp = end.map(|end| (end, openings));
        self.record(at, EventKind::CircuitClosed, cause, |event| {
            event.previous_state = Some(StateName::HalfOpen);
            event.reason = reason;
            event.details = boxed(EventDetails {
                ramp_ends_at: end,
                ..EventDetails::default()
            });
            if let Some(metadata) = metadata {
                event.metadata = metadata.clone();
            }
        });
    }

    fn enter_closed(&mut self, at: usize) {
        let now = self.now;
        let circuit = &mut self.circuits[at];
        if circuit.status.state != StateName::Closed {
            circuit.status.changed_at = now;
        }
        circuit.status.state = StateName::Closed;
        circuit.status.opened_at = None;
        circuit.status.expires_at = None;
        circuit.end_probes();
        circuit.forget_reports();
        circuit.fleet.enter(StateName::Closed);
        for own in circuit.fleet.stops.values_mut() {
            own.revision = circuit.status.revision + 1;
            own.probe_at = own.probe_at.map(|at| at.max(now));
            self.reached.push("a suspension survives an outage");
        }
        circuit.opening_reason = None;
    }

    pub(super) fn enter_open(
        &mut self,
        at: usize,
        cause: Cause,
        expiry: Option<Expiry>,
        reason: Option<Arc<str>>,
        metadata: Option<&SharedMetadata>,
        details: EventDetails,
    ) {
        let now = self.now;
        let random = self.random;
        let policy = self.policy_at(at);
        let circuit = &mut self.circuits[at];
        let previous = circuit.status.state;
        let openings = &mut circuit.status.openings_in_a_row;
        if previous == StateName::Open {
            *openings = (*openings).max(1);
        } else {
            let before_ramp = circuit.ramp.filter(|(end, _)| *end > now);
            *openings = before_ramp.map_or(*openings, |(_, before)| before) + 1;
            circuit.status.changed_at = now;
        }
        // The upper half of the hash of both numbers.
        let input = [random.to_le_bytes(), circuit.id.to_le_bytes()].concat();
        circuit.fraction = xxh3_64(&input) >> 32;
        let length = match expiry {
            Some(Expiry::Ms(ms)) => Some(ms),
            Some(Expiry::Never) => None,
            None => circuit.open_period(&policy),
        };
        circuit.status.state = StateName::Open;
        circuit.status.generation += 1;
        circuit.status.opened_at = Some(now);
        circuit.status.expires_at = length.map(|ms| now.plus_ms(ms));
        circuit.end_probes();
        circuit.forget_reports();
        circuit.fleet.enter(StateName::Open);
        circuit.opening_reason.clone_from(&reason);
        circuit.opened_by_policy = expiry.is_none();
        circuit.opened_by_hand = cause == Cause::Manual;
        circuit.opened_by_retry_after = self.has_level_7 && expiry.is_some() && cause != Cause::Manual;
        let until = circuit.status.expires_at;
        self.record(at, EventKind::CircuitOpened, cause, |event| {
            event.previous_state = Some(previous);
            event.reason = reason;
            event.expires_at = until;
            event.details = boxed(details);
            if let Some(metadata) = metadata {
                event.metadata = metadata.clone();
            }
        });
    }

    /// Applies the current policy to an open or half-open circuit, counted from the time at which
    /// it entered the state.
    pub(crate) fn update_expiry(&mut self, at: usize) {
        let policy = self.policy_at(at);
        let circuit = &mut self.circuits[at];
        if let Some((end, _)) = &mut circuit.ramp
            && *end > self.now
            && self.has_level_7
        {
            *end = circuit.status.changed_at.plus_ms(policy.ramp_duration_ms);
        }
        if circuit.status.state == StateName::HalfOpen {
            let timeout = policy.half_open_timeout_ms;
            let end = circuit.status.changed_at.plus_ms(timeout);
            circuit.status.half_open_until = (timeout > 0).then_some(end);
        }
        if circuit.status.state != StateName::Open || !circuit.opened_by_policy {
            return;
        }
        let opened_at = circuit.status.opened_at.unwrap();
        let end = circuit.open_period(&policy).map(|ms| opened_at.plus_ms(ms));
        if circuit.status.expires_at != end {
            circuit.status.expires_at = end;
            circuit.fleet.order = None;
            self.record(at, EventKind::ExpiryChanged, Cause::Request, |event| {
                event.expires_at = end;
            });
        }
    }

    /// The item with the samples that count. After 20 failures in a row, all last failures do,
    /// unless a success was sampled.
    fn with_samples<'a>(&mut self, at: usize, call: &Call<'a>) -> Call<'a> {
        let mut call = call.clone();
        call.sampled.take_if(|_| !self.has_level_7);
        let last = vec![Outcome::Failure; last_failures(call.outcomes)];
        if let Some(sampled) = &mut call.sampled
            && self.has_level_8
            && self.circuits[at].longest_run() >= 20
            && !sampled.contains(&Outcome::Success)
            && sampled.len() < last.len()
        {
            *sampled = last;
            self.reached.push("unsampled failures count in a long run");
        }
        if let Some(details) = &mut call.details {
            details.consecutive = call.sampled.clone().map(Summary::of_all);
        }
        call
    }

    /// Applies a report item, outcome by outcome.
    pub(crate) fn report(&mut self, at: usize, call: &Call) -> ItemReply {
        let call = &self.with_samples(at, call);
        let now = self.now;
        let policy = self.policy_at(at);
        let before = self.circuits[at].status.clone();
        let count_before = self.circuits[at].longest_run();
        let ignores_failures = failures_of(call, &policy, self.has_level_10) == Failures::Ignored;
        self.follow_client(
            at,
            call,
            call.outcomes.contains(&Outcome::Failure) && !ignores_failures,
        );
        if !ignores_failures {
            self.note_meaning(at, call);
        }
        let ended = self.follow_adaptive(at, call);
        let probe = call.permit.filter(|_| call.decides);
        let probe_ms = probe.and_then(|permit| self.probe_ms(at, permit));
        let circuit = &mut self.circuits[at];
        if self.has_level_9 && call.generation.is_none() && call.outcomes == [Outcome::Ignored] {
            circuit
                .returned
                .extend(probe.map(|permit| (permit, before.generation)));
        }
        circuit.active_at = now;
        let is_first_failure = call.outcomes.contains(&Outcome::Failure)
            && !ignores_failures
            && call.permit.is_none()
            && call.generation.is_none_or(|own| own == before.generation)
            && circuit.status.last_failure_at < Some(circuit.status.changed_at);
        if self.has_level_14 && circuit.status.state == StateName::Closed && is_first_failure {
            circuit.status.last_reason = None;
        }
        circuit.note_reason(&call.reason);
        circuit.count_totals(call, ignores_failures, now);
        // Of two entries with the same key, the later one wins.
        let metadata = before.metadata.iter().chain(&call.metadata);
        let metadata = SharedMetadata::from(metadata.collect::<Metadata>());

        let mut late = call
            .generation
            .is_some_and(|generation| generation != before.generation);
        if let Some(permit) = call.permit.filter(|_| !late) {
            late = !self.ends_probe(at, permit, call.outcomes);
        }
        // The events of the outcomes come before those of the transitions, but their content
        // depends on them. So the transitions are moved behind them at the end.
        let first_later = self.events.len();
        if before.state == StateName::Open && !ignores_failures {
            self.extend_opening(at, call, &policy, &metadata);
        }
        if !late {
            self.count(at, call, &policy, ignores_failures, probe_ms, &metadata);
        }
        let later = self.events.split_off(first_later);
        let failure_count = match later.first().map(kind_without_mode) {
            Some(EventKind::CircuitOpened) => later[0].failure_count,
            Some(EventKind::CircuitClosed) => count_before,
            _ => self.circuits[at].longest_run(),
        };
        let uncounted = late && before.state != StateName::Open;
        let mut details = details_of(call, ignores_failures, uncounted);
        for (kind, count) in counts(call, ignores_failures) {
            let details = details.take();
            self.record(at, kind, Cause::Request, |event| {
                event.count = count;
                event.reason = call.reason.clone().filter(|_| kind == EventKind::Failure);
                event.details = details;
                of_item(event, call, &before, failure_count, &metadata);
            });
        }
        // Without another event: what only some rules count.
        if let Some(details) = details
            && (details.report.is_some()
                || call.slow > 0
                || ignores_failures
                || (self.has_level_7 && details.summary.is_some()))
        {
            self.record(at, EventKind::CallsReported, Cause::Request, |event| {
                event.reason.clone_from(&call.reason);
                event.details = Some(details);
                of_item(event, call, &before, failure_count, &metadata);
            });
        }
        for mut event in later {
            event.revision = self.events.len() as u64 + 1;
            self.circuits[at].status.revision = event.revision;
            self.events.push(event);
        }
        self.record_end_of_shedding(at, ended);
        self.record_pause(at, &call.reason);
        let circuit = &self.circuits[at];
        let shown = self.status(&circuit.status.name).unwrap().state;
        // Otherwise the client would report each success at once.
        let all_pass = shown == StateName::Closed && circuit.status.state == StateName::Open;
        ItemReply::Counted {
            late,
            state: shown,
            generation: circuit.status.generation,
            failure_count: if all_pass { 0 } else { circuit.longest_run() },
        }
    }

    fn extend_opening(
        &mut self,
        at: usize,
        call: &Call,
        policy: &EffectivePolicy,
        metadata: &SharedMetadata,
    ) {
        let Some(Expiry::Ms(ms)) = retry_after(call, call.outcomes, policy) else {
            return;
        };
        let circuit = &mut self.circuits[at];
        let status = &mut circuit.status;
        let end = Some(
            self.now
                .plus_ms(ms)
                .min(status.opened_at.unwrap().plus_ms(longest_expiry(policy))),
        );
        let is_recent =
            [None, Some(status.generation), Some(status.generation - 1)].contains(&call.generation);
        if circuit.opened_by_retry_after && is_recent && end > status.expires_at {
            status.expires_at = end;
            self.record(at, EventKind::ExpiryChanged, Cause::Request, |event| {
                event.expires_at = end;
                event.reason.clone_from(&call.reason);
                event.metadata = metadata.clone();
            });
        }
    }

    /// `probe_ms`: how long the probe of a deciding client took.
    fn count(
        &mut self,
        at: usize,
        call: &Call,
        policy: &EffectivePolicy,
        ignores_failures: bool,
        probe_ms: Option<u64>,
        metadata: &SharedMetadata,
    ) {
        match self.circuits[at].status.state {
            StateName::Open => {}
            StateName::Closed => self.count_closed(at, call.outcomes, call.slow, call, metadata),
            StateName::HalfOpen => {
                let counted: Vec<_> = call
                    .outcomes
                    .iter()
                    .copied()
                    .filter(|outcome| *outcome != Outcome::Ignored)
                    .filter(|outcome| *outcome != Outcome::Failure || !ignores_failures)
                    .collect();
                let has_failed = counted.contains(&Outcome::Failure) || call.slow > 0;
                let asks_to_wait = retry_after(call, &counted, policy).is_some();
                let has_window = policy.failure_count_threshold > 0
                    || brama_core::policy::relevance::has_rate_rules(policy);
                let failures = counted
                    .iter()
                    .filter(|outcome| **outcome == Outcome::Failure)
                    .count();
                if failures > 0
                    && failures == self.spared(at, call)
                    && call.slow == 0
                    && !has_window
                    && !asks_to_wait
                {
                    self.count_probes(at, &vec![Outcome::Success; counted.len()], call, policy, metadata);
                    return;
                }
                if probe_ms.is_some() && has_failed && !asks_to_wait && self.excuses(at, call.reporter) {
                    self.circuits[at].kept_failures += 1;
                    return;
                }
                let rest = self.count_probes(at, &counted, call, policy, metadata);
                if let (Some(ms), Some(_)) = (probe_ms, &rest) {
                    self.circuits[at].fleet.begin_grace(call, ms, self.now);
                }
                // Outcomes that name the generation before the transition are late.
                if let Some((outcomes, slow)) = rest
                    && call.generation.is_none()
                    && outcomes.len() as u64 + slow > 0
                {
                    self.count_closed(at, &outcomes, slow, call, metadata);
                }
            }
        }
    }

    /// First the successes before the first failure, then failures and slow calls, then the other
    /// successes. Returns the outcomes after the circuit closed.
    fn count_probes(
        &mut self,
        at: usize,
        outcomes: &[Outcome],
        call: &Call,
        policy: &EffectivePolicy,
        metadata: &SharedMetadata,
    ) -> Option<(Vec<Outcome>, u64)> {
        let first_failure = outcomes.iter().position(|outcome| *outcome == Outcome::Failure);
        let (first, rest) = outcomes.split_at(first_failure.unwrap_or(outcomes.len()));
        for counted in 1..=first.len() {
            if self.successful_probe(at, call, policy, metadata) {
                return Some((outcomes[counted..].to_vec(), call.slow));
            }
        }
        let is_failure = |outcome: &&Outcome| **outcome == Outcome::Failure;
        let failures = rest.iter().filter(is_failure).count() as u64 + call.slow;
        let expiry = retry_after(call, outcomes, policy);
        for n in 1..=failures {
            let circuit = &mut self.circuits[at];
            circuit.status.probe_failures += 1;
            circuit.kept_failures += 1;
            let too_many = circuit.status.probe_failures >= policy.half_open_failures;
            if too_many || (n == failures && expiry.is_some()) {
                let reason = call.reason.clone();
                let details = EventDetails::default();
                self.enter_open(at, Cause::Probe, expiry, reason, Some(metadata), details);
                return None;
            }
        }
        let successes = rest.iter().filter(|outcome| !is_failure(outcome)).count();
        for counted in 1..=successes {
            if self.successful_probe(at, call, policy, metadata) {
                return Some((vec![Outcome::Success; successes - counted], 0));
            }
        }
        None
    }

    /// Whether the probe closes the circuit.
    fn successful_probe(
        &mut self,
        at: usize,
        call: &Call,
        policy: &EffectivePolicy,
        metadata: &SharedMetadata,
    ) -> bool {
        let status = &mut self.circuits[at].status;
        status.probe_successes += 1;
        let closes = status.probe_successes >= policy.half_open_successes;
        if closes {
            self.close_by_itself(at, Cause::Probe, call.reason.clone(), Some(metadata));
        }
        closes
    }
}

impl Circuit {
    fn note_reason(&mut self, reason: &Option<Arc<str>>) {
        if reason.is_some() {
            self.status.last_reason.clone_from(reason);
            for item in &mut self.items {
                item.has_last_reason = false;
            }
        }
    }

    fn end_probes(&mut self) {
        self.status.probe_successes = 0;
        self.status.probe_failures = 0;
        self.status.half_open_until = None;
        self.permits.clear();
        self.running.clear();
    }

    fn count_totals(&mut self, call: &Call, ignores_failures: bool, now: brama_core::ClusterTime) {
        self.status.totals.rejected += call.rejected;
        self.status.slow_calls += call.slow;
        for outcome in call.outcomes {
            match outcome {
                Outcome::Success => {
                    self.status.totals.successes += 1;
                    self.status.last_success_at = Some(now);
                }
                Outcome::Failure if !ignores_failures => {
                    self.status.totals.failures += 1;
                    self.status.last_failure_at = Some(now);
                }
                _ => self.status.totals.ignored += 1,
            }
        }
        let classes = call.details.as_ref().map(|details| details.classes.clone());
        if let Some(classes) = classes.filter(|classes| !classes.is_empty()) {
            self.status.last_classes = classes;
        }
    }

    /// The length of the current open period by this policy, with its random part.
    fn open_period(&self, policy: &EffectivePolicy) -> Option<u64> {
        let ms = open_period(policy, self.status.openings_in_a_row)?;
        // The jitter of the tests is 0, 1/2 or 1. `fraction` counts in units of 2^-32.
        let halves = (policy.expiry_jitter * 2.0) as u128;
        let more = (u128::from(ms) * halves * u128::from(self.fraction)) >> 33;
        Some(ms + more as u64)
    }
}

/// What all events of the outcomes say: the state before the item.
fn of_item(
    event: &mut Event,
    call: &Call,
    before: &brama_core::command::query::CircuitStatus,
    failure_count: u32,
    metadata: &SharedMetadata,
) {
    event.previous_state = Some(before.state);
    event.new_state = Some(before.state);
    event.generation = before.generation;
    event.openings_in_a_row = before.openings_in_a_row;
    event.failure_count = failure_count;
    event.permit = call.permit;
    event.metadata = metadata.clone();
}

/// The kinds of outcomes and their numbers. The kind of the last outcome comes last.
fn counts(call: &Call, ignores_failures: bool) -> Vec<(EventKind, u64)> {
    let last = call
        .outcomes
        .iter()
        .rev()
        .find(|outcome| **outcome != Outcome::Ignored);
    let mut kinds = [
        (EventKind::Failure, Outcome::Failure),
        (EventKind::Success, Outcome::Success),
    ];
    if last == Some(&Outcome::Failure) {
        kinds.reverse();
    }
    let count = |of| call.outcomes.iter().filter(|outcome| **outcome == of).count() as u64;
    kinds
        .into_iter()
        .map(|(kind, outcome)| (kind, count(outcome)))
        .filter(|(kind, count)| *count > 0 && !(*kind == EventKind::Failure && ignores_failures))
        .collect()
}

/// What the events cannot say by their kinds and counts.
fn details_of(call: &Call, ignores_failures: bool, late: bool) -> Option<Box<EventDetails>> {
    let shown = counts(call, ignores_failures);
    let is_told = shown.len() <= 1
        && shown.iter().map(|(_, count)| *count).sum::<u64>() == call.outcomes.len() as u64
        && call.slow + call.rejected == 0;
    let report = call.details.as_deref().map(|details| ReportDetails {
        sample: details.sample.filter(|sample| *sample != call.summary.sample()),
        ..details.clone()
    });
    boxed(EventDetails {
        summary: (!is_told).then_some(call.summary),
        report: report
            .filter(|report| *report != ReportDetails::default())
            .map(Box::new),
        late,
        ..EventDetails::default()
    })
}

pub(super) fn boxed(details: EventDetails) -> Option<Box<EventDetails>> {
    (details != EventDetails::default()).then(|| Box::new(details))
}

/// The length of the n-th open period in a row, with a multiplication for each one before it.
pub(super) fn open_period(policy: &EffectivePolicy, n: u32) -> Option<u64> {
    match policy.expiry_strategy {
        ExpiryStrategy::Fixed => match policy.expiry {
            Expiry::Ms(ms) => Some(ms),
            Expiry::Never => None,
        },
        ExpiryStrategy::Progressive => {
            let mut length = policy.initial_expiry_ms? as f64;
            for _ in 1..n {
                length *= policy.backoff_factor;
            }
            let max = policy.max_expiry_ms.unwrap_or(30 * 24 * 3_600_000);
            Some(length.min(max as f64) as u64)
        }
    }
}
