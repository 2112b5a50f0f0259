//! Runs the [`FleetLogic`] of one node, in place of its tasks and of its gRPC service.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use brama_core::Command;
use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::command::reply::{Admission, Reply};
use brama_proto::v1;
use brama_sync::{
    BatchOptions, FAST_TICK, FleetLogic, Group, LocalState, Queued, Stream, StreamOptions, TICK, Wanted,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::log::{Log, State};
use super::network::{self, Alarm, Body, CIRCUIT, Request, Response};
use super::process::HEARTBEAT_MS;
use super::{Event, Fleet};
use crate::simulation::Clock;

/// About the size of a request with one item.
const REPORT_BYTES: usize = 200;
/// As in `brama_node::tasks::controller`: the leader may never make the decision that a follower
/// expects.
const MAX_ANSWER_DELAY: Duration = Duration::from_millis(200);

/// What the logic can wake.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    ReportQueue,
    /// The stream of this process.
    Stream(usize),
}

/// The tasks that are woken. They are ordered, because the logic wakes them in the order of a hash
/// table, and a seed must repeat a run.
type Woken = Arc<Mutex<BTreeSet<Task>>>;

struct TaskWaker(Task, Woken);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().insert(self.0);
    }
}

/// Who waits for a response.
struct Caller {
    process: usize,
    session: u128,
    wanted: Option<v1::WantedCircuit>,
    permit: Option<PermitId>,
    /// Whether the response waits for the decisions that the report causes.
    settles: bool,
}

struct Watcher {
    stream: Stream,
    heartbeat: Alarm,
    /// The pace of the last message, and when that arrives, in nanoseconds.
    pace: Option<v1::Pace>,
    arrives_at: u64,
}

pub(super) struct Server {
    node: usize,
    logic: FleetLogic<State>,
    state: State,
    woken: Woken,
    watchers: BTreeMap<usize, Watcher>,
    /// The sessions of the processes that have reported to this node.
    sessions: BTreeMap<usize, u128>,
    delayed: Option<Group<Caller>>,
    release: Alarm,
    has_fast_tick: bool,
    /// The callers whose reports are applied, and who may wait for a decision until this time.
    settling: Vec<(Caller, Instant)>,
    /// The requests for permits that go into the log next.
    acquires: Vec<(Caller, Command)>,
    /// The callers of each proposed entry. Those of reports have their [`Queued::due_at`].
    proposed: VecDeque<Vec<(Caller, Option<Instant>)>>,
}

impl Server {
    pub(super) fn new(node: usize, state: State, clock: &mut Clock<Fleet>) -> Self {
        let woken = Woken::default();
        let logic = FleetLogic::new(
            state.clone(),
            u64::MAX,
            waker(Task::ReportQueue, &woken),
            now(clock),
        );
        logic.on_quorum(now(clock));
        let first_tick = network::after_about(TICK.as_secs_f64(), clock);
        clock.at_nanos(first_tick, Event::Tick(node));
        Self {
            node,
            logic,
            state,
            woken,
            watchers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            delayed: None,
            release: Alarm::default(),
            has_fast_tick: false,
            settling: Vec::new(),
            acquires: Vec::new(),
            proposed: VecDeque::new(),
        }
    }

    pub(super) fn watch(&mut self, process: usize, clock: &Clock<Fleet>) {
        let options = StreamOptions {
            heartbeat_ms: HEARTBEAT_MS,
            with_status: true,
            refused: Vec::new(),
        };
        let sessions = self.sessions.get(&process).into_iter().copied().collect();
        let wanted = vec![Wanted::new(CIRCUIT.clone(), "", 0)];
        let wake = waker(Task::Stream(process), &self.woken);
        wake.wake_by_ref();
        let opened = self
            .logic
            .open_stream(&instance(process), sessions, wanted, options, wake, now(clock));
        let watcher = Watcher {
            stream: opened.expect("the memory has no limit").0,
            heartbeat: Alarm::default(),
            pace: None,
            arrives_at: 0,
        };
        self.watchers.insert(process, watcher);
    }

    pub(super) fn leave(&mut self, process: usize) {
        if let Some(watcher) = self.watchers.remove(&process) {
            self.logic.close_stream(&watcher.stream);
        }
    }

    pub(super) fn tick(&self, has_quorum: bool, clock: &mut Clock<Fleet>) {
        self.logic.tick(has_quorum, now(clock));
        clock.after(TICK.as_secs_f64(), Event::Tick(self.node));
    }

    pub(super) fn fast_tick(&mut self) {
        self.has_fast_tick = false;
        self.logic.fast_tick();
    }

    pub(super) fn on_request(&mut self, request: Request, clock: &mut Clock<Fleet>) {
        let (Request { process, session, .. }, now) = (&request, now(clock));
        let mut caller = Caller {
            process: *process,
            session: *session,
            wanted: request.wanted,
            permit: None,
            settles: false,
        };
        match request.body {
            Body::Report { mut batch, can_wait } => {
                for details in batch.items.iter_mut().filter_map(|item| item.details.as_mut()) {
                    details.judge_facts();
                }
                caller.settles = !can_wait && batch.items.iter().any(|item| item.has_failures());
                let options = BatchOptions {
                    can_wait,
                    bytes: REPORT_BYTES,
                    token: None,
                    deadline: now,
                };
                self.sessions.insert(caller.process, caller.session);
                let report = self
                    .logic
                    .on_batch(&instance(caller.process), batch, options, now);
                let group = self.delayed.get_or_insert_with(|| Group::new(report.delay, now));
                group.add(
                    Queued {
                        report,
                        caller,
                        due_at: now,
                    },
                    now,
                );
            }
            Body::Acquire(permit) => {
                caller.permit = Some(permit);
                let (name, session) = (CIRCUIT.clone(), Some(caller.session));
                match self.admission_without_log(permit, caller.session) {
                    Some(admission) => self.respond(caller, Some(admission), clock),
                    None => self.acquires.push((
                        caller,
                        Command::Acquire {
                            name,
                            permit,
                            session,
                        },
                    )),
                }
            }
        }
    }

