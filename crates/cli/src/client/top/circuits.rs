//! The lines of `brama top` about circuits: the worst ones first.

use std::time::SystemTime;

use brama_proto::v1;
use comfy_table::ContentArrangement;
use prost_types::Timestamp;

use super::cut;
use crate::client::format;
use crate::unicode;

/// From this share of failed or slow calls on, a closed circuit is failing. The dashboard has the
/// same rule.
const FAILING_SHARE: f64 = 0.01;

/// In the order of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Open,
    HalfOpen,
    /// Closed, but admits only a share of the calls.
    Shedding,
    /// Closed, but calls fail, are slow or are rejected.
    Failing,
    /// Closed by a mode.
    Overridden,
    Good,
}

pub(super) struct CircuitLine {
    pub(super) line: String,
    pub(super) health: Health,
}

/// A circuit, and its traffic if it has some.
pub(super) struct Row<'a> {
    pub(super) circuit: &'a v1::Circuit,
    pub(super) traffic: Option<&'a v1::CircuitTraffic>,
    /// The first hosts of its suspended clients.
    pub(super) suspended_hosts: Vec<String>,
}

impl<'a> Row<'a> {
    pub(super) fn new(circuit: &'a v1::Circuit) -> Self {
        Self {
            circuit,
            traffic: None,
            suspended_hosts: Vec::new(),
        }
    }

