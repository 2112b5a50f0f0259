//! Builds the message of a request from path, query and body.

use axum::http::{HeaderMap, StatusCode};
use brama_core::types::text::cut;
use brama_proto::json::{check_json_counts, with_valid_unicode};
use brama_server::budget::OverBudget;
use brama_server::problem::Problem;
use prost_reflect::{FieldDescriptor, Kind, OneofDescriptor};
use serde_json::{Map, Value};

use super::failure::{Failure, MAX_FIELD_BYTES};
use super::route::{Form, Parameter, Route, choice_of};
use crate::errors;

/// The JSON of a request, before its types are checked.
#[derive(Debug, Default)]
pub(super) struct RequestJson {
    pub(super) fields: Map<String, Value>,
}

impl RequestJson {
    /// Parses a body. An empty one is an empty object. The checks that need no memory come before
    /// `reserve`, so a request that fails them gets its error, and no advice to retry.
    pub(super) fn from_body(
        route: &Route,
        body: &[u8],
        reserve: impl FnOnce() -> Result<(), OverBudget>,
    ) -> Result<Self, Failure> {
        let Some(expected) = &route.body else {
            return match body.is_empty() {
                true => Ok(Self::default()),
                false => Err(bad_request("this request has no body: use parameters in the URL").into()),
            };
        };
        // Programs on Windows begin UTF-8 with a byte order mark.
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self::default());
        }
        route.input.check_json_counts(body)?;
        reserve()?;
        let mut parsed = serde_json::from_slice(body);
        if parsed.is_err() && route.is_of_fleet() {
            let repaired = with_valid_unicode(body);
            check_json_counts(&repaired)?;
            parsed = serde_json::from_slice(&repaired);
        }
        let fields = match parsed {
            Ok(Value::Object(fields)) => fields,
            Ok(_) => return Err(bad_request("the body must be a JSON object").into()),
            // JSON has no other encoding, but `curl --json @FILE` sends what an editor has saved.
            Err(_) if body.contains(&0) || str::from_utf8(body).is_err() => {
                return Err(bad_request("the body is not valid JSON: it must be UTF-8").into());
            }
            Err(error) => return Err(bad_request(format!("the body is not valid JSON: {error}")).into()),
        };
        // Fields in the URL belong to the message, too, but not to the body.
        let is_unknown = |name: &&String| expected.fields.iter().all(|field| field.name() != **name);
        if !route.is_of_fleet()
            && let Some(unknown) = fields.keys().find(is_unknown)
        {
            let names: Vec<_> = expected.fields.iter().map(FieldDescriptor::name).collect();
            let problem = format!("is unknown in the body; available: {}", names.join(", "));
            return Err(errors::invalid(cut(unknown, MAX_FIELD_BYTES), &problem).into());
        }
        let fields = match &expected.parent {
            Some(parent) => Map::from_iter([(parent.clone(), fields.into())]),
            None => fields,
        };
        Ok(Self { fields })
    }

    pub(super) fn add_query(&mut self, route: &Route, query: &str) -> Result<(), Problem> {
        for (name, text) in form_urlencoded::parse(query.as_bytes()) {
            let (plain, key) = match name.strip_suffix(']').and_then(|name| name.split_once('[')) {
                Some((plain, key)) => (plain, Some(key)),
                None => (&*name, None),
            };
            let mut parameters = route.query.iter();
            let parameter = parameters.find(|parameter| {
                parameter.name == plain && matches!(parameter.form, Form::Map(_)) == key.is_some()
            });
            let parameter = parameter.ok_or_else(|| {
                let names: Vec<_> = route.query.iter().map(ToString::to_string).collect();
                let problem = match names.is_empty() {
                    true => "is unknown: this path has no parameters".to_owned(),
                    false => format!("is an unknown parameter; available: {}", names.join(", ")),
                };
                errors::invalid(&name, &problem)
            })?;
            self.add(parameter, key, &text)?;
        }
        Ok(())
    }

    /// Continues after the last event that the client has received, wherever it began.
    pub(super) fn resume(&mut self, route: &Route, headers: &HeaderMap) {
        let last = headers.get("last-event-id").and_then(|id| id.to_str().ok());
        let after = route.method.input().get_field_by_name("after");
        let choice = after.as_ref().and_then(choice_of);
        if let (Some(last), Some(choice)) = (last.filter(|last| !last.is_empty()), choice) {
            self.fields
                .retain(|name, _| choice.fields().all(|field| field.name() != name));
            self.fields.insert("after".to_owned(), last.into());
        }
    }

    /// Adds a parameter. Only a map has a `key`.
    pub(super) fn add(
        &mut self,
        parameter: &Parameter,
        key: Option<&str>,
        text: &str,
    ) -> Result<(), Problem> {
        let mut object = &mut self.fields;
        for parent in &parameter.parents {
            let inner = object.entry(parent).or_insert_with(|| Map::new().into());
            object = inner.as_object_mut().ok_or_else(|| repeated(parameter))?;
        }
        let (name, value) = match &parameter.form {
            Form::Value(field) => (field.name().to_owned(), value(field, text)),
            Form::Map(field) => {
                let entries = object.entry(field.name()).or_insert_with(|| Map::new().into());
                object = entries.as_object_mut().ok_or_else(|| repeated(parameter))?;
                (key.unwrap_or_default().to_owned(), text.into())
            }
            Form::Repeated(field) => {
                let values = object
                    .entry(field.name())
                    .or_insert_with(|| Value::Array(Vec::new()));
                values
                    .as_array_mut()
                    .ok_or_else(|| repeated(parameter))?
                    .push(value(field, text));
                return Ok(());
            }
            Form::Choice(choice) => {
                if choice.fields().any(|field| object.contains_key(field.name())) {
                    return Err(repeated(parameter));
                }
                chosen(parameter, choice, text)?
            }
            Form::Json(field) => {
                check_json_counts(text.as_bytes())
                    .map_err(|error| errors::invalid(&parameter.name, &error.problem))?;
                let parsed = serde_json::from_str(text);
                let problem = |_| errors::invalid(&parameter.name, "must be a list in JSON");
                (field.name().to_owned(), parsed.map_err(problem)?)
            }
        };
        match object.insert(name, value) {
            None => Ok(()),
            Some(_) => Err(repeated(parameter)),
        }
    }
}

