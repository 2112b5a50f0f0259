//! Runs a scenario in a separate process.

use std::fmt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::Command;

use super::verdict_of;
use crate::findings::Verdict;

/// A scenario that must notice a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The arguments of `brama-faults`.
    pub scenario: &'static [&'static str],
    /// The variable `FAILPOINTS` of the nodes; empty: not set. It prolongs the moment in which the
    /// mutant has an effect.
    pub failpoints: &'static str,
}

/// The result of a trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrialResult {
    /// All checks passed.
    Nothing,
    /// Guarantees are broken: the printed findings, each with its guarantee.
    By(Vec<(String, String)>),
    /// The trial was inconclusive, with the reason.
    Inconclusive(String),
}

impl Trial {
    /// Runs the trial with this mutant, or without one. Also returns the duration.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub async fn play(
        self,
        mutant: Option<&str>,
        patience: Duration,
    ) -> anyhow::Result<(TrialResult, Duration)> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(self.scenario)
            // A slow node must not count as a noticed mutant.
            .env(crate::speed::VARIABLE, "no")
            .env_remove("MUTANT")
            .env_remove("FAILPOINTS")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        if let Some(mutant) = mutant {
            command.env("MUTANT", mutant);
        }
        if !self.failpoints.is_empty() {
            command.env("FAILPOINTS", self.failpoints);
        }
        let began = Instant::now();
        let Ok(output) = tokio::time::timeout(patience, command.output()).await else {
            return Ok((
                TrialResult::Inconclusive(format!("the trial did not end within {patience:?}")),
                patience,
            ));
        };
        let output = output?;
        let out = String::from_utf8_lossy(&output.stdout);
        let problem = String::from_utf8_lossy(&output.stderr);
        Ok((judge(output.status.code(), &out, &problem), began.elapsed()))
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.failpoints.is_empty() {
            write!(f, "FAILPOINTS='{}' ", self.failpoints)?;
        }
        write!(f, "{}", self.scenario.join(" "))
    }
}

/// Extracts the findings from the output of a scenario, in the format of
/// [`Findings`](crate::findings::Findings).
fn judge(code: Option<i32>, out: &str, problem: &str) -> TrialResult {
    let of = |mark: &'static str| {
        out.lines()
            .filter_map(move |line| Some(line.trim_start().strip_prefix(mark)?.trim()))
    };
    let broken = of("BROKEN ").map(|line| {
        let (guarantee, finding) = line.split_once(' ').unwrap_or((line, ""));
        (guarantee.to_owned(), finding.trim().to_owned())
    });
    let broken: Vec<_> = broken.collect();
    match verdict_of(code) {
        Some(Verdict::Holds) if broken.is_empty() => TrialResult::Nothing,
        Some(Verdict::Broken) if !broken.is_empty() => TrialResult::By(broken),
        _ => {
            let why = of("UNKNOWN ").chain(problem.lines()).next();
            TrialResult::Inconclusive(why.map_or_else(
                || format!("the trial ended with exit code {code:?}"),
                str::to_owned,
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Findings;

    fn judged(findings: &Findings) -> TrialResult {
        let code = match findings.verdict() {
            Verdict::Holds => 0,
            Verdict::Broken => 1,
            Verdict::Unknown => 3,
        };
        judge(Some(code), &findings.to_string(), "")
    }

    #[test]
    fn findings_are_read_from_the_output() {
        let mut findings = Findings::default();
        findings.checked("G3", "12 batches");
        assert_eq!(judged(&findings), TrialResult::Nothing);
        findings.inconclusive("no leader was ever paused");
        assert_eq!(
            judged(&findings),
            TrialResult::Inconclusive("no leader was ever paused".into())
        );
        findings.broken("G3", "batch 1-1-1 counted twice");
        findings.broken("G8", "batch 1-1-2 is gone");
        let by = [("G3", "batch 1-1-1 counted twice"), ("G8", "batch 1-1-2 is gone")];
        let by = by.map(|(guarantee, finding)| (guarantee.to_owned(), finding.to_owned()));
        assert_eq!(judged(&findings), TrialResult::By(by.into()));
    }

    #[test]
    fn a_failed_scenario_is_inconclusive() {
        let inconclusive =
            |code, out| matches!(judge(code, out, "no such file"), TrialResult::Inconclusive(_));
        assert!(inconclusive(Some(2), ""), "wrong usage");
        assert!(inconclusive(Some(3), ""), "inconclusive");
        assert!(inconclusive(None, "  BROKEN  G3   something"), "killed");
        assert!(inconclusive(Some(1), ""), "broken without a finding");
        assert!(inconclusive(Some(101), ""), "panicked");
    }
}
