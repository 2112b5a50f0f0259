//! Asks further nodes for views while the client has no stream with a quorum.
//!
//! The watch tries one node at a time, and gives each far more time than a call can wait. So this
//! task sends `Sync` beside it:
//!
//! | when | it asks |
//! | --- | --- |
//! | a call needs a view, and the nodes so far are silent | one more node |
//! | a call needs a view, and a node has no quorum | all nodes |
//! | the client is offline | all nodes |
//!
//! The client moves to the first node that answers with a quorum. Of the other answers, it uses
//! only the modes.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use brama_core::CircuitName;
use brama_core::limits::MAX_REPORT_ITEMS;
use brama_core::mutants::{self, Mutant};
use brama_proto::v1;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::feed::CacheSync;
use crate::admission::Gate;
use crate::base::clock::sleep_until;
use crate::base::random;
use crate::session::cache::view_needs::{Needs, SeekingWatch};
use crate::transport::fleet;

/// A node is silent after a third of the wait of a call, within these limits.
const MIN_SILENCE: Duration = Duration::from_millis(25);
const MAX_SILENCE: Duration = Duration::from_millis(250);
/// A timer that is this late shows that the process has not run. Its connections then get the same
/// time to read what has arrived.
const STALL: Duration = Duration::from_millis(10);
/// The time between two requests to a node for all circuits, and what each circuit adds to it.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_CIRCUIT: Duration = Duration::from_millis(2);
/// It also grows by this many times `spread_ms`: a busy node needs its processors to regain the
/// quorum.
const SPREADS: u32 = 8;
/// The time between an answer and a request for circuits that are new since.
const NEW_CIRCUITS_PAUSE: Duration = Duration::from_millis(10);

/// One response for each 1,000 circuits.
type Answer = Result<Vec<v1::SyncResponse>, Status>;

/// A search for a node. It ends when the client has a stream with a quorum.
struct Search<'a> {
    sync: &'a CacheSync,
    nodes: BTreeMap<usize, AskedNode>,
    /// The requests in flight, at most one for each node.
    requests: FuturesUnordered<BoxFuture<'a, (usize, Answer)>>,
    /// The node that was added last, and when. At first, that of the watch.
    newest: (usize, Instant),
    /// Until when that node is not silent, because of a [`STALL`].
    excused_until: Option<Instant>,
    /// The client moves only once, because each move drops the attempt of the watch.
    has_moved: bool,
}

struct AskedNode {
    state: NodeState,
    /// When it is asked for all circuits.
    due_at: Instant,
    /// Whether its last request was such a one.
    is_for_all: bool,
    /// The circuits that it was asked for, and [`SeekingWatch::additions`] at the last request.
    circuits: HashSet<CircuitName>,
    additions: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeState {
    NotAsked,
    Asked,
    Answered(Instant),
    Failed,
}

/// Never ends.
pub(super) async fn run(sync: &CacheSync) {
    let mut changes = sync.state.view_needs.subscribe();
    let mut search = None;
    loop {
        let needs = *changes.borrow_and_update();
        let step = async {
            match needs
                .watch
                .filter(|watch| watch.is_offline || needs.wait.is_some())
            {
                Some(watch) => {
                    let search = search.get_or_insert_with(|| Search::new(sync, watch.node));
                    search.step(needs, watch).await;
                }
                None => {
                    search = None;
                    std::future::pending().await
                }
            }
        };
        tokio::select! {
            biased;
            // The sender lives as long as `sync`.
            _ = changes.changed() => {}
            () = step => {}
        }
    }
}

impl<'a> Search<'a> {
    fn new(sync: &'a CacheSync, node: usize) -> Self {
        Self {
            sync,
            nodes: BTreeMap::new(),
            requests: FuturesUnordered::new(),
            newest: (node, Instant::now()),
            excused_until: None,
            has_moved: false,
        }
    }

    async fn step(&mut self, needs: Needs, watch: SeekingWatch) {
        if watch.is_offline || needs.lacks_quorum {
            // A whole fleet goes offline at once.
            let spread = self.spread().filter(|_| needs.wait.is_none()).unwrap_or_default();
            for node in 0..self.sync.pool.len() {
                self.add(node, (SPREADS * spread).mul_f64(random::factor(0.0, 1.0)));
            }
        }
        self.send_requests(watch.additions);
        let ask_at = self
            .nodes
            .values()
            .filter_map(|node| node.ask_at(watch.additions))
            .min();
        let silent_at = self.silent_at(needs, watch);
        tokio::select! {
            biased;
            Some((node, answer)) = self.requests.next() => self.on_answer(node, answer, watch),
            () = sleep_until(ask_at) => {}
            () = sleep_until(silent_at) => self.check_silence(needs, watch),
        }
    }

    /// The `spread_ms` of the last stream, if its node was busy.
    fn spread(&self) -> Option<Duration> {
        self.sync
            .pool
            .is_node_busy()
            .then(|| self.sync.pool.extra_time() / 2)
    }

    fn silent_at(&self, needs: Needs, watch: SeekingWatch) -> Option<Instant> {
        if self.has_moved || watch.is_offline || mutants::active(Mutant::SilentNodeAwaited) {
            return None;
        }
        let (node, asked_at) = self.newest;
        let since = self
            .sync
            .pool
            .connected_at(node)
            .map_or(asked_at, |at| at.max(asked_at));
        Some(since + (needs.wait? / 3).clamp(MIN_SILENCE, MAX_SILENCE)).max(self.excused_until)
    }

