//! What the streams of an adaptive circuit are told, and what its reports stand for.

use brama_core::command::{Caller, IfExists, Register, SessionStamp};
use brama_core::decision::{Action, Decision, Shed};
use brama_core::policy::Policy;
use brama_core::shedding::{RunningLimit, Shedding, SheddingCause};
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine, Metadata};
use brama_proto::convert;

use super::*;

const TERM: u64 = 1;
const TIME: ClusterTime = ClusterTime::from_micros(1_000_000);

struct Node(Machine);

impl LocalState for Node {
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.0)
    }

    fn now(&self) -> ClusterTime {
        TIME
    }
}

impl Node {
    fn with_adaptive_circuit() -> Self {
        let mut node = Self(Machine::new());
        node.apply(Command::RaiseFeatureLevel {
            level: FeatureLevel::NEWEST,
        });
        node.apply(Command::Register(Box::new(Register {
            name: name(),
            policy: Policy::new().adaptive(true),
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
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

    fn limit_to(&mut self, running: f64) {
        let shed = Shed {
            shedding: Shedding {
                share_ppm: 500_000,
                cause: SheddingCause::Overload,
                since: TIME,
                capacity: None,
            },
            limit: Some(RunningLimit {
                running,
                share: 1.0,
                ..RunningLimit::default()
            }),
            rate: 10.0,
            is_stopped: false,
        };
        let decisions = vec![Decision {
            circuit: self.0.circuit_id(&name()).unwrap(),
            generation: 1,
            action: Action::Shed { shed, lease_ms: 1000 },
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

/// A picked success of this client.
fn success(client: u128, load: Option<v1::Load>) -> ReportBatch {
    let summary = v1::Summary {
        successes: 1,
        leading_successes: 1,
        ..Default::default()
    };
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
    feeds.set_quorum(true);
    feeds.take_changes(id, &node, false, now);
    for (running, is_new) in [(4.0, true), (3.0, true), (3.0, false)] {
        node.limit_to(running);
        feeds.read_events(&node, now);
        assert_eq!(feeds.take_trouble(), is_new);
        let views = feeds.take_changes(id, &node, false, now).views;
        let told = views.first().map(|view| view.limit.unwrap().running);
        assert_eq!(told, is_new.then_some(running));
    }
}

/// Its stream can be on a node that has another share.
#[test]
fn a_pick_stands_for_the_share_that_its_client_states() {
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
        let seen = node.0.observations().since(0).last().unwrap();
        let adaptive = seen.calls.as_ref().unwrap().adaptive.unwrap();
        assert_eq!(adaptive.calls_per_pick, calls);
        let bounded = adaptive
            .load
            .map(|load| (load.running, load.success_us, load.timeout_ms));
        assert_eq!(bounded, load.map(|_| (1_000_000, 3_600_000_000, 3_600_000)));
    }
}
