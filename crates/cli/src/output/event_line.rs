//! Formats an event as one line of text.

use std::time::Duration;

use brama_core::status::condition::Condition;
use brama_proto::{convert, v1};
use prost_types::Timestamp;
use v1::{Cause, EventType, RuleKind};

use super::format::{
    caller, circuit_name, classes, count, duration, event_time, mode, pad, percent, shedding, state,
    system_time,
};
use super::{incident_text, policy_notes, replicas};
use crate::unicode;

/// An event as one line: time, circuit, type, details, and the condition if that changes.
pub(crate) fn event(event: &v1::Event) -> String {
    let hosts: Vec<_> = event.suspect_clients.iter().map(replicas::suspended).collect();
    with_hosts(event, &hosts)
}

/// As [`event`], with the hosts that the event suspends.
pub(crate) fn with_hosts(event: &v1::Event, hosts: &[String]) -> String {
    let time = event.time.as_ref().map(event_time).unwrap_or_default();
    let line = format!(
        "{time}  {}  {:<22}  {}",
        pad(&circuit_name(event.name.as_ref()), 24),
        (event.subtype.as_deref()).map_or_else(
            || event_type(event.r#type()),
            |name| unicode::escape_text(name).into_owned()
        ),
        details(event, hosts).join(", ")
    );
    match condition(event) {
        Some(condition) => format!("{}  condition: {}", line.trim_end(), condition.name()),
        None => line.trim_end().to_owned(),
    }
}

fn condition(event: &v1::Event) -> Option<Condition> {
    convert::condition_named(event.condition?)
}

/// The type of an event, as `--event` takes it.
fn event_type(event: EventType) -> String {
    event
        .as_str_name()
        .trim_start_matches("EVENT_TYPE_")
        .to_lowercase()
}

fn details(event: &v1::Event, hosts: &[String]) -> Vec<String> {
    let (place, previous, new) = match &event.shadow {
        Some(shadow) => ("underneath ", shadow.previous_state(), shadow.new_state()),
        None => ("", event.previous_state(), event.new_state()),
    };
    let mut details = Vec::new();
    if previous != new && previous != v1::State::Unspecified {
        details.push(format!("{place}{} -> {}", state(previous), state(new)));
    }
    match event.r#type() {
        EventType::Success => details.extend(calls(event)),
        EventType::Failure => {
            details.extend(calls(event));
            details.push(format!("{} in a row", event.failure_count));
        }
        EventType::CallsReported => details.extend(other_calls(event)),
        EventType::CircuitOpened | EventType::ShadowOpened => {
            details.push(why_opened(event));
            details.push(match open_period(event) {
                Some(period) => format!("half-open after {}", duration(period)),
                None => "until closed manually".to_owned(),
            });
        }
        EventType::CircuitClosed | EventType::ShadowClosed => {
            details.push(match event.cause() {
                Cause::Manual => "manually".to_owned(),
                Cause::Expiry => "half-open for too long".to_owned(),
                _ => "probes succeeded".to_owned(),
            });
            let ramp = between(event.time.as_ref(), event.ramp_ends_at.as_ref());
            details.extend(ramp.map(|ramp| format!("admits all calls after {}", duration(ramp))));
        }
        EventType::ClusterUpgraded => details.push(format!("feature level {}", event.count)),
        EventType::ExpiryChanged => details.push(match (&event.time, &event.expires_at) {
            (Some(from), Some(to)) => match system_time(to).duration_since(system_time(from)) {
                Ok(remaining) => format!("half-open in {}", duration(remaining)),
                Err(_) => "half-open now".to_owned(),
            },
            _ => "open until closed manually".to_owned(),
        }),
        EventType::ReporterSuspect | EventType::ShadowReporterSuspect => {
            details.push(event.rule.as_ref().map_or_else(String::new, rule));
            details.push(reporters(event, hosts));
            // Under a mode, that client goes on calling.
            let stops = event.r#type() == EventType::ReporterSuspect;
            details.extend(stops.then(|| match open_period(event) {
                Some(period) => format!("suspended for {}", duration(period)),
                None => "suspended".to_owned(),
            }));
        }
        EventType::ModeChanged => details.extend(mode_change(event)),
        EventType::ProfileChanged => {
            let profile = event.profile.as_deref().unwrap_or_default();
            details.push(format!("profile {}", unicode::escape_name(profile)));
        }
        EventType::TokenCreated | EventType::TokenRevoked => details.extend(event.token.as_ref().map(token)),
        _ => {}
    }
    details.extend(event.shedding.as_deref().map(|own| match event.subtype() {
        "shedding_ended" => format!("{place}the {} is over", unicode::escape_text(&own.cause)),
        _ => format!(
            "{place}{}",
            shedding(own, None, condition(event) == Some(Condition::Down))
        ),
    }));
    details.extend(of_subtype(event));
    if let Some(incident) = event
        .incident
        .as_ref()
        .filter(|incident| incident.ended_at.is_some())
    {
        details.extend(incident_text::notes(incident));
    }
    details.extend(policy_notes::changes(event));
    details.extend(event.by_registration.then(|| "registered again".to_owned()));
    details.extend(caller(event.actor.as_deref(), event.origin.as_deref()));
    details.extend(event.verified.then(|| "verified".to_owned()));
    if let Some(reason) = &event.reason {
        details.push(format!("{reason:?}"));
    }
    details
}

