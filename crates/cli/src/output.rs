//! Prints circuits and policies for people. Its modules format other messages, and print JSON.

pub(crate) mod circuit_rows;
pub(crate) mod event_line;
pub(crate) mod format;
pub(crate) mod incident_text;
pub(crate) mod json;
pub(crate) mod policy_notes;
pub(crate) mod replicas;

use std::collections::HashMap;
use std::io::{BufWriter, Write};

use brama_proto::{convert, v1};

use self::circuit_rows::{Cells, Row};
use crate::exit::{CommandResult, eprint_line};
use crate::unicode;
use crate::wrapping::terminal_width;

/// Like `println!`, but an error of standard output becomes the error of the command.
macro_rules! outln {
    () => {
        $crate::output::print_lines([""])
    };
    ($($argument:tt)+) => {
        $crate::output::print_lines([format!($($argument)+)])
    };
}

pub(crate) use outln;

pub(crate) fn print_lines(lines: impl IntoIterator<Item = impl std::fmt::Display>) -> CommandResult {
    let mut stdout = std::io::stdout().lock();
    Ok(lines
        .into_iter()
        .try_for_each(|line| writeln!(stdout, "{line}"))?)
}

pub(crate) fn print_circuit(
    prefix: &str,
    circuit: &v1::Circuit,
    header: Option<&v1::ResponseHeader>,
) -> CommandResult {
    outln!(
        "{prefix}{}",
        format::circuit_state(circuit, format::cluster_time(header))
    )
}

/// Warns if the node of a response does not know the present.
pub(crate) fn warn_if_outdated(header: Option<&v1::ResponseHeader>) {
    if let Some((header, when)) = header.zip(format::last_known(header)) {
        let id = header.node_id;
        eprint_line(&format!(
            "warning: the present is not known: node {id} has no quorum, and this is what it knew {when}"
        ));
    }
}

/// The column of the values.
const LABEL_WIDTH: usize = 21;

/// Prints each option, and where its value comes from, unless it is built in.
pub(crate) fn print_policy(policy: &v1::EffectivePolicy) -> CommandResult {
    print_policy_with_origins(policy, &[])
}

/// As [`print_policy`], with the layer of each value and what it hides.
pub(crate) fn print_policy_with_origins(
    policy: &v1::EffectivePolicy,
    origins: &[v1::OptionOrigin],
) -> CommandResult {
    let options = format::policy_with(policy, origins);
    let longest = options.iter().map(|(option, _)| option.len()).max();
    let width = longest.unwrap_or_default().max(LABEL_WIDTH);
    if let Some(profile) = &policy.profile {
        print_line(width, "profile", &unicode::escape_name(profile), "")?;
    }
    for (option, value) in options {
        match origins.iter().any(|origin| origin.option == option) {
            true => print_line(width, option, &format::with_origin(&value, option, origins), "")?,
            false => print_line(width, option, &value, &format::origin(policy, option))?,
        }
    }
    if policy.revision > 0 {
        print_line(width, "policy_revision", &policy.revision.to_string(), "")?;
    }
    policy_notes::warn(&policy.warnings);
    Ok(())
}

pub(crate) fn print_field(label: &str, value: &str) -> CommandResult {
    print_line(LABEL_WIDTH, label, value, "")
}

fn print_line(width: usize, label: &str, value: &str, note: &str) -> CommandResult {
    let line = format!("  {label:<width$} {value} {note}");
    outln!("{}", line.trim_end())
}

pub(crate) fn print_table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> CommandResult {
    let mut table = format::table(header);
    table.add_rows(rows);
    print_lines(format::table_lines(&table))
}

