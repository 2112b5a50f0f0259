//! The table of results.

use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};

use super::plan::Mutant;
use super::trial::{Trial, TrialResult};

/// The width of the table, independent of the terminal.
const WIDTH: u16 = 150;

/// The result of one trial.
#[derive(Clone, Debug)]
pub struct Row {
    /// `None` for the unchanged product.
    pub mutant: Option<Mutant>,
    /// The trial.
    pub trial: Trial,
    /// The findings.
    pub caught: TrialResult,
    /// The duration, including the start of the cluster.
    pub took: Duration,
}

impl Row {
    /// Whether a mutant was noticed because of a guarantee that it breaks.
    pub fn is_caught(&self) -> bool {
        self.mutant.is_some()
            && matches!(&self.caught, TrialResult::By(broken) if self.expected(broken).is_some())
    }

    /// A short line, printed when the trial ends.
    pub(super) fn line(&self) -> String {
        format!(
            "  {:25} {:6.1} s  {}",
            self.name(),
            self.took.as_secs_f64(),
            self.outcome().0
        )
    }

    fn name(&self) -> &'static str {
        self.mutant.map_or("(none)", |mutant| mutant.name)
    }

    /// The first finding against a guarantee that this mutant breaks.
    fn expected<'a>(&self, broken: &'a [(String, String)]) -> Option<&'a (String, String)> {
        let breaks = self.mutant.map_or(&[][..], |mutant| mutant.breaks);
        broken
            .iter()
            .find(|(guarantee, _)| breaks.contains(&guarantee.as_str()))
    }

    /// The result, and the finding or reason behind it.
    fn outcome(&self) -> (String, &str) {
        match (&self.caught, self.mutant) {
            (TrialResult::Nothing, None) => ("holds".into(), ""),
            (TrialResult::Nothing, Some(_)) => ("NOT NOTICED".into(), ""),
            (TrialResult::Inconclusive(why), _) => ("UNKNOWN".into(), why),
            (TrialResult::By(broken), _) => match (self.expected(broken), broken.first()) {
                (Some((guarantee, finding)), _) => (format!("caught by {guarantee}"), finding),
                (None, Some((guarantee, finding))) => (format!("BROKEN {guarantee}"), finding),
                (None, None) => ("BROKEN".into(), ""),
            },
        }
    }
}

pub(super) fn table(rows: &[Row]) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::UTF8_BORDERS_ONLY)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(WIDTH)
        .set_header(["mutant", "trial", "", "after", "first finding"]);
    for row in rows {
        let (what, finding) = row.outcome();
        table.add_row([
            row.name().to_owned(),
            row.trial.to_string(),
            what,
            format!("{:.0} s", row.took.as_secs_f64()),
            finding.chars().take(220).collect(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::MUTANTS;

    #[test]
    fn a_mutant_is_caught_only_by_its_own_guarantees() {
        let mutant = MUTANTS.iter().find(|mutant| mutant.name == "no-session-dedup");
        let row = |mutant: Option<&Mutant>, broken: &[(&str, &str)]| Row {
            mutant: mutant.copied(),
            trial: MUTANTS[0].trial,
            caught: TrialResult::By(
                broken
                    .iter()
                    .map(|(guarantee, finding)| ((*guarantee).to_owned(), (*finding).to_owned()))
                    .collect(),
            ),
            took: Duration::ZERO,
        };
        assert!(row(mutant, &[("G3", "counted twice")]).is_caught());
        assert!(row(mutant, &[("G12", "no write"), ("G3", "counted twice")]).is_caught());
        assert!(!row(mutant, &[("G12", "no write")]).is_caught());
        assert!(!row(None, &[("G3", "counted twice")]).is_caught());
    }
}
