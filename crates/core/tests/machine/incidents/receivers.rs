//! The open incidents of a receiver end up equal to those of the cluster.

use std::collections::BTreeMap;

use brama_core::command::{ClusterId, IfExists};
use brama_core::webhook::{Change, Notice};
use brama_core::{CircuitName, Metadata};
use proptest::prelude::*;

use super::*;

/// A leader, and the receiver of its webhook, which selects the team `pay`.
struct World {
    driver: Driver,
    /// As docs/operate/alerts.md keeps them.
    open: BTreeMap<CircuitName, u64>,
    notices: Vec<Notice>,
    changes: Vec<Change>,
}

impl World {
    fn new(level: FeatureLevel, min_duration_ms: u64, format: Format) -> Self {
        let mut driver = Driver::new();
        driver.ok(Command::RaiseFeatureLevel { level });
        let mut world = Self {
            driver,
            open: BTreeMap::new(),
            notices: Vec::new(),
            changes: Vec::new(),
        };
        world.add_webhook(min_duration_ms, format);
        world
    }

    fn add_webhook(&mut self, min_duration_ms: u64, format: Format) {
        let settings = Settings {
            receiver: Receiver {
                url: "https://example.com".into(),
                key: [1; 32],
                routing_key: (format == Format::PagerDuty).then(|| "key".into()),
            },
            format,
            selector: Selector {
                metadata: vec![("team".into(), "pay".into())],
                ..Selector::default()
            },
            min_duration_ms,
            resolve_after_ms: (self.driver.machine.feature_level().has_outages()
                && (min_duration_ms > 0 || format == Format::PagerDuty))
                .then_some(1200),
        };
        self.driver.ok(command("w", Action::Add(settings)));
    }

    fn register(&mut self, circuit: &str, team: &str) {
        let mut command = register(circuit, policy());
        if let Command::Register(register) = &mut command {
            (register.metadata, register.if_exists) = (Metadata::from([("team", team)]), IfExists::Update);
        }
        self.driver.ok(command);
    }

    fn step(&mut self, next: Step) {
        self.driver.ok(step(&self.driver, next));
    }

    /// The receiver gets the next message. The leader may fail before it records that.
    fn send(&mut self, is_recorded: bool) {
        if webhook(&self.driver)
            .scan_at()
            .is_some_and(|at| at <= self.driver.now())
        {
            self.step(Step::Release);
        }
        self.step(Step::Seal);
        let webhook = webhook(&self.driver);
        let Some(message) = webhook.message.as_ref().filter(|_| webhook.is_due()) else {
            if let Some((names, swept)) = self.driver.machine.next_of_sweep(&webhook) {
                self.open.retain(|name, _| !names.contains(name));
                self.step(swept);
            }
            return;
        };
        let notice = message.gap.and_then(|gap| gap.notice());
        if let Some(notice) = notice.filter(|_| webhook.settings.format != Format::PagerDuty) {
            self.open.clear();
            self.notices.push(notice);
        }
        let changes = message.changes.iter().map(|change| Change::clone(change));
        for change in changes.chain(self.driver.machine.starts_after_gap(&webhook)) {
            match change.incident().unwrap() {
                Incident {
                    ended_at: None, id, ..
                } => self.open.insert(change.name.clone(), *id),
                _ => self.open.remove(&change.name),
            };
            self.changes.push(change);
        }
        if is_recorded {
            self.step(Step::Delivered);
        }
    }

    fn resume(&mut self, drop_backlog: bool) {
        self.driver.ok(command("w", Action::Resume { drop_backlog }));
    }

    fn drop_after_confirmation(&mut self) {
        if webhook(&self.driver).message.is_some() {
            self.resume(false);
            self.send(true);
        }
        self.resume(true);
    }

    fn send_all(&mut self) {
        self.resume(false);
        self.send(true);
        let is_busy = |driver: &Driver| {
            webhook(driver).is_due() || driver.machine.next_of_sweep(&webhook(driver)).is_some()
        };
        while is_busy(&self.driver) {
            self.send(true);
        }
    }

