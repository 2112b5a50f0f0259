//! The results of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitCode;

/// How many examples are shown for each broken guarantee; the rest is only counted.
const SHOWN: usize = 10;
const NOT_JUDGED: &str = "not judged";

/// All results of a run: broken guarantees, gaps in the evidence, successful checks and
/// measurements.
#[derive(Debug, Default)]
pub struct Findings {
    broken: BTreeMap<&'static str, Vec<String>>,
    inconclusive: Vec<String>,
    held: Vec<(&'static str, String)>,
    figures: Vec<(String, String)>,
    drawings: Vec<Drawing>,
}

/// A drawing of a broken guarantee, e.g. of operations without a valid order.
#[derive(Clone, Debug)]
pub struct Drawing {
    /// The title of the drawing.
    pub title: String,
    /// HTML or SVG for the page. Its author must escape all names in it.
    pub fragment: String,
}

/// The result in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All checks passed. Exit code 0.
    Holds,
    /// At least one guarantee is broken. Exit code 1.
    Broken,
    /// No guarantee is known to be broken, but some checks were inconclusive. Exit code 3.
    Unknown,
}

impl Findings {
    /// Adds a broken guarantee (`"G3"`, see docs/concepts/guarantees.md), or a limit of a scenario
    /// that was exceeded.
    pub fn broken(&mut self, guarantee: &'static str, what: impl Into<String>) {
        self.broken.entry(guarantee).or_default().push(what.into());
    }

    /// Adds something that could not be determined, so that the run proves less than it should.
    pub fn inconclusive(&mut self, what: impl Into<String>) {
        self.inconclusive.push(what.into());
    }

    /// Adds a check and the amount of its evidence. It is only shown if its guarantee is not
    /// broken.
    pub fn checked(&mut self, guarantee: &'static str, what: impl Into<String>) {
        self.held.push((guarantee, what.into()));
    }

    /// Adds a measurement.
    pub fn figure(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.figures.push((name.into(), value.into()));
    }

    /// Adds something that is shown, but does not change the verdict on this machine.
    pub fn not_judged(&mut self, what: impl Into<String>) {
        self.figure(NOT_JUDGED, what);
    }

    /// Adds a drawing of a broken guarantee.
    pub fn draw(&mut self, drawing: Drawing) {
        self.drawings.push(drawing);
    }

    /// All drawings.
    pub fn drawings(&self) -> &[Drawing] {
        &self.drawings
    }

    /// Adds a broken guarantee unless `holds`.
    pub fn require(&mut self, holds: bool, guarantee: &'static str, what: impl FnOnce() -> String) {
        if !holds {
            self.broken(guarantee, what());
        }
    }

    /// Adds all findings of another part.
    pub fn merge(&mut self, other: Self) {
        for (guarantee, mut what) in other.broken {
            self.broken.entry(guarantee).or_default().append(&mut what);
        }
        self.inconclusive.extend(other.inconclusive);
        self.held.extend(other.held);
        self.figures.extend(other.figures);
        self.drawings.extend(other.drawings);
    }

    /// Adds the findings of another part, without its successful checks and its measurements.
    pub fn merge_failures(&mut self, mut other: Self) {
        other.held.clear();
        other.figures.retain(|(name, _)| name == NOT_JUDGED);
        self.merge(other);
    }

    /// The number of findings against `guarantee`.
    pub fn count(&self, guarantee: &str) -> usize {
        self.broken.get(guarantee).map_or(0, Vec::len)
    }

    /// All findings against guarantees, by guarantee.
    pub fn all_broken(&self) -> impl Iterator<Item = (&'static str, &[String])> {
        self.broken
            .iter()
            .map(|(guarantee, what)| (*guarantee, what.as_slice()))
    }

    /// The number of broken guarantees and inconclusive checks.
    pub fn problems(&self) -> usize {
        self.broken.values().map(Vec::len).sum::<usize>() + self.inconclusive.len()
    }

    /// All inconclusive checks.
    pub fn all_inconclusive(&self) -> &[String] {
        &self.inconclusive
    }

    /// All checks, also of guarantees that are broken.
    pub fn all_checked(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.held
            .iter()
            .map(|(guarantee, what)| (*guarantee, what.as_str()))
    }

    /// All measurements: name and value.
    pub fn all_figures(&self) -> &[(String, String)] {
        &self.figures
    }

    /// The result in one word.
    pub fn verdict(&self) -> Verdict {
        if !self.broken.is_empty() {
            Verdict::Broken
        } else if !self.inconclusive.is_empty() {
            Verdict::Unknown
        } else {
            Verdict::Holds
        }
    }
}

impl From<Verdict> for ExitCode {
    fn from(verdict: Verdict) -> Self {
        Self::from(match verdict {
            Verdict::Holds => 0,
            Verdict::Broken => 1,
            Verdict::Unknown => 3,
        })
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.figures.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, value) in &self.figures {
            writeln!(f, "  {name:width$}  {value}")?;
        }
        for (guarantee, what) in &self.held {
            if !self.broken.contains_key(guarantee) {
                writeln!(f, "  holds   {guarantee:4} {what}")?;
            }
        }
        for what in &self.inconclusive {
            writeln!(f, "  UNKNOWN {what}")?;
        }
        for (guarantee, all) in &self.broken {
            for what in all.iter().take(SHOWN) {
                writeln!(f, "  BROKEN  {guarantee:4} {what}")?;
            }
            if all.len() > SHOWN {
                writeln!(f, "  BROKEN  {guarantee:4} ... and {} more", all.len() - SHOWN)?;
            }
        }
        write!(
            f,
            "  => {}",
            match self.verdict() {
                Verdict::Holds => "all checks passed",
                Verdict::Broken => "BROKEN",
                Verdict::Unknown =>
                    "UNKNOWN: no guarantee is known to be broken, but some checks were inconclusive",
            }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_finding_determines_the_verdict() {
        let mut findings = Findings::default();
        findings.checked("G3", "12 batches");
        assert_eq!(findings.verdict(), Verdict::Holds);
        findings.inconclusive("no leader was ever paused");
        assert_eq!(findings.verdict(), Verdict::Unknown);
        findings.broken("G3", "batch 1-1-1 counted twice");
        assert_eq!(findings.verdict(), Verdict::Broken);
        let text = findings.to_string();
        assert!(text.contains("BROKEN  G3"), "{text}");
        assert!(!text.contains("holds   G3"), "{text}");
    }
}
