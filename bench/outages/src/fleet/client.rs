//! A model of a deciding client with one circuit and a cluster that always answers.

use brama_core::command::{PermitId, ReportBatch, ReportItem, SessionStamp};
use brama_core::reply::Admission;
use brama_core::report::{CallResults, Outcome, ReportDetails};
use brama_core::{CircuitName, Metadata, Summary};
use brama_proto::v1;
use rand::Rng;

use super::node::Pace;
use super::{Event, Fleet, latency};
use crate::simulation::Clock;
use crate::world::Request;

/// Why a call was admitted.
#[derive(Clone, Copy)]
pub(super) enum Ticket {
    /// By a view of this generation, at this time.
    Ordinary(u64, f64),
    /// By a permit of this generation.
    Probe(u64, PermitId),
    /// As the probe of a suspension. It counts in the totals only.
    OwnProbe,
}

/// Why a report is due.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
enum Due {
    #[default]
    No,
    CanWait,
    Urgent,
}

/// The consecutive failures of a client.
#[derive(Clone, Copy, Default)]
struct Run {
    failures: u32,
    unpicked: u64,
    began: f64,
}

/// What a client has not reported.
#[derive(Default)]
struct Outcomes {
    /// Of earlier generations, and rejections.
    old: Summary,
    current: Summary,
    /// The calls of `current` that have ended, and the slow ones.
    ended: Summary,
    picked: Summary,
    probes: Vec<(u64, PermitId, Summary)>,
}

pub(super) struct Client {
    index: usize,
    name: CircuitName,
    pub(super) session: u128,
    sequence: u64,
    pace: Pace,

    generation: u64,
    admit: v1::Admit,
    share: f64,
    /// Infinite without `slow_call_duration`.
    slow: f64,
    hold_after: u32,
    open_period: f64,
    report: v1::Reporting,
    /// Whether its view has a suspension, which shortens the interval of its reports.
    pub(super) has_suspension: bool,

    outcomes: Outcomes,
    run: Run,
    reports_next_success: bool,
    due: Due,
    is_in_flight: bool,
    regular_at: f64,
    /// The calls that wait for the answer to the run, and whether the run is in flight.
    hold: Option<(Vec<Request>, bool)>,
    /// When the next probe of a suspension is due. Infinite while one runs.
    suspended_until: Option<f64>,
    last_suspension: u64,
    /// Infinite while a request for a permit runs.
    ask_at: f64,
}

