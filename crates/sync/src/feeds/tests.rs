//! Tests which views a node sends to its clients, and how it counts their reports.
//!
//! Each test has one circuit in a real state machine ([`Node`]), and calls [`Feeds`] as a node
//! would, with a supplied time.
//!
//! The tests check three things:
//!
//! - **A new limit of an adaptive circuit reaches the streams**, although it has no event.
//! - **A sample stands for the right number of calls.** At a share of 0.25, it stands for 1 / 0.25
//!   = 4 calls.
//! - **A circuit without failures gets [reduced sampling](crate::reduced_sampling).** It then asks
//!   for no samples, which its views show as the tiny share [`MIN_SHARE`]. A failure restores full
//!   sampling for ten seconds.
//!
//! [`many_clients`] and [`many_circuits`] use the same helpers.

mod many_circuits;
mod many_clients;

use brama_core::command::{Register, SessionStamp};
use brama_core::controller::decision::{Action, Decision, Shed};
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::status::shedding::{RunningLimit, Shedding, SheddingCause};
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine, Summary};
use brama_proto::convert;
use brama_proto::view::MIN_SHARE;

use super::*;

/// The Raft term in which the tests apply all commands.
const TERM: u64 = 1;
const TIME: ClusterTime = ClusterTime::from_micros(1_000_000);

/// The replicated state of a node. Its clock stands still.
struct Node(Machine);

impl LocalState for Node {
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.0)
    }

    fn now(&self) -> ClusterTime {
        TIME
    }

    fn nodes(&self) -> usize {
        3
    }
}

impl Node {
    fn with_adaptive_circuit() -> Self {
        Self::with_circuit(FeatureLevel::NEWEST, Policy::new().adaptive(true))
    }

    /// A node with one registered circuit, which has had one success. `level` is the *feature
    /// level*, the version of the rules that all nodes of the cluster have agreed to use.
    fn with_circuit(level: FeatureLevel, policy: Policy) -> Self {
        let mut node = Self(Machine::new());
        node.apply(Command::RaiseFeatureLevel { level });
        node.apply(Command::Register(Box::new(Register {
            policy,
            ..Register::new(name())
        })));
        node.apply(Command::Report(success(1, None)));
        node
    }

    fn apply(&mut self, command: Command) {
        let batch = Batch {
            time: TIME,
            random: 0,
            commands: vec![command],
        };
        self.0.apply(TERM, &batch).remove(0).unwrap();
    }

    /// Lets each client run only `running` calls at a time.
    fn limit_to(&mut self, running: f64) {
        self.shed(running, 1.0, false);
    }

    /// Makes the adaptive circuit reject a part of its calls. Each client may run `running` calls
    /// at a time. The parameter `share` is not the share of samples here: it is the fraction of its
    /// calls that a client may admit at most. `is_stopped` says that the dependency is down.
    fn shed(&mut self, running: f64, share: f64, is_stopped: bool) {
        // Only the limit and `is_stopped` matter to the tests. The other values are arbitrary.
        let shed = Shed {
            needs_success: false,
            division: None,
            shedding: Shedding {
                share_ppm: 500_000,
                cause: SheddingCause::Overload,
                since: TIME,
                capacity: None,
            },
            limit: Some(RunningLimit {
                running,
                share,
                ..RunningLimit::default()
            }),
            rate: 10.0,
            is_stopped,
            client_rate: 0.0,
            retry_at: None,
            wait: None,
        };
        self.decide(Action::Shed { shed, lease_ms: 1000 });
    }

    /// Applies a decision about the circuit, as if the cluster had made it.
    fn decide(&mut self, action: Action) {
        let decisions = vec![Decision {
            circuit: self.0.circuit_id(&name()).unwrap(),
            generation: self.0.status(&name()).unwrap().generation,
            action,
        }];
        self.apply(Command::Decide {
            term: TERM,
            decisions,
        });
    }
}

fn name() -> CircuitName {
    CircuitName::new(None, "a").unwrap()
}

/// A report with one sampled success. `client` is the id under which the client reports. `load` is
/// what the client of an adaptive circuit adds, such as the duration of the call and the share that
/// it uses.
fn success(client: u128, load: Option<v1::Load>) -> ReportBatch {
    let summary = v1::Summary {
        successes: 1,
        leading_successes: 1,
        ..Default::default()
    };
    // `summary` has all calls of the report, and `consecutive` has its samples.
    let item = v1::ReportItem {
        name: Some((&name()).into()),
        summary: Some(summary),
        consecutive: Some(summary),
        load,
        ..Default::default()
    };
    ReportBatch {
        session: Some(SessionStamp {
            id: client,
            sequence: 1,
        }),
        items: vec![convert::report_item(item).unwrap()],
        is_deciding: true,
        client: None,
    }
}

