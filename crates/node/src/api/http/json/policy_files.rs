//! Policy files over HTTP: the routes of `Policies` also take and give TOML.

use axum::body::Bytes;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, Method};
use axum::response::{IntoResponse as _, Response};
use prost::Message;
use tonic::Status;

use brama_core::types::text::cut;
use brama_policy_file::{FileErrors, PolicyFiles};
use brama_proto::v1;
use brama_raft::Replica;
use brama_server::budget::Reservation;
use brama_server::cost;
use brama_server::problem::Problem;

use super::failure::{Failure, MAX_FIELD_BYTES};
use super::file_thread::Turn;
use super::route::Route;
use crate::errors;

const TOML: &str = "application/toml";
/// What errors call the file.
const FILE_NAME: &str = "body";
/// The characters with which a key, a value or a table can begin or end. Each can cost hundreds of
/// bytes in the parser. The largest valid file has about 70,000.
const MAX_SEPARATORS: usize = 200_000;

/// What `/openapi.json` says about TOML for this route.
pub(super) fn description(route: &Route) -> Option<&'static str> {
    match route.verb {
        _ if !is_of_policies(route) => None,
        Method::GET => Some("With `Accept: application/toml`, the response is a policy file with all pages."),
        _ => Some(
            "With `Content-Type: application/toml`, the body is a policy file, and `prune`, `adopt`, `actor` and \
             `origin` are parameters of the URL.",
        ),
    }
}

/// Whether the body of the request is a file.
pub(super) fn is_sent(route: &Route, headers: &HeaderMap) -> bool {
    is_of_policies(route) && route.verb != Method::GET && names_toml(headers, CONTENT_TYPE)
}

/// Whether the response is to be a file.
pub(super) fn is_wanted(route: &Route, headers: &HeaderMap) -> bool {
    is_of_policies(route) && route.verb == Method::GET && names_toml(headers, ACCEPT)
}

pub(super) fn is_of_policies(route: &Route) -> bool {
    route.method.parent_service().name() == "Policies" && route.method.name() != "ListKept"
}

fn names_toml(headers: &HeaderMap, header: HeaderName) -> bool {
    let values = headers
        .get_all(header)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let mut types = values
        .flat_map(|value| value.split(','))
        .filter_map(|each| each.split(';').next());
    types.any(|each| each.trim().eq_ignore_ascii_case(TOML))
}

/// Sends the file in a body to `Diff` or `Apply`. `call` sends a message, and returns the response.
pub(super) async fn send<F: Future<Output = Result<Bytes, Problem>>>(
    replica: &Replica,
    route: &Route,
    query: &str,
    body: Bytes,
    reservation: &mut Reservation,
    call: impl FnOnce(Vec<u8>) -> F,
) -> Result<Bytes, Failure> {
    reservation.process(cost::of_text(body.len()))?;
    let (query, input, is_diff) = (query.to_owned(), route.input, route.method.name() == "Diff");
    let convert = move || {
        let files = read(&body)?;
        let mut request = files.request();
        add_query(&mut request, &query)?;
        let message = match is_diff {
            true => brama_policy_file::diff_request(request).encode_to_vec(),
            false => request.encode_to_vec(),
        };
        // What leaves the thread has the limits of any other request.
        input.check_counts(&message)?;
        Ok::<_, Failure>((files, message))
    };
    let (files, message) = Turn::wait().await?.run(convert).await??;
    reservation.process(cost::of_message(&message))?;
    let response = call(message).await.map_err(|problem| {
        let profiles = replica.read(|machine| machine.profiles());
        let names: Vec<_> = profiles.iter().map(|profile| profile.name.to_string()).collect();
        match files.locate(problem.detail(), 0, &names) {
            Some(error) => with_places(problem, &error.into()),
            None => problem,
        }
    });
    Ok(response?)
}

fn read(body: &[u8]) -> Result<PolicyFiles, Problem> {
    let separators = body.iter().filter(|byte| b"=[{,.".contains(byte)).count();
    if separators > MAX_SEPARATORS || brama_policy_file::has_too_many_tables(body) {
        let problem = "has too many keys and values: split it into files with different owners";
        return Err(errors::invalid(FILE_NAME, problem).into());
    }
    let files = PolicyFiles::read([(FILE_NAME, body)]).and_then(|files| {
        files.check_size()?;
        Ok(files)
    });
    files.map_err(|errors| with_places(errors::invalid(FILE_NAME, "is invalid").into(), &errors))
}

/// The problem with the text of all errors, and with line and key of the first for programs.
fn with_places(problem: Problem, errors: &FileErrors) -> Problem {
    let first = errors.errors.first();
    let line = first.map(|error| ("line", error.line.to_string()));
    let key = first.and_then(|error| Some(("key", cut(error.key.as_ref()?, MAX_FIELD_BYTES).to_owned())));
    problem.explained(errors.to_string(), line.into_iter().chain(key))
}

fn add_query(request: &mut v1::ApplyPoliciesRequest, query: &str) -> Result<(), Status> {
    for (name, text) in form_urlencoded::parse(query.as_bytes()) {
        let switch = || {
            text.parse()
                .map_err(|_| errors::invalid(&name, "must be true or false"))
        };
        match &*name {
            "prune" => request.prune = switch()?,
            "adopt" => request.adopt = switch()?,
            "actor" => request.actor = Some(text.to_string()),
            "origin" => request.origin = Some(text.to_string()),
            _ => {
                let problem = "is an unknown parameter; available: prune, adopt, actor, origin";
                return Err(errors::invalid(&name, problem));
            }
        }
    }
    Ok(())
}

/// Responds to the message of an `Export` with a file. `call` fetches a page.
pub(super) async fn export<F: Future<Output = Result<Bytes, Problem>>>(
    message: &[u8],
    call: impl Fn(Vec<u8>) -> F,
) -> Result<Response, Problem> {
    let mut request: v1::ExportPoliciesRequest = decode(message)?;
    // The file is that of `brama export`.
    request.with_kept = true;
    // All pages are in memory at once.
    let turn = Turn::wait().await?;
    let mut export: v1::ExportPoliciesResponse = decode(&call(request.encode_to_vec()).await?)?;
    while !export.next_page_token.is_empty() {
        request.page_token.clone_from(&export.next_page_token);
        let page = call(request.encode_to_vec()).await?;
        brama_policy_file::add_page(&mut export, decode(&page)?);
    }
    let write = move || brama_policy_file::write(&request, &export).map_err(errors::refusal);
    let headers = [(CONTENT_TYPE, TOML), (CACHE_CONTROL, "no-store")];
    Ok((headers, turn.run(write).await??).into_response())
}

fn decode<M: Message + Default>(message: &[u8]) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}