/// A table of circuits. A terminal gets the [rows](circuit_rows) of `top`. Other readers get one
/// line for each circuit, whose columns keep their places for scripts.
#[derive(Default)]
pub(crate) struct CircuitTable {
    rows: format::LongTable<9>,
    terminal_rows: Vec<Cells>,
    /// Without any, the column is left out.
    traffic: HashMap<v1::CircuitName, v1::CircuitTraffic>,
    /// Whether `traffic` has all circuits with calls.
    has_all_traffic: bool,
    /// Whether a circuit has a mode. Otherwise, the column is left out.
    has_modes: bool,
}

impl CircuitTable {
    /// An empty table that shows this traffic.
    pub(crate) fn with_traffic(response: v1::ListTrafficResponse) -> Self {
        let has_all_traffic = !response.incomplete && response.total == response.circuits.len() as u64;
        let entries = response.circuits.into_iter();
        Self {
            traffic: entries
                .map(|traffic| (traffic.name.clone().unwrap_or_default(), traffic))
                .collect(),
            has_all_traffic,
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, circuits: &[v1::Circuit], header: Option<&v1::ResponseHeader>) {
        let now = format::cluster_time(header);
        if terminal_width().is_some() {
            let rows = circuits.iter().map(|circuit| Row {
                traffic: circuit.name.as_ref().and_then(|name| self.traffic.get(name)),
                ..Row::new(circuit)
            });
            return self.terminal_rows.extend(rows.map(|row| row.cells(now)));
        }
        self.has_modes |= circuits.iter().any(|circuit| circuit.mode.is_some());
        for circuit in circuits {
            let name = circuit.name.clone().unwrap_or_default();
            let scope = name.scope.as_deref().map(unicode::escape_name);
            let mode = circuit.mode.as_ref();
            self.rows.push(&[
                scope.map_or_else(|| "-".to_owned(), Into::into),
                unicode::escape_name(&name.identifier).into_owned(),
                match format::is_stopped(circuit) {
                    true => format!("closed, but {}", format::circuit_state(circuit, now)),
                    false => format::circuit_state(circuit, now),
                },
                format!(
                    "{} of {}",
                    circuit.totals.unwrap_or_default().failures,
                    calls(circuit)
                ),
                format::ago(circuit.last_failure_at.as_ref(), now),
                format::ago(circuit.changed_at.as_ref(), now),
                match self.traffic.get(&name) {
                    Some(traffic) => traffic_text(traffic),
                    None => if self.has_all_traffic { "0" } else { "-" }.to_owned(),
                },
                mode.map_or_else(|| "-".to_owned(), |mode| format::mode_origin(mode, now)),
                convert::condition_of(circuit).name().to_owned(),
            ]);
        }
    }

    pub(crate) fn print(self) -> CommandResult {
        if let Some(width) = terminal_width() {
            let (columns, lines) = circuit_rows::lines(&self.terminal_rows, Some(width));
            return print_lines(columns.iter().chain(lines.iter().map(|line| &line.text)));
        }
        let columns = [
            "SCOPE",
            "NAME",
            "STATE",
            "FAILED CALLS",
            "LAST FAILURE",
            "CHANGED",
            "CALLS/S",
            "MODE",
            "CONDITION",
        ];
        let is_shown = |column: &str| match column {
            "CALLS/S" => !self.traffic.is_empty(),
            "MODE" => self.has_modes,
            _ => true,
        };
        let mut buffer = BufWriter::new(std::io::stdout().lock());
        let header = columns.map(|column| is_shown(column).then_some(column));
        for line in self.rows.lines(header) {
            writeln!(buffer, "{line}")?;
        }
        Ok(buffer.flush()?)
    }
}

/// "12.0, 25% failed".
fn traffic_text(traffic: &v1::CircuitTraffic) -> String {
    let rate = traffic.calls_per_second;
    let what = match traffic.rejected_per_second {
        0.0 => "failed",
        _ => "failed or rejected",
    };
    match format::unsuccessful_share(traffic).unwrap_or(0.0) {
        0.0 => format!("{rate:.1}"),
        share => format!("{rate:.1}, {} {what}", format::share(share)),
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