fn feeds() -> Feeds {
    Feeds::new(&MemoryLimit::new(1 << 20), Instant::now())
}

#[test]
fn a_stream_is_told_of_another_limit_although_that_has_no_event() {
    let (mut node, mut feeds, now) = (Node::with_adaptive_circuit(), feeds(), Instant::now());
    let (client, wanted) = (ClientId::of_stream("one"), vec![Wanted::new(name(), "", 0)]);
    let added = feeds.add(&node, client, Vec::new(), wanted, Waker::noop().clone(), now);
    let (id, _) = added.unwrap();
    // A node sends views only while it has contact with a majority. Take the stream's first view.
    feeds.set_quorum(true);
    feeds.take_changes(id, &node, false, now);
    for (running, is_new) in [(4.0, true), (3.0, true), (3.0, false)] {
        node.limit_to(running);
        feeds.read_events(&node, now);
        // *Trouble* tells the node to pass on the reports that it has delayed.
        assert_eq!(feeds.take_trouble(), is_new);
        let views = feeds.take_changes(id, &node, false, now).views;
        let told = views.first().map(|view| view.limit.unwrap().running);
        assert_eq!(told, is_new.then_some(running));
    }
}

/// A client can have its stream on another node, which gives it another share. So the share that
/// the client states counts: with 0.25, a sample stands for 4 calls. If it states none, the node's
/// own share counts, which the test caps at 0.5: a sample stands for 2 calls. The test also checks
/// that absurd values in the report are cut to their bounds.
#[test]
fn clients_that_sample_are_told_when_streamed_calls_break() {
    let (mut node, mut feeds, now) = (Node::with_adaptive_circuit(), feeds(), Instant::now());
    let (client, wanted) = (ClientId::of_stream("one"), vec![Wanted::new(name(), "", 0)]);
    let added = feeds.add(&node, client, Vec::new(), wanted, Waker::noop().clone(), now);
    let (id, _) = added.unwrap();
    feeds.set_quorum(true);
    let mut first_items = |node: &Node| {
        feeds.read_events(node, now);
        let views = feeds.take_changes(id, node, false, now).views;
        Some(views.first()?.report?.first_items)
    };
    assert_eq!(first_items(&node), Some(true));
    for (client, broken, expected) in [(7, 0, None), (8, 1, Some(false))] {
        let mut batch = success(client, None);
        batch.items[0].summary = Summary::of_failures(1);
        batch.items[0].details.as_mut().unwrap().streams.broken = broken;
        node.apply(Command::Report(batch));
        assert_eq!(first_items(&node), expected);
    }
}

#[test]
fn a_sample_stands_for_the_share_that_its_client_states() {
    let (mut node, mut feeds) = (Node::with_adaptive_circuit(), feeds());
    let stated = v1::Load {
        running: u32::MAX,
        success_us: u64::MAX,
        timeout_ms: u64::MAX,
        share: 0.25,
    };
    for (client, load, calls) in [(2, Some(stated), 4.0), (3, None, 2.0)] {
        let mut batch = success(client, load);
        feeds.count_calls(&node, "", &mut batch, 0.5, Instant::now());
        node.apply(Command::Report(batch));
        // An *observation* is the state machine's note of a report, on which the cluster bases its
        // decisions.
        let seen = node.0.observations().since(0).last().unwrap();
        let adaptive = seen.calls.as_ref().unwrap().adaptive.unwrap();
        assert_eq!(adaptive.calls_per_sample, calls);
        let bounded = adaptive
            .load
            .map(|load| (load.running, load.success_us, load.timeout_ms));
        assert_eq!(bounded, load.map(|_| (1_000_000, 3_600_000_000, 3_600_000)));
    }
}

/// One circuit with a stream for each of its clients. The first client has made successful calls
/// for two seconds, which is enough for the circuit to have reduced sampling.
struct Busy {
    node: Node,
    feeds: Feeds,
    streams: Vec<StreamId>,
    now: Instant,
}

impl Busy {
    fn new(node: Node, streams: usize) -> Self {
        let (mut feeds, now) = (
            Feeds::new(&MemoryLimit::new(1 << 30), Instant::now()),
            Instant::now(),
        );
        feeds.set_quorum(true);
        let add = |number: usize| {
            let (client, wanted) = (
                ClientId::of_stream(&number.to_string()),
                Wanted::new(name(), "", 0),
            );
            let added = feeds.add(
                &node,
                client,
                Vec::new(),
                vec![wanted],
                Waker::noop().clone(),
                now,
            );
            added.unwrap().0
        };
        let streams = (0..streams).map(add).collect();
        let mut busy = Self {
            node,
            feeds,
            streams,
            now,
        };
        busy.told();
        busy.succeed_for(2);
        busy
    }

