//! What the largest number of profiles costs after a change of bindings.

use brama_core::command::{Due, PutProfile};
use brama_core::layers::profile::Profile;
use brama_core::limits::{MAX_ALL_BINDINGS, MAX_PROFILES, MAX_REPORT_ITEMS};
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::selector::Selector;
use brama_core::{CircuitName, Command, Metadata, Name};

use crate::timed::{Quantiles, TERM, TimedMachine, item, register, report};

pub(super) fn measure(names: &[CircuitName]) -> anyhow::Result<()> {
    let mut timed = TimedMachine::newest()?;
    let metadata = Metadata::from([("team", "payments"), ("tier", "1")]);
    for name in names {
        let open = Command::Open {
            name: name.clone(),
            expiry: None,
            reason: None,
            caller: Default::default(),
        };
        timed.apply(vec![register(name, Policy::default(), metadata.clone()), open])?;
    }
    timed.apply((0..MAX_PROFILES).map(|n| put(n, "pay")).collect())?;
    println!("the change: {:.2?}", timed.apply(vec![put(0, "payroll")])?);

    let mut steps = Vec::new();
    while timed.machine.due(timed.now, 1) == [Due::Openings] {
        let due = vec![Due::Openings];
        steps.push(timed.apply(vec![Command::Fire { term: TERM, due }])?);
    }
    println!(
        "{} steps over open circuits: {}",
        steps.len(),
        Quantiles::of(steps)
    );

    for round in ["first", "second"] {
        let mut times = Vec::new();
        for part in names.chunks(MAX_REPORT_ITEMS) {
            let items = part.iter().map(|name| item(name, &[Outcome::Success]));
            times.push(timed.apply(vec![report(None, items.collect())])?);
        }
        let items = names.len().min(MAX_REPORT_ITEMS);
        println!("{round} reports, {items} items each: {}", Quantiles::of(times));
    }
    Ok(())
}

/// A profile with its share of all bindings. Only the last condition of each binding fails.
fn put(n: usize, team: &str) -> Command {
    let binding = |i: usize| Selector {
        scope: Some("sh*".into()),
        identifier: Some("*0*".into()),
        metadata: vec![("team".into(), format!("{team}-{i}*").as_str().into())],
        ..Selector::default()
    };
    Command::PutProfile(Box::new(PutProfile {
        name: Name::new(format!("profile-{n}")),
        profile: Profile {
            policy: Policy::new().max_attempts(7),
            bindings: (0..MAX_ALL_BINDINGS / MAX_PROFILES).map(binding).collect(),
            ..Profile::default()
        },
        if_revision: None,
        caller: Default::default(),
    }))
}
