//! Reads the HTTP rules of the methods: which path, parameters and body make up a request.
//!
//! A rule such as `"post": "/v1/circuits/{name.identifier}/open", "body": "*"` names a method of
//! HTTP, and a path with fields of the request. The other fields of `name` become parameters of the
//! query (`scope`), so that the URL has the whole name. The rest of the request is in the body, or
//! if there is none, in the query. With `"body": "profile"`, the body is only this field.

use std::fmt;

use axum::http::Method;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, OneofDescriptor};
use serde::Deserialize;

use brama_proto::json::{HTTP_RULES, MessageType, POOL};

/// The field that makes a report exactly-once.
pub(super) const SESSION: &str = "session";
/// The fields of a selector that streams refuse.
const ONLY_FOR_LISTS: [&str; 3] = ["selector.conditions", "selector.idle_ms", "selector.removable"];

/// A method of HTTP and a path that call a method.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) verb: Method,
    /// Such as `/v1/circuits/{identifier}`.
    pub(super) path: String,
    pub(super) path_parameters: Vec<Parameter>,
    pub(super) query: Vec<Parameter>,
    pub(super) body: Option<RequestBody>,
    pub(super) method: MethodDescriptor,
    /// The path of the method in gRPC.
    pub(super) method_path: String,
    pub(super) input: &'static MessageType,
    pub(super) output: &'static MessageType,
    /// Whether this is the first route of its method.
    pub(super) is_first: bool,
}

/// The body of a request: a JSON object.
#[derive(Debug)]
pub(super) struct RequestBody {
    /// The message to which the fields belong.
    pub(super) message: MessageDescriptor,
    /// The fields that are not in the URL.
    pub(super) fields: Vec<FieldDescriptor>,
    /// The field of the request that has this message. `None`: it is the request itself.
    pub(super) parent: Option<String>,
}

/// A part of a request that is in the URL.
#[derive(Clone, Debug)]
pub(super) struct Parameter {
    pub(super) name: String,
    /// The fields around the value.
    pub(super) parents: Vec<String>,
    pub(super) form: Form,
    /// The description of the field, if it has one.
    pub(super) field: Option<FieldDescriptor>,
}

/// How a parameter is written.
#[derive(Clone, Debug)]
pub(super) enum Form {
    /// A single value.
    Value(FieldDescriptor),
    /// A value that can be repeated.
    Repeated(FieldDescriptor),
    /// One of several fields, with its value after a colon: `after:CURSOR`, or only `oldest`.
    Choice(OneofDescriptor),
    /// A list of messages, as JSON.
    Json(FieldDescriptor),
    /// A value for each key: `selector.metadata[team]=pay`.
    Map(FieldDescriptor),
}

/// The service configuration with the rules. Its format is `google.api.Service`.
#[derive(Debug, Deserialize)]
struct ServiceConfig {
    http: HttpConfig,
}

#[derive(Debug, Deserialize)]
struct HttpConfig {
    rules: Vec<MethodRule>,
}

/// The rules of a method.
#[derive(Debug, Deserialize)]
struct MethodRule {
    /// The full name of the method.
    selector: String,
    #[serde(flatten)]
    first: Rule,
    #[serde(default)]
    additional_bindings: Vec<Rule>,
}

#[derive(Debug, Deserialize)]
struct Rule {
    #[serde(flatten)]
    pattern: Pattern,
    /// `*`: all fields that are not in the URL. Otherwise the field of the request that is the
    /// body.
    body: Option<String>,
}

/// The method of HTTP, and the path with fields of the request.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Pattern {
    Get(String),
    Put(String),
    Post(String),
    Delete(String),
    Patch(String),
}

impl Pattern {
    fn parts(&self) -> (Method, &str) {
        match self {
            Self::Get(path) => (Method::GET, path),
            Self::Put(path) => (Method::PUT, path),
            Self::Post(path) => (Method::POST, path),
            Self::Delete(path) => (Method::DELETE, path),
            Self::Patch(path) => (Method::PATCH, path),
        }
    }
}

/// The routes of all methods that have a rule.
pub(super) fn all() -> Vec<Route> {
    let config: ServiceConfig =
        serde_json::from_str(HTTP_RULES).expect("the rules in this program are valid");
    config.http.rules.iter().flat_map(of_method).collect()
}

