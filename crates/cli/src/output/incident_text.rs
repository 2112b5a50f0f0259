//! Formats incidents as text.

use std::time::{Duration, SystemTime};

use brama_proto::{convert, v1};

use super::circuit_rows::rate;
use super::format;
use crate::unicode;

pub(crate) fn start_text(incident: &v1::Incident) -> String {
    let mut text = format::event_time(&incident.started_at.unwrap_or_default());
    text.truncate(text.rfind('.').unwrap_or(text.len()));
    text
}

/// `5 failures in a row, "connection refused"`.
pub(crate) fn why(incident: &v1::Incident) -> String {
    let trigger = match incident.shedding.as_ref().filter(|shedding| shedding.throttled) {
        Some(shedding) => format!("{}, {}", shedding.cause, shedding.reason),
        None => convert::cause_text(&convert::incident(incident)),
    };
    let reason = incident.reason.as_ref().map(|reason| format!(", {reason:?}"));
    let code = incident
        .code
        .as_ref()
        .map(|code| format!(" ({})", unicode::escape_text(code)));
    unicode::escape_text(&trigger).into_owned() + &reason.unwrap_or_default() + &code.unwrap_or_default()
}

/// "58 successes/s, latency 120ms".
pub(crate) fn goodput(measured: &v1::Goodput) -> String {
    let latency = measured
        .latency_ms
        .and_then(|ms| Duration::try_from_secs_f64(ms / 1000.0).ok());
    let latency = latency.map(|time| format!(", latency {}", format::duration(time)));
    format!(
        "{} successes/s{}",
        rate(measured.successes_per_second),
        latency.unwrap_or_default()
    )
}

/// An end without a recovery, and what was measured around a limit.
pub(crate) fn notes(incident: &v1::Incident) -> impl Iterator<Item = String> {
    let end = (incident.ended_as.as_deref())
        .map(|how| format!("ended as {}, no recovery was seen", unicode::escape_text(how)));
    let measured = [
        ("before", &incident.before_limit),
        ("under", &incident.under_limit),
    ]
    .map(|(when, measured)| Some(format!("{when} the limit {}", goodput(measured.as_ref()?))));
    end.into_iter().chain(measured.into_iter().flatten())
}

/// An incident that lasts, for `status`.
pub(crate) fn describe(incident: &v1::Incident, now: SystemTime) -> String {
    format!(
        "since {} UTC ({}): {}; {} failed, {} rejected",
        start_text(incident),
        format::ago(incident.started_at.as_ref(), now),
        why(incident),
        incident.failures,
        incident.rejected
    )
}
