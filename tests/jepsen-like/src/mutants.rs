//! Tests the fault suite itself: breaks one guarantee of the product at a time, and checks that a
//! scenario notices it.
//!
//! This requires a special build (`scripts/faults --mutants` creates it), whose nodes and clients
//! read from the variable `MUTANT` which guarantee to break. Each [`Mutant`] has a [`Trial`]: the
//! shortest scenario that must notice it. The scenario runs in a separate process, so that the
//! variable reaches no other one, and so that it can be repeated by hand.
//!
//! The same build must pass all trials without a mutant. Otherwise a finding would prove nothing.

mod plan;
mod table;
mod trial;

use std::time::Duration;

pub use self::plan::{MUTANTS, Mutant};
pub use self::table::Row;
pub use self::trial::{Trial, TrialResult};
use crate::findings::{Findings, Verdict};
use crate::scenario::Requirement;

/// The maximum duration of a trial.
const TIMEOUT: Duration = Duration::from_secs(240);
/// On a busy machine a trial can be inconclusive. Then it runs again, at most this many times in
/// total.
const MAX_ATTEMPTS: u32 = 3;

/// Runs the trials of these mutants, or of all if `names` is empty, and the same trials without a
/// mutant. Prints the results.
///
/// # Errors
/// If a mutant does not exist, or the binary does not support mutants.
pub async fn mutants(names: &[String]) -> anyhow::Result<Findings> {
    Requirement::Failpoints.check()?;
    let chosen = plan::chosen(names)?;
    let mut findings = Findings::default();
    let mut rows = Vec::new();

    for trial in plan::trials(&chosen) {
        let row = play(None, trial).await?;
        println!("{}", row.line());
        match &row.caught {
            TrialResult::Nothing => {}
            TrialResult::By(broken) => {
                findings.broken("MUT", format!("without a mutant, {trial} found {broken:?}"))
            }
            TrialResult::Inconclusive(why) => {
                findings.inconclusive(format!("without a mutant, {trial}: {why}"))
            }
        }
        rows.push(row);
    }
    for mutant in &chosen {
        let row = play(Some(mutant), mutant.trial).await?;
        println!("{}", row.line());
        match &row.caught {
            TrialResult::By(_) if row.is_caught() => {}
            TrialResult::By(broken) => findings.broken(
                "MUT",
                format!(
                    "{} should break one of {:?}, but the trial found {broken:?}",
                    mutant.name, mutant.breaks
                ),
            ),
            TrialResult::Nothing => findings.broken("MUT", format!("{} was not noticed", mutant.name)),
            TrialResult::Inconclusive(why) => findings.inconclusive(format!("{}: {why}", mutant.name)),
        }
        rows.push(row);
    }

    println!("{}", table::table(&rows));
    let caught = rows.iter().filter(|row| row.is_caught()).count();
    findings.checked("MUT", format!("{caught} of {} mutants are noticed", chosen.len()));
    Ok(findings)
}

/// Gives the clients in this process the mutant that `MUTANT` names. Nodes refuse an unknown name.
#[cfg(feature = "mutants")]
pub fn choose_for_clients() {
    let name = std::env::var("MUTANT").unwrap_or_default();
    if let Some(mutant) = brama_core::mutants::Mutant::named(&name) {
        brama_core::mutants::choose(mutant);
    }
}

async fn play(mutant: Option<&Mutant>, trial: Trial) -> anyhow::Result<Row> {
    let mut tried = 1;
    loop {
        let (caught, took) = trial.play(mutant.map(|mutant| mutant.name), TIMEOUT).await?;
        if tried < MAX_ATTEMPTS && matches!(caught, TrialResult::Inconclusive(_)) {
            tried += 1;
            continue;
        }
        return Ok(Row {
            mutant: mutant.copied(),
            trial,
            caught,
            took,
        });
    }
}

/// The verdict for the exit code of a scenario.
fn verdict_of(code: Option<i32>) -> Option<Verdict> {
    match code {
        Some(0) => Some(Verdict::Holds),
        Some(1) => Some(Verdict::Broken),
        Some(3) => Some(Verdict::Unknown),
        _ => None,
    }
}
