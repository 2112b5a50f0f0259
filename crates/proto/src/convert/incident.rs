//! Converts incidents and shedding, and says why they began.

use brama_core::Name;
use brama_core::event::incident::{Ending, Goodput, Incident, LimitEffect, SuspendedFleet, Trigger};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::status::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};

use super::{cluster_time, timestamp};
use crate::v1;

impl From<&Incident> for v1::Incident {
    fn from(incident: &Incident) -> Self {
        let rule = incident.trigger.rule();
        let fleet = match incident.trigger {
            Trigger::Suspension(fleet) => fleet,
            _ => SuspendedFleet::default(),
        };
        let effect = incident.limit_effect.as_deref();
        Self {
            id: incident.id,
            started_at: Some(timestamp(incident.started_at)),
            ended_at: incident.ended_at.map(timestamp),
            rule: incident.trigger.name().to_owned(),
            class: rule.and_then(|rule| rule.class.as_deref()).map(str::to_owned),
            figure: match incident.trigger {
                Trigger::WrongRequests { count } | Trigger::Unanswered { count } => count as f64,
                _ => rule.map_or(0.0, |rule| rule.figure),
            },
            threshold: rule.map_or(0.0, |rule| rule.threshold),
            window_calls: rule.map_or(0, |rule| rule.calls),
            reason: incident.reason.as_deref().map(str::to_owned),
            failures: incident.failures,
            rejected: incident.rejected,
            code: incident.code.as_deref().map(str::to_owned),
            shedding: match &incident.trigger {
                Trigger::Shedding(shedding) => Some(shedding.into()),
                _ => None,
            },
            ended_as: incident.ended_as.map(|ending| ending.name().to_owned()),
            suspended_clients: fleet.suspended,
            calling_clients: fleet.calling,
            before_limit: effect.and_then(|effect| effect.before).map(Into::into),
            under_limit: effect.map(|effect| effect.under.into()),
            service: incident.service.as_deref().map(str::to_owned),
        }
    }
}

impl From<Goodput> for v1::Goodput {
    fn from(goodput: Goodput) -> Self {
        Self {
            successes_per_second: 1000.0 * goodput.successes as f64 / goodput.measured_ms.max(1) as f64,
            latency_ms: goodput.latency_us.map(|us| us as f64 / 1000.0),
            measured_ms: goodput.measured_ms,
        }
    }
}

impl From<v1::Goodput> for Goodput {
    fn from(message: v1::Goodput) -> Self {
        Self {
            successes: (message.successes_per_second * message.measured_ms as f64 / 1000.0).round() as u64,
            latency_us: message.latency_ms.map(|ms| (1000.0 * ms).round() as u64),
            measured_ms: message.measured_ms,
        }
    }
}

impl From<&Shedding> for v1::Shedding {
    fn from(shedding: &Shedding) -> Self {
        Self {
            share: shedding.share(),
            cause: shedding.cause.shown().name().to_owned(),
            reason: shedding.cause.reason().to_owned(),
            since: Some(timestamp(shedding.since)),
            capacity: shedding.capacity,
            throttled: shedding.cause == SheddingCause::Throttling,
        }
    }
}

same_fields! { RunningLimit, v1::RunningLimit { running, rate, share, max_call_ms, total } }

/// Reads the shedding that a node sent. `None`: only a newer node knows its cause.
pub fn shedding(message: &v1::Shedding) -> Option<Shedding> {
    let mut causes = SheddingCause::ALL.into_iter();
    Some(Shedding {
        share_ppm: ((message.share * f64::from(ALL_CALLS)).round() as u32).clamp(1, ALL_CALLS),
        cause: causes.find(|cause| cause.name() == message.cause)?,
        since: cluster_time(&message.since.unwrap_or_default()),
        capacity: message.capacity,
    })
}

/// Reads an incident that a node sent. A rule that only a newer node knows is unknown.
pub fn incident(message: &v1::Incident) -> Incident {
    let kind = RuleKind::ALL.into_iter().find(|kind| kind.name() == message.rule);
    let suspension = Trigger::Suspension(SuspendedFleet {
        suspended: message.suspended_clients,
        calling: message.calling_clients,
    });
    let count = message.figure as u64;
    let (wrong_requests, unanswered) = (Trigger::WrongRequests { count }, Trigger::Unanswered { count });
    Incident {
        service: message.service.as_deref().map(Name::new),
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
            None if message.rule == suspension.name() => suspension,
            None if message.rule == wrong_requests.name() => wrong_requests,
            None if message.rule == unanswered.name() => unanswered,
            None => {
                (message.shedding.as_ref().and_then(shedding)).map_or(Trigger::Unknown, Trigger::Shedding)
            }
        },
        reason: message.reason.as_deref().map(Into::into),
        failures: message.failures,
        rejected: message.rejected,
        code: message.code.as_deref().map(Name::new),
        ended_as: (Ending::ALL.into_iter()).find(|ending| message.ended_as.as_deref() == Some(ending.name())),
        limit_effect: message.under_limit.map(|under| {
            Box::new(LimitEffect {
                before: message.before_limit.map(Into::into),
                under: under.into(),
            })
        }),
    }
}

/// As [`trigger_text`], with the service that the incident is about.
pub fn cause_text(incident: &Incident) -> String {
    match (&incident.trigger, &incident.service) {
        (Trigger::Suspension(fleet), Some(service)) => {
            format!(
                "{} of {} clients of {service} suspended for a minute",
                fleet.suspended, fleet.calling
            )
        }
        (Trigger::WrongRequests { count }, Some(service)) => {
            format!("{count} client errors and no success of {service} for a minute")
        }
        (trigger, _) => trigger_text(trigger),
    }
}

/// What began an incident, for people: "5 failures in a row". It can contain the name of a class.
pub fn trigger_text(trigger: &Trigger) -> String {
    let rule = match trigger {
        Trigger::Rule(rule) => rule,
        Trigger::Manual => return "opened manually".to_owned(),
        // The first share is a guess, and says little about the share that clients then admit.
        Trigger::Shedding(shedding) => {
            return format!("{}, {}", shedding.cause.shown().name(), shedding.cause.reason());
        }
        Trigger::Suspension(fleet) => {
            return format!(
                "{} of {} clients suspended for a minute",
                fleet.suspended, fleet.calling
            );
        }
        Trigger::WrongRequests { count } => {
            return format!("{count} client errors and no success for a minute");
        }
        Trigger::Unanswered { count } => return format!("{count} calls and no answer for a minute"),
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