    fn check_silence(&mut self, needs: Needs, watch: SeekingWatch) {
        let now = Instant::now();
        match self.silent_at(needs, watch) {
            Some(at) if now >= at + STALL && self.excused_until.is_none() => {
                self.excused_until = Some(now + STALL);
            }
            Some(at) if now >= at => self.add_next(watch),
            _ => {}
        }
    }

    /// If no node is left, the timer still runs: a name can turn out to have more addresses.
    fn add_next(&mut self, watch: SeekingWatch) {
        let nodes = self.sync.pool.len();
        let mut others = (1..nodes).map(|step| (watch.node + step) % nodes);
        let next = others.find(|node| !self.nodes.contains_key(node));
        (self.newest, self.excused_until) = ((next.unwrap_or(watch.node), Instant::now()), None);
        if let Some(node) = next {
            self.add(node, Duration::ZERO);
        }
    }

    fn add(&mut self, node: usize, delay: Duration) {
        self.nodes.entry(node).or_insert_with(|| AskedNode {
            state: NodeState::NotAsked,
            due_at: Instant::now() + delay,
            is_for_all: true,
            circuits: HashSet::new(),
            additions: 0,
        });
    }

    fn send_requests(&mut self, additions: u64) {
        let now = Instant::now();
        for (&number, node) in &mut self.nodes {
            if node.ask_at(additions).is_none_or(|at| now < at) {
                continue;
            }
            node.is_for_all = node.due_at <= now;
            if node.is_for_all {
                node.circuits.clear();
            }
            let mut circuits = self.sync.registry.all();
            circuits.retain(|circuit| node.circuits.insert(circuit.name().clone()));
            let wanted = circuits.iter().map(|circuit| v1::WantedCircuit {
                // Also an unchanged view has a revision to compare.
                tag: String::new(),
                ..circuit.read(Gate::wanted)
            });
            (node.state, node.additions) = (NodeState::Asked, additions);
            let answer = ask(self.sync, number, wanted.collect());
            self.requests
                .push(answer.map(move |answer| (number, answer)).boxed());
        }
    }

    fn on_answer(&mut self, node: usize, answer: Answer, watch: SeekingWatch) {
        let CacheSync { pool, registry, .. } = self.sync;
        self.plan_next_request(node, &answer);
        match answer {
            Ok(responses) => {
                for response in responses {
                    registry.on_modes(&response);
                    if !response.has_quorum {
                        self.sync.state.view_needs.on_no_quorum();
                    } else if !watch.is_offline {
                        // First, because a call registers a missing circuit at once.
                        self.move_to(node);
                        registry.on_response(response);
                    }
                }
            }
            // A token that may only observe gets its views from a stream.
            Err(status) if status.code() == Code::PermissionDenied && !watch.is_offline => self.move_to(node),
            Err(status) => {
                tracing::debug!(node = %pool.address(node), error = status.message(), "could not read views");
                if node == self.newest.0 && !self.has_moved {
                    self.add_next(watch);
                }
            }
        }
        let is_done = |node| {
            self.nodes
                .get(&node)
                .is_some_and(|node| node.is_done(watch.additions))
        };
        if !watch.is_offline && (0..pool.len()).all(is_done) {
            registry.change_all(Gate::on_no_quorum);
        }
    }

    fn plan_next_request(&mut self, node: usize, answer: &Answer) {
        let pace = answer.iter().flatten().find_map(|response| response.pace);
        let spread = pace.map(|pace| Duration::from_millis(pace.spread_ms.into()));
        let (spread, now) = (spread.max(self.spread()).unwrap_or_default(), Instant::now());
        let Some(node) = self.nodes.get_mut(&node) else {
            return;
        };
        node.state = answer
            .as_ref()
            .map_or(NodeState::Failed, |_| NodeState::Answered(now));
        if node.is_for_all {
            let interval = INTERVAL + INTERVAL_PER_CIRCUIT * node.circuits.len() as u32 + SPREADS * spread;
            node.due_at = now + interval.mul_f64(random::factor(0.8, 1.2));
        }
    }

    fn move_to(&mut self, node: usize) {
        if !std::mem::replace(&mut self.has_moved, true) {
            self.sync.pool.move_to(node);
            self.sync.state.view_needs.found.notify_one();
        }
    }
}

impl AskedNode {
    /// The time of its next request. `None`: one is in progress.
    fn ask_at(&self, additions: u64) -> Option<Instant> {
        match self.state {
            NodeState::Asked => None,
            NodeState::Answered(at) if self.additions != additions => Some(at + NEW_CIRCUITS_PAUSE),
            _ => Some(self.due_at),
        }
    }

    /// Whether it has failed, or has answered for all circuits.
    fn is_done(&self, additions: u64) -> bool {
        match self.state {
            NodeState::NotAsked | NodeState::Asked => false,
            NodeState::Answered(_) => self.additions == additions,
            NodeState::Failed => true,
        }
    }
}

async fn ask(sync: &CacheSync, node: usize, circuits: Vec<v1::WantedCircuit>) -> Answer {
    let CacheSync { pool, state, .. } = sync;
    let channel = pool
        .channel(node)
        .await
        .map_err(|error| Status::unavailable(&*error))?;
    let (mut client, mut responses) = (fleet::client(channel), Vec::new());
    for circuits in circuits.chunks(MAX_REPORT_ITEMS) {
        let request = v1::SyncRequest {
            client: Some(state.info.clone()),
            cluster_id: state.cluster_id(),
            circuits: circuits.to_vec(),
            with_status: true,
            ..Default::default()
        };
        let timeout = sync.open_timeout() + 2 * pool.extra_time();
        let response = tokio::time::timeout(timeout, client.sync(request)).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no views in time")));
        responses.push(response.inspect_err(|_| pool.drop_connection(node))?.into_inner());
    }
    Ok(responses)
}