    fn restore(&mut self, backup: Frozen) {
        self.driver.machine = Machine::thaw(backup.restored(ClusterId(2), self.driver.now()));
        self.driver.machine = restored(&self.driver);
    }

    /// The incidents of all circuits, or only of those that the webhook selects.
    fn lasting(&self, only_selected: bool) -> BTreeMap<CircuitName, u64> {
        let selector = webhook(&self.driver).settings.selector.clone();
        let circuits = self.driver.machine.health_of_all();
        circuits
            .filter(|circuit| !only_selected || circuit.matches(&selector))
            .filter_map(|circuit| Some((circuit.name().clone(), circuit.incident()?.id)))
            .collect()
    }
}

proptest! {
    #[test]
    fn a_receiver_ends_up_with_the_incidents_of_the_cluster(
        is_level_7: bool,
        level in prop::sample::select(vec![FeatureLevel::EIGHTH, FeatureLevel::NEWEST]),
        min_duration_ms in prop::sample::select(vec![0, 1000]),
        is_pagerduty: bool,
        steps in prop::collection::vec((0..15, "[abc]"), 0..80),
    ) {
        let mut world = match (is_level_7, is_pagerduty) {
            (true, _) => World::new(FeatureLevel::SEVENTH, 0, Format::Json),
            (false, false) => World::new(level, min_duration_ms, Format::Json),
            (false, true) => World::new(level, min_duration_ms, Format::PagerDuty),
        };
        // A sweep finds only circuits that match, and level 7 does not follow metadata.
        let other_team = if is_level_7 || is_pagerduty { "pay" } else { "mail" };
        let mut backup = world.driver.machine.freeze();
        for (action, circuit) in steps {
            match action {
                0 => world.register(&circuit, "pay"),
                1 => world.register(&circuit, other_team),
                // The circuit may not exist.
                2..=4 => drop(world.driver.apply(open(&circuit))),
                5 => drop(world.driver.apply(close(&circuit))),
                6 => drop(world.driver.ok(unregister(&circuit))),
                7 => world.driver.advance(700),
                8 | 9 => world.send(true),
                10 => world.send(false),
                // Up to level 13, a dropped message counts as one that has not arrived.
                11 if !is_level_7 && level == FeatureLevel::EIGHTH => world.drop_after_confirmation(),
                11 => world.resume(true),
                12 => world.resume(false),
                13 => backup = world.driver.machine.freeze(),
                _ => world.restore(backup.clone()),
            }
        }
        world.driver.advance(2000);
        for circuit in ["a", "b", "c"].into_iter().filter(|_| is_pagerduty) {
            world.register(circuit, "pay");
        }
        world.send_all();
        let (all, selected) = (world.lasting(false), world.lasting(true));
        // An outage has the id of its first incident.
        let joins = webhook(&world.driver).settings.resolve_after_ms.is_some();
        let fits = |open: Option<&u64>, id: Option<&u64>| {
            open.zip(id).is_some_and(|(open, id)| open == id || (joins && open < id))
        };
        prop_assert!(selected.iter().all(|(name, id)| fits(world.open.get(name), Some(id))), "{:?}", world.open);
        prop_assert!(world.open.iter().all(|(name, id)| fits(Some(id), all.get(name))), "{:?}", world.open);
    }
}

#[test]
fn a_start_gets_its_end_after_a_change_of_metadata() {
    let mut world = World::new(FeatureLevel::NEWEST, 0, Format::Json);
    for (circuit, before, after) in [("leaves", "pay", "mail"), ("joins", "mail", "pay")] {
        world.register(circuit, before);
        world.driver.ok(open(circuit));
        world.register(circuit, after);
    }
    world.send_all();
    assert_eq!(world.open, world.lasting(false));
    world.driver.machine = restored(&world.driver);
    world.driver.ok(close("leaves"));
    world.driver.ok(unregister("joins"));
    world.driver.ok(open("leaves"));
    world.send_all();
    assert_eq!((world.open.len(), world.changes.len()), (0, 4));
}

