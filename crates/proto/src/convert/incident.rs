//! Converts incidents, and says why they began.

use brama_core::Name;
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::incident::{Incident, Trigger};

use super::{cluster_time, timestamp};
use crate::v1;

impl From<&Incident> for v1::Incident {
    fn from(incident: &Incident) -> Self {
        let rule = incident.trigger.rule();
        Self {
            id: incident.id,
            started_at: Some(timestamp(incident.started_at)),
            ended_at: incident.ended_at.map(timestamp),
            rule: incident.trigger.name().to_owned(),
            class: rule.and_then(|rule| rule.class.as_deref()).map(str::to_owned),
            figure: rule.map_or(0.0, |rule| rule.figure),
            threshold: rule.map_or(0.0, |rule| rule.threshold),
            window_calls: rule.map_or(0, |rule| rule.calls),
            reason: incident.reason.as_deref().map(str::to_owned),
            failures: incident.failures,
            rejected: incident.rejected,
        }
    }
}

/// Reads an incident that a node sent. A rule that only a newer node knows is unknown.
pub fn incident(message: &v1::Incident) -> Incident {
    let kind = RuleKind::ALL.into_iter().find(|kind| kind.name() == message.rule);
    Incident {
        id: message.id,
        started_at: cluster_time(&message.started_at.unwrap_or_default()),
        ended_at: message.ended_at.as_ref().map(cluster_time),
        trigger: match kind {
            Some(kind) => Trigger::Rule(DecidingRule {
                kind,
                class: message.class.as_deref().map(Name::new),
                figure: message.figure,
                threshold: message.threshold,
                calls: message.window_calls,
            }),
            None if message.rule == Trigger::Manual.name() => Trigger::Manual,
            None => Trigger::Unknown,
        },
        reason: message.reason.as_deref().map(Into::into),
        failures: message.failures,
        rejected: message.rejected,
    }
}

/// What began an incident, for people: "5 failures in a row". It can contain the name of a class.
pub fn trigger_text(trigger: &Trigger) -> String {
    let rule = match trigger {
        Trigger::Rule(rule) => rule,
        Trigger::Manual => return "opened manually".to_owned(),
        _ => return "opened before the upgrade".to_owned(),
    };
    let DecidingRule { figure, calls, .. } = rule;
    let failures = if *figure == 1.0 { "failure" } else { "failures" };
    let percent = figure * 100.0;
    match (rule.kind, &rule.class) {
        (RuleKind::MaxAttempts, _) => format!("{figure} {failures} in a row"),
        (RuleKind::ClassAttempts, Some(class)) => format!("{figure} {failures} of class {class} in a row"),
        (RuleKind::RetryAfter, _) => "a failure asked to retry later".to_owned(),
        (RuleKind::FailureCount, _) => format!("{figure} {failures} in the window"),
        (RuleKind::FailureRate, _) => format!("{percent:.0}% of {calls} calls failed"),
        (RuleKind::SlowCallRate, _) => format!("{percent:.0}% of {calls} calls were slow"),
        (kind, _) => kind.name().to_owned(),
    }
}
