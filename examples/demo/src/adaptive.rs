//! The scenario `adaptive`: two equal fleets meet a broken replica, an outage and an overload.
//!
//! One fleet shares an adaptive circuit. In the other, each process has a breaker of its own. Both
//! run at the same time, so a busy machine hinders both. Each has its own upstream, and both have
//! the same requests and the same faults.
//!
//! Each step waits until Brama has reacted, however long that takes. [`comparison`] then says which
//! fleet did better, and only [`checks`] decides whether the demo succeeded.

mod checks;
mod comparison;
mod status_line;

use std::ops::Range;
use std::time::Duration;

use brama_client::Policy;

use crate::activity;
use crate::check::Check;
use crate::fleet::{Fleet, Guard, Plan};
use crate::messages::{Fault, Micros, Outcome, Shedding, now};
use crate::replica::{self, CALL_TIMEOUT, OWN_EXPIRY, OWN_MAX_ATTEMPTS};
use crate::stage::{Stage, seconds};
use crate::terminal::Colour;

/// The requests of each replica in a second.
const RATE: u32 = 3;
/// The healthy upstream can answer about this percentage of the requests of its fleet.
const CAPACITY_PERCENT: usize = 150;
/// How long the healthy upstream works on a call.
const WORK: Duration = Duration::from_millis(100);
/// In the overload, calls take this many times as long. The upstream can then answer half of them.
const SLOWDOWN: u32 = 3;
const SICK_REPLICA: usize = 1;
/// A fleet has recovered when it has lost no request for this time.
const QUIET_TIME: Micros = 2_000_000;

/// The indices of the fleets on the stage.
const BRAMA: usize = 0;
const BREAKERS: usize = 1;

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Options of the scenario `adaptive`")]
pub(crate) struct Options {
    /// The processes in each fleet
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(4..=100))]
    replicas: u8,
    /// End each fault as soon as Brama has reacted. The figures then say little
    #[arg(long)]
    brief: bool,
}

/// The shortest time of each phase. With the recoveries, the scenario takes about 70 s.
#[derive(Default)]
struct Lengths {
    healthy: Duration,
    sick_replica: Duration,
    outage: Duration,
    overload: Duration,
}

const FULL_LENGTHS: Lengths = Lengths {
    healthy: Duration::from_secs(4),
    sick_replica: Duration::from_secs(8),
    outage: Duration::from_secs(15),
    overload: Duration::from_secs(18),
};

/// The times of a fault, and of the recovery that follows it.
struct Act {
    fault: Range<Micros>,
    recovery: Range<Micros>,
}

struct Acts {
    sick_replica: Act,
    outage: Act,
    overload: Act,
}

/// Runs all steps, prints the comparison, and returns the checks.
pub(crate) async fn play(stage: &mut Stage, options: &Options) -> anyhow::Result<Vec<Check>> {
    let lengths = if options.brief {
        Lengths::default()
    } else {
        FULL_LENGTHS
    };
    let plan = plan(options.replicas.into());
    introduce(stage, plan);
    start(stage, plan, lengths.healthy).await?;
    let sick_replica = sick_replica(stage, lengths.sick_replica).await?;
    let (outage, killed) = outage(stage, lengths.outage).await?;
    let overload = overload(stage, plan, lengths.overload).await?;
    let acts = Acts {
        sick_replica,
        outage,
        overload,
    };
    let records = stage.close().await?;
    comparison::print(&stage.terminal, &stage.fleets, &acts);
    Ok(checks::check(&stage.fleets, &acts, &records, killed))
}

fn plan(replicas: usize) -> Plan {
    let busy_ms = replicas * RATE as usize * WORK.as_millis() as usize;
    Plan {
        replicas,
        rate: RATE,
        origin: now(),
        workers: (busy_ms * CAPACITY_PERCENT / 100).div_ceil(1000),
        work: WORK,
    }
}

fn introduce(stage: &Stage, Plan { replicas, .. }: Plan) {
    let (timeout, expiry) = (CALL_TIMEOUT.as_secs(), OWN_EXPIRY.as_secs());
    stage.terminal.print_title(
        "Brama: one circuit breaker for a whole fleet",
        &[
            &format!("Two fleets of {replicas} processes get the same requests. Each fleet calls its own"),
            &format!("payment API, with a timeout of {timeout} s. Both meet the same three faults."),
            "",
            "Brama     One circuit for all, with the policy `adaptive` and no other option.",
            &format!("breakers  A breaker in each process. {OWN_MAX_ATTEMPTS} failures in a row open it for {expiry} s,"),
            "          and then one successful probe closes it.",
        ],
    );
    if stage.terminal.has_status_line() {
        let legend = format!("  The last line shows each replica: {}.\n", activity::LEGEND);
        stage.terminal.print(&stage.terminal.paint(Colour::Dim, &legend));
    }
}

async fn start(stage: &mut Stage, plan: Plan, length: Duration) -> anyhow::Result<()> {
    stage.open(Policy::new().adaptive(true)).await?;
    stage.start_shared_fleet(plan).await?;
    stage.start_fleet(plan, Guard::OwnBreaker).await?;
    stage.status_line = Some(status_line::draw);
    let all_call = |stage: &Stage| stage.fleets.iter().all(|fleet| have_answers(fleet, plan.origin));
    stage.wait_until("calls of all replicas", all_call).await?;
    let text = format!(
        "each fleet makes about {} calls per second, and its API can answer {}",
        plan.replicas * RATE as usize,
        capacity(plan)
    );
    stage.terminal.print_step(Colour::Green, '●', &text);
    stage.wait(length).await
}

