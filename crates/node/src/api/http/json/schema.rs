//! JSON schemas of messages and fields.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Cardinality, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use serde::Serialize;
use serde_json::{Map, Value, json};

use brama_core::event::EventSelector;
use brama_core::limits::{
    MAX_APPLIED, MAX_BACKGROUND_SERVICES, MAX_BINDINGS, MAX_CALLER_BYTES, MAX_CLASS_BYTES, MAX_CLASSES,
    MAX_EXPIRY_MS, MAX_INACTIVE_THRESHOLD_MS, MAX_LISTED_OUTCOMES, MAX_METADATA_ENTRIES,
    MAX_METADATA_KEY_BYTES, MAX_METADATA_VALUE_BYTES, MAX_MODE_MS, MAX_NAME_BYTES, MAX_OUTCOMES,
    MAX_PATTERN_BYTES, MAX_PROFILES, MAX_REPORT_ITEMS, MAX_SELECTOR_METADATA, MAX_TOKEN_NAME_BYTES,
    MAX_TOKEN_SCOPES, MIN_CLEANUP_INTERVAL_MS, WINDOW_CALLS, WINDOW_MS,
};
use brama_core::policy::PolicyOption;
use brama_core::policy::spec::{self, OPTIONS};
use brama_core::status::mode::Mode;
use brama_core::status::state::StateName;
use brama_core::webhook::{MAX_MIN_DURATION_MS, MAX_ROUTING_KEY_BYTES, MAX_URL_BYTES};
use brama_proto::json::{comment, enum_name};

use crate::api::grpc::history::{MAX_EVENTS as MAX_HISTORY_EVENTS, MAX_SINCE_MS};

/// The schemas of messages and enums, by name.
#[derive(Debug, Default)]
pub(super) struct Schemas {
    pub(super) all: BTreeMap<String, Value>,
    /// Messages of requests. They have no unknown fields, and most of their fields can be left out.
    /// Responses always have all fields that are not optional, and newer versions add some.
    in_requests: BTreeSet<String>,
    limits: BTreeMap<String, Value>,
}

impl Schemas {
    pub(super) fn new() -> Self {
        Self {
            limits: limits(),
            ..Self::default()
        }
    }

    /// Marks the fields of a request. Called for all requests before the first schema is built.
    pub(super) fn mark_request(&mut self, fields: impl Iterator<Item = FieldDescriptor>) {
        for field in fields {
            if let Kind::Message(message) = field.kind()
                && self.in_requests.insert(message.full_name().to_owned())
            {
                self.mark_request(message.fields());
            }
        }
    }