impl Client {
    pub(super) fn new(
        index: usize,
        name: &CircuitName,
        pace: Pace,
        view: &v1::CircuitView,
        clock: &mut Clock<Fleet>,
    ) -> Self {
        let mut client = Self {
            index,
            name: name.clone(),
            session: clock.dice.random::<u128>() | 1,
            sequence: 1,
            pace,
            generation: 0,
            admit: v1::Admit::Missing,
            share: 1.0,
            slow: f64::INFINITY,
            hold_after: 0,
            open_period: 0.0,
            report: v1::Reporting::default(),
            has_suspension: false,
            outcomes: Outcomes::default(),
            run: Run::default(),
            reports_next_success: false,
            due: Due::No,
            is_in_flight: false,
            regular_at: 0.0,
            hold: None,
            suspended_until: None,
            last_suspension: 0,
            ask_at: 0.0,
        };
        client.on_view(view, clock);
        client.schedule_regular(0.0, clock);
        client
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// The share of picked successes, and the factor for failures.
    pub(super) fn picks(&self) -> (f64, f64) {
        (self.report.share.unwrap_or(1.0), self.report.failure_factor)
    }

    pub(super) fn ask(&mut self, request: Request, clock: &mut Clock<Fleet>) {
        match (self.suspended_until, &mut self.hold, self.admit) {
            (Some(until), ..) if clock.now >= until => {
                self.suspended_until = Some(f64::INFINITY);
                clock.admit(request, Ticket::OwnProbe);
            }
            (None, Some((waiting, _)), _) => waiting.push(request),
            (None, None, v1::Admit::All) if self.share == 1.0 || clock.dice.random_bool(self.share) => {
                if clock.admit(request, Ticket::Ordinary(self.generation, clock.now)) > self.slow {
                    clock.after(self.slow, Event::Slow(self.index, self.generation));
                }
            }
            (None, None, v1::Admit::Ask) if clock.now >= self.ask_at => {
                self.ask_at = f64::INFINITY;
                let delay = latency(clock);
                clock.after(delay, Event::Acquire(request));
            }
            _ => self.outcomes.old.rejected += 1,
        }
    }

    pub(super) fn on_acquired(
        &mut self,
        request: Request,
        admission: Option<Admission>,
        clock: &mut Clock<Fleet>,
    ) {
        self.ask_at = clock.now;
        match admission.filter(|admission| admission.admitted) {
            Some(Admission {
                generation, permit, ..
            }) => {
                let ticket = permit.map_or(Ticket::Ordinary(generation, clock.now), |(id, _)| {
                    Ticket::Probe(generation, id)
                });
                clock.admit(request, ticket);
            }
            None => {
                self.ask_at += self.pace.permit_pause;
                self.outcomes.old.rejected += 1;
            }
        }
    }

    pub(super) fn end(&mut self, ticket: Ticket, is_success: bool, clock: &mut Clock<Fleet>) {
        let outcome = Summary::of(if is_success {
            Outcome::Success
        } else {
            Outcome::Failure
        });
        match ticket {
            Ticket::Ordinary(generation, began) if generation == self.generation => {
                if clock.now - began <= self.slow {
                    self.outcomes.current = self.outcomes.current.then(&outcome);
                }
                self.count(&outcome, clock);
            }
            // It was counted when it became slow.
            Ticket::Ordinary(_, began) if clock.now - began > self.slow => {}
            Ticket::Probe(generation, permit) => {
                self.outcomes.probes.push((generation, permit, outcome));
                self.hurry(Due::Urgent, clock);
            }
            Ticket::OwnProbe if self.suspended_until == Some(f64::INFINITY) => {
                self.suspended_until = (!is_success).then_some(clock.now + self.open_period);
                self.run = Run::default();
                self.outcomes.old = self.outcomes.old.then(&outcome);
            }
            Ticket::Ordinary(..) | Ticket::OwnProbe => self.outcomes.old = self.outcomes.old.then(&outcome),
        }
    }

    pub(super) fn on_slow(&mut self, generation: u64) {
        let Outcomes { old, current, .. } = &mut self.outcomes;
        let summary = if generation == self.generation {
            current
        } else {
            old
        };
        summary.slow += 1;
    }

    /// Counts the end of a call of the current generation.
    fn count(&mut self, outcome: &Summary, clock: &mut Clock<Fleet>) {
        let has_failed = outcome.failures > 0;
        let (share, factor) = self.picks();
        let is_picked = clock.dice.random::<f64>() < share * if has_failed { factor } else { 1.0 };
        self.outcomes.ended = self.outcomes.ended.then(outcome);
        if is_picked {
            self.outcomes.picked = self.outcomes.picked.then(outcome);
        }
        let mut due = match (has_failed, self.report.share) {
            (true, _) if self.report.failures => Due::Urgent,
            (false, _) if self.reports_next_success => Due::Urgent,
            (_, Some(_)) if is_picked => Due::CanWait,
            _ => Due::No,
        };
        self.reports_next_success = has_failed && self.report.failures;
        self.run = match self.run {
            _ if !has_failed => Run::default(),
            Run {
                failures,
                unpicked,
                began,
            } => Run {
                failures: failures + 1,
                unpicked: unpicked + u64::from(!is_picked),
                began: if failures == 0 { clock.now } else { began },
            },
        };
        if (1..=self.run.failures).contains(&self.hold_after)
            && self.hold.is_none()
            && self.suspended_until.is_none()
        {
            if (clock.now - self.run.began) * 1000.0 <= f64::from(self.hold_after * self.report.burst_ms) {
                self.outcomes.picked = self
                    .outcomes
                    .picked
                    .then(&Summary::of_failures(self.run.unpicked));
            }
            (self.hold, due) = (Some((Vec::new(), false)), Due::Urgent);
        }
        self.hurry(due, clock);
    }

    pub(super) fn on_regular(&mut self, clock: &mut Clock<Fleet>) {
        if clock.now >= self.regular_at {
            self.schedule_regular(0.75, clock);
            self.hurry(Due::CanWait, clock);
        }
    }

    /// `least`: the shortest part of the interval until the report.
    fn schedule_regular(&mut self, least: f64, clock: &mut Clock<Fleet>) {
        let delay = self.interval() * clock.dice.random_range(least..1.0);
        self.regular_at = clock.now + delay;
        clock.after(delay + 1e-6, Event::Regular(self.index));
    }

    fn interval(&self) -> f64 {
        match self.report.every_ms {
            0 => self.pace.report,
            ms => self.pace.report.min(f64::from(ms) / 1000.0),
        }
    }

    /// Sends all outcomes now, or after the batch in flight.
    fn hurry(&mut self, due: Due, clock: &mut Clock<Fleet>) {
        if due > self.due {
            self.due = due;
        }
        if self.is_in_flight || self.due == Due::No {
            return;
        }
        let can_wait = std::mem::take(&mut self.due) == Due::CanWait;
        let Outcomes {
            old,
            current,
            ended,
            picked,
            probes,
        } = std::mem::take(&mut self.outcomes);
        let item = |generation, permit, summary, consecutive| ReportItem {
            name: self.name.clone(),
            generation: Some(generation),
            permit,
            summary,
            reason: None,
            metadata: Metadata::new(),
            details: ReportDetails {
                consecutive,
                ..ReportDetails::default()
            }
            .boxed(),
        };
        let mut newest = item(self.generation, None, current, self.report.share.map(|_| picked));
        if ended != current {
            newest.details.get_or_insert_default().results = Some(Box::new(CallResults {
                summary: ended,
                ..CallResults::default()
            }));
        }
        let mut items = vec![item(0, None, old, None), newest];
        items.extend(
            probes
                .into_iter()
                .map(|(generation, id, outcome)| item(generation, Some(id), outcome, None)),
        );
        items.retain(|item| {
            item.summary != Summary::default() || item.picked().is_some_and(|picked| picked.calls() > 0)
        });
        if items.is_empty() {
            return self.end_hold(clock);
        }
        let batch = ReportBatch {
            session: Some(SessionStamp {
                id: self.session,
                sequence: self.sequence,
            }),
            items,
            is_deciding: true,
        };
        (self.sequence, self.is_in_flight) = (self.sequence + 1, true);
        if let Some((_, is_sent)) = &mut self.hold {
            *is_sent = true;
        }
        let delay = latency(clock);
        clock.after(delay, Event::Report(self.index, batch, can_wait));
    }

    /// `view`: that of the answer, if it is new.
    pub(super) fn on_reported(&mut self, view: Option<&v1::CircuitView>, clock: &mut Clock<Fleet>) {
        self.is_in_flight = false;
        if let Some(view) = view {
            self.on_view(view, clock);
        }
        if self.hold.as_ref().is_some_and(|(_, is_sent)| *is_sent) {
            self.end_hold(clock);
        }
        self.hurry(Due::No, clock);
    }

    /// Takes a view for all clients. The stream of a stopped client would have its own interval.
    pub(super) fn on_pushed(&mut self, view: &v1::CircuitView, clock: &mut Clock<Fleet>) {
        let (every_ms, is_suspended) = (self.report.every_ms, self.has_suspension);
        self.on_view(view, clock);
        if is_suspended {
            (self.report.every_ms, self.has_suspension) = (every_ms, true);
        }
    }

    fn on_view(&mut self, view: &v1::CircuitView, clock: &mut Clock<Fleet>) {
        self.report = view.report.unwrap_or_default();
        self.reports_next_success |= self.report.next_success;
        if clock.now + self.interval() < self.regular_at {
            self.schedule_regular(0.0, clock);
        }
        (self.admit, self.hold_after) = (view.admit(), view.hold_after);
        self.share = view.shedding.as_ref().map_or(1.0, |shedding| shedding.share);
        self.slow = Some(view.slow_ms)
            .filter(|ms| *ms > 0)
            .map_or(f64::INFINITY, seconds);
        self.has_suspension = view.suspension.is_some();
        self.open_period = view
            .offline
            .and_then(|rules| rules.open_ms)
            .map_or(f64::MAX, seconds);
        let is_new = std::mem::replace(&mut self.generation, view.generation) != view.generation;
        if is_new {
            let outcomes = &mut self.outcomes;
            outcomes.old = outcomes.old.then(&std::mem::take(&mut outcomes.current));
            outcomes.ended = Summary::default();
            (outcomes.picked, self.suspended_until, self.run) = (Summary::default(), None, Run::default());
            if self.ask_at.is_finite() {
                self.ask_at = clock.now + self.pace.spread * clock.dice.random::<f64>();
            }
        }
        if let Some(suspension) = view
            .suspension
            .as_ref()
            .filter(|new| new.revision != self.last_suspension)
        {
            self.last_suspension = suspension.revision;
            self.suspended_until = Some(clock.now + suspension.remaining_ms.map_or(f64::MAX, seconds));
        }
        if is_new {
            self.end_hold(clock);
        }
    }

    fn end_hold(&mut self, clock: &mut Clock<Fleet>) {
        if let Some((waiting, _)) = self.hold.take() {
            self.run = Run::default();
            waiting.into_iter().for_each(|request| self.ask(request, clock));
        }
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}
