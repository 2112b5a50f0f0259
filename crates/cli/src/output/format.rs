//! Formats names and states as text. Its modules format times, policies and tables.

mod policy;
mod table;
mod time;

use std::collections::BTreeMap;
use std::time::SystemTime;

use brama_core::status::condition::Condition;
pub(crate) use brama_proto::convert::{mode_text as mode, state_text as state};
use brama_proto::{convert, v1};

pub(crate) use self::policy::*;
pub(crate) use self::table::*;
pub(crate) use self::time::*;
use crate::unicode;

/// `identifier`, or `scope / identifier`.
pub(crate) fn circuit_name(name: Option<&v1::CircuitName>) -> String {
    match name {
        Some(name) => match (name.scope.as_deref(), unicode::escape_name(&name.identifier)) {
            (Some(scope), identifier) => format!("{} / {identifier}", unicode::escape_name(scope)),
            (None, identifier) => identifier.into_owned(),
        },
        None => "(all circuits)".to_owned(),
    }
}

/// The state that clients obey, with its details: "open, half-open in 6.8s, opened 3.2s ago". With
/// a mode: "open (forced_open, ends in 2h), underneath closed".
pub(crate) fn circuit_state(circuit: &v1::Circuit, now: SystemTime) -> String {
    let Some(status) = &circuit.mode else {
        return own_state(circuit, now);
    };
    let mut end = status.ends_at.as_ref().map_or_else(
        || "no end set".to_owned(),
        |at| format!("ends in {}", duration(remaining(at, now))),
    );
    if let Some(replaced) = status.replaced.first() {
        end += &format!(", then {}", mode(replaced.mode()));
    }
    let underneath = v1::Circuit {
        state: status.underlying_state,
        opened_at: status.underlying_opened_at,
        expires_at: status.underlying_expires_at,
        changed_at: status.underlying_changed_at,
        ..circuit.clone()
    };
    format!(
        "{} ({}, {end}), underneath {}",
        state(circuit.state()),
        mode(status.mode()),
        own_state(&underneath, now)
    )
}

/// Who set a mode, and why: "set 12s ago by alice (brama@host-7), "maintenance"".
pub(crate) fn mode_origin(mode: &v1::ModeStatus, now: SystemTime) -> String {
    let caller = caller(mode.actor.as_deref(), mode.origin.as_deref());
    let caller = caller.map_or_else(String::new, |caller| format!(" {caller}"));
    let reason = mode.reason.as_ref();
    let reason = reason.map_or_else(String::new, |reason| format!(", {reason:?}"));
    format!("set {}{caller}{reason}", ago(mode.set_at.as_ref(), now))
}

/// "by alice (brama@host-7)".
pub(crate) fn caller(actor: Option<&str>, origin: Option<&str>) -> Option<String> {
    match (actor.map(unicode::escape_text), origin.map(unicode::escape_text)) {
        (Some(actor), Some(origin)) => Some(format!("by {actor} ({origin})")),
        (Some(actor), None) => Some(format!("by {actor}")),
        (None, Some(origin)) => Some(format!("from {origin}")),
        (None, None) => None,
    }
}

/// The state that the circuit has by its policy.
fn own_state(circuit: &v1::Circuit, now: SystemTime) -> String {
    let policy = circuit.policy.clone().unwrap_or_default();
    match circuit.state() {
        v1::State::Open => {
            let end = match &circuit.expires_at {
                Some(at) => format!(", half-open in {}", duration(remaining(at, now))),
                None => " until closed manually".to_owned(),
            };
            let opened = match &circuit.opened_at {
                Some(at) => format!(", opened {} ago", duration(elapsed(at, now))),
                None => String::new(),
            };
            format!("open{end}{opened}{}", since_first_opening(circuit, now))
        }
        v1::State::HalfOpen => {
            let mut text = format!(
                "half-open, {} of {} probes in flight, {} of {} successes",
                circuit.probes_in_flight,
                policy.half_open_max_probes,
                circuit.probe_successes,
                policy.half_open_successes
            );
            if policy.half_open_failures > 1 {
                text += &format!(
                    ", {} of {} failures",
                    circuit.probe_failures, policy.half_open_failures
                );
            }
            if let Some(until) = &circuit.half_open_until {
                let next = state(policy.half_open_timeout_to());
                text += &format!(", {next} in {}", duration(remaining(until, now)));
            }
            text + &since_first_opening(circuit, now)
        }
        v1::State::Closed => closed_state(circuit, &policy, now),
        v1::State::Unspecified => state(v1::State::Unspecified).to_owned(),
    }
}

