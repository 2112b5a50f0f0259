//! The lines about circuits that `top` and `list` show: the condition, the calls, and the reason.

use std::time::SystemTime;

use brama_core::status::condition::Condition;
use brama_proto::{convert, v1};
use unicode_width::UnicodeWidthStr as _;

use super::format::{self, pad, share};
use crate::unicode;
use crate::wrapping::{cut, wrapped};

const COLUMNS: [&str; 5] = ["CIRCUIT", "CONDITION", "SINCE", "CALLS/S", "FAILED"];
const LAST_COLUMN: &str = "REASON";
/// The start of the lines with details that do not fit beside the figures.
const INDENT: &str = "    ";
/// So many lines of details follow a circuit at most.
const MAX_DETAIL_LINES: usize = 3;

/// A line about a circuit in this condition.
pub(crate) struct CircuitLine {
    pub(crate) text: String,
    pub(crate) condition: Condition,
}

/// The texts of a [`Row`].
pub(crate) struct Cells {
    columns: [String; 5],
    details: String,
    state: v1::State,
    condition: Condition,
}

/// A circuit, and its traffic if it has some.
pub(crate) struct Row<'a> {
    pub(crate) circuit: &'a v1::Circuit,
    pub(crate) traffic: Option<&'a v1::CircuitTraffic>,
    /// The first hosts of its suspended clients.
    pub(crate) suspended_hosts: Vec<String>,
}

impl<'a> Row<'a> {
    pub(crate) fn new(circuit: &'a v1::Circuit) -> Self {
        Self {
            circuit,
            traffic: None,
            suspended_hosts: Vec::new(),
        }
    }

    pub(crate) fn condition(&self) -> Condition {
        convert::condition_of(self.circuit)
    }

    /// Whether an operator has begun its incident.
    pub(crate) fn is_opened_by_hand(&self) -> bool {
        (self.circuit.incident.as_ref()).is_some_and(|incident| incident.rule == "manual")
    }

    /// Whether it is down, and nobody has tried to call it lately.
    pub(crate) fn is_idle_outage(&self) -> bool {
        let is_called =
            |traffic: &v1::CircuitTraffic| traffic.calls_per_second + traffic.rejected_per_second > 0.0;
        self.condition() == Condition::Down && !self.traffic.is_some_and(is_called)
    }

    /// The start of the incident, or else of the mode.
    fn since(&self, now: SystemTime) -> String {
        let circuit = self.circuit;
        let start = match (&circuit.incident, &circuit.mode) {
            (Some(incident), _) => incident.started_at,
            (None, Some(mode)) => mode.set_at,
            // Below feature level 7, the cluster has no incidents.
            (None, None) => circuit
                .changed_at
                .filter(|_| circuit.state() != v1::State::Closed),
        };
        start.map_or_else(
            || "-".to_owned(),
            |at| format::duration(format::elapsed(&at, now)),
        )
    }

    /// The reason comes first, because long details are cut.
    fn details(&self, now: SystemTime) -> String {
        let circuit = self.circuit;
        if self.condition() == Condition::Healthy {
            let note = circuit
                .condition_incomplete
                .then_some("its calls are not followed");
            return note.unwrap_or_default().to_owned();
        }
        let of_incident = circuit
            .incident
            .as_ref()
            .and_then(|incident| incident.reason.as_deref());
        let reason = match &circuit.mode {
            Some(mode) => mode.reason(),
            None => of_incident.unwrap_or(match self.traffic {
                // The last reason can be the note of a command.
                Some(traffic) if self.condition() == Condition::Failing => traffic.last_cause(),
                _ => circuit.last_reason(),
            }),
        };
        let mut parts = vec![unicode::escape_text(reason).into_owned()];
        let admitted = format::admitted(circuit).or_else(|| format::ramp(circuit, now));
        parts.extend(admitted.filter(|_| circuit.mode.is_none()));
        if let Some(traffic) = self.traffic {
            if traffic.stopped_clients > 0 {
                let hosts = self.suspended_hosts.join(", ");
                parts.push(
                    match (traffic.stopped_clients as usize).saturating_sub(self.suspended_hosts.len()) {
                        0 => format!("suspended: {hosts}"),
                        all if hosts.is_empty() => {
                            format!("{} suspended", format::count(all as u64, "client"))
                        }
                        others => format!("suspended: {hosts} and {others} more"),
                    },
                );
            }
            if traffic.slow_share > 0.0 {
                parts.push(format!("{} slow", share(traffic.slow_share)));
            }
            if traffic.rejected_per_second > 0.0 {
                parts.push(format!("{}/s rejected", rate(traffic.rejected_per_second)));
            }
        }
        match (&circuit.mode, circuit.state(), &circuit.expires_at) {
            (Some(mode), ..) => {
                parts.push(format::circuit_state(circuit, now));
                parts.extend(format::caller(mode.actor.as_deref(), mode.origin.as_deref()));
            }
            (None, v1::State::Open, Some(at)) => {
                parts.push(format!(
                    "open, half-open in {}",
                    format::duration(format::remaining(at, now))
                ));
            }
            (None, v1::State::Open, None) => parts.push("open until closed manually".to_owned()),
            (None, v1::State::HalfOpen, _) => parts.push("half-open".to_owned()),
            _ => {}
        }
        parts.retain(|part| !part.is_empty());
        parts.join("; ")
    }