/// The text of an event that has neither a type of its own nor a shedding.
fn of_subtype(event: &v1::Event) -> Option<String> {
    match event.subtype() {
        "suspension_started" => event.incident.as_ref().map(|incident| {
            let service = incident
                .service
                .as_deref()
                .map(|name| format!(" of {}", unicode::escape_text(name)));
            format!(
                "{} of {} clients{} stay suspended",
                incident.suspended_clients,
                incident.calling_clients,
                service.unwrap_or_default()
            )
        }),
        "suspension_ended" => Some(
            match event
                .incident
                .as_ref()
                .and_then(|incident| incident.service.as_deref())
            {
                Some(service) => format!("the suspension of {} is over", unicode::escape_text(service)),
                None => "the suspension of most clients is over".to_owned(),
            },
        ),
        "wrong_requests_started" => Some("only client errors for a minute".to_owned()),
        "wrong_requests_ended" => Some("the incident of client errors is over".to_owned()),
        "unanswered_started" => Some("no answer for a minute".to_owned()),
        "unanswered_ended" => Some("the incident of unanswered calls is over".to_owned()),
        "settings_changed" => Some("the kept settings have changed".to_owned()),
        "settings_forgotten" => Some("the kept settings are forgotten".to_owned()),
        "condition_updated" => Some("the condition has changed".to_owned()),
        _ => None,
    }
}

/// "token deploy: operate for shop-*".
fn token(token: &v1::Token) -> String {
    let role = super::format::role(token);
    let scopes = token.scopes.iter().map(|scope| match scope.as_str() {
        "" => "circuits without a scope".to_owned(),
        scope => unicode::escape_text(scope).into_owned(),
    });
    let scopes: Vec<_> = scopes.collect();
    let scopes = match scopes.is_empty() {
        true => String::new(),
        false => format!(" for {}", scopes.join(", ")),
    };
    let limits = [
        ("circuit", token.max_circuits),
        ("stream", token.max_streams.map(u64::from)),
    ];
    let limits = limits.map(|(what, max)| max.map(|max| format!(", at most {}", count(max, what))));
    let limits: String = limits.into_iter().flatten().collect();
    format!("token {}: {role}{scopes}{limits}", token.name)
}

/// "mode normal -> forced_open for 2h".
fn mode_change(event: &v1::Event) -> Option<String> {
    let change = event.mode.as_ref()?;
    let mut text = format!("mode {} -> {}", mode(change.previous()), mode(change.mode()));
    if let Some(length) = between(event.time.as_ref(), change.ends_at.as_ref()) {
        text += &format!(" for {}", duration(length));
    }
    if event.cause() == Cause::Expiry {
        text += ", its time is over";
    }
    Some(text)
}