    /// Only a half-open circuit needs the log.
    fn admission_without_log(&self, permit: PermitId, session: u128) -> Option<Admission> {
        let availability = self
            .state
            .read(|machine| machine.available(&CIRCUIT, self.state.now()))?;
        if availability.state != StateName::HalfOpen {
            return Some(availability.into());
        }
        Some(self.logic.refusal(&CIRCUIT, Some(permit), Some(session))?.0)
    }

    pub(super) fn on_applied(&self, clock: &Clock<Fleet>) {
        self.logic.on_applied(now(clock));
    }

    /// The oldest entry of this node is applied.
    pub(super) fn on_answers(&mut self, replies: Vec<Reply>, clock: &mut Clock<Fleet>) {
        let callers = self.proposed.pop_front().unwrap_or_default();
        for ((caller, due_at), reply) in callers.into_iter().zip(replies) {
            due_at.inspect(|due_at| self.logic.on_answer(now(clock) - *due_at));
            let admission = match reply {
                Reply::Admission(admission) => Some(admission),
                _ => None,
            };
            if caller.settles {
                self.settling.push((caller, now(clock) + MAX_ANSWER_DELAY));
                clock.after(MAX_ANSWER_DELAY.as_secs_f64(), Event::Release(self.node));
            } else {
                self.respond(caller, admission, clock);
            }
        }
    }

    fn respond(&self, caller: Caller, admission: Option<Admission>, clock: &mut Clock<Fleet>) {
        let view = caller.wanted.and_then(|wanted| {
            let mut wanted = Wanted::new(CIRCUIT.clone(), &wanted.tag, wanted.seen);
            self.logic.view(&mut wanted, &[caller.session], true, now(clock))
        });
        let pause = Duration::from_millis(self.logic.permit_pause_ms().into());
        let response = Response {
            node: self.node,
            pace: self.logic.pace(now(clock)),
            view,
            permit: (caller.permit.zip(admission)).map(|(permit, admission)| (permit, admission, pause)),
        };
        network::send(Event::Response(caller.process, response.into()), clock);
    }

    /// Sends the messages that the stream of a process has now.
    pub(super) fn on_heartbeat(&mut self, process: usize, clock: &mut Clock<Fleet>) {
        let (node, now) = (self.node, now(clock));
        let Some(watcher) = self.watchers.get_mut(&process) else {
            return;
        };
        loop {
            match self.logic.next_message(&mut watcher.stream, &mut clock.dice, now) {
                // Such a heartbeat changes nothing in a client.
                Ok(message) if message.views.is_empty() && message.pace == watcher.pace => {}
                Ok(message) => {
                    watcher.pace = message.pace;
                    watcher.arrives_at = watcher.arrives_at.max(network::arrival(clock));
                    clock.at_nanos(watcher.arrives_at, Event::Message(process, message.into()));
                }
                Err(at) if at <= now => {}
                Err(at) => {
                    let nanos = network::nanos(at.into_std());
                    return watcher
                        .heartbeat
                        .set(nanos, Event::Heartbeat { node, process }, clock);
                }
            }
        }
    }

    /// Does what follows from any event: runs the woken tasks, and proposes what is due.
    pub(super) fn finish(&mut self, log: &mut Log, clock: &mut Clock<Fleet>) {
        for (caller, until) in std::mem::take(&mut self.settling) {
            if now(clock) < until
                && log
                    .decisions(self.node)
                    .iter()
                    .any(|explained| explained.decision.stops(caller.session))
            {
                self.settling.push((caller, until));
            } else {
                self.respond(caller, None, clock);
            }
        }
        let woken = std::mem::take(&mut *self.woken.lock());
        for task in woken {
            match task {
                Task::ReportQueue => self.delayed.iter_mut().for_each(Group::flush_early),
                Task::Stream(process) => self.on_heartbeat(process, clock),
            }
        }
        let now = now(clock);
        if let Some(group) = self.delayed.take_if(|group| group.proposes_at <= now) {
            let split = |queued: Queued<Caller>| {
                (
                    (queued.caller, Some(queued.due_at)),
                    Command::Report(queued.report.batch),
                )
            };
            let (callers, commands) = group.into_reports(now).into_iter().map(split).unzip();
            self.proposed.push_back(callers);
            log.propose(Some(self.node), commands, clock);
        } else if let Some(group) = &self.delayed {
            let nanos = network::nanos(group.proposes_at.into_std());
            self.release.set(nanos, Event::Release(self.node), clock);
        }
        while let Some((caller, command)) = self.acquires.pop() {
            self.proposed.push_back(vec![(caller, None)]);
            log.propose(Some(self.node), vec![command], clock);
        }
        if !self.has_fast_tick && self.logic.needs_fast_tick() {
            self.has_fast_tick = true;
            clock.after(FAST_TICK.as_secs_f64(), Event::FastTick(self.node));
        }
    }
}

fn waker(task: Task, woken: &Woken) -> Waker {
    Arc::new(TaskWaker(task, woken.clone())).into()
}

fn now(clock: &Clock<Fleet>) -> Instant {
    network::instant(clock).into()
}

/// The `instance` that the client of a process states.
fn instance(process: usize) -> String {
    process.to_string()
}
