//! Writes the body of a request in the format of its webhook. docs/operate/alerts.md shows all
//! formats.

mod json;
mod pagerduty;
mod slack;

use std::sync::Arc;
use std::time::Duration;

use brama_core::command::ClusterId;
use brama_core::event::incident::{Ending, Incident, Trigger};
use brama_core::status::mode::Mode;
use brama_core::types::text::cut;
use brama_core::webhook::{Change, Format, Gap, Notice, Settings, Subject};
use brama_core::{CircuitName, ClusterTime, Name};
use brama_proto::convert;

pub(super) use self::json::json_bytes;
pub(super) use self::pagerduty::resolve;

/// Only a body with a single change is larger. Standard Webhooks recommends less than 20 KB.
pub(super) const MAX_BODY_BYTES: usize = 19_000;
const MAX_SUMMARY_REASON_BYTES: usize = 200;

/// Who sends a message, and how.
pub(super) struct Source {
    pub(super) cluster: String,
    pub(super) cluster_id: String,
    /// See [`Machine::lineage`](brama_core::Machine::lineage).
    pub(super) lineage: Option<ClusterId>,
    pub(super) webhook: Name,
    pub(super) settings: Arc<Settings>,
    /// Without a slash at the end.
    pub(super) dashboard_url: Option<String>,
}

#[derive(Clone)]
pub(super) struct Item {
    pub(super) change: Arc<Change>,
    /// Whether it is a start that follows a notice.
    pub(super) is_repeated: bool,
}

/// What one request says.
#[derive(Default)]
pub(super) struct Content<'a> {
    pub(super) sealed_at: ClusterTime,
    pub(super) gap: Option<Gap>,
    /// With the number of repeated starts that follow it.
    pub(super) notice: Option<(Notice, usize)>,
    /// For PagerDuty, exactly one.
    pub(super) named: &'a [Item],
    /// Only for Slack.
    pub(super) counted: &'a [Item],
}

impl Source {
    /// The page of a circuit in the dashboard.
    fn link(&self, name: &CircuitName) -> Option<String> {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(name.scope.as_deref().map(|scope| ("scope", scope)));
        query.append_pair("identifier", &name.identifier);
        Some(format!(
            "{}/circuit?{}",
            self.dashboard_url.as_ref()?,
            query.finish()
        ))
    }
}

pub(super) fn body(source: &Source, content: &Content<'_>) -> String {
    match (source.settings.format, content.named) {
        (Format::Slack, _) => slack::message(source, content),
        (Format::PagerDuty, [item]) => pagerduty::event(source, &item.change),
        _ => json::envelope("brama.changes", source, content),
    }
}

/// The requests of a test.
pub(super) fn test(source: &Source, now: ClusterTime) -> Vec<String> {
    match source.settings.format {
        Format::Slack => {
            let line = format!("This is a test of the webhook {}.", source.webhook);
            vec![slack::text(source, &[line]).to_string()]
        }
        Format::PagerDuty => pagerduty::test(source),
        _ => {
            let content = Content {
                sealed_at: now,
                ..Content::default()
            };
            vec![json::envelope("brama.test", source, &content)]
        }
    }
}

/// The name of a circuit, for people.
fn circuit(name: &CircuitName) -> String {
    match &name.scope {
        Some(scope) => format!("{scope} / {}", name.identifier),
        None => name.identifier.to_string(),
    }
}

fn kind(change: &Change) -> &'static str {
    match &change.subject {
        Subject::Incident(incident) if incident.ended_at.is_none() => "incident_started",
        Subject::Incident(_) => "incident_ended",
        Subject::Mode(_) => "mode_changed",
    }
}

fn is_of_most_clients(incident: &Incident) -> bool {
    matches!(incident.trigger, Trigger::Suspension(fleet) if fleet.suspended > fleet.calling / 2)
}

/// One sentence for people.
fn summary(change: &Change) -> String {
    let name = circuit(&change.name);
    let mut text = match &change.subject {
        Subject::Incident(incident) => match incident.ended_at {
            None => format!(
                "Incident: {name} {} at {}: {}",
                match incident.trigger {
                    Trigger::Shedding(_) => "began to shed calls",
                    Trigger::Suspension(_) if incident.service.is_some() =>
                        "rejects most calls of one service",
                    Trigger::Suspension(_) if is_of_most_clients(incident) =>
                        "rejects the calls of most clients",
                    Trigger::Suspension(_) => "rejects most calls",
                    Trigger::WrongRequests { .. } => "gets only client errors",
                    Trigger::Unanswered { .. } => "gets no answers",
                    _ => "opened",
                },
                second(change.time),
                convert::cause_text(incident)
            ),
            Some(end) => format!(
                "{}: {name} after {}, with {} failed and {} rejected calls",
                match incident.ended_as {
                    None => "Resolved",
                    Some(Ending::Unused) => "Removed as unused",
                    Some(Ending::Removed) => "Unregistered, and no recovery was seen",
                    Some(Ending::Silence) => "Ended by silence, and no recovery was seen",
                    Some(_) if matches!(incident.trigger, Trigger::Suspension(_)) =>
                        "Suspension replaced by another incident or a mode",
                    Some(_) => "Replaced by another incident or a mode",
                },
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
        text += &format!(" ({})", cut(reason, MAX_SUMMARY_REASON_BYTES));
    }
    text
}

fn time(time: ClusterTime) -> String {
    humantime::format_rfc3339_micros(convert::system_time(&convert::timestamp(time))).to_string()
}

fn second(time: ClusterTime) -> String {
    humantime::format_rfc3339_seconds(convert::system_time(&convert::timestamp(time))).to_string()
}
