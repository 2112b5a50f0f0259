//! Draws the part of a history for which no valid order exists: as text for a terminal, and as HTML
//! for a report.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::entry::{APPLIED, CircuitView, Entry, HintMode, Input, Item, LATE, Outcome, Output};
use super::model::{Circuit, Phase, State};
use super::search::DeadEnd;
use crate::history::{Op, Totals};
use crate::time::Micros;

/// The maximum number of operations of each group that are shown.
const SHOWN: usize = 14;
const WIDTH: f64 = 1100.0;
const LEFT: f64 = 90.0;
const ROW: f64 = 26.0;

/// The history of one circuit, with the place where the search got stuck.
pub(super) struct Drawing<'a> {
    pub(super) name: &'a str,
    pub(super) ops: &'a [Op],
    pub(super) entries: &'a [Entry],
    pub(super) stuck: &'a DeadEnd,
    pub(super) hint_mode: HintMode,
}

impl Drawing<'_> {
    /// The text for a terminal.
    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "circuit {} is not linearizable: no order explains more than {} of its {} operations\n",
            self.name,
            self.stuck.path.len(),
            self.entries.len()
        );
        if self.hint_mode == HintMode::Used {
            text.push_str("      this result assumes that unanswered operations took effect at their events; the search without this assumption gave up\n");
        }
        for n in self.last_placed() {
            let _ = writeln!(text, "      fits  {}", self.line(*n));
        }
        let _ = writeln!(
            text,
            "      the circuit is then {}",
            show_state(&self.stuck.state)
        );
        for n in self.stuck.blocked.iter().take(SHOWN) {
            let _ = writeln!(text, "      DOES NOT FIT  {}", self.line(*n));
        }
        for n in self.uncertain() {
            let _ = writeln!(text, "      UNANSWERED, does not help  {}", self.line(n));
        }
        text.trim_end().to_owned()
    }

    /// The HTML for a page: a figure with the operations as bars, in one row for each client.
    pub(super) fn html(&self) -> String {
        let placed = self.last_placed();
        let blocked = &self.stuck.blocked[..self.stuck.blocked.len().min(SHOWN)];
        let uncertain = self.uncertain();
        let certain = || placed.iter().chain(blocked).map(|n| &self.entries[*n]);
        let from = certain().map(|entry| entry.call).min().unwrap_or(0);
        let until = certain()
            .filter(|entry| entry.certain)
            .map(|entry| entry.until)
            .max()
            .unwrap_or(from + 1);
        let scale = Scale {
            from,
            until: until.max(from + 1),
        };
        let mut rows: BTreeMap<u32, usize> = BTreeMap::new();
        for n in placed.iter().chain(blocked).chain(&uncertain) {
            rows.entry(self.client(*n)).or_default();
        }
        for (row, place) in rows.values_mut().enumerate() {
            *place = row;
        }
        let height = ROW * (rows.len() as f64 + 1.0);
        let mut svg = format!(
            "<svg viewBox=\"0 0 {WIDTH} {height}\" width=\"100%\" font-family=\"sans-serif\" font-size=\"11\">\n"
        );
        for (client, row) in &rows {
            let y = ROW * (*row as f64 + 1.0) - 9.0;
            let _ = writeln!(svg, "<text x=\"4\" y=\"{y}\">client {client}</text>");
        }
        let first = self.stuck.path.len() - placed.len();
        for (position, n) in placed.iter().enumerate() {
            let label = format!("{}", first + position + 1);
            self.bar(&mut svg, &scale, &rows, *n, ("#2b8a3e", &label));
        }
        for n in &uncertain {
            self.bar(&mut svg, &scale, &rows, *n, ("#adb5bd", "?"));
        }
        for n in blocked {
            self.bar(&mut svg, &scale, &rows, *n, ("#c92a2a", "does not fit"));
        }
        svg.push_str("</svg>\n");
        let mut list = String::new();
        for (position, n) in placed.iter().enumerate() {
            let line = escape(&self.line(*n));
            let _ = writeln!(list, "<li value=\"{}\">{line}</li>", first + position + 1);
        }
        let mut problems = String::new();
        for n in blocked {
            let _ = writeln!(problems, "<li>{}</li>", escape(&self.line(*n)));
        }
        format!(
            "<figure class=\"linear\">\n<figcaption>Circuit {}: an order explains {} of {} operations; the circuit is then {}</figcaption>\n{svg}<ol>\n{list}</ol>\n<p>None of these operations can follow:</p>\n<ul>\n{problems}</ul>\n</figure>\n",
            escape(self.name),
            self.stuck.path.len(),
            self.entries.len(),
            escape(&show_state(&self.stuck.state)),
        )
    }

    fn bar(
        &self,
        svg: &mut String,
        scale: &Scale,
        rows: &BTreeMap<u32, usize>,
        n: usize,
        (color, label): (&str, &str),
    ) {
        let entry = &self.entries[n];
        let row = rows.get(&self.client(n)).copied().unwrap_or(0) as f64;
        let (from, until) = (scale.x(entry.call), scale.x(entry.until));
        let width = (until - from).max(3.0);
        let y = ROW * row + 4.0;
        let dash = if entry.certain {
            ""
        } else {
            " stroke-dasharray=\"4 3\""
        };
        let _ = writeln!(
            svg,
            "<g><title>{}</title><rect x=\"{from:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"18\" rx=\"3\" fill=\"{color}\" fill-opacity=\"0.25\" stroke=\"{color}\"{dash}/><text x=\"{:.1}\" y=\"{}\">{}</text></g>",
            escape(&self.line(n)),
            from + 3.0,
            y + 13.0,
            escape(label),
        );
    }

    fn last_placed(&self) -> &[usize] {
        let path = &self.stuck.path;
        &path[path.len().saturating_sub(SHOWN)..]
    }

    /// The uncertain operations that were in progress and did not help.
    fn uncertain(&self) -> Vec<usize> {
        let first = self.stuck.blocked.first().map(|n| &self.entries[*n]);
        let Some(blocked) = first else {
            return Vec::new();
        };
        let is_free = |n: &usize| {
            !self.entries[*n].certain
                && !self.stuck.path.contains(n)
                && self.entries[*n].call <= blocked.until
        };
        let free = (0..self.entries.len()).filter(is_free);
        let mut latest: Vec<_> = free.filter(|n| self.entries[*n].until >= blocked.call).collect();
        latest.reverse();
        latest.truncate(SHOWN);
        latest
    }

    fn client(&self, n: usize) -> u32 {
        self.ops.get(self.entries[n].op).map_or(0, |op| op.client)
    }

    fn line(&self, n: usize) -> String {
        let entry = &self.entries[n];
        let until = if entry.until == Micros::MAX {
            "...".to_owned()
        } else {
            entry.until.to_string()
        };
        let mut line = format!(
            "operation {} of client {} ({} to {until} us): {} -> {}",
            entry.op,
            self.client(n),
            entry.call,
            show_input(&entry.input),
            entry.output.as_ref().map_or("?".to_owned(), show_output)
        );
        for change in entry.observed.iter().flatten() {
            let _ = write!(line, "; event {change:?}");
        }
        line
    }
}