    /// A reference to the schema of a message.
    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Value {
        let name = message.name();
        if !self.all.contains_key(name) {
            // Prevents endless recursion.
            self.all.insert(name.to_owned(), Value::Null);
            let is_request = self.in_requests.contains(message.full_name());
            let mut schema = self.object(message, message.fields(), is_request);
            describe(&mut schema, comment(&message.parent_file(), message.path()));
            self.all.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    /// An object with these fields of a message.
    pub(super) fn object(
        &mut self,
        message: &MessageDescriptor,
        fields: impl Iterator<Item = FieldDescriptor>,
        is_request: bool,
    ) -> Value {
        let fields: Vec<_> = fields.collect();
        let mut properties = Map::new();
        for field in &fields {
            let mut schema = self.field(field);
            describe(&mut schema, comment(&field.parent_file(), field.path()));
            properties.insert(field.name().to_owned(), schema);
        }
        let mut schema = json!({ "type": "object", "properties": properties });
        if is_request {
            schema["additionalProperties"] = false.into();
        } else {
            let always = fields.iter().filter(|field| !field.supports_presence());
            schema["required"] = always.map(|field| field.name().to_owned()).collect();
        }
        let excluded: Vec<_> = message
            .oneofs()
            .filter(|choice| !choice.is_synthetic())
            .flat_map(|choice| {
                pairs(
                    &choice
                        .fields()
                        .map(|field| field.name().to_owned())
                        .collect::<Vec<_>>(),
                )
            })
            .map(|pair| json!({ "not": { "required": pair } }))
            .collect();
        if !excluded.is_empty() {
            schema["allOf"] = excluded.into();
        }
        if is_request {
            let limits = self.limits.get(message.name()).cloned();
            // Fields in the URL are not in the body.
            let mut limits = limits.unwrap_or_else(|| json!({}));
            if let Some(required) = limits.get_mut("required").and_then(Value::as_array_mut) {
                required.retain(|name| {
                    schema["properties"]
                        .get(name.as_str().unwrap_or_default())
                        .is_some()
                });
            }
            merge(&mut schema, limits);
            super::nullable::allow_nulls(self, &mut schema, &fields);
        }
        schema
    }

    /// The schema of a field, without its description.
    pub(super) fn field(&mut self, field: &FieldDescriptor) -> Value {
        let key = format!("{}.{}", field.parent_message().name(), field.name());
        let entry = field.kind().as_message().filter(|_| field.is_map()).cloned();
        let mut schema = if let Some(entry) = entry {
            json!({ "type": "object", "additionalProperties": self.value(&entry.map_entry_value_field()) })
        } else if field.cardinality() == Cardinality::Repeated {
            let mut items = self.value(field);
            merge(
                &mut items,
                self.limits.get(&*format!("{key}[]")).cloned().unwrap_or_default(),
            );
            json!({ "type": "array", "items": items })
        } else {
            self.value(field)
        };
        merge(&mut schema, self.limits.get(&*key).cloned().unwrap_or_default());
        schema
    }

    fn value(&mut self, field: &FieldDescriptor) -> Value {
        match field.kind() {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Int32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            Kind::Uint64 => {
                json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": u64::MAX })
            }
            Kind::Double => json!({ "type": "number", "format": "double" }),
            Kind::Bytes => json!({ "type": "string", "pattern": "^([0-9a-f]{2})*$" }),
            Kind::Enum(each) => self.enumeration(&each),
            Kind::Message(message) if message.full_name() == "google.protobuf.Timestamp" => {
                json!({ "type": "string", "format": "date-time" })
            }
            Kind::Message(message) => self.message(&message),
            _ => json!({ "type": "string" }),
        }
    }

    fn enumeration(&mut self, each: &EnumDescriptor) -> Value {
        let name = each.name();
        if !self.all.contains_key(name) {
            let values: Vec<_> = each.values().map(|value| enum_name(&value)).collect();
            let mut schema = json!({ "type": "string", "enum": values });
            let of_values = each.values().filter_map(|value| {
                let comment = comment(&each.parent_file(), value.path())?;
                Some(format!("- `{}`: {comment}", enum_name(&value)))
            });
            let of_enum = comment(&each.parent_file(), each.path());
            let lines: Vec<_> = of_enum.into_iter().chain(of_values).collect();
            describe(&mut schema, (!lines.is_empty()).then(|| lines.join("\n")));
            self.all.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }
}

/// The limits that the node checks, by message, by field, and with `[]` for the elements of a list.
/// Lengths are in bytes, so they are exact for ASCII.
fn limits() -> BTreeMap<String, Value> {
    let text = |max: usize| json!({ "minLength": 1, "maxLength": max, "pattern": "^[^\\u0000-\\u001f\\u007f-\\u009f]+$" });
    let max_items = |max: usize| json!({ "maxItems": max });
    let required = |fields: &[&str]| json!({ "required": fields });
    let name = text(MAX_NAME_BYTES);
    let inactive_ms = between(1, MAX_INACTIVE_THRESHOLD_MS);
    let metadata = json!({
        "maxProperties": MAX_METADATA_ENTRIES,
        "propertyNames": { "minLength": 1, "maxLength": MAX_METADATA_KEY_BYTES },
        "additionalProperties": { "type": "string", "maxLength": MAX_METADATA_VALUE_BYTES },
    });
    let ms = json!({ "minimum": 1, "maximum": MAX_EXPIRY_MS });
    let count = json!({ "maximum": MAX_OUTCOMES });
    let permit = json!({ "pattern": "^([0-9a-f]{32})?$" });
    let specified = json!({ "not": { "const": "unspecified" } });
    let options = PolicyOption::ALL.map(PolicyOption::name).to_vec();
    let options_of_circuits: Vec<_> = OPTIONS.iter().map(|option| option.name).collect();
    let events: Vec<_> = EventSelector::names().collect();
    let at_least_one = json!({ "minimum": 1 });
    let pattern = json!({ "maxLength": MAX_PATTERN_BYTES });
    let none = json!({ "maxItems": 0 });
    let binding = json!({
        "properties": { "states": none, "modes": none, "conditions": none, "idle_ms": { "maximum": 0 },
            "removable": { "enum": [false] } },
    });
    let mode_ms = json!({ "minimum": 1, "maximum": MAX_MODE_MS });
    let normal_with_end =
        json!({ "required": ["duration_ms"], "properties": { "mode": { "const": "normal" } } });
    let set_mode = json!({ "required": ["mode"], "not": normal_with_end });
    let plain_name =
        json!({ "minLength": 1, "maxLength": MAX_TOKEN_NAME_BYTES, "pattern": "^[A-Za-z0-9._-]+$" });
    let actions = ["open", "close", "reset", "set_mode", "configure", "unregister"];
    let with_action =
        |name: &str| json!({ "required": [name], "properties": { name: { "type": "object" } } });
    let others = [
        ("CircuitName", required(&["identifier"])),
        ("CircuitName.scope", name.clone()),
        ("CircuitName.identifier", name.clone()),
        ("RegisterRequest", required(&["name"])),
        ("RegisterRequest.metadata", metadata),
        ("Expiry", json!({ "minProperties": 1 })),
        ("Expiry.ms", ms),
        ("Expiry.never", json!({ "const": true })),
        ("Window", json!({ "minProperties": 1 })),
        ("Window.ms", between(WINDOW_MS.start(), WINDOW_MS.end())),
        ("Window.calls", between(WINDOW_CALLS.start(), WINDOW_CALLS.end())),
        (
            "ClassRules.rules",
            json!({
                "maxProperties": MAX_CLASSES,
                "propertyNames": text(MAX_CLASS_BYTES),
            }),
        ),
        ("ClassRules.remove", max_items(MAX_CLASSES)),
        ("ClassRules.remove[]", text(MAX_CLASS_BYTES)),
        ("Services.names", max_items(MAX_BACKGROUND_SERVICES)),
        ("Services.names[]", text(MAX_CALLER_BYTES)),
        ("ClassRule", json!({ "minProperties": 1 })),
        ("ClassRule.max_attempts", at_least_one.clone()),
        ("ClassRule.ignored", json!({ "const": true })),
        ("GlobalOptions.inactive_threshold_ms", inactive_ms.clone()),
        (
            "GlobalOptions.cleanup_interval_ms",
            between(MIN_CLEANUP_INTERVAL_MS, MAX_EXPIRY_MS),
        ),
        ("GlobalOptions.configured_inactive_threshold_ms", inactive_ms),
        ("ReportItem.order", max_items(MAX_LISTED_OUTCOMES)),
        ("CallResults.order", max_items(MAX_LISTED_OUTCOMES)),
        ("ConfigureRequest.clear[]", json!({ "enum": options })),
        ("Selector.scope", pattern.clone()),
        ("Selector.identifier", pattern),
        (
            "Selector.metadata",
            json!({
                "maxProperties": MAX_SELECTOR_METADATA,
                "propertyNames": { "minLength": 1, "maxLength": MAX_METADATA_KEY_BYTES },
                "additionalProperties": { "type": "string", "maxLength": MAX_PATTERN_BYTES },
            }),
        ),
        ("Selector.states", max_items(StateName::ALL.len())),
        ("Selector.states[]", specified.clone()),
        ("Selector.modes", max_items(Mode::ALL.len())),
        (
            "Selector.conditions[]",
            json!({ "not": { "enum": ["unspecified", "failing"] } }),
        ),
        ("Selector.modes[]", specified.clone()),
        ("SetModeRequest", set_mode.clone()),
        ("SetModeRequest.mode", specified.clone()),
        ("SetModeRequest.duration_ms", mode_ms.clone()),
        (
            "BulkRequest",
            json!({ "required": ["selector"], "oneOf": actions.map(with_action) }),
        ),
        ("BulkRequest.command_id", permit.clone()),
        ("BulkSetMode", set_mode),
        ("BulkSetMode.mode", specified.clone()),
        ("BulkSetMode.duration_ms", mode_ms),
        ("BulkConfigure.clear[]", json!({ "enum": options_of_circuits })),
        ("PreviewBulkRequest", required(&["command"])),
        ("PreviewBulkRequest.page_size", at_most(1000)),
        ("Profile.name", name.clone()),
        ("Profile.base", name.clone()),
        ("Profile.bindings", max_items(MAX_BINDINGS)),
        ("Profile.bindings[]", binding.clone()),
        ("ApplyPoliciesRequest", required(&["owner"])),
        ("ApplyPoliciesRequest.owner", name.clone()),
        ("ApplyPoliciesRequest.other_owners[]", name.clone()),
        ("ApplyPoliciesRequest.circuits", max_items(MAX_APPLIED)),
        ("ApplyPoliciesRequest.profiles", max_items(MAX_PROFILES)),
        ("DiffPoliciesRequest", required(&["owner"])),
        ("DiffPoliciesRequest.owner", name.clone()),
        ("DiffPoliciesRequest.other_owners[]", name.clone()),
        ("DiffPoliciesRequest.circuits", max_items(MAX_APPLIED)),
        ("DiffPoliciesRequest.profiles", max_items(MAX_PROFILES)),
        ("CircuitEntry", required(&["name"])),
        ("CircuitEntry.owner", name.clone()),
        ("DefaultsEntry.owner", name.clone()),
        ("ProfileEntry", required(&["name"])),
        ("ProfileEntry.name", name.clone()),
        ("ProfileEntry.owner", name.clone()),
        ("ProfileEntry.base", name.clone()),
        ("ProfileEntry.bindings", max_items(MAX_BINDINGS)),
        ("ProfileEntry.bindings[]", binding.clone()),
        ("RemoveProfileRequest.name", name.clone()),
        ("SetLimitsRequest.max_circuits", at_least_one.clone()),
        ("SetLimitsRequest.max_sessions", at_least_one.clone()),
        ("SetLimitsRequest.max_events", at_least_one.clone()),
        ("SetLimitsRequest.max_event_bytes", at_least_one.clone()),
        ("CreateTokenRequest", required(&["name", "role"])),
        ("CreateTokenRequest.name", plain_name.clone()),
        ("CreateTokenRequest.role", specified.clone()),
        ("CreateTokenRequest.scopes", max_items(MAX_TOKEN_SCOPES)),
        (
            "CreateTokenRequest.scopes[]",
            json!({ "maxLength": MAX_NAME_BYTES, "pattern": "^[^*\\u0000-\\u001f\\u007f-\\u009f]*\\*?$" }),
        ),
        ("CreateTokenRequest.expires_in_ms", at_least_one.clone()),
        ("RevokeTokenRequest.name", name),
        ("ReadHistoryRequest.since_ms", at_most(MAX_SINCE_MS)),
        ("ReadHistoryRequest.max_events", at_most(MAX_HISTORY_EVENTS)),
        ("ListIncidentsRequest.since_ms", at_most(MAX_SINCE_MS)),
        ("ListIncidentsRequest.limit", at_most(10_000)),
        ("ListTrafficRequest.limit", at_most(1000)),
        ("ListClientsRequest.limit", at_most(10_000)),
        ("ListClientsRequest.session_id", permit.clone()),
        ("ListCallersRequest.limit", at_most(1000)),
        ("AddWebhookRequest", required(&["name", "url"])),
        ("AddWebhookRequest.name", plain_name.clone()),
        (
            "AddWebhookRequest.url",
            json!({ "maxLength": MAX_URL_BYTES, "pattern": "^https?://" }),
        ),
        ("AddWebhookRequest.selector", binding),
        (
            "AddWebhookRequest.routing_key",
            json!({ "maxLength": MAX_ROUTING_KEY_BYTES, "pattern": "^[!-~]+$" }),
        ),
        ("AddWebhookRequest.min_duration_ms", at_most(MAX_MIN_DURATION_MS)),
        ("RemoveWebhookRequest.name", plain_name.clone()),
        ("PauseWebhookRequest.name", plain_name.clone()),
        ("ResumeWebhookRequest.name", plain_name.clone()),
        ("TestWebhookRequest.name", plain_name),
        ("AuditRequest.since_ms", at_most(MAX_SINCE_MS)),
        ("TryPolicyRequest.since_ms", at_most(MAX_SINCE_MS)),
        ("ListRequest.page_size", at_most(1000)),
        ("ListRequest.states[]", specified.clone()),
        ("ListRequest.conditions[]", specified.clone()),
        ("ListTrafficRequest.conditions[]", specified.clone()),
        ("AcquireRequest.permit_id", permit.clone()),
        ("SuccessRequest.permit_id", permit.clone()),
        ("FailureRequest.permit_id", permit.clone()),
        ("ReportRequest", required(&["items"])),
        (
            "ReportRequest.items",
            json!({ "minItems": 1, "maxItems": MAX_REPORT_ITEMS }),
        ),
        (
            "ReportItem",
            json!({
                "required": ["name"],
                "anyOf": [
                    { "required": ["summary"], "properties": { "summary": { "type": "object" }, "outcomes": { "maxItems": 0 } } },
                    { "required": ["outcomes"], "properties": { "outcomes": { "type": "array", "minItems": 1 }, "summary": { "type": "null" } } },
                ],
            }),
        ),
        ("ReportItem.permit_id", permit),
        ("ReportItem.outcomes", max_items(MAX_LISTED_OUTCOMES)),
        ("ReportItem.outcomes[]", specified),
        ("Session", required(&["id", "sequence"])),
        ("Session.id", json!({ "pattern": "^[0-9a-f]{32}$" })),
        ("Session.sequence", at_least_one.clone()),
        ("Summary.failures", count.clone()),
        ("Summary.successes", count.clone()),
        ("Summary.ignored", count.clone()),
        ("Summary.rejected", count),
        ("SubscribeRequest.events[]", json!({ "enum": events })),
        ("SubscribeRequest.filter", json!({ "maxLength": 1024 })),
        ("AddLearnerRequest", required(&["node_id", "peer_address"])),
        ("AddLearnerRequest.node_id", at_least_one.clone()),
        ("AddLearnerRequest.peer_address", json!({ "minLength": 1 })),
        ("PromoteRequest.node_id", at_least_one.clone()),
        ("RemoveRequest.node_id", at_least_one.clone()),
        ("TransferLeaderRequest.node_id", at_least_one),
    ];
    let of_policy = OPTIONS
        .iter()
        .filter_map(|option| Some((format!("Policy.{}", option.field), option_limits(option.kind)?)));
    of_policy
        .chain(others.map(|(key, limits)| (key.to_owned(), limits)))
        .collect()
}

fn at_most(max: impl Serialize) -> Value {
    json!({ "maximum": max })
}

fn between<T: Serialize>(min: T, max: T) -> Value {
    json!({ "minimum": min, "maximum": max })
}

/// `None`: the type of the field has the limits.
fn option_limits(kind: spec::Kind) -> Option<Value> {
    use spec::Kind as K;
    Some(match kind {
        K::Count { max } | K::Factor { max } => json!({ "minimum": 1, "maximum": max }),
        K::CountOrOff { off } => json!({ "minimum": off.min(1) }),
        K::Duration => json!({ "minimum": 1, "maximum": MAX_EXPIRY_MS }),
        K::DurationOrOff => json!({ "maximum": MAX_EXPIRY_MS }),
        K::Rate => json!({ "exclusiveMinimum": 0, "maximum": 1 }),
        K::RateOrOff => json!({ "minimum": 0, "maximum": 1 }),
        K::Strategy => json!({ "not": { "const": "unspecified" } }),
        K::OpenOrClosed => json!({ "enum": ["open", "closed"] }),
        K::Switch | K::Expiry | K::Window | K::Classes | K::Services => return None,
    })
}

fn pairs(names: &[String]) -> Vec<[String; 2]> {
    let pair = |i: usize, a: &String| {
        names[i + 1..]
            .iter()
            .map(move |b| [a.clone(), b.clone()])
            .collect::<Vec<_>>()
    };
    names.iter().enumerate().flat_map(|(i, a)| pair(i, a)).collect()
}

/// Adds the members of `more`, or nothing if that is no object.
fn merge(schema: &mut Value, more: Value) {
    if let (Some(schema), Value::Object(more)) = (schema.as_object_mut(), more) {
        schema.extend(more);
    }
}

pub(super) fn describe(schema: &mut Value, text: Option<String>) {
    if let Some(text) = text {
        schema["description"] = text.into();
    }
}

#[cfg(test)]
mod tests {
    use brama_proto::json::POOL;

    use super::*;

    #[test]
    fn limits_name_existing_messages_and_fields() {
        for key in limits().keys() {
            let (message, field) = key
                .split_once('.')
                .map_or((key.as_str(), None), |(a, b)| (a, Some(b)));
            let message = POOL
                .get_message_by_name(&format!("brama.v1.{message}"))
                .expect(key);
            if let Some(field) = field {
                let is_list = field.ends_with("[]");
                let field = message
                    .get_field_by_name(field.trim_end_matches("[]"))
                    .expect(key);
                assert!(field.is_list() || !is_list, "{key}");
            }
        }
    }
}
