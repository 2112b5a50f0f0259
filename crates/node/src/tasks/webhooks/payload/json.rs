//! Writes messages as JSON for programs.

use serde_json::{Value, json};

use brama_core::ClusterTime;
use brama_core::event::incident::Incident;
use brama_core::webhook::{Notice, Subject};
use brama_proto::convert;

use super::{Content, Item, Source, kind, summary, time};

/// A notice is a field and not a type of message, because a receiver may refuse unknown types. One
/// that ignores the field sees its gap.
pub(super) fn envelope(kind: &str, source: &Source, content: &Content<'_>) -> String {
    let gap = content
        .gap
        .map(|gap| json!({"missed": gap.missed, "from": time(gap.from), "to": time(gap.to)}));
    let notice = content.notice.map(|(notice, incidents)| {
        let cause = match notice {
            Notice::Restore => "restore",
            Notice::Gap => "gap",
        };
        json!({"cause": cause, "incidents": incidents})
    });
    let changes = content
        .named
        .iter()
        .map(|item| change_json(source, content.sealed_at, item));
    let data = json!({
        "cluster": source.cluster,
        "cluster_id": source.cluster_id,
        "webhook": source.webhook,
        "gap": gap,
        "notice": notice,
        "changes": changes.collect::<Vec<_>>(),
    });
    json!({"type": kind, "timestamp": time(content.sealed_at), "data": data}).to_string()
}

/// The bytes that a change adds to a message.
pub(in crate::tasks::webhooks) fn json_bytes(source: &Source, sealed_at: ClusterTime, item: &Item) -> usize {
    change_json(source, sealed_at, item).to_string().len() + 1
}

fn change_json(source: &Source, sealed_at: ClusterTime, item: &Item) -> Value {
    let change = &*item.change;
    let mut id = format!("{}_{}", source.cluster_id, change.revision);
    // A receiver that drops known changes must not drop this one.
    if item.is_repeated {
        id += &format!("_{:x}", sealed_at.as_micros());
    }
    let mut json = json!({
        "id": id,
        "type": kind(change),
        "time": time(change.time),
        "name": {"scope": change.name.scope, "identifier": change.name.identifier},
        "metadata": convert::metadata_message(&change.metadata),
        "mode": change.mode.name(),
        "reason": change.reason,
        "actor": change.actor,
        "summary": summary(change),
        "link": source.link(&change.name),
    });
    for (flag, is_set) in [("repeated", item.is_repeated), ("shortened", change.is_shortened)] {
        if is_set {
            json[flag] = true.into();
        }
    }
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
pub(super) fn incident_json(incident: &Incident) -> Value {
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
    if let Some(code) = message.code {
        json["code"] = code.into();
    }
    if let Some(ending) = message.ended_as {
        json["ended_as"] = ending.into();
    }
    if let Some(service) = message.service {
        json["service"] = service.into();
    }
    if message.calling_clients > 0 {
        json["suspended_clients"] = message.suspended_clients.into();
        json["calling_clients"] = message.calling_clients.into();
    }
    for (field, goodput) in [
        ("before_limit", message.before_limit),
        ("under_limit", message.under_limit),
    ] {
        if let Some(goodput) = goodput {
            json[field] = json!({
                "successes_per_second": goodput.successes_per_second,
                "latency_ms": goodput.latency_ms,
                "measured_ms": goodput.measured_ms,
            });
        }
    }
    if let Some(shedding) = message.shedding {
        json["shedding"] =
            json!({"share": shedding.share, "cause": shedding.cause, "capacity": shedding.capacity});
        if shedding.throttled {
            json["shedding"]["throttled"] = json!(true);
        }
    }
    json
}
