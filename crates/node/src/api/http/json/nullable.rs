//! Says in the schema of a request which fields can be `null`.

use prost_reflect::FieldDescriptor;
use serde_json::{Value, json};

use brama_proto::json::accepts_null;

use super::schema::Schemas;

/// Changes the schema of an object with these fields. A required field must have a value.
pub(super) fn allow_nulls(schemas: &Schemas, object: &mut Value, fields: &[FieldDescriptor]) {
    for field in fields.iter().filter(|field| accepts_null(field)) {
        let is_required = object["required"]
            .as_array()
            .is_some_and(|names| names.contains(&field.name().into()));
        let schema = &mut object["properties"][field.name()];
        if field.is_map() {
            allow_null(&mut schema["additionalProperties"]);
        }
        // Other requests have names, too, and there the scope cannot be `null`.
        if let Some(message) = field
            .kind()
            .as_message()
            .filter(|message| message.name() == "CircuitName")
        {
            let mut without_scope = schemas.all[message.name()].clone();
            without_scope["properties"]["scope"] = json!({ "type": "null" });
            add_alternative(schema, &without_scope);
        }
        if !is_required {
            allow_null(schema);
        }
    }
}

fn allow_null(schema: &mut Value) {
    match schema.get_mut("type") {
        Some(name) => *name = json!([name, "null"]),
        None => add_alternative(schema, &json!({ "type": "null" })),
    }
}

fn add_alternative(schema: &mut Value, other: &Value) {
    if let Some(reference) = schema.as_object_mut().and_then(|members| members.remove("$ref")) {
        schema["anyOf"] = json!([{ "$ref": reference }, other]);
    }
}
