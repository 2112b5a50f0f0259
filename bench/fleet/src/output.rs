//! The figures as a table and as a chart.

use std::path::Path;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use plotters::prelude::*;

use crate::Load;
use crate::measure::Figures;

/// A title, the decimals, and the value if the run has one.
struct Row(&'static str, usize, fn(&Figures) -> Option<f64>);

/// The chart has the first four.
const ROWS: [Row; 11] = [
    Row("calls that reach a dead dependency", 0, |run| {
        Some(run.dead_calls as f64)
    }),
    Row("probes in one open period", 0, |run| Some(run.probes as f64)),
    Row("time added to a call, µs (median)", 2, |run| {
        Some(run.added_ns as f64 / 1000.0)
    }),
    Row("cores of servers and replicas", 2, |run| {
        Some(run.server_cores + run.replica_cores)
    }),
    Row("cores of the servers", 3, |run| Some(run.server_cores)),
    Row("memory of a server, MiB (peak)", 0, |run| {
        Some(run.server_mib as f64)
    }),
    Row("planned calls made, %", 1, |run| Some(run.calls_made * 100.0)),
    Row("last call to the dead dependency, ms", 0, |run| {
        Some(run.last_call_ms as f64)
    }),
    Row("circuits that opened wrongly", 0, |run| {
        Some(run.wrong_openings as f64)
    }),
    Row("error of the totals", 0, |run| Some(run.miscounted? as f64)),
    Row("all served after the leader is killed, s", 1, |run| {
        Some(run.failover?.as_secs_f64())
    }),
];

pub(crate) fn table(results: &[Figures]) -> Table {
    let mut table = Table::new();
    table
        .load_style(ASCII_MARKDOWN)
        .set_header([""].into_iter().chain(results.iter().map(|run| run.kind.title())));
    for Row(title, decimals, value) in ROWS {
        if results.iter().any(|run| value(run).is_some()) {
            let cells = results
                .iter()
                .map(|run| value(run).map_or("-".to_owned(), |value| format!("{value:.decimals$}")));
            table.add_row([title.to_owned()].into_iter().chain(cells));
        }
    }
    table
}

pub(crate) fn draw(results: &[Figures], load: &Load, path: &Path) -> anyhow::Result<()> {
    let root = SVGBackend::new(path, (880, 376)).into_drawing_area();
    root.fill(&WHITE)?;
    let title = format!(
        "{} replicas, {} calls a second each, {} % failing. Less is better.",
        load.replicas,
        load.rate,
        load.failing * 100.0
    );
    let panels = root
        .margin(8, 0, 0, 0)
        .titled(&title, ("sans-serif", 20))?
        .split_evenly((2, 2));
    for (panel, Row(title, decimals, value)) in panels.iter().zip(ROWS) {
        panel.draw(&Text::new(
            title,
            (16, 18),
            ("sans-serif", 17).into_font().style(FontStyle::Bold),
        ))?;
        let most = results.iter().filter_map(value).fold(f64::MIN_POSITIVE, f64::max);
        for (run, y) in results.iter().zip((44..).step_by(28)) {
            let value = value(run).unwrap_or(0.0);
            let end = 181 + (value / most * 180.0) as i32;
            let colour = if run.kind.is_brama() {
                RGBColor(31, 119, 180)
            } else {
                RGBColor(160, 160, 160)
            };
            panel.draw(&Text::new(run.kind.title(), (16, y + 4), ("sans-serif", 16)))?;
            panel.draw(&Rectangle::new([(180, y), (end, y + 20)], colour.filled()))?;
            panel.draw(&Text::new(
                format!("{value:.decimals$}"),
                (end + 6, y + 4),
                ("sans-serif", 16),
            ))?;
        }
    }
    Ok(root.present()?)
}