struct Scale {
    from: Micros,
    until: Micros,
}

impl Scale {
    fn x(&self, at: Micros) -> f64 {
        let part = at.clamp(self.from, self.until) - self.from;
        let whole = self.until - self.from;
        LEFT + (WIDTH - LEFT - 10.0) * (part as f64 / whole as f64)
    }
}

fn show_input(input: &Input) -> String {
    match input {
        Input::Register { update, .. } => format!("register{}", if *update { " (update)" } else { "" }),
        Input::Unregister => "unregister".into(),
        Input::Configure { .. } => "configure".into(),
        Input::ConfigureAll { .. } => "configure all".into(),
        Input::Report(items) => {
            let items: Vec<_> = items.iter().map(show_item).collect();
            format!("report {}", items.join(", "))
        }
        Input::Acquire { permit } => format!("acquire {permit:08x}"),
        Input::Open { lasts_ms, .. } => match lasts_ms {
            Some(Some(ms)) => format!("open for {ms} ms"),
            Some(None) => "open until a manual operation".into(),
            None => "open".into(),
        },
        Input::Close { .. } => "close".into(),
        Input::Reset { .. } => "reset".into(),
        Input::SetMode { mode, lasts_ms, .. } => match lasts_ms {
            Some(ms) => format!("set the mode {mode:?} for {ms} ms"),
            None => format!("set the mode {mode:?}"),
        },
        Input::Bulk {
            selection, change, ..
        } => format!("{change:?} for all of {selection:?}"),
        Input::Inherit(options) => format!("a profile changes to {options:?}"),
        Input::EndMode => "the mode ends".into(),
        Input::Read => "read".into(),
        Input::RaiseLevel(level) => format!("raise the feature level to the {level:?}"),
    }
}