#[test]
fn a_new_webhook_gets_the_incidents_that_last() {
    let mut world = World::new(FeatureLevel::NEWEST, 0, Format::Json);
    world.driver.ok(command("w", Action::Remove));
    world.register("a", "pay");
    world.driver.ok(open("a"));
    world.add_webhook(0, Format::Json);
    world.send_all();
    assert_eq!((world.open.len(), world.notices), (1, vec![]));
}

#[test]
fn at_level_8_only_incidents_with_the_minimum_duration_are_sent() {
    let mut world = World::new(FeatureLevel::EIGHTH, 1000, Format::Json);
    for circuit in ["short", "unreleased", "long"] {
        world.register(circuit, "pay");
        world.driver.ok(open(circuit));
    }
    world.driver.advance(999);
    world.driver.ok(close("short"));
    world.step(Step::Release);
    world.send_all();
    assert_eq!(world.changes, []);
    world.driver.advance(501);
    world.driver.ok(close("unreleased"));
    world.send_all();
    let names: Vec<_> = world
        .changes
        .iter()
        .map(|change| &*change.name.identifier)
        .collect();
    assert_eq!(names, ["unreleased", "unreleased", "long"]);
    assert_eq!(world.open, world.lasting(true));
    assert_eq!(webhook(&world.driver).scan_at(), None);
}

#[test]
fn a_full_backlog_loses_no_lasting_start_and_no_awaited_end() {
    let mut world = World::new(FeatureLevel::NEWEST, 0, Format::Json);
    let circuits: Vec<_> = (0..5000).map(|number| format!("circuit-{number}")).collect();
    for circuit in &circuits {
        world.register(circuit, "pay");
    }
    for (change, expected) in [(open as fn(&str) -> Command, 5000), (close, 0)] {
        for circuit in &circuits {
            let mut command = change(circuit);
            if let Command::Open { reason, .. } | Command::Close { reason, .. } = &mut command {
                *reason = Some("r".repeat(1024).into());
            }
            world.driver.ok(command);
        }
        world.driver.machine = restored(&world.driver);
        world.send_all();
        assert_eq!(world.open.len(), expected);
    }
    assert!(webhook(&world.driver).missed > 0);
    assert_eq!((world.changes.len(), world.notices), (10_000, vec![]));
}

#[test]
fn a_dropped_backlog_keeps_an_awaited_end_once() {
    let mut world = World::new(FeatureLevel::NEWEST, 0, Format::Json);
    world.register("a", "pay");
    for (drops, notices) in [(1, vec![]), (2, vec![Notice::Gap])] {
        world.driver.ok(open("a"));
        world.send_all();
        world.driver.ok(close("a"));
        (0..drops).for_each(|_| world.resume(true));
        world.send_all();
        assert_eq!((world.open.len(), &world.notices), (0, &notices));
    }
}

#[test]
fn a_start_in_an_unconfirmed_message_gets_its_end() {
    let refused = Step::Refused {
        changes: 1,
        problem: Some("422".into()),
    };
    for refusal in [None, Some(refused)] {
        let mut world = World::new(FeatureLevel::NEWEST, 0, Format::Json);
        world.register("sent", "pay");
        world.register("unsent", "pay");
        world.driver.ok(open("sent"));
        world.send(false);
        match refusal {
            Some(refusal) => world.step(refusal),
            None => world.resume(true),
        }
        world.driver.machine = restored(&world.driver);
        world.driver.advance(1);
        for command in [open("unsent"), close("unsent"), close("sent")] {
            world.driver.ok(command);
        }
        world.resume(true);
        world.send_all();
        let names = world.changes.iter().map(|change| &*change.name.identifier);
        assert_eq!(names.collect::<Vec<_>>(), ["sent", "sent"]);
        assert_eq!((world.open.len(), world.notices), (0, vec![]));
    }
}

#[test]
fn a_restore_gives_a_notice_at_both_levels() {
    for level in [FeatureLevel::SEVENTH, FeatureLevel::NEWEST] {
        let mut world = World::new(level, 0, Format::Json);
        world.restore(world.driver.machine.freeze());
        world.send_all();
        assert_eq!(world.notices, [Notice::Restore]);
    }
}
