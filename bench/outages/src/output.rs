//! The figures as a table and as a chart.

use std::path::Path;

use brama_outages::scenario::Parameters;
use brama_outages::score::Score;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use plotters::prelude::*;

/// The colours of the policies of Brama, and those of the other guards.
const BRAMA: [RGBColor; 3] = [
    RGBColor(140, 190, 230),
    RGBColor(20, 90, 170),
    RGBColor(10, 35, 80),
];
const OTHERS: [RGBColor; 5] = [
    RGBColor(200, 200, 200),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(110, 110, 110),
];
/// In pixels: the left edges of both panels, their width, and the height of a bar.
const PANELS: [i32; 2] = [130, 520];
const PANEL_WIDTH: f64 = 320.0;
const BAR: i32 = 9;
/// The scale of wasted calls ends at this power of ten.
const DECADES: f64 = 5.0;

/// The means of all runs.
pub(crate) struct Results {
    /// Those in each process, and then the policies of Brama.
    pub(crate) guards: Vec<String>,
    pub(crate) local_guards: usize,
    /// Each scenario with the scores of all guards.
    pub(crate) rows: Vec<(&'static str, Vec<Score>)>,
}

/// Good requests in % and wasted calls. `with_times`: also the seconds to stop and to recover.
pub(crate) fn table(results: &Results, with_times: bool) -> Table {
    let mut table = Table::new();
    let guards = results.guards.iter().map(String::as_str);
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(["scenario"].into_iter().chain(guards));
    let time = |time: Option<f64>| time.map_or("-".to_owned(), |time| format!("{time:.1}"));
    let cell = |score: &Score| match format!("{:.0} / {:.0}", score.good, score.wasted) {
        counts if with_times => format!("{counts} / {} / {}", time(score.stop), time(score.recover)),
        counts => counts,
    };
    for (name, scores) in &results.rows {
        table.add_row([(*name).to_owned()].into_iter().chain(scores.iter().map(cell)));
    }
    table
}

pub(crate) fn draw(results: &Results, parameters: &Parameters, path: &Path) -> anyhow::Result<()> {
    let (guards, top) = (results.guards.len(), 100);
    let row_height = BAR * guards as i32 + 12;
    let height = top + row_height * results.rows.len() as i32;
    let root = SVGBackend::new(path, (900, height as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    let font = |size: u32| ("sans-serif", size).into_font();
    let bold = |size| font(size).style(FontStyle::Bold);
    let Parameters {
        replicas,
        rate,
        expiry,
        ..
    } = parameters;
    let title = format!("{replicas} replicas, {rate} requests a second each, open periods of {expiry} s");
    root.draw(&Text::new(title, (16, 12), font(20)))?;
    let colour = |guard: usize| match guard.checked_sub(results.local_guards) {
        Some(policy) => BRAMA[policy % BRAMA.len()],
        None => OTHERS[guard % OTHERS.len()],
    };
    for ((guard, name), x) in results.guards.iter().enumerate().zip((16..).step_by(140)) {
        root.draw(&Rectangle::new([(x, 44), (x + 12, 56)], colour(guard).filled()))?;
        root.draw(&Text::new(name.as_str(), (x + 18, 44), font(15)))?;
    }
    root.draw(&Text::new(
        "good requests, % (more is better)",
        (PANELS[0], 74),
        bold(16),
    ))?;
    root.draw(&Text::new(
        "wasted calls, log scale (less is better)",
        (PANELS[1], 74),
        bold(16),
    ))?;
    for ((name, scores), y) in results.rows.iter().zip((top..).step_by(row_height as usize)) {
        root.draw(&Text::new(*name, (16, y + row_height / 2 - 12), font(15)))?;
        for (guard, score) in scores.iter().enumerate() {
            let y = y + BAR * guard as i32;
            let bars = [
                (score.good, score.good / 100.0),
                (score.wasted, (1.0 + score.wasted).log10() / DECADES),
            ];
            for (x, (value, length)) in PANELS.into_iter().zip(bars) {
                let end = x + 1 + (length.min(1.05) * PANEL_WIDTH) as i32;
                root.draw(&Rectangle::new(
                    [(x, y), (end, y + BAR - 1)],
                    colour(guard).filled(),
                ))?;
                root.draw(&Text::new(format!("{value:.0}"), (end + 4, y), font(11)))?;
            }
        }
    }
    Ok(root.present()?)
}