    /// Lets the first client report four successes a second, and runs the node's periodic work.
    fn succeed_for(&mut self, seconds: u32) {
        for _ in 0..4 * seconds {
            self.now += crate::TICK;
            self.feeds
                .count_calls(&self.node, "0", &mut success(1, None), 1.0, self.now);
            self.feeds.tick(&self.node, Duration::ZERO, false, self.now);
        }
    }

    /// Sends the pending views. Returns how many streams got the view of a circuit with reduced
    /// sampling, and how many got a view that asks for samples.
    fn told(&mut self) -> (usize, usize) {
        let changes = |id: &StreamId| self.feeds.take_changes(*id, &self.node, false, self.now).views;
        let reports = self
            .streams
            .iter()
            .flat_map(changes)
            .filter_map(|view| view.report);
        let (reduced, sampling): (Vec<_>, Vec<_>) =
            reports.partition(|report| report.share == Some(MIN_SHARE));
        // Such a view asks for each failure at once, and counts no quick series of them as samples.
        assert!(
            reduced
                .iter()
                .all(|report| report.failures && report.burst_ms == 0)
        );
        (reduced.len(), sampling.len())
    }
}

/// A node whose circuit has the built-in policy, and so is not adaptive.
fn plain_circuit() -> Node {
    Node::with_circuit(FeatureLevel::NEWEST, Policy::new())
}

/// A failure that was not sampled.
fn failure() -> ReportBatch {
    let mut batch = success(2, None);
    batch.items[0].summary = Summary::of(Outcome::Failure);
    batch.items[0].details.as_mut().unwrap().consecutive = Some(Summary::default());
    batch
}

#[test]
fn a_failure_restores_full_sampling_for_ten_seconds() {
    let mut busy = Busy::new(plain_circuit(), 20);
    assert_eq!(busy.told(), (20, 0));
    // A client without a stream could not learn in time that reduced sampling has ended, so it
    // keeps sampling.
    let without_stream = busy.feeds.context_without_stream(&busy.node, &name());
    assert!(!without_stream.is_reduced && without_stream.sampling.share == 1.0);

    // A client can count a quick series of failures, a *burst*, as samples. The circuit had reduced
    // sampling, so the node must remove them from the samples.
    let mut burst = failure();
    burst.items[0].details.as_mut().unwrap().consecutive = Some(Summary::of(Outcome::Failure));
    busy.feeds.count_calls(&busy.node, "1", &mut burst, 1.0, busy.now);
    assert_eq!(burst, failure());
    assert_eq!(busy.told(), (0, 20));
    busy.succeed_for(9);
    assert_eq!(busy.told(), (0, 0));
    busy.succeed_for(1);
    assert_eq!(busy.told(), (20, 0));
}

/// With many streams, one in eight learns first that reduced sampling has ended: 160 / 8 = 20. The
/// other 140 follow after some calls of `fast_tick`.
#[test]
fn many_clients_learn_in_two_steps_of_a_failure_on_another_node() {
    let mut busy = Busy::new(plain_circuit(), 160);
    assert_eq!(busy.told(), (160, 0));
    busy.node.apply(Command::Report(failure()));
    busy.feeds.read_events(&busy.node, busy.now);
    assert_eq!(busy.told(), (0, 20));
    while busy.feeds.needs_fast_tick() {
        assert_eq!(busy.told(), (0, 0));
        busy.feeds.fast_tick(&busy.node);
    }
    assert_eq!(busy.told(), (0, 140));
}

/// The cases that prevent reduced sampling are, in order: a recent failure, an adaptive circuit
/// with too few streams, rules from before feature level 9, a policy that opens at the first
/// failure, too few clients, and too many streams to tell quickly that reduced sampling has ended.
#[test]
fn sampling_is_reduced_only_if_it_needs_no_samples_and_can_begin_them_soon() {
    let mut has_failed = plain_circuit();
    has_failed.apply(Command::Report(failure()));
    for (node, streams) in [
        (has_failed, 20),
        (Node::with_adaptive_circuit(), 20),
        (Node::with_circuit(FeatureLevel::EIGHTH, Policy::new()), 20),
        (
            Node::with_circuit(FeatureLevel::NEWEST, Policy::new().max_attempts(1)),
            20,
        ),
        (plain_circuit(), 8),
        (plain_circuit(), 20_001),
    ] {
        assert_eq!(Busy::new(node, streams).told().0, 0, "{streams}");
    }
}
