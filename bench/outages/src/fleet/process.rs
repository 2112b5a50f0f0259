//! Runs the [`Gate`] of one Rust client, in place of its tasks and of its connection. The
//! client has its default settings.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_client::admission::{
    self, Due, Gate, Inside, Next, NoAnswer, Outcomes, ReportKind, ReportSchedule, Settings, Source, Stalled,
    Ticket, Verdict, View, Wait,
};
use brama_core::command::{ClientName, PermitId, ReportBatch, SessionStamp};
use brama_core::limits::SESSION_IDLE_MS;
use brama_proto::v1;
use rand::RngExt;

use super::network::{self, Alarm, Body, CIRCUIT, Request as SyncRequest, Response};
use super::{Event, Fleet, Nonsense};
use crate::simulation::{Clock, Ending, RETRY_PAUSE, Request};

/// The interval of heartbeats that a client asks for, in milliseconds.
pub(super) const HEARTBEAT_MS: u32 = 750;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const VIEW_TIMEOUT: Duration = Duration::from_millis(250);

/// A call that has no verdict yet.
struct Waiting {
    request: Request,
    wait: Wait,
    /// When it is polled again, or gives up its request for a permit.
    until: Instant,
}

#[derive(Clone, Copy, PartialEq)]
enum Life {
    Running,
    /// It sends its last batch.
    Closing,
    Ended,
}

pub(super) struct Process {
    index: usize,
    gate: Gate,
    schedule: ReportSchedule,
    life: Life,
    /// Whether it neither states its load nor obeys a limit, like a caller of the plain API.
    pub(super) is_share_only: bool,
    /// Whether it notices the items of a stream. Otherwise a stream is one long call.
    pub(super) sees_items: bool,
    pub(super) nonsense: Option<Nonsense>,
    pub(super) service: Option<String>,
    /// It closes its client at this time, or after its last call. `None`: never.
    closes_at: Option<Instant>,
    alarm: Alarm,

    has_started: bool,
    is_offline: bool,
    /// `None`: it has not started, or the cluster stalls.
    node: Option<usize>,
    /// That of the last message of the stream.
    pace: v1::Pace,
    /// With the sequence of the next batch.
    session: SessionStamp,
    /// The last batch of the session.
    reported_at: Option<Instant>,
    /// The batch in flight.
    report: Option<SyncRequest>,
    /// Set if outcomes need an early report: whether the node may delay it.
    early: Option<bool>,

    running: usize,
    waiting: Vec<Waiting>,
    acquiring: Vec<(PermitId, Waiting)>,
}

impl Process {
    /// `ends_at`: the end of its requests, in seconds.
    pub(super) fn new(index: usize, ends_at: f64, clock: &mut Clock<Fleet>) -> Self {
        let lifetime = Duration::try_from_secs_f64(ends_at + 2.0 * RETRY_PAUSE).ok();
        let settings = Settings {
            view_timeout: VIEW_TIMEOUT,
            ..Settings::default()
        };
        Self {
            index,
            gate: Gate::new(CIRCUIT.clone(), settings, clock.dice.random()),
            schedule: ReportSchedule::new(REPORT_INTERVAL, clock.dice.random()),
            life: Life::Running,
            is_share_only: false,
            sees_items: true,
            nonsense: None,
            service: None,
            closes_at: lifetime.map(|lifetime| network::instant(clock) + lifetime),
            alarm: Alarm::default(),
            has_started: false,
            is_offline: false,
            node: None,
            pace: v1::Pace::default(),
            session: new_session(clock),
            reported_at: None,
            report: None,
            early: None,
            running: 0,
            waiting: Vec::new(),
            acquiring: Vec::new(),
        }
    }

    pub(super) fn session(&self) -> u128 {
        self.session.id
    }

    /// The node that it is connected to.
    pub(super) fn node(&self) -> Option<usize> {
        self.node.filter(|_| self.life != Life::Ended)
    }

    pub(super) fn has_started(&self) -> bool {
        self.has_started
    }