/// The outcomes of a `success` or `failure` event: "3 calls (timeout: 2), 1 slow".
fn calls(event: &v1::Event) -> Vec<String> {
    let mut calls = count(event.count, "call");
    if !event.classes.is_empty() {
        calls += &format!(" ({})", classes(&event.classes));
    }
    let slow = event.summary.map_or(0, |summary| summary.slow);
    let retry_after = event.retry_after_ms.map(Duration::from_millis);
    let more = [
        event.late.then(|| "late".to_owned()),
        (slow > 0).then(|| format!("{slow} slow")),
        retry_after.map(|time| format!("retry after {}", duration(time))),
    ];
    std::iter::once(calls).chain(more.into_iter().flatten()).collect()
}

/// What a `calls_reported` event has instead of successes and failures.
fn other_calls(event: &v1::Event) -> Vec<String> {
    let summary = event.summary.unwrap_or_default();
    let mut calls = Vec::new();
    if summary.slow > 0 {
        calls.push(count(summary.slow, "slow call"));
    }
    if summary.failures > 0 {
        let failures = count(summary.failures, "ignored failure");
        calls.push(format!("{failures} ({})", classes(&event.classes)));
    }
    let results = event
        .results
        .as_ref()
        .and_then(|results| results.summary)
        .unwrap_or_default();
    for (number, kind) in [
        (results.failures.saturating_sub(summary.failures), "failed slowly"),
        (results.successes, "succeeded slowly"),
        (summary.ignored, "ignored"),
        (summary.rejected, "rejected"),
    ] {
        calls.extend((number > 0).then(|| format!("{number} {kind}")));
    }
    if let Some(sample) = event.sample.filter(|sample| sample.calls > 0) {
        let sampled = count(sample.calls, "call");
        calls.push(format!(
            "rates: {sampled}, {} failed, {} slow",
            sample.failures, sample.slow
        ));
    }
    calls
}

pub(crate) fn why_opened(event: &v1::Event) -> String {
    match (event.cause(), &event.rule) {
        (Cause::Threshold, Some(decided)) => match event.reporters {
            0 => rule(decided),
            reporters => format!("{} from {}", rule(decided), count(reporters.into(), "client")),
        },
        // Below feature level 3, there is only one rule.
        (Cause::Threshold, None) => format!("{} in a row", count(event.failure_count.into(), "failure")),
        (Cause::Probe, _) => "a probe failed".to_owned(),
        (Cause::Expiry, _) => "half-open for too long".to_owned(),
        _ => "manually".to_owned(),
    }
}

/// The figures of a rule: "5 failures in a row" or "52% of 120 calls failed".
pub(crate) fn rule(rule: &v1::DecidingRule) -> String {
    let share = || format!("{} of {}", percent(rule.figure), count(rule.calls, "call"));
    let failures = count(rule.figure as u64, "failure");
    match rule.kind() {
        RuleKind::MaxAttempts => format!("{failures} in a row"),
        RuleKind::ClassMaxAttempts => {
            let class = unicode::escape_text(rule.class.as_deref().unwrap_or_default());
            format!("{failures} in a row of class {class}")
        }
        RuleKind::RetryAfter => {
            let time = Duration::from_millis(rule.figure as u64);
            format!("asked to retry after {}", duration(time))
        }
        RuleKind::FailureCount => format!("{failures} in the window"),
        RuleKind::FailureRate => format!("{} failed", share()),
        RuleKind::SlowCallRate => format!("{} slow", share()),
        _ => "a rule of a newer version".to_owned(),
    }
}

