//! The JSON schema of policy files, with which editors complete and check them. It follows from the
//! table of options and the comments of the protocol.

use brama_core::limits::{
    MAX_APPLIED, MAX_BACKGROUND_SERVICES, MAX_BINDINGS, MAX_CALLER_BYTES, MAX_CLASSES, MAX_NAME_BYTES,
    MAX_PROFILES,
};
use brama_core::policy::EffectivePolicy;
use brama_core::policy::spec::{Kind, OPTIONS};
use brama_proto::json::POOL;
use serde_json::{Map, Value, json};

use crate::value::GLOBAL_OPTIONS;
use crate::write;
use brama_proto::json::comment;

const DURATION: &str =
    r"(\d+(\.\d+)? ?(ms|msec|millis|s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?|w|weeks?) ?)+";
const PERCENT: &str = r"(100(\.0+)?|\d?\d(\.\d+)?) ?%";

/// The schema, in draft 7, which all editors for TOML read. It has the usual form of each value.
/// The reader takes some more, and also checks the ranges of durations.
pub fn schema() -> Value {
    let built_in = EffectivePolicy::default().all_values();
    let mut definitions = Map::new();
    for option in OPTIONS {
        let mut description = meaning("Policy", option.field);
        // The others depend on `expiry`.
        if let Some(value) = option
            .value(&built_in)
            .filter(|_| !option.name.ends_with("_expiry"))
        {
            description += &format!(" Built in: {}.", write::value(option.kind, value));
        }
        definitions.insert(
            option.name.to_owned(),
            described(values(option.kind), &description),
        );
    }
    let options = definitions
        .keys()
        .map(|name| (name.clone(), json!({ "$ref": format!("#/definitions/{name}") })));
    let options: Map<_, _> = options.collect();
    let entry = |description: &str, own: Value| {
        let mut properties = options.clone();
        properties.extend(own.as_object().cloned().unwrap_or_default());
        properties.insert(
            "owner".to_owned(),
            name("The owner of this entry, if it is not that of the file."),
        );
        described(table(properties.into()), description)
    };
    let global = GLOBAL_OPTIONS.iter().map(|option| {
        let description = meaning("GlobalOptions", &format!("{}_ms", option.name));
        (
            option.name.to_owned(),
            described(values(Kind::Duration), &description),
        )
    });
    let mut circuit = entry(
        "The options of one circuit. It need not be registered yet.",
        json!({ "name": name("The name of the circuit."), "scope": name("Its scope, if it has one.") }),
    );
    circuit["required"] = json!(["name"]);
    let profile = entry(
        "The options of all circuits that match.",
        json!({
            "bind": described(bindings(), "The circuits that have the profile, such as [\"scope=shop,name=pay*\"]."),
            "base": name("The profile from which this one inherits the options that it does not set."),
            "priority": {
                "description": "If several profiles match a circuit, it has the one with the highest priority.",
                "type": "integer", "minimum": 0, "maximum": u32::MAX,
            },
        }),
    );
    let mut schema = table(json!({
        "owner": name("The team or repository that keeps this file. `apply --prune` removes only its entries."),
        "defaults": entry("The options of all circuits.", global.collect::<Map<_, _>>().into()),
        "profile": { "type": "object", "additionalProperties": profile, "maxProperties": MAX_PROFILES },
        "circuit": { "type": "array", "items": circuit, "maxItems": MAX_APPLIED },
    }));
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "Policy file of Brama".into();
    schema["required"] = json!(["owner"]);
    schema["definitions"] = definitions.into();
    schema
}

fn values(kind: Kind) -> Value {
    let count = |max: u32| json!({ "type": "integer", "minimum": 1, "maximum": max });
    let text = |pattern: &str, examples: &[&str]| json!({ "type": "string", "pattern": format!("^({pattern})$"), "examples": examples });
    let share = json!({ "type": "number", "exclusiveMinimum": 0, "maximum": 1 });
    match kind {
        Kind::Count { max } => count(max),
        Kind::CountOrOff { off: 0 } => json!({ "anyOf": [count(u32::MAX), { "enum": ["off", 0] }] }),
        Kind::CountOrOff { .. } => json!({ "anyOf": [count(u32::MAX), { "enum": ["off"] }] }),
        Kind::Duration => text(DURATION, &["30s"]),
        Kind::DurationOrOff => text(&format!("{DURATION}|off"), &["30s", "off"]),
        Kind::Expiry => text(&format!("{DURATION}|never"), &["30s", "never"]),
        Kind::Window => text(&format!(r"{DURATION}|\d+ ?calls"), &["10s", "100 calls"]),
        Kind::Rate => json!({ "anyOf": [text(PERCENT, &["50%"]), share] }),
        Kind::RateOrOff => json!({ "anyOf": [text(PERCENT, &["50%"]), share, { "enum": ["off", 0] }] }),
        Kind::Factor { max } => json!({ "type": "number", "minimum": 1, "maximum": max }),
        Kind::Switch => json!({ "type": "boolean" }),
        Kind::Strategy => json!({ "enum": ["fixed", "progressive"] }),
        Kind::OpenOrClosed => json!({ "enum": ["open", "closed"] }),
        Kind::Services => {
            let name = json!({ "type": "string", "minLength": 1, "maxLength": MAX_CALLER_BYTES });
            let list = json!({ "type": "array", "maxItems": MAX_BACKGROUND_SERVICES, "items": name });
            json!({ "anyOf": [list, { "enum": ["none"] }] })
        }
        Kind::Classes => {
            // As many classes as have a rule can also have none.
            let max = 2 * MAX_CLASSES;
            let rules = json!({
                "type": "object", "maxProperties": max,
                "additionalProperties": { "anyOf": [count(u32::MAX), { "enum": ["off", "ignored", "none"] }] },
            });
            json!({ "anyOf": [
                rules,
                { "type": "object", "required": ["only"], "properties": { "only": rules }, "maxProperties": 1 },
                { "type": "array", "maxItems": max, "items": text(r".+= ?(\d+|off|ignored|none)", &["timeout=3"]) },
                { "enum": ["none"] },
            ] })
        }
    }
}

fn bindings() -> Value {
    let text = json!({ "type": "string" });
    let metadata = json!({ "type": "object", "additionalProperties": text });
    let conditions = table(json!({ "scope": text, "name": text, "metadata": metadata }));
    let list = json!({ "type": "array", "maxItems": MAX_BINDINGS, "items": { "anyOf": [text, conditions] } });
    json!({ "anyOf": [list, text] })
}

fn table(properties: Value) -> Value {
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

fn name(description: &str) -> Value {
    json!({ "description": description, "type": "string", "minLength": 1, "maxLength": MAX_NAME_BYTES })
}

fn described(mut schema: Value, description: &str) -> Value {
    schema["description"] = description.into();
    schema
}

/// The first sentence about a field of the protocol. The others are about its numbers.
fn meaning(message: &str, field: &str) -> String {
    let message = POOL.get_message_by_name(&format!("brama.v1.{message}"));
    let field = message.and_then(|message| message.get_field_by_name(field));
    let text = field.and_then(|field| comment(&field.parent_file(), field.path()));
    let text = text.unwrap_or_default().replace('\n', " ").replace("_ms", "");
    text.split_inclusive(". ")
        .next()
        .unwrap_or_default()
        .trim()
        .to_owned()
}
