//! The time of single operations of the state machine and the history. They run in this process,
//! without nodes. The figures have no limits.

mod bulk;
mod hash;
mod history;
mod profiles;
mod rules;

use std::path::Path;

use brama_core::CircuitName;
use clap::{Args, ValueEnum};

#[derive(Args)]
pub(crate) struct Costs {
    #[arg(value_enum)]
    subject: Subject,
    /// The number of circuits [default: see the subject]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    circuits: Option<u32>,
    /// The length of the history
    #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(1..=366))]
    days: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Subject {
    /// The steps of bulk commands, also with slow selectors (20,000 circuits)
    Bulk,
    /// The content hash of the whole state (100,000 circuits, and as many sessions)
    Hash,
    /// Recording, reading and checking the history (1,000 circuits)
    History,
    /// A change of bindings with the largest number of profiles (10,000 circuits)
    Profiles,
    /// What the rules of a policy add to a report item (1,000 circuits)
    Rules,
}

/// Prints the figures of the subject.
///
/// # Errors
/// If a command is refused, or the history cannot use `data`.
pub(crate) fn measure(costs: &Costs, data: &Path) -> anyhow::Result<()> {
    let names = |default: u32| {
        let name = |n: u32| CircuitName::new(Some("shop"), &format!("{n:05}"));
        let numbers = 0..costs.circuits.unwrap_or(default);
        numbers.map(name).collect::<Result<Vec<_>, _>>()
    };
    match costs.subject {
        Subject::Bulk => bulk::measure(&names(20_000)?),
        Subject::Hash => hash::measure(costs.circuits.unwrap_or(100_000)),
        Subject::History => history::measure(&names(1000)?, costs.days, data),
        Subject::Profiles => profiles::measure(&names(10_000)?),
        Subject::Rules => rules::measure(&names(1000)?),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;

    #[tokio::test]
    async fn each_subject_runs_with_few_circuits() {
        for subject in Subject::value_variants() {
            let name = subject.to_possible_value().unwrap();
            let circuits = if name.get_name() == "history" { 3 } else { 120 };
            let line = format!(
                "brama-bench cost {} --circuits {circuits} --days 1",
                name.get_name()
            );
            let code = crate::run(Arguments::parse_from(line.split(' '))).await.unwrap();
            assert_eq!(code, std::process::ExitCode::SUCCESS, "{line}");
        }
    }
}
