//! Prints the summary at the end of the scenario: requests by phase, and measurements.

use comfy_table::{CellAlignment, Table, presets};

use super::checks::Results;
use super::millis;
use crate::terminal::Terminal;

pub(super) fn print(terminal: &Terminal, results: &Results) {
    terminal.print("\n  Requests that reached the payment API:");
    let tables = [phases(results), measurements(results)];
    for line in tables.iter().flat_map(|table| table.lines()) {
        terminal.print(&format!("  {line}"));
    }
}

fn phases(results: &Results) -> String {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["phase", "duration", "succeeded", "failed", "replicas"]);
    for phase in &results.phases {
        table.add_row([
            phase.name.to_owned(),
            format!("{:.2} s", phase.duration as f64 / 1e6),
            phase.succeeded.to_string(),
            phase.failed.to_string(),
            phase.replicas.to_string(),
        ]);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table.to_string()
}

fn measurements(results: &Results) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_row([
        "time until a replica stopped calling, median".to_owned(),
        millis(results.stop_delays.median()),
    ]);
    table.add_row([
        "time until a replica stopped calling, maximum".to_owned(),
        millis(results.stop_delays.max()),
    ]);
    let equal = if results.logs_equal { "equal" } else { "different" };
    table.add_row([
        "event logs of the three subscribers".to_owned(),
        format!("{equal}, {} events", results.events),
    ]);
    table.to_string()
}