fn of_method(rules: &MethodRule) -> Vec<Route> {
    let mut methods = POOL
        .services()
        .flat_map(|service| service.methods().collect::<Vec<_>>());
    let method = methods.find(|method| method.full_name() == rules.selector);
    let method = method.expect("rules name methods of the protocol");
    let rules: Vec<_> = std::iter::once(&rules.first)
        .chain(&rules.additional_bindings)
        .collect();
    // What one path contains, another one leaves out: `/v1/policy` is the policy without a name.
    let in_paths: Vec<&str> = rules
        .iter()
        .flat_map(|rule| placeholders(rule.pattern.parts().1))
        .map(|field| field.split('.').next().unwrap_or(field))
        .collect();
    let routes = rules.iter().enumerate();
    routes
        .map(|(i, rule)| {
            let (verb, path) = rule.pattern.parts();
            Route::new(&method, verb, path, &in_paths, rule.body.as_deref(), i == 0)
        })
        .collect()
}

/// The fields that a path contains, such as `name.identifier`.
fn placeholders(path: &str) -> impl Iterator<Item = &str> {
    let parts = path.split('{').skip(1);
    parts.filter_map(|part| part.split('}').next())
}

impl Route {
    fn new(
        method: &MethodDescriptor,
        verb: Method,
        template: &str,
        in_paths: &[&str],
        body: Option<&str>,
        is_first: bool,
    ) -> Self {
        let input = method.input();
        let mut path = template.to_owned();
        let (mut path_parameters, mut query) = (Vec::new(), Vec::new());
        for placeholder in placeholders(template) {
            let (parents, name) = match placeholder.split_once('.') {
                Some((parent, name)) => (vec![parent.to_owned()], name),
                None => (Vec::new(), placeholder),
            };
            path = path.replace(placeholder, name);
            let message = parents.iter().fold(input.clone(), |message, parent| {
                let field = message.get_field_by_name(parent).map(|field| field.kind());
                field
                    .and_then(|kind| kind.as_message().cloned())
                    .unwrap_or(message)
            });
            for field in message.fields() {
                if field.name() == name {
                    path_parameters.push(Parameter::new(&field, &parents));
                } else if !parents.is_empty() && parents.first().map(String::as_str) != body {
                    query.push(Parameter::new(&field, &parents));
                }
            }
        }
        let is_elsewhere = |field: &FieldDescriptor| {
            let name = field.name();
            // Only gRPC clients of 0.14.0 need `vocabulary`, so HTTP does not have it.
            in_paths.contains(&name) || name == "vocabulary" || Some(name) == body
        };
        let rest: Vec<_> = input.fields().filter(|field| !is_elsewhere(field)).collect();
        if body != Some("*") {
            let choices = input.oneofs().filter(|choice| !choice.is_synthetic());
            query.extend(choices.map(|choice| Parameter::choice(choice.name(), &choice, &[], None)));
            let alone = rest.iter().filter(|field| choice_of(field).is_none());
            query.extend(alone.flat_map(Parameter::of_field));
            query.retain(|parameter| {
                !(method.is_server_streaming() && ONLY_FOR_LISTS.contains(&&*parameter.name))
            });
        }
        let body = body.map(|name| match input.get_field_by_name(name) {
            Some(field) => RequestBody::of_field(&field, &path_parameters),
            None => RequestBody {
                message: input.clone(),
                fields: rest,
                parent: None,
            },
        });
        let message_type = |message: &MessageDescriptor| {
            MessageType::named(message.full_name()).expect("methods have messages of brama.v1")
        };
        Self {
            verb,
            path,
            path_parameters,
            query,
            body,
            input: message_type(&input),
            output: message_type(&method.output()),
            method: method.clone(),
            method_path: format!("/{}/{}", method.parent_service().full_name(), method.name()),
            is_first,
        }
    }

    /// Whether the route sends a stream of messages.
    pub(super) fn is_stream(&self) -> bool {
        self.method.is_server_streaming()
    }

    /// Whether that stream is a file: the `data` of all its messages.
    pub(super) fn is_file(&self) -> bool {
        self.method.output().name() == "BackupChunk"
    }

    /// Whether the request is a report, which can be made exactly-once.
    pub(super) fn is_report(&self) -> bool {
        let mut fields = self.body.iter().flat_map(|body| &body.fields);
        !self.is_of_fleet() && fields.any(|field| field.name() == SESSION)
    }

    /// Whether deciding clients send the request. It is read leniently.
    pub(super) fn is_of_fleet(&self) -> bool {
        self.method.parent_service().name() == "Fleet"
    }
}

impl RequestBody {
    /// The body is the message in this field, without what the path has.
    fn of_field(field: &FieldDescriptor, in_path: &[Parameter]) -> Self {
        let kind = field.kind();
        let message = kind.as_message().expect("a body is a message").clone();
        let is_in_path = |name: &str| in_path.iter().any(|parameter| parameter.name == name);
        Self {
            fields: message
                .fields()
                .filter(|field| !is_in_path(field.name()))
                .collect(),
            message,
            parent: Some(field.name().to_owned()),
        }
    }
}