    pub(super) fn lose_node(&mut self) {
        self.node = None;
    }

    /// The process begins while no node answers.
    pub(super) fn start_offline(&mut self, clock: &mut Clock<Fleet>) {
        self.has_started = true;
        self.go_offline(clock);
    }

    /// It decides alone until it has a stream again.
    pub(super) fn go_offline(&mut self, clock: &mut Clock<Fleet>) {
        if self.has_started && self.life != Life::Ended && !std::mem::replace(&mut self.is_offline, true) {
            self.gate.go_offline(network::instant(clock));
            self.advance(clock);
        }
    }

    /// Changes over to a node, and repeats the requests in flight. The clients of a crowded node
    /// open their streams at random times.
    pub(super) fn connect(&mut self, node: usize, clock: &mut Clock<Fleet>) {
        if self.life == Life::Ended {
            return;
        }
        (self.node, self.has_started) = (Some(node), true);
        let spread = (1e6 * f64::from(self.pace.spread_ms) * clock.dice.random_range(0.5..2.0)) as u64;
        let (nanos, process) = (network::arrival(clock) + spread, self.index);
        clock.at_nanos(nanos, Event::Watch { node, process });
        let acquires = self
            .acquiring
            .iter()
            .map(|(permit, _)| self.request(Body::Acquire(*permit), true));
        for request in acquires.chain(self.report.clone()) {
            self.send(request, clock);
        }
        self.advance(clock);
    }

    pub(super) fn ask(&mut self, request: Request, clock: &mut Clock<Fleet>) {
        let now = network::instant(clock);
        let limit = clock.load.time_limit(&request).map(Duration::from_secs_f64);
        self.gate.on_time_limit(limit);
        let inside = match clock.outer_call(&request) {
            Some(outer) if outer.is_probe() => Inside::Probe,
            Some(outer) if !self.is_share_only && self.gate.shares_slot(outer.generation(), 0) => {
                Inside::Call
            }
            _ => Inside::Nothing,
        };
        match self.gate.try_decide(inside, now) {
            Some(verdict) => self.obey(request, verdict, clock),
            None => self.poll(request, Wait::new(limit, now).inside(inside), clock),
        }
        self.advance(clock);
    }

    pub(super) fn item(&mut self, mut call: Ticket, clock: &mut Clock<Fleet>) -> Ticket {
        if self.sees_items {
            call = self.gate.on_item(call, Stalled::default, network::instant(clock));
            self.advance(clock);
        }
        call
    }

    pub(super) fn end(&mut self, call: Ticket, ending: Ending, clock: &mut Clock<Fleet>) {
        let failure = |reason, class: Option<&str>| {
            admission::Ending::Failure(Outcomes::failure(reason, class.map(Into::into), None))
        };
        let ending = match ending {
            Ending::Success => admission::Ending::Success,
            Ending::Ignored => admission::Ending::Ignored,
            Ending::Cancelled => admission::Ending::Dropped,
            Ending::Invalid => failure("not found", Some("404")),
            Ending::Raised(status) => admission::Ending::Failure(Outcomes::of_status(status)),
            Ending::Deferred => {
                let pause = Some(Duration::from_secs(1));
                admission::Ending::Failure(Outcomes::failure("unavailable", Some("503".into()), pause))
            }
            Ending::Chance | Ending::Refused => failure("refused", None),
            Ending::TimedOut => failure("timed out", clock.load.has_classes().then_some("timeout")),
            Ending::Throttled => failure("too many requests", Some("429")),
        };
        self.running -= 1;
        self.gate
            .end(call, ending, Stalled::default, network::instant(clock));
        self.advance(clock);
    }