async fn sick_replica(stage: &mut Stage, length: Duration) -> anyhow::Result<Act> {
    stage.terminal.print_heading("1. A broken replica");
    let host = replica::host(SICK_REPLICA);
    let fault = Fault::ExpiredKey {
        replica: SICK_REPLICA,
    };
    let began = set_fault(stage, Some(fault)).await?;
    let text = format!("the key of {host} expires, so the API refuses its calls");
    stage.terminal.print_step(Colour::Red, '✗', &text);
    let suspended_at = stage
        .wait_for(&format!("the suspension of {host}"), |stage| {
            let mut events = stage.cluster.events.values();
            let suspension = events.find(|event| event.time >= began && event.suspects.contains(&host));
            suspension.map(|event| event.time)
        })
        .await?;
    let text = format!(
        "after {:.1} s, Brama suspends {host} and tells the subscribers",
        seconds(began, suspended_at)
    );
    stage.terminal.print_step(Colour::Cyan, '○', &text);
    end_fault(stage, began, length, &format!("{host} gets a new key")).await
}

/// Also returns the node that was killed.
async fn outage(stage: &mut Stage, length: Duration) -> anyhow::Result<(Act, usize)> {
    stage
        .terminal
        .print_heading("2. An outage, and Brama loses its leader");
    let began = set_fault(stage, Some(Fault::Outage)).await?;
    stage
        .terminal
        .print_step(Colour::Red, '✗', "the API fails all calls");
    let stopped_at = wait_for_shedding(stage, Shedding::Stop, "the stop of the fleet").await?;
    let text = format!(
        "after {:.1} s, Brama blocks all of its fleet's calls except probe traffic",
        seconds(began, stopped_at)
    );
    stage.terminal.print_step(Colour::Cyan, '○', &text);
    stage.wait(length / 5).await?;
    let (killed, _) = stage.kill_leader("during the outage").await?;
    stage.wait(length / 5).await?;
    stage.restart(killed)?;
    Ok((
        end_fault(stage, began, length, "the API works again").await?,
        killed,
    ))
}

async fn overload(stage: &mut Stage, plan: Plan, length: Duration) -> anyhow::Result<Act> {
    stage.terminal.print_heading("3. An overload");
    let began = set_fault(stage, Some(Fault::Slow { factor: SLOWDOWN })).await?;
    let text = format!(
        "the API slows down to {} calls per second, so its queue grows",
        capacity(plan) / u128::from(SLOWDOWN)
    );
    stage.terminal.print_step(Colour::Red, '✗', &text);
    let limited_at = wait_for_shedding(stage, Shedding::Limit, "a limit for the overload").await?;
    let text = format!(
        "after {:.1} s, Brama limits its fleet to what the API can answer",
        seconds(began, limited_at)
    );
    stage.terminal.print_step(Colour::Cyan, '◐', &text);
    end_fault(stage, began, length, "the API is quick again").await
}

/// Ends the fault when it has lasted for `length`, and waits until both fleets have recovered.
async fn end_fault(stage: &mut Stage, began: Micros, length: Duration, news: &str) -> anyhow::Result<Act> {
    let age = Duration::from_micros(now().saturating_sub(began));
    stage.wait(length.saturating_sub(age)).await?;
    let ended = set_fault(stage, None).await?;
    stage.terminal.print_step(Colour::Green, '✓', news);
    let (brama, breakers) = stage
        .wait_for("the recovery of both fleets", |stage| {
            let time = |fleet: usize| recovery_time(&stage.fleets[fleet], ended);
            time(BRAMA).zip(time(BREAKERS))
        })
        .await?;
    let text = format!("all calls pass: with Brama after {brama:.1} s, with breakers after {breakers:.1} s");
    stage.terminal.print_step(Colour::Green, '●', &text);
    Ok(Act {
        fault: began..ended,
        recovery: ended..now(),
    })
}

/// Gives both upstreams this fault, and returns the time from which both have it.
async fn set_fault(stage: &Stage, fault: Option<Fault>) -> anyhow::Result<Micros> {
    let set = |fleet: usize| stage.fleets[fleet].upstream.set_fault(fault);
    let (first, second) = tokio::try_join!(set(BRAMA), set(BREAKERS))?;
    Ok(first.max(second))
}

/// Waits until the circuit sheds calls in this way, and returns the time since which it does.
///
/// A busy machine can have caused that before the fault. No further event would then follow.
async fn wait_for_shedding(stage: &mut Stage, wanted: Shedding, awaited: &str) -> anyhow::Result<Micros> {
    let find = |stage: &Stage| {
        let mut events = stage.cluster.events.values().rev();
        let newest = events.find(|event| event.shedding.is_some())?;
        (newest.shedding == Some(wanted)).then_some(newest.time)
    };
    stage.wait_for(awaited, find).await
}

/// The seconds from the end of a fault to the last lost request. `None`: the fleet has not
/// recovered yet.
fn recovery_time(fleet: &Fleet, ended: Micros) -> Option<f64> {
    let lost = fleet.all_calls().filter(|call| call.outcome != Outcome::Answered);
    let last_loss = lost.map(|call| call.due_at).fold(ended, Micros::max);
    let is_quiet = fleet.all_calls().any(|call| call.due_at > last_loss + QUIET_TIME);
    (is_quiet && have_answers(fleet, last_loss)).then(|| seconds(ended, last_loss))
}

/// Whether each replica has had an answer to a request that was due after this time.
fn have_answers(fleet: &Fleet, after: Micros) -> bool {
    fleet.calls.iter().all(|calls| {
        let mut newest_first = calls.iter().rev();
        newest_first.any(|call| call.due_at > after && call.outcome == Outcome::Answered)
    })
}

/// The calls that a healthy upstream can answer in a second.
fn capacity(plan: Plan) -> u128 {
    plan.workers as u128 * 1000 / plan.work.as_millis()
}
