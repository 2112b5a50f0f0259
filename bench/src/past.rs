//! Prepares the data directory of a cluster that has run for days, for `scripts/bench features`.
//!
//! A state machine gets the commands of that time, and the history records its events. So the state
//! and the history agree, as in a node.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::anyhow;
use brama_core::command::{Bootstrap, Caller};
use brama_core::policy::{Expiry, Policy};
use brama_core::report::Outcome::{Failure, Success};
use brama_core::{CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata};
use brama_history::{History, MINUTE_MS, minute_of, start_of};
use brama_raft::{NewDataDir, RestorePlan};
use clap::Args;

use crate::timed::{TimedMachine, item, register, report};

const DAY_MINUTES: u64 = 24 * 60;
/// Each circuit fails once in so many minutes, and an operator resets it in the next one.
const INCIDENT_MINUTES: u64 = 6 * 60;

#[derive(Args)]
pub(crate) struct Past {
    /// An empty folder, which becomes the data directory of node 1
    data_dir: PathBuf,
    /// The number of circuits. Each has calls in each minute, and four incidents a day
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..INCIDENT_MINUTES))]
    circuits: u64,
    /// The length of the history, which ends now
    #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(1..=366))]
    days: u64,
}

/// Writes the directory.
///
/// # Errors
/// If it is not empty, or cannot be written.
pub(crate) fn write(past: &Past) -> anyhow::Result<()> {
    let data_dir = NewDataDir::create(&past.data_dir, 1, "brama")?;
    let history = History::open(&past.data_dir.join("history"), data_dir.cluster_id())?;
    let minutes = past.days * DAY_MINUTES;
    let start = start_of(minute_of(now()?) - u32::try_from(minutes)?);
    let mut timed = TimedMachine {
        machine: Machine::new(),
        now: start,
    };
    timed.apply(vec![Command::Bootstrap(Box::new(Bootstrap {
        cluster_id: data_dir.cluster_id(),
        feature_level: FeatureLevel::NEWEST,
        ..Bootstrap::default()
    }))])?;
    let names = (0..past.circuits).map(|n| CircuitName::new(Some("past"), &format!("host-{n}")));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let policy = Policy {
        expiry: Some(Expiry::Never),
        ..Policy::default()
    };
    for name in &names {
        timed.apply(vec![register(name, policy.clone(), Metadata::new())])?;
    }
    for minute in 0..minutes {
        timed.now = start.plus_ms(minute * MINUTE_MS + 1000);
        timed.apply(commands(&names, minute))?;
        record(&timed.machine, &history)?;
    }
    history.advance(start.plus_ms(minutes * MINUTE_MS))?;
    history.close();
    let plan = RestorePlan {
        reason: "created by `brama-bench past`".to_owned(),
        lost_after_us: None,
        feature_level: FeatureLevel::NEWEST.number(),
        members: Vec::new(),
    };
    Ok(data_dir.finish(timed.machine.freeze(), &plan, now()?)?)
}

/// Ten calls of each circuit. The circuits fail one after the other.
fn commands(names: &[CircuitName], minute: u64) -> Vec<Command> {
    let turn = (minute % INCIDENT_MINUTES) as usize;
    let recovered = turn.checked_sub(1).and_then(|n| names.get(n));
    let reset = recovered.map(|name| Command::Reset {
        name: name.clone(),
        reason: Some("it is back".into()),
        caller: Caller::default(),
    });
    let calls = |(n, name)| item(name, &[if n == turn { Failure } else { Success }; 10]);
    let items = names.iter().enumerate().map(calls).collect();
    reset.into_iter().chain([report(None, items)]).collect()
}

fn record(machine: &Machine, history: &History) -> anyhow::Result<()> {
    history.record_audited(&machine.audited_after(history.audit_position(), usize::MAX))?;
    let events = machine.events_after(history.position(), usize::MAX);
    let events = events.map_err(|compacted| anyhow!("the event log begins at {}", compacted.oldest))?;
    Ok(history.record(events.iter().map(|event| &**event))?)
}

fn now() -> anyhow::Result<ClusterTime> {
    let micros = UNIX_EPOCH.elapsed()?.as_micros();
    Ok(ClusterTime::from_micros(micros.try_into()?))
}
