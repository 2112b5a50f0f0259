//! Which circuits a full table evicts, and which it keeps.

use brama_controller::eviction::next_candidates;
use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::reply::{Answer, Refusal};
use brama_core::command::{
    Bootstrap, Caller, CircuitId, Configure, Register, Registrant, ReportBatch, ReportItem, SetMode,
};
use brama_core::format::snapshot::Frozen;
use brama_core::layers::Target;
use brama_core::layers::entries::{Apply, Entry};
use brama_core::limits::Limits;
use brama_core::policy::Policy;
use brama_core::report::Outcome::{self, Failure, Success};
use brama_core::status::mode::Mode;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Summary};

const LIMIT: u64 = 40;
const HOUR_MS: u64 = 3_600_000;

/// A cluster whose leader renews the list of candidates before each call.
struct Cluster {
    machine: Machine,
    now: ClusterTime,
}

fn name(circuit: &str) -> CircuitName {
    CircuitName::new(None, circuit).unwrap()
}

fn registration(service: &str, circuit: &str) -> Register {
    Register {
        caller: Caller {
            actor: Some(service.into()),
            ..Caller::default()
        },
        ..Register::new(name(circuit))
    }
}

impl Cluster {
    fn new(feature_level: FeatureLevel) -> Self {
        let mut cluster = Self {
            machine: Machine::new(),
            now: ClusterTime::from_micros(1_700_000_000_000_000),
        };
        let bootstrap = Bootstrap {
            feature_level,
            limits: Limits {
                max_circuits: LIMIT,
                ..Limits::default()
            },
            ..Bootstrap::default()
        };
        cluster.apply(Command::Bootstrap(bootstrap.into())).unwrap();
        cluster
    }

    fn apply(&mut self, command: Command) -> Answer {
        self.now = self.now.plus_ms(1);
        let batch = Batch {
            time: self.now,
            commands: vec![command],
            random: 0,
        };
        self.machine.apply(1, &batch).remove(0)
    }

    fn lead(&mut self) {
        if let Some(candidates) = next_candidates(&self.machine) {
            self.apply(Command::SetEvictionCandidates(candidates.into()))
                .unwrap();
            assert_eq!(next_candidates(&self.machine), None, "the leader comes to rest");
        }
    }

    /// Returns whether the circuit has got a place.
    fn register(&mut self, service: &str, circuit: &str) -> bool {
        let command = Command::Register(registration(service, circuit).into());
        let expected = self.machine.precheck(&command).err();
        let refusal = self.apply(command).err();
        assert_eq!(refusal, expected);
        assert!(matches!(refusal, None | Some(Refusal::TooManyCircuits { .. })));
        refusal.is_none()
    }

    fn report(&mut self, circuit: &str, outcome: Outcome, calls: usize) {
        let batch = ReportBatch {
            items: vec![ReportItem::new(name(circuit), Summary::of(outcome)); calls],
            ..ReportBatch::default()
        };
        self.apply(Command::Report(batch)).unwrap();
    }

    /// Returns whether the circuit has got a place.
    fn call(&mut self, service: &str, circuit: &str, calls: usize) -> bool {
        self.lead();
        let is_registered = self.register(service, circuit);
        self.report(circuit, Success, calls);
        is_registered
    }

    /// Calls so many names once each, and returns how many of them have got a place.
    fn crawl(&mut self, service: &str, names: u64) -> u64 {
        let call = |number: &u64| self.call(service, &format!("{service}-{number}"), 1);
        (0..names).filter(call).count() as u64
    }

    fn has(&self, circuit: &str) -> bool {
        self.machine.status(&name(circuit)).is_some()
    }
}

#[test]
fn the_service_with_the_most_one_off_circuits_gives_up_its_longest_idle_one() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST);
    cluster.crawl("small", 10);
    cluster.crawl("crawler", LIMIT - 10);
    cluster.lead();
    assert_eq!(cluster.machine.circuit_count(), LIMIT, "an offer removes nothing");
    cluster.report("crawler-0", Success, 1);
    assert!(cluster.register("shop", "pay"));
    let kept = ["small-0", "crawler-0", "crawler-1", "crawler-2"].map(|circuit| cluster.has(circuit));
    assert_eq!(kept, [true, true, false, true]);
    assert_eq!(cluster.machine.largest_service(), Some((&"crawler".into(), 29)));
}

#[test]
fn a_crawler_that_outruns_the_leader_leaves_places_for_others_also_after_a_restart() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST);
    cluster.crawl("crawler", LIMIT);
    cluster.lead();
    let places = (0..100).filter(|number| cluster.register("crawler", &format!("burst-{number}")));
    assert!((1..LIMIT as usize).contains(&places.count()));

    let mut bytes = Vec::new();
    cluster.machine.freeze().write_to(&mut bytes).unwrap();
    cluster.machine = Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap());
    assert!(!cluster.register("crawler", "further") && cluster.register("shop", "pay"));
    assert_eq!(cluster.machine.largest_service(), Some((&"crawler".into(), 39)));
}

#[test]
fn nightly_jobs_keep_their_circuits_also_in_the_service_of_the_crawler() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST);
    cluster.call("crawler", "second-night", 1);
    cluster.now = cluster.now.plus_ms(20 * HOUR_MS);
    cluster.report("second-night", Success, 1);
    cluster.call("billing", "first-night", 1);
    cluster.call("crawler", "first-run", 3);
    cluster.call("crawler", "first-long-run", 50);
    cluster.now = cluster.now.plus_ms(2 * HOUR_MS);
    assert_eq!(cluster.crawl("crawler", 300), 300);
    for circuit in ["second-night", "first-night", "first-run", "first-long-run"] {
        assert!(cluster.has(circuit), "{circuit}");
    }
}

