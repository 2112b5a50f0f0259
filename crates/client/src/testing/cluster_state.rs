//! The state of the fake cluster, and its clock.

use std::collections::HashMap;
use std::time::Duration;

use brama_core::command::reply::Reply;
use brama_core::command::{Batch, Bootstrap, ClusterId, Command};
use brama_core::event::event_log::KeptEvent;
use brama_core::event::{Event, EventKind};
use brama_core::limits::MAX_FIRE;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Machine, Refusal};
use brama_proto::{convert, v1, view};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::admission::status_views::remove_holds;

/// The only term, because there are no elections.
const TERM: u64 = 1;
/// The time at the start. It is not 0, so that a missing time cannot go unnoticed.
const START: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);
/// The cluster keeps no more events.
const MAX_NEW_EVENTS: usize = 100_000;

/// The real state machine, without a log and without other nodes.
#[derive(Debug)]
pub(super) struct ClusterState {
    state: Mutex<State>,
    revision: watch::Sender<u64>,
    /// Whether clients get responses.
    reachable: watch::Sender<bool>,
}

#[derive(Debug)]
struct State {
    machine: Machine,
    now: ClusterTime,
    /// The revision of the last event of each circuit. `None`: events that concern all circuits.
    last_events: HashMap<Option<CircuitName>, u64>,
    /// The last `reporter_suspect` event of each circuit.
    suspicions: HashMap<CircuitName, Event>,
}

impl ClusterState {
    pub(super) fn new() -> Self {
        let state = State::new();
        Self {
            revision: watch::Sender::new(state.machine.revision()),
            state: Mutex::new(state),
            reachable: watch::Sender::new(true),
        }
    }

    /// Replaces the cluster by a new one without circuits and events.
    pub(super) fn replace(&self) {
        let mut state = self.state.lock();
        *state = State::new();
        self.revision.send_replace(state.machine.revision());
    }

    pub(super) fn id(&self) -> ClusterId {
        self.read(|machine| machine.cluster_id().unwrap_or_default())
    }

    /// Applies a command at the current time, and all steps of a bulk command. Returns the reply,
    /// and the newest revision.
    pub(super) fn apply(&self, command: Command) -> Result<(Reply, u64), Refusal> {
        let mut state = self.state.lock();
        let mut reply = state.apply(command)?;
        if let Reply::Bulk(status) = &mut reply {
            let now = state.now;
            state.run_until(now);
            *status = state.machine.bulk_status(status.id).unwrap_or(*status);
        }
        let revision = state.machine.revision();
        drop(state);
        self.revision.send_replace(revision);
        Ok((reply, revision))
    }

    /// Advances the clock, and applies each timer at its time.
    pub(super) fn advance(&self, by: Duration) {
        let mut state = self.state.lock();
        let micros = u64::try_from(by.as_micros()).unwrap_or(u64::MAX);
        let until = ClusterTime::from_micros(state.now.as_micros().saturating_add(micros));
        state.run_until(until);
        let revision = state.machine.revision();
        drop(state);
        self.revision.send_replace(revision);
    }

    pub(super) fn now(&self) -> ClusterTime {
        self.state.lock().now
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.state.lock().machine)
    }

    pub(super) fn revision(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    pub(super) fn reachable(&self) -> watch::Receiver<bool> {
        self.reachable.subscribe()
    }

    pub(super) fn set_reachable(&self, is_reachable: bool) {
        self.reachable.send_replace(is_reachable);
    }

    /// A response with the views that the client lacks. Updates `circuits` to what it has then.
    pub(super) fn views(&self, circuits: &mut [v1::WantedCircuit], with_status: bool) -> v1::SyncResponse {
        let state = self.state.lock();
        let views = circuits.iter_mut().filter_map(|wanted| {
            let mut view = state.view(wanted)?;
            wanted.tag.clone_from(&view.tag);
            if view.status.is_some() {
                wanted.seen = view.revision;
            }
            view.status.take_if(|_| !with_status);
            Some(view)
        });
        v1::SyncResponse {
            header: Some(v1::ResponseHeader {
                cluster_id: state.machine.cluster_id().unwrap_or_default().to_string(),
                revision: state.machine.revision(),
                cluster_time: Some(convert::timestamp(state.now)),
                ..Default::default()
            }),
            has_quorum: true,
            views: views.collect(),
            ..Default::default()
        }
    }

    pub(super) fn events_after(&self, revision: u64) -> Vec<KeptEvent> {
        self.read(|machine| machine.events_after(revision, 256).unwrap_or_default())
    }
}

impl State {
    fn new() -> Self {
        let mut state = Self {
            machine: Machine::new(),
            now: START,
            last_events: HashMap::new(),
            suspicions: HashMap::new(),
        };
        let bootstrap = Command::Bootstrap(Box::new(Bootstrap {
            cluster_id: ClusterId(crate::base::random::random()),
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        }));
        // A new machine accepts it.
        let _ = state.apply(bootstrap);
        state
    }

    fn apply(&mut self, command: Command) -> Result<Reply, Refusal> {
        let batch = Batch {
            time: self.now,
            commands: vec![command],
            random: 0,
        };
        let before = self.machine.revision();
        let reply = self.machine.apply(TERM, &batch).pop();
        for event in self
            .machine
            .events_after(before, MAX_NEW_EVENTS)
            .unwrap_or_default()
        {
            self.last_events.insert(event.name.clone(), event.revision);
            if let (Some(name), EventKind::ReporterSuspect) = (&event.name, event.kind) {
                self.suspicions.insert(name.clone(), Event::clone(&event));
            }
        }
        reply.unwrap_or(Ok(Reply::Done))
    }

    /// `None`: the client has the view, or the name is invalid.
    fn view(&self, wanted: &v1::WantedCircuit) -> Option<v1::CircuitView> {
        let name = convert::circuit_name(wanted.name.as_ref()).ok()?;
        // The clock jumps, so countdowns are sent again. So is the status after each event: a test
        // that cuts the cluster off expects the offline breaker to begin with the exact counts.
        let [own, of_all] =
            [Some(name.clone()), None].map(|name| self.last_events.get(&name).map_or(0, |at| *at));
        let cluster = self.machine.cluster_id().unwrap_or_default();
        let tag = format!(
            "{:x}-{:x}-{:x}",
            cluster.0 as u32,
            self.now.as_micros(),
            own.max(of_all)
        );
        if tag == wanted.tag {
            return None;
        }
        let mut view = view::of_machine(&self.machine, &name, self.now, None);
        remove_holds(&mut view);
        if let Some(event) = self.suspicions.get(&name) {
            view.suspension = view::suspension(event, &view, self.now);
        }
        let unregistered_at = self
            .machine
            .unregistered_at(&name)
            .filter(|_| view.status.is_none());
        view.unregistered = wanted.seen > 0 && unregistered_at.is_some_and(|at| at > wanted.seen);
        Some(v1::CircuitView { tag, ..view })
    }

    fn run_until(&mut self, until: ClusterTime) {
        while let Some(at) = self.machine.next_due().filter(|at| *at <= until) {
            self.now = self.now.max(at);
            let due = self.machine.due(self.now, MAX_FIRE);
            if due.is_empty() {
                break;
            }
            let _ = self.apply(Command::Fire { term: TERM, due });
        }
        self.now = until;
        let batch = Batch {
            time: until,
            commands: Vec::new(),
            random: 0,
        };
        self.machine.apply(TERM, &batch);
    }
}
