//! Writes the body of a message: JSON for programs, or text for Slack. docs/alerts.md shows both.

use std::time::Duration;

use serde_json::{Value, json};

use brama_core::ClusterTime;
use brama_core::incident::{Incident, Trigger};
use brama_core::mode::Mode;
use brama_core::name::cut;
use brama_core::webhook::{Change, Format, Message, Subject};
use brama_proto::convert;

/// The changes that a message for Slack names. It counts the others.
const MAX_SLACK_LINES: usize = 20;
const MAX_SLACK_REASON_BYTES: usize = 200;

/// Who sends a message.
pub(super) struct Source<'a> {
    pub(super) cluster: &'a str,
    pub(super) cluster_id: String,
    pub(super) webhook: &'a str,
}

pub(super) fn message(format: Format, source: &Source<'_>, message: &Message) -> String {
    match format {
        Format::Slack => slack(source, lines(message)),
        _ => envelope("brama.changes", source, message),
    }
}

pub(super) fn test(format: Format, source: &Source<'_>, now: ClusterTime) -> String {
    let empty = Message {
        sealed_at: now,
        gap: None,
        changes: Vec::new(),
    };
    match format {
        Format::Slack => slack(
            source,
            vec![format!("This is a test of the webhook {}.", source.webhook)],
        ),
        _ => envelope("brama.test", source, &empty),
    }
}

fn envelope(kind: &str, source: &Source<'_>, message: &Message) -> String {
    let gap = message
        .gap
        .map(|gap| json!({"missed": gap.missed, "from": time(gap.from), "to": time(gap.to)}));
    let changes: Vec<_> = message
        .changes
        .iter()
        .map(|change| change_json(source, change))
        .collect();
    let data = json!({
        "cluster": source.cluster,
        "cluster_id": source.cluster_id,
        "webhook": source.webhook,
        "gap": gap,
        "changes": changes,
    });
    json!({"type": kind, "timestamp": time(message.sealed_at), "data": data}).to_string()
}

fn kind(change: &Change) -> &'static str {
    match &change.subject {
        Subject::Incident(incident) if incident.ended_at.is_none() => "incident_started",
        Subject::Incident(_) => "incident_ended",
        Subject::Mode(_) => "mode_changed",
    }
}

fn change_json(source: &Source<'_>, change: &Change) -> Value {
    let mut json = json!({
        "id": format!("{}_{}", source.cluster_id, change.revision),
        "type": kind(change),
        "time": time(change.time),
        "name": {"scope": change.name.scope, "identifier": change.name.identifier},
        "metadata": convert::metadata_message(&change.metadata),
        "mode": change.mode.name(),
        "reason": change.reason,
        "actor": change.actor,
        "summary": summary(change),
    });
    match &change.subject {
        Subject::Incident(incident) => json["incident"] = incident_json(incident),
        Subject::Mode(mode) => {
            json["previous_mode"] = mode.previous.name().into();
            json["mode_ends_at"] = mode.ends_at.map(time).into();
        }
    }
    json
}

/// With the fields of `brama.v1.Incident`.
fn incident_json(incident: &Incident) -> Value {
    let message = brama_proto::v1::Incident::from(incident);
    let mut json = json!({
        "id": message.id,
        "started_at": time(incident.started_at),
        "ended_at": incident.ended_at.map(time),
        "rule": message.rule,
        "class": message.class,
        "figure": message.figure,
        "threshold": message.threshold,
        "window_calls": message.window_calls,
        "reason": message.reason,
        "failures": message.failures,
        "rejected": message.rejected,
    });
    if let Some(shedding) = message.shedding {
        json["shedding"] =
            json!({"share": shedding.share, "cause": shedding.cause, "capacity": shedding.capacity});
    }
    json
}

/// One sentence for people.
fn summary(change: &Change) -> String {
    let identifier = &change.name.identifier;
    let name = change.name.scope.as_ref().map_or_else(
        || identifier.to_string(),
        |scope| format!("{scope} / {identifier}"),
    );
    let mut text = match &change.subject {
        Subject::Incident(incident) => match incident.ended_at {
            None => format!(
                "Incident: {name} {} at {}: {}",
                match incident.trigger {
                    Trigger::Shedding(_) => "began to shed calls",
                    _ => "opened",
                },
                second(change.time),
                convert::trigger_text(&incident.trigger)
            ),
            Some(end) => format!(
                "Resolved: {name} after {}, with {} failed and {} rejected calls",
                humantime::format_duration(Duration::from_secs(end.since(incident.started_at).as_secs())),
                incident.failures,
                incident.rejected
            ),
        },
        Subject::Mode(mode) => {
            let until = mode
                .ends_at
                .map(|end| format!(" until {}", second(end)))
                .unwrap_or_default();
            format!(
                "Mode: {name} is {}{until}, was {}",
                mode.mode.name(),
                mode.previous.name()
            )
        }
    };
    if change.mode != Mode::Normal && matches!(change.subject, Subject::Incident(_)) {
        text += &format!(", underneath the mode {}", change.mode.name());
    }
    if let Some(actor) = &change.actor {
        text += &format!(", by {actor}");
    }
    if let Some(reason) = &change.reason {
        text += &format!(" ({})", cut(reason, MAX_SLACK_REASON_BYTES));
    }
    text
}

fn lines(message: &Message) -> Vec<String> {
    let gap = message.gap.map(|gap| {
        format!(
            "Gap: {} changes from {} to {} were dropped. `brama incidents` lists the incidents.",
            gap.missed,
            second(gap.from),
            second(gap.to)
        )
    });
    let (named, others) = message
        .changes
        .split_at(message.changes.len().min(MAX_SLACK_LINES));
    let rest = (!others.is_empty()).then(|| {
        let [started, ended, modes] = ["incident_started", "incident_ended", "mode_changed"]
            .map(|wanted| others.iter().filter(|change| kind(change) == wanted).count());
        format!(
            "And {} more: {started} opened, {ended} resolved, {modes} changed their mode.",
            others.len()
        )
    });
    gap.into_iter()
        .chain(named.iter().map(|change| summary(change)))
        .chain(rest)
        .collect()
}

/// Slack reads mentions and links only between angle brackets, unless a message asks for more.
fn slack(source: &Source<'_>, lines: Vec<String>) -> String {
    let escaped = |line: &String| {
        let line = format!("[{}] {line}", source.cluster).replace(char::is_control, " ");
        line.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
    };
    let text = lines.iter().map(escaped).collect::<Vec<_>>().join("\n");
    json!({
        "text": text,
        "mrkdwn": false,
        "parse": "none",
        "link_names": false,
        "unfurl_links": false,
        "unfurl_media": false,
    })
    .to_string()
}

fn time(time: ClusterTime) -> String {
    humantime::format_rfc3339_micros(convert::system_time(&convert::timestamp(time))).to_string()
}

fn second(time: ClusterTime) -> String {
    humantime::format_rfc3339_seconds(convert::system_time(&convert::timestamp(time))).to_string()
}
