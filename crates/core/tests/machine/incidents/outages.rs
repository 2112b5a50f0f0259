//! A pager gets one start and one end for each outage that lasts.

use brama_core::limits::MAX_FIRE;
use brama_core::webhook::{Change, DEFAULT_RESOLVE_AFTER_MS};
use proptest::prelude::*;

use super::*;

const CALM_S: usize = (DEFAULT_RESOLVE_AFTER_MS / 1000) as usize;

/// A leader with one circuit, and what its receiver has got at which second.
struct Pager {
    driver: Driver,
    second: usize,
    received: Vec<(usize, Change)>,
}

impl Pager {
    fn new(level: FeatureLevel, format: Format, min_s: usize) -> Self {
        let mut driver = Driver::new();
        driver.ok(Command::RaiseFeatureLevel { level });
        driver.ok(register("a", policy()));
        let mut add = add("w", None);
        if let Command::Webhook(command) = &mut add
            && let Action::Add(settings) = &mut command.action
        {
            (settings.format, settings.min_duration_ms) = (format, min_s as u64 * 1000);
            settings.receiver.routing_key = (format == Format::PagerDuty).then(|| "key".into());
        }
        driver.ok(add);
        Self {
            driver,
            second: 0,
            received: Vec::new(),
        }
    }

    /// Delivers what is due in each second.
    fn wait(&mut self, seconds: usize) {
        for _ in 0..seconds {
            if webhook(&self.driver)
                .scan_at()
                .is_some_and(|at| at <= self.driver.now())
            {
                self.driver.ok(step(&self.driver, Step::Release));
            }
            while webhook(&self.driver).is_due() {
                self.driver.ok(step(&self.driver, Step::Seal));
                let message = webhook(&self.driver).message.unwrap();
                let incidents = message
                    .changes
                    .iter()
                    .filter(|change| change.incident().is_some());
                self.received
                    .extend(incidents.map(|change| (self.second, Change::clone(change))));
                self.driver.ok(step(&self.driver, Step::Delivered));
            }
            self.driver.advance(1000);
            self.second += 1;
        }
    }

    /// The seconds, and whether each is that of a start.
    fn pages(&self) -> Vec<(usize, bool)> {
        let is_start = |change: &Change| change.incident().unwrap().ended_at.is_none();
        self.received
            .iter()
            .map(|(at, change)| (*at, is_start(change)))
            .collect()
    }
}

/// The pages for a circuit that is impaired in these seconds.
fn expected_pages(impaired: &[bool], min_s: usize) -> Vec<(usize, bool)> {
    let seconds: Vec<_> = (0..impaired.len()).filter(|second| impaired[*second]).collect();
    let mut pages = Vec::new();
    for outage in seconds.chunk_by(|earlier, later| later - earlier <= CALM_S) {
        // An impaired second includes the moment at its end.
        let moments = outage.iter().flat_map(|second| [*second, second + 1]);
        if let Some(start) = moments.filter(|moment| *moment >= outage[0] + min_s).min() {
            pages.extend([(start, true), (outage[outage.len() - 1] + 1 + CALM_S, false)]);
        }
    }
    pages
}

proptest! {
    #[test]
    fn a_pager_gets_one_start_and_one_end_for_each_outage_that_lasts(
        format in prop::sample::select(vec![Format::PagerDuty, Format::Json]),
        min_s in prop::sample::select(vec![0, 3, 40]),
        steps in prop::collection::vec((0..9, prop::sample::select(vec![1, 1, 2, 5, 29, 30, 45])), 0..25),
    ) {
        let min_s = min_s.max(usize::from(format == Format::Json));
        let mut pager = Pager::new(FeatureLevel::NEWEST, format, min_s);
        let (mut is_open, mut has_mode, mut impaired) = (false, false, Vec::new());
        for (action, seconds) in steps.into_iter().chain([(3, CALM_S + 1)]) {
            let driver = &mut pager.driver;
            match action {
                0..=2 => (_, is_open) = (driver.ok(open("a")), true),
                3 | 4 => (_, is_open) = (driver.ok(close("a")), false),
                5 => (_, has_mode) = (driver.ok(set_mode("a", Mode::MetricsOnly)), true),
                6 | 7 => (_, has_mode) = (driver.ok(set_mode("a", Mode::Normal)), false),
                // A new leader has only the replicated state.
                _ => driver.machine = restored(driver),
            }
            impaired.extend(vec![is_open && !(has_mode && format == Format::PagerDuty); seconds]);
            pager.wait(seconds);
        }
        prop_assert_eq!(pager.pages(), expected_pages(&impaired, min_s));
        prop_assert_eq!(webhook(&pager.driver).scan_at(), None);
    }
}