    pub(super) fn on_message(&mut self, message: v1::SyncResponse, clock: &mut Clock<Fleet>) {
        self.pace = message.pace.unwrap_or_default();
        self.gate.set_max_share(self.pace.max_share);
        for view in message.views {
            let asks = view.admit() == v1::Admit::Ask;
            self.on_view(view, Source::Stream, clock);
            if asks {
                let spread = Duration::from_millis(self.pace.spread_ms.into());
                self.gate.spread_permit_requests(spread, network::instant(clock));
            }
        }
        if std::mem::take(&mut self.is_offline) {
            self.gate.go_online(network::instant(clock));
        }
        self.advance(clock);
    }

    pub(super) fn on_response(&mut self, response: Response, clock: &mut Clock<Fleet>) {
        if self.node != Some(response.node) {
            return;
        }
        self.gate.set_max_share(response.pace.max_share);
        if let Some(view) = response.view {
            self.on_view(view, Source::Sync, clock);
        }
        if let Some((permit, admission, pause)) = response.permit {
            // The call may have given up.
            if let Some(index) = self.acquiring.iter().position(|(asked, _)| *asked == permit) {
                let (
                    _,
                    Waiting {
                        request, mut wait, ..
                    },
                ) = self.acquiring.remove(index);
                let next = self
                    .gate
                    .on_permit(admission, pause, &mut wait, network::instant(clock));
                self.follow(request, wait, next, clock);
            }
        } else {
            self.report = None;
            self.gate.on_batch_done();
        }
        self.advance(clock);
    }

    pub(super) fn on_wake(&mut self, clock: &mut Clock<Fleet>) {
        let now = network::instant(clock);
        if self.gate.deadline().is_some_and(|at| at <= now) {
            self.gate.on_deadline(|_| Duration::ZERO, now);
        }
        for (permit, waiting) in self.acquiring.extract_if(.., |(_, waiting)| waiting.until <= now) {
            self.gate.on_no_answer(permit, NoAnswer::MayBeApplied, now);
            self.gate.give_up(now);
            clock.reject(waiting.request);
        }
        let due: Vec<_> = self
            .waiting
            .extract_if(.., |waiting| waiting.until <= now)
            .collect();
        for waiting in due {
            self.poll(waiting.request, waiting.wait, clock);
        }
        self.advance(clock);
    }

    fn on_view(&mut self, mut view: v1::CircuitView, source: Source, clock: &Clock<Fleet>) {
        if self.is_share_only {
            view.limit = None;
            view.report.iter_mut().for_each(|report| report.load = false);
        }
        let view = View::received(view, network::cluster_time(clock)).expect("a node sends valid views");
        self.gate
            .on_view(view, source, [self.session.id, 0], network::instant(clock));
    }

    fn poll(&mut self, request: Request, mut wait: Wait, clock: &mut Clock<Fleet>) {
        let next = self.gate.poll(&mut wait, false, network::instant(clock));
        self.follow(request, wait, next, clock);
    }

    fn follow(&mut self, request: Request, wait: Wait, next: Next, clock: &mut Clock<Fleet>) {
        let waiting = |until| Waiting { request, wait, until };
        match next {
            Next::Decided(verdict) => self.obey(request, verdict, clock),
            Next::Wait(until) => self.waiting.push(waiting(until)),
            Next::Acquire { permit, deadline, .. } => {
                self.acquiring.push((permit, waiting(deadline)));
                self.send(self.request(Body::Acquire(permit), true), clock);
            }
            Next::Register { .. } => unreachable!("the circuit stays registered"),
        }
    }

    fn obey(&mut self, request: Request, verdict: Verdict, clock: &mut Clock<Fleet>) {
        match verdict {
            Ok(call) => {
                self.running += 1;
                clock.admit(request, call);
            }
            Err(rejection) => {
                clock
                    .load
                    .advise(rejection.retry_after.unwrap_or_default().as_secs_f64());
                clock.reject(request);
            }
        }
    }

