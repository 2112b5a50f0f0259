//! Describes the routes as an OpenAPI 3.1 document. The descriptions are the comments of the
//! `.proto` files.

use axum::http::Method;
use prost_reflect::{FieldDescriptor, Kind, OneofDescriptor};
use serde_json::{Map, Value, json};

use super::route::{Form, Parameter, Route};
use super::schema::{Schemas, describe};
use super::{idempotency, policy_files};
use brama_proto::json::comment;

const DESCRIPTION: &str = "Circuit breakers that a whole fleet shares. 64-bit numbers are JSON numbers. Ignore \
    fields and values that you do not know: newer versions add some.";

pub(super) fn document(routes: &[Route]) -> Value {
    let mut schemas = Schemas::new();
    for route in routes {
        schemas.mark_request(route.body.iter().flat_map(|body| body.fields.clone()));
        schemas.mark_request(route.query.iter().filter_map(|parameter| parameter.field.clone()));
    }
    let mut paths = Map::new();
    for route in routes {
        let path = paths.entry(&route.path).or_insert_with(|| json!({}));
        path[route.verb.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    schemas.all.insert("Problem".to_owned(), problem());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Brama",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": { "name": "MIT OR Apache-2.0" },
        },
        "paths": paths,
        "components": { "schemas": schemas.all },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let method = &route.method;
    let service = method.parent_service();
    let in_path = route.path_parameters.iter().map(|each| (each, "path"));
    let in_query = route.query.iter().map(|each| (each, "query"));
    let mut parameters: Vec<_> = in_path
        .chain(in_query)
        .map(|(each, place)| parameter(each, place, schemas))
        .collect();
    if route.is_report() {
        parameters.push(json!({
            "name": "Idempotency-Key", "in": "header", "schema": {
                "type": "string", "pattern": format!("^[!-~]{{1,{}}}$", idempotency::MAX_KEY_BYTES)
            },
            "description": "Repeated requests with the same key and content count once. Valid for ten minutes \
                after the last one. Cannot be combined with a session.",
        }));
    }
    let output = schemas.message(&method.output());
    let mut ok = if route.is_file() {
        json!({ "content": { "application/octet-stream": {} } })
    } else if route.is_stream() {
        if method.input().get_field_by_name("after").is_some() {
            parameters.push(json!({
                "name": "Last-Event-ID", "in": "header", "schema": { "type": "string" },
                "description": "Continue after the event with this id, instead of `from`.",
            }));
        }
        json!({ "content": { "text/event-stream": { "schema": { "type": "string" } } } })
    } else {
        json!({ "content": { "application/json": { "schema": output } } })
    };
    ok["description"] = match route.is_stream() {
        true if route.is_file() => "The file. An error aborts the response.".to_owned(),
        true => format!(
            "Server-sent events. The data of each are a {} as JSON.",
            method.output().name()
        ),
        false => "Success".to_owned(),
    }
    .into();
    let suffix = if route.is_first { "" } else { "_default" };
    let mut operation = json!({
        "operationId": format!("{}_{}{suffix}", service.name(), method.name()),
        "tags": [service.name()],
        "parameters": parameters,
        "responses": {
            "200": ok,
            "default": {
                "description": "An error",
                "content": { "application/problem+json": { "schema": { "$ref": "#/components/schemas/Problem" } } },
            },
        },
    });
    let description = comment(&service.parent_file(), method.path());
    describe(
        &mut operation,
        description.map(|text| match policy_files::description(route) {
            Some(of_files) => format!("{text}\n\n{of_files}"),
            None => text,
        }),
    );
    if let Some(body) = &route.body {
        let schema = schemas.object(&body.message, body.fields.iter().cloned(), true);
        operation["requestBody"] = json!({
            // Also an empty object: without a body, a request has no type.
            "required": true,
            "content": { "application/json": { "schema": schema } },
        });
    }
    debug_assert!(
        route.verb != Method::DELETE || route.body.is_none(),
        "DELETE has no body"
    );
    operation
}

fn parameter(parameter: &Parameter, place: &str, schemas: &mut Schemas) -> Value {
    let mut described = json!({ "name": parameter.name, "in": place });
    if place == "path" {
        described["required"] = true.into();
    }
    match &parameter.form {
        Form::Value(field) | Form::Repeated(field) => described["schema"] = schemas.field(field),
        Form::Map(field) => {
            described["style"] = "deepObject".into();
            described["explode"] = true.into();
            described["schema"] = schemas.field(field);
        }
        Form::Choice(choice) => described["schema"] = json!({ "type": "string", "pattern": pattern(choice) }),
        Form::Json(field) => {
            described["content"] = json!({ "application/json": { "schema": schemas.field(field) } });
        }
    }
    let of_field = parameter
        .field
        .as_ref()
        .and_then(|field| comment(&field.parent_file(), field.path()));
    let of_choice = || match &parameter.form {
        Form::Choice(choice) => comment(&choice.parent_file(), choice.path()),
        _ => None,
    };
    describe(&mut described, of_field.or_else(of_choice));
    described
}

/// The texts that choose one of several fields.
fn pattern(choice: &OneofDescriptor) -> String {
    let option = |field: FieldDescriptor| match field.kind() {
        Kind::Bool => field.name().to_owned(),
        Kind::Uint64 => format!("{}:[0-9]{{1,19}}", field.name()),
        _ => format!("{}:.+", field.name()),
    };
    let options: Vec<_> = choice.fields().map(option).collect();
    format!("^({})$", options.join("|"))
}

fn problem() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    json!({
        "type": "object",
        "description": "An error, as in RFC 9457.",
        "required": ["type", "title", "status", "detail"],
        "properties": {
            "type": text("Always about:blank."),
            "title": text("The name of the status."),
            "status": { "type": "integer" },
            "detail": text("What is wrong, for people."),
            "reason": text("What is wrong, for programs: a value of ErrorReason in errors.proto. Absent for \
                errors of HTTP itself."),
            "metadata": {
                "type": "object",
                "additionalProperties": { "type": "string" },
                "description": "Details of the reason, such as the invalid `field`, or the `limit`.",
            },
            "circuit": { "$ref": "#/components/schemas/Circuit" },
        },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::route;
    use super::*;

    #[test]
    fn all_references_exist_and_all_operations_differ() {
        let document = document(&route::all());
        let text = document.to_string();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for reference in text.split("#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(schemas.contains_key(name), "{name}");
        }
        let operations: Vec<_> = text.split("\"operationId\":\"").skip(1).collect();
        let ids: BTreeSet<_> = operations
            .iter()
            .map(|text| text.split('"').next().unwrap())
            .collect();
        assert_eq!(ids.len(), operations.len());
        assert_eq!(ids.len(), route::all().len());
    }

    #[test]
    fn the_document_has_the_comments_of_the_proto_files() {
        let document = document(&route::all());
        let open = &document["paths"]["/v1/circuits/{identifier}/open"]["post"];
        assert_eq!(open["description"], "Opens the circuit.");
        let body = &open["requestBody"]["content"]["application/json"]["schema"];
        assert_eq!(
            body["properties"]["expiry"]["description"],
            "Valid for this open period only. Absent: the expiry of the policy."
        );
        let state = &document["components"]["schemas"]["State"];
        assert_eq!(
            state["enum"],
            json!(["unspecified", "closed", "open", "half_open"])
        );
        assert!(
            state["description"]
                .as_str()
                .unwrap()
                .contains("- `open`: No call passes.")
        );
    }
}