#[test]
fn the_end_has_the_first_id_the_last_closing_and_all_counts() {
    let mut pager = Pager::new(FeatureLevel::NEWEST, Format::Json, 3);
    let mut closed_at = None;
    for _ in 0..4 {
        pager.driver.outcomes("a", "FFF");
        pager.wait(2);
        pager.driver.ok(crate::support::reset("a"));
        closed_at = Some(pager.driver.now());
    }
    pager.wait(CALM_S + 1);
    assert_eq!(pager.pages(), [(3, true), (8 + CALM_S, false)]);
    let [start, end] = [0, 1].map(|position| pager.received[position].1.incident().unwrap());
    assert_eq!((start.id, end.id), (incidents(&pager.driver)[0].id, start.id));
    assert_eq!((end.ended_at, end.failures), (closed_at, 12));
}

#[test]
fn a_removed_circuit_ends_its_outage_at_once() {
    let mut pager = Pager::new(FeatureLevel::NEWEST, Format::PagerDuty, 0);
    pager.driver.ok(open("a"));
    pager.wait(1);
    assert_eq!(pager.driver.machine.open_incidents(&webhook(&pager.driver)), 1);
    pager.driver.ok(unregister("a"));
    pager.wait(1);
    assert_eq!(pager.pages(), [(0, true), (1, false)]);
}

#[test]
fn an_upgrade_repeats_no_page_and_loses_none() {
    for (min_s, mode, expected) in [
        (0, Mode::Normal, vec![(0, true), (15 + CALM_S, false)]),
        (10, Mode::Normal, vec![(10, true), (15 + CALM_S, false)]),
        // The warning ends, so that the end of the mode pages.
        (
            0,
            Mode::MetricsOnly,
            vec![(0, true), (5, false), (7, true), (15 + CALM_S, false)],
        ),
    ] {
        let mut pager = Pager::new(FeatureLevel::EIGHTH, Format::PagerDuty, min_s);
        pager.driver.ok(set_mode("a", mode));
        pager.driver.ok(open("a"));
        pager.wait(5);
        let level = FeatureLevel::NINTH;
        pager.driver.ok(Command::RaiseFeatureLevel { level });
        pager.wait(2);
        pager.driver.ok(set_mode("a", Mode::Normal));
        pager.wait(8);
        pager.driver.ok(close("a"));
        pager.wait(CALM_S + 1);
        assert_eq!(pager.pages(), expected);
    }
}

#[test]
fn one_entry_scans_a_limited_number_of_outages_and_the_next_ones_continue() {
    let mut pager = Pager::new(FeatureLevel::NEWEST, Format::Json, 3);
    let driver = &mut pager.driver;
    let names: Vec<_> = (0..2 * MAX_FIRE + 7).map(|n| n.to_string()).collect();
    for circuit in &names {
        driver.ok(register(circuit, policy()));
        driver.ok(open(circuit));
    }
    let steps = |driver: &mut Driver| {
        let mut added = Vec::new();
        while webhook(driver).scan_at().is_some_and(|at| at <= driver.now()) {
            let before = webhook(driver).backlog();
            driver.ok(step(driver, Step::Release));
            added.push(webhook(driver).backlog() - before);
            // The place of the next step is a part of the snapshot.
            let mut snapshot = Vec::new();
            driver.machine.freeze().write_to(&mut snapshot).unwrap();
            driver.machine = Machine::thaw(Frozen::read_from(&mut &*snapshot).unwrap());
        }
        added
    };
    driver.advance(3000);
    assert_eq!(steps(driver), [MAX_FIRE, MAX_FIRE, 7]);
    names.iter().for_each(|circuit| drop(driver.ok(close(circuit))));
    driver.advance(DEFAULT_RESOLVE_AFTER_MS);
    assert_eq!(steps(driver), [MAX_FIRE, MAX_FIRE, 7]);
    assert_eq!(webhook(driver).scan_at(), None);
}