    /// Does what follows from any input, and sets the alarm for the next deadline.
    fn advance(&mut self, clock: &mut Clock<Fleet>) {
        if self.life == Life::Ended {
            return;
        }
        loop {
            let effects = self.gate.take_effects();
            if let Some(urgency) = effects.report {
                self.early = Some(self.early.unwrap_or(true) && urgency.can_wait(self.report_pace()));
            }
            if !effects.wakes || self.waiting.is_empty() {
                break;
            }
            for waiting in std::mem::take(&mut self.waiting) {
                self.poll(waiting.request, waiting.wait, clock);
            }
        }
        let now = network::instant(clock);
        let reports_at = self.send_reports(now, clock);
        let acquiring = self.acquiring.iter().map(|(_, waiting)| waiting);
        let waits = self.waiting.iter().chain(acquiring).map(|waiting| waiting.until);
        let others = [
            reports_at,
            self.gate.deadline(),
            self.closes_at.filter(|at| *at > now),
        ];
        if let Some(at) = waits.chain(others.into_iter().flatten()).min() {
            self.alarm.set(network::nanos(at), Event::Wake(self.index), clock);
        }
    }

    /// Sends the next batch if it is due. Returns when that will be. `None`: a batch is in flight,
    /// or the process has ended.
    fn send_reports(&mut self, now: Instant, clock: &mut Clock<Fleet>) -> Option<Instant> {
        let is_idle = self.running == 0 && self.waiting.is_empty() && self.acquiring.is_empty();
        while self.report.is_none() {
            if self.life == Life::Closing {
                self.life = Life::Ended;
                let (node, process) = (self.node?, self.index);
                network::send(Event::Leave { node, process }, clock);
                break;
            } else if is_idle && self.closes_at.is_some_and(|at| at <= now) {
                (self.life, self.early) = (Life::Closing, Some(false));
                self.send_batch(ReportKind::Regular, now, clock);
                continue;
            }
            let short = self.gate.report_interval();
            let (due, at) = self
                .schedule
                .next(self.report_pace(), short, self.early.is_some(), now);
            if at > now {
                return Some(at);
            }
            self.schedule.begin(due, short, now);
            let kind = if due == Due::Early {
                ReportKind::Early
            } else {
                ReportKind::Regular
            };
            self.send_batch(kind, now, clock);
        }
        None
    }

    fn send_batch(&mut self, kind: ReportKind, now: Instant, clock: &mut Clock<Fleet>) {
        let (can_wait, mut items) = (self.early.take().unwrap_or(true), Vec::new());
        let take = |mut item| {
            self.nonsense.inspect(|nonsense| nonsense.spoil(&mut item));
            items.push(item);
            true
        };
        self.gate.take_items(kind, take, now);
        if items.is_empty() {
            return;
        }
        // A real client begins a new session when the node says that its last one has expired.
        let is_expired = |at: Instant| now > at + Duration::from_millis(SESSION_IDLE_MS - 1000);
        if self.reported_at.replace(now).is_some_and(is_expired) {
            self.session = new_session(clock);
        }
        let needs_views = admission::needs_views(can_wait, items.iter());
        let batch = ReportBatch {
            session: Some(self.session),
            items,
            is_deciding: true,
            client: self.service.as_deref().map(|service| {
                Arc::new(ClientName {
                    service: service.into(),
                    ..ClientName::default()
                })
            }),
        };
        self.session.sequence += 1;
        let request = self.request(Body::Report { batch, can_wait }, needs_views);
        self.report = Some(request.clone());
        self.send(request, clock);
    }

    fn request(&self, body: Body, needs_view: bool) -> SyncRequest {
        SyncRequest {
            process: self.index,
            session: self.session.id,
            body,
            wanted: needs_view.then(|| self.gate.wanted()),
        }
    }

    fn send(&self, request: SyncRequest, clock: &mut Clock<Fleet>) {
        if let Some(node) = self.node {
            network::send(Event::Request(node, request.into()), clock);
        }
    }

    fn report_pace(&self) -> Duration {
        Duration::from_millis(self.pace.report_ms.into())
    }
}

fn new_session(clock: &mut Clock<Fleet>) -> SessionStamp {
    let id = clock.dice.random::<u128>() | 1;
    SessionStamp { id, sequence: 1 }
}