/// "all from one client: web-7 (checkout)". Without hosts, it names the sessions.
fn reporters(event: &v1::Event, hosts: &[String]) -> String {
    let sessions: Vec<_> = event.suspects.iter().map(hex::encode).collect();
    let clients = match event.reporters {
        0 | 1 => "one client".to_owned(),
        reporters => format!("only {reporters} clients"),
    };
    match sessions.as_slice() {
        _ if !hosts.is_empty() => match sessions.len().saturating_sub(hosts.len()) {
            0 => format!("all from {clients}: {}", hosts.join(", ")),
            others => format!("all from {clients}: {} and {others} more", hosts.join(", ")),
        },
        [] => format!("all from {clients} without a session"),
        [session] => format!("all from {clients}: session {session}"),
        _ => format!("all from {clients}: sessions {}", sessions.join(" ")),
    }
}

fn open_period(event: &v1::Event) -> Option<Duration> {
    between(event.time.as_ref(), event.expires_at.as_ref())
}

pub(crate) fn between(from: Option<&Timestamp>, to: Option<&Timestamp>) -> Option<Duration> {
    let duration = system_time(to?).duration_since(system_time(from?));
    Some(duration.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(kind: RuleKind, figure: f64, calls: u64) -> v1::Event {
        v1::Event {
            r#type: EventType::CircuitOpened.into(),
            cause: Cause::Threshold.into(),
            rule: Some(v1::DecidingRule {
                kind: kind.into(),
                class: (kind == RuleKind::ClassMaxAttempts).then(|| "timeout".to_owned()),
                figure,
                threshold: 0.0,
                calls,
            }),
            ..Default::default()
        }
    }

    #[test]
    fn an_opening_names_the_rule_with_its_figures() {
        for (kind, figure, calls, expected) in [
            (RuleKind::MaxAttempts, 5.0, 0, "5 failures in a row"),
            (
                RuleKind::ClassMaxAttempts,
                1.0,
                0,
                "1 failure in a row of class timeout",
            ),
            (RuleKind::RetryAfter, 90_000.0, 0, "asked to retry after 1m 30s"),
            (RuleKind::FailureCount, 40.0, 100, "40 failures in the window"),
            (RuleKind::FailureRate, 0.5238, 21, "52% of 21 calls failed"),
            (RuleKind::SlowCallRate, 1.0, 20, "100% of 20 calls slow"),
        ] {
            assert_eq!(why_opened(&opened(kind, figure, calls)), expected);
        }
        let by_several = v1::Event {
            reporters: 3,
            ..opened(RuleKind::MaxAttempts, 5.0, 0)
        };
        assert_eq!(why_opened(&by_several), "5 failures in a row from 3 clients");
    }

    #[test]
    fn a_suspension_without_hosts_names_the_sessions() {
        let mut event = v1::Event {
            r#type: EventType::ReporterSuspect.into(),
            reporters: 1,
            suspects: vec![vec![0x0a; 16]],
            ..opened(RuleKind::MaxAttempts, 5.0, 0)
        };
        let text = format!("all from one client: session {}", "0a".repeat(16));
        assert_eq!(
            details(&event, &[]),
            ["5 failures in a row", text.as_str(), "suspended"]
        );
        event.suspects.clear();
        assert_eq!(reporters(&event, &[]), "all from one client without a session");
    }

    #[test]
    fn calls_are_shown_with_what_the_report_said() {
        let event = v1::Event {
            r#type: EventType::Failure.into(),
            count: 3,
            failure_count: 2,
            classes: [("timeout".to_owned(), 2)].into(),
            retry_after_ms: Some(2000),
            late: true,
            ..Default::default()
        };
        assert_eq!(
            details(&event, &[]).join(", "),
            "3 calls (timeout: 2), late, retry after 2.0s, 2 in a row"
        );
        let event = v1::Event {
            r#type: EventType::CallsReported.into(),
            summary: Some(v1::Summary {
                slow: 1,
                ..Default::default()
            }),
            sample: Some(v1::Sample {
                calls: 12,
                failures: 3,
                slow: 1,
            }),
            ..Default::default()
        };
        assert_eq!(
            details(&event, &[]).join(", "),
            "1 slow call, rates: 12 calls, 3 failed, 1 slow"
        );
    }
}