fn show_item(item: &Item) -> String {
    let letter = |outcome: &Outcome| match outcome {
        Outcome::Success => 'S',
        Outcome::Failure => 'F',
    };
    let outcomes: String = item.outcomes.iter().map(letter).collect();
    let sampled = item
        .sampled
        .map_or(String::new(), |sampled| format!(", sampled {sampled:?}"));
    let generation = item
        .generation
        .map_or(String::new(), |generation| format!(" of generation {generation}"));
    let permit = item
        .permit
        .map_or(String::new(), |permit| format!(" with permit {permit:08x}"));
    format!("{outcomes}{generation}{permit}{sampled}")
}

fn show_output(output: &Output) -> String {
    match output {
        Output::Absent => "no such circuit".into(),
        Output::Registered { created, view } => {
            format!(
                "{}: {}",
                if *created { "created" } else { "existed" },
                show_view(view)
            )
        }
        Output::Unregistered { existed } => if *existed {
            "unregistered"
        } else {
            "was not registered"
        }
        .into(),
        Output::Configured { changed, rules } => {
            format!("{}: {rules:?}", if *changed { "changed" } else { "unchanged" })
        }
        Output::Reported(items) => {
            let items = items.iter().map(|item| match item.result {
                APPLIED | LATE => format!(
                    "{}{} {} failures {}",
                    if item.result == LATE { "late, " } else { "" },
                    state_name(item.state),
                    item.generation,
                    item.failure_count
                ),
                _ => "not found".to_owned(),
            });
            items.collect::<Vec<_>>().join(", ")
        }
        Output::Admission {
            admitted,
            state,
            generation,
            permit,
        } => format!(
            "{}{}, {} {generation}",
            if *admitted { "admitted" } else { "rejected" },
            if *permit { " with a permit" } else { "" },
            state_name(*state)
        ),
        Output::Bulk { changed } => if *changed {
            "changed by the events"
        } else {
            "unchanged by the events"
        }
        .into(),
        Output::Changed(view) | Output::ModeSet(view) | Output::Read(view) => show_view(view),
        Output::Available {
            available,
            state,
            generation,
        } => format!("available {available}, {} {generation}", state_name(*state)),
    }
}

fn show_view(view: &CircuitView) -> String {
    format!(
        "{} {} failures {} openings {} totals {} permits {} successes {} lasts {:?} us reason {:?} revision {}{}",
        state_name(view.state),
        view.generation,
        view.failures,
        view.openings,
        show_totals(&view.totals),
        view.permits,
        view.successes,
        view.lasts_us,
        view.reason,
        view.revision,
        view.mode.map_or(String::new(), |mode| format!(" {mode:?}"))
    )
}

fn show_totals(totals: &Totals) -> String {
    let Totals {
        successes,
        failures,
        ignored,
        slow,
    } = totals;
    format!("{successes}/{failures}/{ignored}/{slow}")
}

/// Describes a circuit.
pub(super) fn show_state(state: &State) -> String {
    let Some(circuit) = &state.circuit else {
        return "not registered".into();
    };
    let Circuit {
        phase,
        generation,
        generation_is_minimum,
        failures,
        openings,
        totals,
        reason,
        mode,
        ..
    } = circuit;
    let phase = match phase {
        Phase::Closed => "closed".to_owned(),
        Phase::Open { began, lasts, .. } => match lasts {
            Some(ms) => format!("open since {began} us or later, for {ms} ms"),
            None => "open until a manual operation".to_owned(),
        },
        Phase::HalfOpen {
            successes, permits, ..
        } => {
            format!(
                "half_open with {} permits and {successes} successes",
                permits.len()
            )
        }
    };
    let mode = mode.as_ref().map_or(String::new(), |mode| format!(", {mode:?}"));
    format!(
        "{phase}, generation {}{generation}, failures {failures}, openings {openings}, totals {}, reason {reason:?}{mode}; log at {} or later, time {} us or later",
        if *generation_is_minimum { "at least " } else { "" },
        show_totals(totals),
        state.revision,
        state.now
    )
}

fn state_name(state: i32) -> &'static str {
    match state {
        1 => "closed",
        2 => "open",
        3 => "half_open",
        _ => "unknown state",
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}