    fn health(&self) -> Health {
        // After an incident, the traffic still has its calls for a while.
        let time = |at: &Option<Timestamp>| at.as_ref().map(format::system_time);
        let has_failed = time(&self.circuit.last_failure_at) >= time(&self.circuit.changed_at);
        // A closed circuit rejects the calls of a suspect, which then has no more failures.
        let is_failing = |traffic: &v1::CircuitTraffic| {
            let bad_share = traffic.failed_share + traffic.slow_share;
            traffic.slow_share >= FAILING_SHARE
                || has_failed && (bad_share >= FAILING_SHARE || traffic.rejected_per_second > 0.0)
        };
        match self.circuit.state() {
            v1::State::Open => Health::Open,
            v1::State::HalfOpen => Health::HalfOpen,
            _ if self.circuit.shedding.is_some() && self.circuit.mode.is_none() => Health::Shedding,
            _ if self.traffic.is_some_and(is_failing) => Health::Failing,
            _ if self.circuit.mode.is_some() => Health::Overridden,
            _ => Health::Good,
        }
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

    /// The reason comes first, because a narrow terminal cuts the end.
    fn details(&self, now: SystemTime) -> String {
        let circuit = self.circuit;
        if self.health() == Health::Good {
            return String::new();
        }
        let of_incident = circuit
            .incident
            .as_ref()
            .and_then(|incident| incident.reason.as_deref());
        let reason = match &circuit.mode {
            Some(mode) => mode.reason(),
            None => of_incident.unwrap_or(circuit.last_reason()),
        };
        let admitted = format::admitted(circuit).filter(|_| circuit.mode.is_none());
        let mut parts: Vec<_> = admitted.into_iter().collect();
        parts.push(unicode::escape_text(reason).into_owned());
        if let Some(traffic) = self.traffic {
            if traffic.stopped_clients > 0 {
                let hosts = self.suspended_hosts.join(", ");
                parts.push(
                    match (traffic.stopped_clients as usize).saturating_sub(self.suspended_hosts.len()) {
                        0 => format!("stopped: {hosts}"),
                        all if hosts.is_empty() => format!("{} stopped", format::count(all as u64, "client")),
                        others => format!("stopped: {hosts} and {others} more"),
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
                    "half-open in {}",
                    format::duration(format::remaining(at, now))
                ));
            }
            (None, v1::State::Open, None) => parts.push("until closed manually".to_owned()),
            _ => {}
        }
        parts.retain(|part| !part.is_empty());
        parts.join("; ")
    }

    fn cells(&self, now: SystemTime, name_width: Option<usize>) -> [String; 6] {
        let mut name = format::circuit_name(self.circuit.name.as_ref());
        if let Some(width) = name_width.filter(|width| cut(&name, *width) != name) {
            name = format!("{}..", cut(&name, width.saturating_sub(2)));
        }
        let state = match self.circuit.mode.as_ref().map(|mode| mode.mode()) {
            Some(mode) => format::mode(mode),
            None => format::state(self.circuit.state()).to_owned(),
        };
        let calls = self.traffic.map(|traffic| rate(traffic.calls_per_second));
        let failed = self.traffic.and_then(format::unsuccessful_share).map(share);
        let [calls, failed] = [calls, failed].map(|text| text.unwrap_or_else(|| "-".to_owned()));
        [name, state, self.since(now), calls, failed, self.details(now)]
    }
}

/// "2 circuits open or half-open, 1 closed but failing". `has_more`: not all circuits that are not
/// closed have a row.
pub(super) fn summary(rows: &[Row<'_>], has_more: bool) -> String {
    let count = |wanted: &[Health]| rows.iter().filter(|row| wanted.contains(&row.health())).count();
    let mut text = match count(&[Health::Open, Health::HalfOpen]) {
        0 => "no circuit is open or half-open".to_owned(),
        open => format!("{} open or half-open", format::count(open as u64, "circuit")),
    };
    for (health, words) in [
        (Health::Shedding, "shedding"),
        (Health::Failing, "closed but failing"),
        (Health::Overridden, "closed with a mode"),
    ] {
        if let found @ 1.. = count(&[health]) {
            text += &format!(", {found} {words}");
        }
    }
    if has_more {
        text += ", and more";
    }
    text
}

/// The line with the names of the columns, unless there are no rows, and a line for each row.
pub(super) fn lines(
    mut rows: Vec<Row<'_>>,
    now: SystemTime,
    name_width: Option<usize>,
) -> (Option<String>, Vec<CircuitLine>) {
    if rows.is_empty() {
        return (None, Vec::new());
    }
    // Stable: rows that are equally bad keep their order.
    rows.sort_by_key(|row| {
        let failing = row.traffic.filter(|_| row.health() == Health::Failing);
        let tenths = failing.map_or(0, |traffic| {
            (10.0 * (format::unsuccessful_share(traffic).unwrap_or(0.0) + traffic.slow_share)) as u8
        });
        (row.health(), std::cmp::Reverse(tenths))
    });
    let mut table = format::table(["CIRCUIT", "STATE", "SINCE", "CALLS/S", "FAILED", "REASON"]);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.add_rows(rows.iter().map(|row| row.cells(now, name_width)));
    let mut lines = format::table_lines(&table);
    let columns = lines.next();
    let healths = rows.iter().map(Row::health);
    let lines = lines
        .zip(healths)
        .map(|(line, health)| CircuitLine { line, health });
    (columns, lines.collect())
}

fn rate(per_second: f64) -> String {
    let digits = match per_second {
        0.0 | 10.0.. => 0,
        1.0.. => 1,
        _ => 2,
    };
    format!("{per_second:.digits$}")
}

/// Only nothing is 0%.
fn share(share: f64) -> String {
    match share > 0.0 && share < 0.01 {
        true => "<1%".to_owned(),
        false => format::percent(share),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_shedding_circuit_shows_its_share_and_its_suspended_hosts() {
        let shedding = v1::Shedding {
            share: 0.45,
            cause: "overload".to_owned(),
            capacity: Some(300),
            ..Default::default()
        };
        let circuit = v1::Circuit {
            state: v1::State::Closed.into(),
            shedding: Some(Box::new(shedding)),
            ..Default::default()
        };
        let traffic = v1::CircuitTraffic {
            stopped_clients: 3,
            ..Default::default()
        };
        let row = Row {
            circuit: &circuit,
            traffic: Some(&traffic),
            suspended_hosts: vec!["web-1".to_owned()],
        };
        assert_eq!(
            row.details(UNIX_EPOCH),
            "admits 45% of the calls (overload, capacity about 300 calls/s); stopped: web-1 and 2 more"
        );
        assert_eq!(
            summary(&[row], false),
            "no circuit is open or half-open, 1 shedding"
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
                shedding: Some(Box::new(v1::Shedding {
                    share: 0.45,
                    cause: "overload".to_owned(),
                    ..Default::default()
                })),
                limit: Some(v1::RunningLimit {
                    total,
                    rate,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let row = Row {
                circuit: &circuit,
                traffic: None,
                suspended_hosts: Vec::new(),
            };
            let expected = format!("admits 45% of the calls (overload), limited to {limited}");
            assert_eq!(row.details(UNIX_EPOCH), expected);
        }
    }

    #[test]
    fn rejected_calls_count_as_failed() {
        let traffic = v1::CircuitTraffic {
            calls_per_second: 10.0,
            failed_share: 0.1,
            rejected_per_second: 90.0,
            ..Default::default()
        };
        let circuit = v1::Circuit::default();
        let row = Row {
            traffic: Some(&traffic),
            ..Row::new(&circuit)
        };
        assert_eq!(row.cells(UNIX_EPOCH, None)[4], "91%");
    }

    #[test]
    fn eighty_columns_show_the_start_of_the_incident_and_the_reason() {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let circuit = |identifier: &str, state: v1::State, reason: &str| v1::Circuit {
            name: Some(v1::CircuitName {
                scope: None,
                identifier: identifier.to_owned(),
            }),
            state: state.into(),
            changed_at: at(990),
            last_failure_at: at(999),
            last_reason: Some(reason.to_owned()),
            ..Default::default()
        };
        let traffic = |calls_per_second, failed_share| v1::CircuitTraffic {
            calls: 100,
            calls_per_second,
            failed_share,
            ..Default::default()
        };
        let mut down = circuit(&"payment_api".repeat(9), v1::State::Open, "a probe failed");
        down.incident = Some(Box::new(v1::Incident {
            started_at: at(808),
            reason: Some("connection refused".to_owned()),
            ..Default::default()
        }));
        let mut recovered = circuit("mail", v1::State::Closed, "timeout");
        recovered.last_failure_at = at(985);
        let all = [
            (
                circuit("email", v1::State::Closed, "long ago"),
                traffic(1.25, 0.001),
            ),
            (
                circuit("inventory", v1::State::Closed, "no route"),
                traffic(30.0, 0.05),
            ),
            (circuit("search", v1::State::Closed, "503"), traffic(42.0, 0.28)),
            (down, traffic(0.1, 1.0)),
            (recovered, traffic(12.0, 0.2)),
        ];
        let rows = all.iter().map(|(circuit, traffic)| Row {
            traffic: Some(traffic),
            ..Row::new(circuit)
        });
        let rows: Vec<_> = rows.collect();
        assert_eq!(
            summary(&rows, false),
            "1 circuit open or half-open, 2 closed but failing"
        );
        let (_, lines) = lines(rows, UNIX_EPOCH + Duration::from_secs(1000), Some(80 / 3));
        let shown: Vec<_> = lines.iter().map(|circuit| cut(&circuit.line, 79)).collect();
        assert_eq!(
            shown,
            [
                "payment_apipayment_apipa..  open    3m 12s  0.10     100%    connection refused",
                "search                      closed  -       42       28%     503",
                "inventory                   closed  -       30       5%      no route",
                "email                       closed  -       1.2      <1%",
                "mail                        closed  -       12       20%",
            ]
        );
    }
}
