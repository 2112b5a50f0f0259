//! Writes events for the Events API v2 of PagerDuty.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use brama_core::CircuitName;
use brama_core::status::mode::Mode;
use brama_core::types::text::cut;
use brama_core::webhook::Change;
use brama_proto::convert;

use super::json::incident_json;
use super::{MAX_BODY_BYTES, Source, summary, time};

/// The limit of PagerDuty, in characters.
const MAX_SUMMARY: usize = 1024;

/// The trigger for a start, or the resolve for an end.
pub(super) fn event(source: &Source, change: &Change) -> String {
    let Some(incident) = change.incident().filter(|incident| incident.ended_at.is_none()) else {
        return resolve(source, &change.name);
    };
    let text = format!("[{}] {}", source.cluster, summary(change)).replace(char::is_control, " ");
    let mut payload = json!({
        "summary": cut(&text, MAX_SUMMARY),
        "source": change.name.identifier,
        // From feature level 9 on, no alert begins underneath a mode.
        "severity": if change.mode == Mode::Normal { "critical" } else { "warning" },
        "timestamp": time(change.time),
        "class": incident.trigger.name(),
        "custom_details": {
            "cluster": source.cluster,
            "scope": change.name.scope,
            "identifier": change.name.identifier,
            "mode": change.mode.name(),
            "metadata": convert::metadata_message(&change.metadata),
            "incident": incident_json(incident),
        },
    });
    if let Some(scope) = &change.name.scope {
        payload["group"] = scope.as_str().into();
    }
    let mut event = trigger(source, &key(source, &change.name), payload);
    if let Some(link) = source.link(&change.name) {
        event["links"] = json!([{"href": link, "text": "The circuit in Brama"}]);
        event["client_url"] = link.into();
    }
    let body = event.to_string();
    match body.len() > MAX_BODY_BYTES && !change.is_shortened {
        true => self::event(source, &change.shortened()),
        false => body,
    }
}

/// Resolves the alert of a circuit. PagerDuty ignores it if there is none.
pub(in crate::tasks::webhooks) fn resolve(source: &Source, name: &CircuitName) -> String {
    action(source, "resolve", &key(source, name)).to_string()
}

/// An alert, and its end.
pub(super) fn test(source: &Source) -> Vec<String> {
    let key = format!("brama-test-{}{}", source.webhook, suffix(source));
    let text = format!(
        "[{}] This is a test of the webhook {}.",
        source.cluster, source.webhook
    );
    let payload = json!({"summary": cut(&text, MAX_SUMMARY), "source": "brama", "severity": "info"});
    let events = [trigger(source, &key, payload), action(source, "resolve", &key)];
    events.iter().map(Value::to_string).collect()
}

fn trigger(source: &Source, key: &str, payload: Value) -> Value {
    let mut event = action(source, "trigger", key);
    event["payload"] = payload;
    event["client"] = "Brama".into();
    event
}

fn action(source: &Source, action: &str, key: &str) -> Value {
    let routing_key = source.settings.receiver.routing_key.as_deref();
    json!({"routing_key": routing_key, "event_action": action, "dedup_key": key})
}

/// The key of a circuit's alert. It must never change, so it does not have the id of the cluster,
/// which a restore replaces. It is a hash because names can be longer than the 255 characters of a
/// key.
fn key(source: &Source, name: &CircuitName) -> String {
    let names = json!([source.cluster, name.scope, name.identifier]).to_string();
    let hash = hex::encode(&digest(&SHA256, names.as_bytes()).as_ref()[..16]);
    format!("brama-{hash}{}", suffix(source))
}

/// Tells the keys of clusters with the same name apart. A cluster without a lineage has open alerts
/// under keys without it.
fn suffix(source: &Source) -> String {
    source.lineage.map(|id| format!("-{id}")).unwrap_or_default()
}