#[test]
fn a_table_of_many_small_services_or_of_busy_circuits_gives_nothing_up() {
    let mut small = Cluster::new(FeatureLevel::NEWEST);
    (0..LIMIT / 5).for_each(|service| _ = small.crawl(&format!("job-{service}"), 5));
    assert!(!small.call("shop", "pay", 1));

    let mut busy = Cluster::new(FeatureLevel::NEWEST);
    (0..LIMIT).for_each(|tenant| _ = busy.call("gateway", &tenant.to_string(), 20));
    assert!(!busy.call("shop", "pay", 1));
    busy.now = busy.now.plus_ms(HOUR_MS / 2);
    busy.report("0", Success, 1);
    assert!(busy.call("shop", "pay", 1), "the others were used only once");
}

#[test]
fn level_13_gives_nothing_up_and_its_circuits_can_be_given_up_after_the_upgrade() {
    let mut cluster = Cluster::new(FeatureLevel::THIRTEENTH);
    assert_eq!(cluster.crawl("crawler", 100), LIMIT);
    assert!(!cluster.call("shop", "pay", 1));
    assert_eq!(cluster.machine.largest_service(), None);
    let level = FeatureLevel::FOURTEENTH;
    cluster.apply(Command::RaiseFeatureLevel { level }).unwrap();
    assert!(cluster.call("shop", "pay", 1));
}

#[test]
fn only_the_idle_outages_of_the_largest_service_give_way() {
    for level in [FeatureLevel::FOURTEENTH, FeatureLevel::NEWEST] {
        let mut cluster = Cluster::new(level);
        for number in 0..LIMIT {
            let service = if number < 8 { "small" } else { "crawler" };
            cluster.register(service, &number.to_string());
            cluster.report(&number.to_string(), Failure, 5);
        }
        let wait = |cluster: &mut Cluster, seconds: u64| {
            cluster.now = cluster.now.plus_ms(seconds * 1000);
            cluster.report("8", Failure, 1);
        };
        assert!(!cluster.call("shop", "pay", 1), "all outages may still get calls");
        wait(&mut cluster, 15);
        assert_eq!(cluster.call("shop", "pay", 1), level == FeatureLevel::NEWEST);
        assert_eq!(cluster.crawl("crawler", 3), 0);
        wait(&mut cluster, 60);
        assert_eq!(cluster.crawl("crawler", 3) == 3, level == FeatureLevel::NEWEST);
        (0..LIMIT / 2).for_each(|job| _ = cluster.crawl(&format!("job-{job}"), 1));
        assert!((0..=8).all(|number| cluster.has(&number.to_string())));
    }
}

#[test]
fn no_eviction_removes_a_setting_or_a_manual_opening() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST);
    let policy = Policy::new().max_attempts(3);
    let by_operator = Register {
        policy: policy.clone(),
        registrant: Registrant::Operator,
        ..registration("crawler", "registered")
    };
    cluster.apply(Command::Register(by_operator.into())).unwrap();
    for circuit in ["open", "configured", "forced", "in-file"] {
        cluster.register("crawler", circuit);
    }
    let open = Command::Open {
        name: name("open"),
        expiry: None,
        reason: None,
        caller: Caller::default(),
    };
    cluster.apply(open).unwrap();
    let configure = Configure {
        name: Some(name("configured")),
        set: policy.clone(),
        ..Configure::default()
    };
    let mode = SetMode {
        name: name("forced"),
        mode: Mode::ForcedClosed,
        duration_ms: None,
        reason: None,
        caller: Caller::default(),
    };
    let file = Apply {
        entries: vec![Entry {
            target: Target::Circuit(name("in-file")),
            owner: "team".into(),
            settings: policy.into(),
        }],
        ..Apply::default()
    };
    cluster.apply(Command::Configure(configure.into())).unwrap();
    cluster.apply(Command::SetMode(mode.into())).unwrap();
    cluster.apply(Command::Apply(file.into())).unwrap();
    cluster.crawl("crawler", LIMIT - 5);

    let everything = EvictionCandidates {
        chosen_at: cluster.now,
        circuits: (0..LIMIT).map(CircuitId).collect(),
        ..EvictionCandidates::default()
    };
    cluster
        .apply(Command::SetEvictionCandidates(everything.into()))
        .unwrap();
    let places = (0..LIMIT).filter(|number| cluster.register("shop", &number.to_string()));
    assert_eq!(places.count() as u64, LIMIT - 5);
    for circuit in ["registered", "open", "configured", "forced", "in-file"] {
        assert!(cluster.has(circuit), "{circuit}");
    }
}

#[test]
fn a_service_is_what_its_caller_states_beside_the_token() {
    for (actor, service) in [
        ("jobs (crawler)", "crawler"),
        ("jobs ()", "jobs"),
        ("jobs", "jobs"),
    ] {
        let mut cluster = Cluster::new(FeatureLevel::NEWEST);
        let mut register = registration(actor, "host");
        register.caller.verified = true;
        cluster.apply(Command::Register(register.into())).unwrap();
        assert_eq!(cluster.machine.largest_service(), Some((&service.into(), 1)));
    }
}