    /// The calls are those that were made. The details have the rejected ones.
    pub(crate) fn cells(&self, now: SystemTime) -> Cells {
        let (name, condition) = (format::circuit_name(self.circuit.name.as_ref()), self.condition());
        let calls = self.traffic.map(|traffic| rate(traffic.calls_per_second));
        let with_calls = self.traffic.filter(|traffic| traffic.calls_per_second > 0.0);
        let failed = with_calls.map(|traffic| share(traffic.failed_share));
        let [calls, failed] = [calls, failed].map(|text| text.unwrap_or_else(|| "-".to_owned()));
        Cells {
            columns: [name, condition.name().to_owned(), self.since(now), calls, failed],
            details: self.details(now),
            state: self.circuit.state(),
            condition,
        }
    }
}

impl Cells {
    /// For a row of an earlier time: it must not say "healthy".
    pub(crate) fn not_current(mut self) -> Self {
        if self.condition == Condition::Healthy {
            "unknown".clone_into(&mut self.columns[1]);
            "was healthy".clone_into(&mut self.details);
        }
        self
    }
}

/// The line with the names of the columns, unless there are no rows, and the lines of the rows.
///
/// With a `width`, a long name has a line of its own, and long details follow their figures.
pub(crate) fn lines(rows: &[Cells], width: Option<usize>) -> (Option<String>, Vec<CircuitLine>) {
    let width = width.unwrap_or(usize::MAX);
    let widest = |column: usize, max: usize| {
        let widths = rows.iter().map(|row| row.columns[column].width());
        widths
            .filter(|width| *width <= max)
            .fold(COLUMNS[column].len(), usize::max)
    };
    let mut widths: [usize; 5] = std::array::from_fn(|column| widest(column, usize::MAX));
    let others = widths[1..].iter().sum::<usize>() + 2 * COLUMNS.len() + LAST_COLUMN.len();
    widths[0] = widest(0, width.saturating_sub(others));
    let aligned = |cells: [&str; 5]| -> String {
        cells
            .into_iter()
            .zip(widths)
            .map(|(cell, width)| pad(cell, width + 2))
            .collect()
    };
    let mut lines = Vec::new();
    for row in rows {
        let mut add = |text: &str| {
            let (text, condition) = (text.trim_end().to_owned(), row.condition);
            lines.push(CircuitLine { text, condition });
        };
        let mut cells = row.columns.each_ref().map(String::as_str);
        if cells[0].width() > widths[0] {
            add(std::mem::take(&mut cells[0]));
        }
        let figures = aligned(cells);
        if row.details.is_empty() || figures.width() + row.details.width() <= width {
            add(&(figures + &row.details));
            continue;
        }
        add(&figures);
        let room = width.saturating_sub(INDENT.len());
        let details = wrapped(&row.details, room);
        for (number, line) in details.iter().enumerate().take(MAX_DETAIL_LINES) {
            let is_cut =
                line.width() > room || (number + 1 == MAX_DETAIL_LINES && details.len() > MAX_DETAIL_LINES);
            add(&match is_cut {
                true => format!("{INDENT}{}..", cut(line, room.saturating_sub(2))),
                false => format!("{INDENT}{line}"),
            });
        }
    }
    ((!rows.is_empty()).then(|| aligned(COLUMNS) + LAST_COLUMN), lines)
}

/// The lines for a pipe: one for each row, with the state in a last column.
pub(crate) fn piped_lines(rows: &[Cells]) -> (Option<String>, Vec<CircuitLine>) {
    let (columns, mut lines) = lines(rows, None);
    let texts = columns.iter().chain(lines.iter().map(|line| &line.text));
    let width = texts.map(|text| text.width()).max().unwrap_or(0) + 2;
    for (line, row) in lines.iter_mut().zip(rows) {
        line.text = pad(&line.text, width) + format::state(row.state);
    }
    (columns.map(|columns| pad(&columns, width) + "STATE"), lines)
}