/// `at_least:42` chooses the field `at_least` with the value 42, and `local` the field `local`.
fn chosen(parameter: &Parameter, choice: &OneofDescriptor, text: &str) -> Result<(String, Value), Problem> {
    let (name, text) = text
        .split_once(':')
        .map_or((text, None), |(name, value)| (name, Some(value)));
    let field = choice.fields().find(|field| field.name() == name);
    let chosen = field.and_then(|field| match (field.kind(), text) {
        (Kind::Bool, None) => Some(Value::Bool(true)),
        (Kind::Bool, Some(_)) | (_, None) => None,
        (_, Some(text)) => Some(value(&field, text)),
    });
    let options = || {
        choice
            .fields()
            .map(|field| option(&field))
            .collect::<Vec<_>>()
            .join(", ")
    };
    match chosen {
        Some(value) => Ok((name.to_owned(), value)),
        None => Err(errors::invalid(&parameter.name, &format!("must be one of {}", options())).into()),
    }
}

/// `local`, or `at_least:AT_LEAST` if the field has a value.
fn option(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Bool => field.name().to_owned(),
        _ => format!("{}:{}", field.name(), field.name().to_uppercase()),
    }
}

/// The JSON of a single value. A text that does not fit is an error later, when the message is
/// built.
fn value(field: &FieldDescriptor, text: &str) -> Value {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match field.kind() {
        Kind::Bool if text == "true" || text == "false" => (text == "true").into(),
        Kind::Uint32 | Kind::Uint64 if digits => text.parse::<u64>().map_or_else(|_| text.into(), Into::into),
        _ => text.into(),
    }
}

fn repeated(parameter: &Parameter) -> Problem {
    errors::invalid(&parameter.name, "is there twice").into()
}

fn bad_request(text: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, text)
}