/// ", incident for 3m 12s" if the circuit has opened again since the start of its incident.
fn since_first_opening(circuit: &v1::Circuit, now: SystemTime) -> String {
    let start = circuit.incident.as_ref().and_then(|incident| incident.started_at);
    let start = start.filter(|start| circuit.opened_at != Some(*start));
    start.map_or_else(String::new, |start| {
        format!(", incident for {}", duration(elapsed(&start, now)))
    })
}

/// Whether the dependency of a closed circuit is down. Its state alone would hide that.
pub(crate) fn is_stopped(circuit: &v1::Circuit) -> bool {
    circuit.state() == v1::State::Closed && convert::condition_of(circuit) == Condition::Down
}

/// Which services fail, or whose suspension is the incident of a closed circuit. Its state alone
/// would hide that.
pub(crate) fn suspension(circuit: &v1::Circuit) -> Option<String> {
    if let Some(services) = &circuit.failing_services {
        let names = unicode::escape_text(&services.names.join(", ")).into_owned();
        return Some(format!(
            "all clients of {names} fail and are suspended, while another service succeeds"
        ));
    }
    let incident = circuit
        .incident
        .as_ref()
        .filter(|incident| incident.rule == "suspension")?;
    let clients = match &incident.service {
        Some(service) => format!("clients of {}", unicode::escape_text(service)),
        None if incident.suspended_clients > incident.calling_clients / 2 => "most clients".to_owned(),
        None => "the busiest clients".to_owned(),
    };
    (convert::condition_of(circuit) == Condition::Failing).then(|| format!("{clients} are suspended"))
}

/// The closed state, and how close the circuit is to opening.
fn closed_state(circuit: &v1::Circuit, policy: &v1::EffectivePolicy, now: SystemTime) -> String {
    let mut text = if is_stopped(circuit) {
        Condition::Down.name()
    } else {
        state(v1::State::Closed)
    }
    .to_owned();
    if let Some(admitted) = admitted(circuit) {
        return format!("{text}, {admitted}");
    }
    if let Some(suspended) = suspension(circuit) {
        return format!("{text}, {suspended}");
    }
    if circuit
        .incident
        .as_ref()
        .is_some_and(|incident| incident.rule == "wrong_requests")
    {
        return text + ", only client errors";
    }
    if let Some(unanswered) = &circuit.unanswered {
        let (cancelled, running) = (unanswered.cancelled, unanswered.running);
        let since = ago(unanswered.since.as_ref(), now);
        return format!("{text}, no answer since {since}: {cancelled} cancelled, {running} still running");
    }
    match (circuit.failure_count, policy.max_attempts) {
        (0, _) => {}
        (failures, max) if policy.adaptive || max == u32::MAX => {
            text += &format!(", {} in a row", count(failures.into(), "failure"))
        }
        (failures, max) => text += &format!(", {failures} of {max} failures in a row"),
    }
    let has_problems =
        |window: &&v1::WindowFigures| window.failures + window.reported_failures + window.slow > 0;
    if let Some(window) = circuit.window.as_ref().filter(has_problems) {
        text += &format!(", {}", window_figures(window));
    }
    if let Some(ramp) = ramp(circuit, now) {
        text += &format!(", {ramp}");
    }
    text
}

/// "admits 30% of the calls, all in 12s".
pub(crate) fn ramp(circuit: &v1::Circuit, now: SystemTime) -> Option<String> {
    let to = circuit.ramp_ends_at.filter(|to| system_time(to) > now)?;
    let share = circuit
        .admitted_share
        .map_or_else(|| "a rising share".to_owned(), share);
    Some(format!(
        "admits {share} of the calls, all in {}",
        duration(remaining(&to, now))
    ))
}

/// The [`shedding`] of a circuit with its limit: ", limited to about 12 running calls".
pub(crate) fn admitted(circuit: &v1::Circuit) -> Option<String> {
    let share = shedding(
        circuit.shedding.as_deref()?,
        circuit.admitted_share,
        is_stopped(circuit),
    );
    // The limit of a stop is only the pace of its probes.
    let Some(limit) = circuit.limit.filter(|_| !is_stopped(circuit)) else {
        return Some(share);
    };
    if let Some(division) = &circuit.division {
        let limits = convert::division_text(division, |name| unicode::escape_name(name).into_owned());
        return Some(format!("{share}, {limits}"));
    }
    let rate = (limit.rate > 0.0).then(|| convert::calls_text(limit.rate));
    let running = count((limit.total.round() as u64).max(1), "running call");
    Some(match rate {
        None => format!("{share}, limited to about {running}"),
        Some(rate) if limit.total <= 1.0 => format!("{share}, limited to {rate} calls/s per client"),
        Some(rate) => format!("{share}, limited to {rate} calls/s per client and about {running}"),
    })
}