impl Parameter {
    /// The parameters for a field of the request. A message has one for each of its fields, such as
    /// `selector.scope`, unless it is a choice.
    fn of_field(field: &FieldDescriptor) -> Vec<Self> {
        let kind = field.kind();
        let Some(message) = kind.as_message().filter(|_| !field.is_list() && !field.is_map()) else {
            return vec![Self::new(field, &[])];
        };
        let parents = [field.name().to_owned()];
        if let Some(choice) = message.oneofs().find(|choice| !choice.is_synthetic()) {
            return vec![Self::choice(field.name(), &choice, &parents, Some(field.clone()))];
        }
        let of_inner = |inner: FieldDescriptor| Self {
            name: format!("{}.{}", field.name(), inner.name()),
            ..Self::new(&inner, &parents)
        };
        message.fields().map(of_inner).collect()
    }

    fn new(field: &FieldDescriptor, parents: &[String]) -> Self {
        let form = match field.kind() {
            _ if field.is_map() => Form::Map(field.clone()),
            Kind::Message(_) => Form::Json(field.clone()),
            _ if field.is_list() => Form::Repeated(field.clone()),
            _ => Form::Value(field.clone()),
        };
        Self {
            name: field.name().to_owned(),
            parents: parents.to_vec(),
            form,
            field: Some(field.clone()),
        }
    }

    fn choice(
        name: &str,
        choice: &OneofDescriptor,
        parents: &[String],
        field: Option<FieldDescriptor>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            parents: parents.to_vec(),
            form: Form::Choice(choice.clone()),
            field,
        }
    }
}

/// How people write the parameter.
impl fmt::Display for Parameter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.form {
            Form::Map(_) => write!(f, "{}[KEY]", self.name),
            _ => f.write_str(&self.name),
        }
    }
}

pub(super) fn choice_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|choice| !choice.is_synthetic())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_method_has_a_route() {
        let routes = all();
        let routed: BTreeSet<_> = routes.iter().map(|route| route.method.full_name()).collect();
        for method in POOL
            .services()
            .flat_map(|service| service.methods().collect::<Vec<_>>())
        {
            // HTTP/1.1 has no streams of requests. `Report` does the same for one batch.
            // Only nodes call `NodeClients`.
            let expected = !method.is_client_streaming() && method.name() != "NodeClients";
            assert_eq!(
                routed.contains(method.full_name()),
                expected,
                "{}",
                method.full_name()
            );
        }
    }

    #[test]
    fn each_part_of_a_request_has_one_place() {
        for route in all() {
            let parameters = route.path_parameters.iter().chain(&route.query);
            let mut names: Vec<_> = parameters.map(|parameter| &parameter.name).collect();
            names.sort_unstable();
            names.dedup();
            assert_eq!(
                names.len(),
                route.path_parameters.len() + route.query.len(),
                "{route:?}"
            );
        }
    }

    #[test]
    fn the_url_has_the_whole_name_of_a_circuit() {
        let routes = all();
        let parts = |method: &str, path: &str| {
            let mut routes = routes.iter();
            let route = routes
                .find(|route| route.method.name() == method && route.path == path)
                .unwrap();
            let names = |all: &[Parameter]| {
                all.iter()
                    .map(|each| each.name.clone())
                    .collect::<Vec<_>>()
                    .join(" ")
            };
            let body = route.body.iter().flat_map(|body| &body.fields);
            let body = body.map(|field| field.name().to_owned());
            (
                names(&route.path_parameters),
                names(&route.query),
                body.collect::<Vec<_>>().join(" "),
            )
        };
        let expected =
            |path: &str, query: &str, body: &str| (path.to_owned(), query.to_owned(), body.to_owned());
        let open = parts("OpenCircuit", "/v1/circuits/{identifier}/open");
        assert_eq!(
            open,
            expected("identifier", "scope", "expiry reason actor origin")
        );
        let unregister = parts("Unregister", "/v1/circuits/{identifier}");
        assert_eq!(
            unregister,
            expected("identifier", "scope reason actor origin", "")
        );
        assert_eq!(parts("GetConfig", "/v1/policy"), expected("", "consistency", ""));
        assert_eq!(
            parts("Configure", "/v1/policy"),
            expected(
                "",
                "",
                "policy clear global actor origin if_revision release manual_only reason"
            )
        );
        let selector = "selector.scope selector.identifier selector.metadata selector.states selector.modes";
        let subscribe = parts("Subscribe", "/v1/events");
        let query = format!("from names scopes events filter {selector}");
        assert_eq!(subscribe, expected("", &query, ""));
        let put_profile = parts("PutProfile", "/v1/profiles/{name}");
        assert_eq!(
            put_profile,
            expected(
                "name",
                "if_revision actor origin",
                "base policy bindings priority revision changed_at owner origins"
            )
        );
    }
}
