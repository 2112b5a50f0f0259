//! The generator and the properties, with guards whose faults are known.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;

use brama_harness::size::size;
use brama_outages::cases::{Case, Kind, Limits, Property, Tally, Trial};
use brama_outages::fleet::Journal;
use brama_outages::local::Local;
use brama_outages::simulation::{self, Clock, Ending, Guard, Request};

const LIMITS: Limits = Limits {
    clients: 40,
    load: 20.0,
    basic: false,
    stalls: false,
    streams: false,
};

/// One breaker for all processes, without any delay.
struct SharedBreaker {
    max_attempts: u32,
    pause: f64,
    failures: u32,
    generation: u64,
    /// Infinite while a probe runs.
    open_until: Option<f64>,
    incidents: Vec<Range<f64>>,
}

impl Guard for SharedBreaker {
    type Ticket = u64;
    type Event = Infallible;

    fn ask(&mut self, request: Request, clock: &mut Clock<Self>) {
        match &mut self.open_until {
            Some(until) if clock.now < *until => return clock.reject(request),
            Some(until) => *until = f64::INFINITY,
            None => {}
        }
        clock.admit(request, self.generation);
    }

    fn end(&mut self, _: usize, generation: u64, ending: Ending, clock: &mut Clock<Self>) {
        match ending {
            _ if generation != self.generation => {}
            Ending::Ignored | Ending::Cancelled => self.open_until = self.open_until.and(Some(clock.now)),
            Ending::Success => {
                self.failures = 0;
                if self.open_until.take().is_some() {
                    self.incidents.last_mut().unwrap().end = clock.now;
                }
            }
            _ if self.failures + 1 < self.max_attempts => self.failures += 1,
            _ => {
                self.generation += 1;
                if self.open_until.replace(clock.now + self.pause).is_none() {
                    self.incidents.push(clock.now..f64::INFINITY);
                }
            }
        }
    }

    fn handle(&mut self, event: Infallible, _: &mut Clock<Self>) {
        match event {}
    }
}

/// Neither admits nor rejects.
struct Stuck;

impl Guard for Stuck {
    type Ticket = ();
    type Event = ();

    fn ask(&mut self, _: Request, _: &mut Clock<Self>) {}
    fn end(&mut self, _: usize, (): (), _: Ending, _: &mut Clock<Self>) {}
    fn handle(&mut self, (): (), _: &mut Clock<Self>) {}
}

fn shared_breaker(case: &Case, pause: f64) -> Trial<'_> {
    Trial::new(case, |run| {
        let breaker = simulation::run(run, case.seed, |_| SharedBreaker {
            max_attempts: case.max_attempts(),
            pause,
            failures: 0,
            generation: 0,
            open_until: None,
            incidents: Vec::new(),
        });
        Journal::of_incidents(breaker.incidents)
    })
}

/// A guard in each process, with these incidents.
fn local(case: &Case, guard: Local, incidents: Vec<Range<f64>>) -> Trial<'_> {
    Trial::new(case, |run| {
        guard.simulate(
            run,
            case.seed,
            case.processes.len(),
            case.max_attempts(),
            case.pause(),
        );
        Journal::of_incidents(incidents)
    })
}

/// The cases have both policies, in turn. They lack nested calls and fan-outs, with which the probe
/// of a [`SharedBreaker`] never succeeds.
fn tally(cases: u64, trial: impl Fn(&Case) -> Trial) -> Tally {
    let mut tally = Tally::default();
    let all = (0..).map(|seed| Case::generate(seed, &LIMITS, seed % 2 == 0));
    for case in all.filter(has_independent_calls).take(cases as usize) {
        tally.add(&trial(&case).verdict());
    }
    tally
}

fn has_independent_calls(case: &Case) -> bool {
    !case.is_nested && case.parts == 1
}

fn broken(tally: &Tally) -> [u32; Property::ALL.len()] {
    Property::ALL.map(|property| tally.broken(property))
}

#[test]
fn a_guard_that_knows_the_faults_has_all_properties() {
    let cases = (0..size(150, 1000)).map(|seed| Case::generate(seed, &LIMITS, seed % 2 == 0));
    // This guard also rejects a call whose retry would succeed.
    for case in cases.filter(|case| case.retries == 0) {
        let incidents = case.faults.iter().map(|fault| fault.time.start..f64::INFINITY);
        let trial = local(&case, Local::AllKnowing, incidents.collect());
        // It admits ignored calls, which count as calls in an outage.
        let applies = |property: &Property| {
            !case.ignores_always || !matches!(property, Property::Shared | Property::Sparing)
        };
        assert_eq!(trial.verdict().broken().find(applies), None, "{trial}");
    }
}

