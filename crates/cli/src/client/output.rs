//! Prints circuits and policies for people.

use std::collections::HashMap;
use std::io::Write;

use brama_proto::v1;

use super::{format, policy_notes};
use crate::exit::CommandResult;
use crate::unicode;

pub(super) fn print_circuit(
    prefix: &str,
    circuit: &v1::Circuit,
    header: Option<&v1::ResponseHeader>,
) -> CommandResult {
    Ok(writeln!(
        std::io::stdout(),
        "{prefix}{}",
        format::circuit_state(circuit, format::cluster_time(header))
    )?)
}

/// The column of the values.
const LABEL_WIDTH: usize = 21;

/// Prints each option, and where its value comes from, unless it is built in.
pub(super) fn print_policy(out: &mut impl Write, policy: &v1::EffectivePolicy) -> CommandResult {
    print_policy_with_origins(out, policy, &[])
}

/// As [`print_policy`], with the layer of each value and what it hides. Nodes before 0.8 send no
/// `origins`.
pub(super) fn print_policy_with_origins(
    out: &mut impl Write,
    policy: &v1::EffectivePolicy,
    origins: &[v1::OptionOrigin],
) -> CommandResult {
    let options = format::policy_with(policy, origins);
    let longest = options.iter().map(|(option, _)| option.len()).max();
    let width = longest.unwrap_or_default().max(LABEL_WIDTH);
    if let Some(profile) = &policy.profile {
        print_line(out, width, "profile", &unicode::escape_name(profile), "")?;
    }
    for (option, value) in options {
        match origins {
            [] => print_line(out, width, option, &value, &format::origin(policy, option))?,
            _ => print_line(
                out,
                width,
                option,
                &format::with_origin(&value, option, origins),
                "",
            )?,
        }
    }
    if policy.revision > 0 {
        print_line(out, width, "policy_revision", &policy.revision.to_string(), "")?;
    }
    policy_notes::warn(&policy.warnings);
    Ok(())
}

pub(super) fn print_field(out: &mut impl Write, label: &str, value: &str) -> CommandResult {
    print_line(out, LABEL_WIDTH, label, value, "")
}

fn print_line(out: &mut impl Write, width: usize, label: &str, value: &str, note: &str) -> CommandResult {
    let line = format!("  {label:<width$} {value} {note}");
    Ok(writeln!(out, "{}", line.trim_end())?)
}

pub(super) fn print_table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> CommandResult {
    let mut table = format::table(header);
    table.add_rows(rows);
    let mut out = std::io::stdout().lock();
    Ok(format::table_lines(&table).try_for_each(|line| writeln!(out, "{line}"))?)
}

/// A table of circuits.
#[derive(Default)]
pub(super) struct CircuitTable {
    rows: Vec<[String; 8]>,
    /// Without any, the column is left out.
    traffic: HashMap<v1::CircuitName, String>,
    /// Whether `traffic` has all circuits with calls.
    has_all_traffic: bool,
    /// Whether a circuit has a mode. Otherwise, the column is left out.
    has_modes: bool,
}

impl CircuitTable {
    /// An empty table that shows this traffic.
    pub(super) fn with_traffic(response: v1::ListTrafficResponse) -> Self {
        let has_all_traffic = !response.incomplete && response.total == response.circuits.len() as u64;
        let entries = response.circuits.into_iter().map(|traffic| {
            let rate = traffic.calls_per_second;
            let what = match traffic.rejected_per_second {
                0.0 => "failed",
                _ => "failed or rejected",
            };
            let text = match format::unsuccessful_share(&traffic).unwrap_or(0.0) * 100.0 {
                0.0 => format!("{rate:.1}"),
                ..1.0 => format!("{rate:.1}, <1% {what}"),
                percent => format!("{rate:.1}, {percent:.0}% {what}"),
            };
            (traffic.name.unwrap_or_default(), text)
        });
        Self {
            traffic: entries.collect(),
            has_all_traffic,
            ..Self::default()
        }
    }

    /// Adds the circuits of a response.
    pub(super) fn add(&mut self, circuits: &[v1::Circuit], header: Option<&v1::ResponseHeader>) {
        let now = format::cluster_time(header);
        self.has_modes |= circuits.iter().any(|circuit| circuit.mode.is_some());
        self.rows.extend(circuits.iter().map(|circuit| {
            let name = circuit.name.clone().unwrap_or_default();
            let scope = name.scope.as_deref().map(unicode::escape_name);
            let mode = circuit.mode.as_ref();
            [
                scope.map_or_else(|| "-".to_owned(), Into::into),
                unicode::escape_name(&name.identifier).into_owned(),
                format::circuit_state(circuit, now),
                format!(
                    "{} of {}",
                    circuit.totals.unwrap_or_default().failures,
                    calls(circuit)
                ),
                format::ago(circuit.last_failure_at.as_ref(), now),
                format::ago(circuit.changed_at.as_ref(), now),
                self.traffic
                    .get(&name)
                    .map_or(if self.has_all_traffic { "0" } else { "-" }, String::as_str)
                    .to_owned(),
                mode.map_or_else(|| "-".to_owned(), |mode| format::mode_origin(mode, now)),
            ]
        }));
    }

    pub(super) fn print(self) -> CommandResult {
        let columns = [
            "SCOPE",
            "NAME",
            "STATE",
            "FAILED CALLS",
            "LAST FAILURE",
            "CHANGED",
            "CALLS/S",
            "MODE",
        ];
        let is_shown = |column: &str| match column {
            "CALLS/S" => !self.traffic.is_empty(),
            "MODE" => self.has_modes,
            _ => true,
        };
        let mut table = format::table(columns.into_iter().filter(|column| is_shown(column)));
        for row in &self.rows {
            table.add_row(
                columns
                    .iter()
                    .zip(row)
                    .filter(|(column, _)| is_shown(column))
                    .map(|(_, cell)| cell),
            );
        }
        let mut out = std::io::stdout().lock();
        for line in format::table_lines(&table) {
            writeln!(out, "{line}")?;
        }
        Ok(())
    }
}

/// The number of calls that were made: all but the rejected ones.
fn calls(circuit: &v1::Circuit) -> String {
    let totals = circuit.totals.unwrap_or_default();
    totals
        .successes
        .saturating_add(totals.failures)
        .saturating_add(totals.ignored)
        .saturating_add(circuit.slow_calls)
        .to_string()
}