pub(crate) fn rate(per_second: f64) -> String {
    let digits = match per_second {
        0.0 | 10.0.. => 0,
        1.0.. => 1,
        _ => 2,
    };
    format!("{per_second:.digits$}")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use prost_types::Timestamp;

    use super::*;

    fn overloaded() -> v1::Circuit {
        v1::Circuit {
            state: v1::State::Closed.into(),
            shedding: Some(Box::new(v1::Shedding {
                share: 0.9,
                cause: "overload".to_owned(),
                ..Default::default()
            })),
            admitted_share: Some(0.45),
            ..Default::default()
        }
    }

    #[test]
    fn a_limited_circuit_shows_its_measured_share_and_its_suspended_hosts() {
        let traffic = v1::CircuitTraffic {
            stopped_clients: 3,
            calls_per_second: 10.0,
            failed_share: 0.1,
            rejected_per_second: 90.0,
            ..Default::default()
        };
        let row = Row {
            circuit: &overloaded(),
            traffic: Some(&traffic),
            suspended_hosts: vec!["web-1".to_owned()],
        };
        let cells = row.cells(UNIX_EPOCH);
        assert_eq!(cells.columns[1..], ["limited", "-", "10", "10%"]);
        assert_eq!(
            cells.details,
            "admits 45% of the calls (overload); suspended: web-1 and 2 more; 90/s rejected"
        );
    }

    #[test]
    fn the_limit_follows_the_share() {
        for (total, rate, limited) in [
            (11.6, 0.0, "about 12 running calls"),
            (3.0, 41.2, "41 calls/s per client and about 3 running calls"),
            (0.2, 4.52, "4.5 calls/s per client"),
            (1.0, 0.01, "under 0.1 calls/s per client"),
        ] {
            let circuit = v1::Circuit {
                limit: Some(v1::RunningLimit {
                    total,
                    rate,
                    ..Default::default()
                }),
                ..overloaded()
            };
            let expected = format!("admits 45% of the calls (overload), limited to {limited}");
            assert_eq!(Row::new(&circuit).details(UNIX_EPOCH), expected);
        }
    }

    #[test]
    fn a_division_replaces_the_common_limit() {
        let limit = |rate| {
            Some(v1::RunningLimit {
                rate,
                ..Default::default()
            })
        };
        let yielding = v1::Yielding {
            services: vec!["re\u{1b}index".to_owned()],
            cause: "crowding".to_owned(),
            limit: limit(1.2),
            spared_clients: 0,
        };
        let circuit = v1::Circuit {
            limit: limit(2.0),
            division: Some(v1::Division {
                yielding: vec![yielding],
                others: limit(5.0),
            }),
            ..overloaded()
        };
        assert_eq!(
            Row::new(&circuit).details(UNIX_EPOCH),
            "admits 45% of the calls (overload), limited to 5.0 calls/s per client, and 1.2 for re\\u{1b}index, \
             which would crowd out the others"
        );
    }

    #[test]
    fn eighty_columns_show_the_whole_name_and_the_reason() {
        let circuit = |identifier: &str, condition: v1::Condition, reason: &str| v1::Circuit {
            name: Some(v1::CircuitName {
                scope: None,
                identifier: identifier.to_owned(),
            }),
            state: v1::State::Closed.into(),
            condition: condition.into(),
            last_reason: Some(reason.to_owned()),
            ..Default::default()
        };
        let mut down = circuit(&"payment_api".repeat(5), v1::Condition::Down, "a probe failed");
        down.set_state(v1::State::Open);
        down.incident = Some(Box::new(v1::Incident {
            started_at: Some(Timestamp {
                seconds: 808,
                nanos: 0,
            }),
            reason: Some("connection refused".to_owned()),
            ..Default::default()
        }));
        let circuits = [
            down,
            circuit("search", v1::Condition::Failing, "503"),
            circuit("email", v1::Condition::Healthy, "long ago"),
        ];
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let (columns, lines) = lines(
            &circuits.each_ref().map(|circuit| Row::new(circuit).cells(now)),
            Some(80),
        );
        let shown: Vec<_> = columns
            .into_iter()
            .chain(lines.into_iter().map(|line| line.text))
            .collect();
        assert_eq!(
            shown,
            [
                "CIRCUIT  CONDITION  SINCE   CALLS/S  FAILED  REASON",
                "payment_apipayment_apipayment_apipayment_apipayment_api",
                "         down       3m 12s  -        -",
                "    connection refused; open until closed manually",
                "search   failing    -       -        -       503",
                "email    healthy    -       -        -",
            ]
        );
    }

    #[test]
    fn an_outage_is_idle_only_without_made_or_rejected_calls() {
        let down = v1::Circuit {
            condition: v1::Condition::Down.into(),
            ..Default::default()
        };
        let is_idle = |rejected_per_second| {
            let traffic = v1::CircuitTraffic {
                rejected_per_second,
                ..Default::default()
            };
            let mut row = Row::new(&down);
            row.traffic = Some(&traffic);
            row.is_idle_outage()
        };
        assert_eq!([0.0, 2.0].map(is_idle), [true, false]);
        assert!(Row::new(&down).is_idle_outage());
        assert!(!Row::new(&overloaded()).is_idle_outage());
    }
}