#[test]
fn a_shared_breaker_without_delays_recovers_and_tells() {
    let tally = tally(size(150, 1000), |case| shared_breaker(case, case.pause()));
    assert!(
        matches!(broken(&tally), [(1..), _, _, 0, 0, (1..), 0, 0]),
        "{tally:?}"
    );
    assert!(tally.applies(Property::Told) > 20, "{tally:?}");
}

#[test]
fn breakers_in_the_processes_recover_but_never_tell() {
    let tally = tally(size(150, 1000), |case| {
        local(case, Local::Consecutive, Vec::new())
    });
    assert_eq!(tally.broken(Property::Recovers), 0);
    assert_eq!(tally.broken(Property::Told), tally.applies(Property::Told));
    assert!(tally.applies(Property::Told) > 5, "{tally:?}");
}

#[test]
fn a_guard_that_admits_all_calls_is_neither_shared_nor_sparing() {
    let tally = tally(120, |case| local(case, Local::None, Vec::new()));
    for property in [Property::Shared, Property::Sparing] {
        assert!(tally.broken(property) > tally.applies(property) / 2, "{tally:?}");
    }
}

#[test]
fn a_guard_that_pauses_for_too_long_does_not_recover() {
    let outages = (0..150).map(|seed| Case::generate(seed, &LIMITS, seed % 2 == 0));
    for case in outages.filter(|case| case.kind() == Kind::Refuse && case.load > 1.0) {
        let pause = case.healthy_at() - case.faults[0].time.start + case.recovery_bound() + 10.0;
        let verdict = shared_breaker(&case, pause).verdict();
        assert_eq!(
            verdict.holds(Property::Recovers),
            Some(false),
            "{case}\n{verdict:?}"
        );
        assert_ne!(
            verdict.holds(Property::Sparing),
            Some(true),
            "{case}\n{verdict:?}"
        );
    }
}

#[test]
fn a_guard_that_lets_calls_wait_for_ever_does_not_recover() {
    let stuck = tally(15, |case| {
        Trial::new(case, |run| {
            simulation::run(run, case.seed, |_| Stuck);
            Journal::default()
        })
    });
    assert_eq!(stuck.broken(Property::Recovers), stuck.cases);
}

#[test]
fn a_controller_that_keeps_its_limit_breaks_only_ends() {
    let case = Case::generate(10, &LIMITS, true);
    assert_eq!(case.kind(), Kind::None);
    let trial = Trial::new(&case, |run| {
        Local::None.simulate(run, case.seed, case.processes.len(), 5, 60.0);
        let mut journal = Journal::of_incidents(vec![0.0..f64::INFINITY; 1]);
        journal.limiting_nodes = 1;
        journal
    });
    assert_eq!(trial.verdict().broken().collect::<Vec<_>>(), [Property::Ends]);
}

#[test]
fn an_incident_that_has_ended_tells_nothing_of_a_later_outage() {
    let early = tally(60, |case| local(case, Local::None, vec![0.0..1.0, 2.0..3.0]));
    assert!(early.applies(Property::Told) > 0, "{early:?}");
    assert_eq!(early.broken(Property::Told), early.applies(Property::Told));
}

#[test]
fn the_cases_have_each_kind_and_feature() {
    let limits = Limits {
        clients: 3000,
        ..LIMITS
    };
    let cases: Vec<_> = (0..120).map(|seed| Case::generate(seed, &limits, true)).collect();
    let kinds: BTreeSet<_> = cases.iter().map(Case::kind).collect();
    assert_eq!(kinds.len(), limits.kinds().len());
    let texts: String = cases.iter().map(Case::to_string).collect();
    for feature in [
        "evenly spaced in",
        "in turn",
        "loops on rejections",
        "replaced from",
        "slow after",
        "3 failures",
        "nested calls",
        "a fan-out of",
        "reports nonsense",
        "on a quick path",
        "(guessed)",
    ] {
        assert!(texts.contains(feature), "{feature}");
    }
    let has = |feature: fn(&Case) -> bool| cases.iter().any(feature);
    assert!(has(|case| case.clients == 1) && has(|case| case.clients > 2000));
    assert!(has(|case| case.faults.len() == 2) && has(|case| case.leader_dies_at.is_some()));
}