/// "admits 45% of the calls (overload, capacity about 300 calls/s)". `measured`: the share that
/// clients have admitted. That of the shedding is only the controller's aim.
pub(crate) fn shedding(shedding: &v1::Shedding, measured: Option<f64>, is_down: bool) -> String {
    let cause = unicode::escape_text(&shedding.cause);
    let share = match (shedding.share >= 1.0, measured, is_down) {
        (true, _, true) if shedding.throttled => {
            return "admits all calls, but the dependency has throttled the last ones".to_owned();
        }
        (true, _, true) => return format!("admits all calls, but none has succeeded since the {cause}"),
        (true, _, false) => return format!("admits all calls again after an {cause}"),
        (false, Some(measured), _) => share(measured) + " of the calls",
        (false, None, true) => "only probe traffic".to_owned(),
        (false, None, false) => "a part of the calls".to_owned(),
    };
    let capacity = shedding
        .capacity
        .map(|calls| format!(", capacity about {calls} calls/s"));
    let throttles = if shedding.throttled {
        " while the dependency throttles"
    } else {
        ""
    };
    format!(
        "admits {share} ({cause}{}){throttles}",
        capacity.unwrap_or_default()
    )
}

/// As [`percent`], but only nothing is 0%.
pub(crate) fn share(share: f64) -> String {
    match share > 0.0 && share < 0.01 {
        true => "<1%".to_owned(),
        false => percent(share),
    }
}

/// "12 of 120 calls failed, 3 slow".
pub(crate) fn window_figures(window: &v1::WindowFigures) -> String {
    let calls = count(window.calls, "call");
    let mut text = format!("{} of {calls} failed", window.failures);
    if window.slow > 0 {
        text += &format!(", {} slow", window.slow);
    }
    // The rates do not have the newest failures yet.
    if window.reported_failures != window.failures {
        text += &format!(", {} reported", count(window.reported_failures, "failure"));
    }
    text
}

/// "503: 1, timeout: 2".
pub(crate) fn classes(classes: &BTreeMap<String, u64>) -> String {
    let classes = classes.iter();
    let classes: Vec<_> = classes
        .map(|(class, failures)| format!("{}: {failures}", unicode::escape_text(class)))
        .collect();
    classes.join(", ")
}

/// The role of a token, as `--role` takes it.
pub(crate) fn role(token: &v1::Token) -> String {
    let name = token.role().as_str_name();
    name.trim_start_matches("ACCESS_ROLE_").to_lowercase()
}

/// A rounded share: 52%.
pub(crate) fn percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

/// "1 failure", "2 failures".
pub(crate) fn count(n: u64, noun: &str) -> String {
    if n == 1 {
        format!("1 {noun}")
    } else {
        format!("{n} {noun}s")
    }
}

/// The share of all calls that have failed or were rejected. `None` without calls.
pub(crate) fn unsuccessful_share(traffic: &v1::CircuitTraffic) -> Option<f64> {
    let all = traffic.calls_per_second + traffic.rejected_per_second;
    let failed = traffic.calls_per_second * traffic.failed_share;
    (all > 0.0).then(|| (failed + traffic.rejected_per_second) / all)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use prost_types::Timestamp;

    use super::*;

    #[test]
    fn an_open_circuit_shows_since_when_and_until_when_it_is_open() {
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let at = |ms: i64| {
            Some(Timestamp {
                seconds: ms / 1000,
                nanos: i32::try_from(ms % 1000).unwrap() * 1_000_000,
            })
        };
        let mut circuit = v1::Circuit {
            state: v1::State::Open.into(),
            opened_at: at(996_800),
            expires_at: at(1_006_800),
            ..Default::default()
        };
        assert_eq!(
            circuit_state(&circuit, now),
            "open, half-open in 6.8s, opened 3.2s ago"
        );
        circuit.expires_at = None;
        assert_eq!(
            circuit_state(&circuit, now),
            "open until closed manually, opened 3.2s ago"
        );
        circuit.opened_at = at(1_000_500);
        assert_eq!(
            circuit_state(&circuit, now),
            "open until closed manually, opened 0ms ago",
            "the local clock is behind"
        );
    }
}
