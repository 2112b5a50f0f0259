//! Shows the settings that the cluster keeps of circuits that the cleanup has removed.

use std::io::Write;

use brama_core::policy::layers::{Field, Settings};
use brama_proto::{convert, v1};

use crate::client::args::selector::selects_circuit;
use crate::client::connection::Connection;
use crate::client::output::json::print_json_lines;
use crate::client::output::{format, print_table};
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::unicode;

/// `brama list --kept`. `selects`: whether a circuit is listed.
pub(crate) async fn list(
    connection: &Connection,
    request: v1::ListKeptRequest,
    selects: impl Fn(&v1::KeptSettings) -> bool,
) -> CommandResult {
    let all = read(connection, request, selects).await?;
    if connection.json {
        return print_json_lines(&all.circuits);
    }
    if all.circuits.is_empty() {
        return Ok(writeln!(std::io::stdout(), "no kept settings")?);
    }
    let now = format::cluster_time(all.header.as_ref());
    let row = |kept: &v1::KeptSettings| {
        [
            format::circuit_name(kept.name.as_ref()),
            format::ago(kept.removed_at.as_ref(), now),
            options(kept.configured.clone()),
            options(kept.registered.clone()),
            joined(kept.metadata.iter().map(|(key, value)| format!("{key}={value}"))),
        ]
    };
    print_table(
        ["CIRCUIT", "REMOVED", "CONFIGURED", "REGISTERED", "METADATA"],
        all.circuits.iter().map(row),
    )
}

/// Says that a command for several circuits has left out removed ones, whose clients can return.
pub(crate) async fn note_skipped(connection: &Connection, selector: &v1::Selector) {
    let found = read(connection, v1::ListKeptRequest::default(), |kept| {
        matches(selector, kept)
    })
    .await;
    // The change is made already, and older nodes keep nothing.
    let skipped = found.map(|all| all.circuits).unwrap_or_default();
    if let Some(first) = skipped.first() {
        eprint_line(&format!(
            "note: --select leaves out {} that the cleanup has removed, such as {}; the command works with each name of `brama list --kept`",
            format::count(skipped.len() as u64, "idle circuit"),
            format::circuit_name(first.name.as_ref())
        ));
    }
}

/// Whether a selector would match the circuit if it returned now.
pub(crate) fn matches(selector: &v1::Selector, kept: &v1::KeptSettings) -> bool {
    let circuit = v1::Circuit {
        name: kept.name.clone(),
        metadata: kept.metadata.clone(),
        state: v1::State::Closed.into(),
        ..Default::default()
    };
    selects_circuit(selector, &circuit)
        && (selector.conditions.is_empty()
            || selector.conditions().any(|each| each == v1::Condition::Healthy))
}

/// All pages as one.
async fn read(
    connection: &Connection,
    mut request: v1::ListKeptRequest,
    selects: impl Fn(&v1::KeptSettings) -> bool,
) -> Result<v1::ListKeptResponse, CommandError> {
    let mut circuits = Vec::new();
    loop {
        let page = connection.call(request.clone()).await?;
        circuits.extend(page.circuits.into_iter().filter(&selects));
        if page.next_page_token.is_empty() {
            return Ok(v1::ListKeptResponse { circuits, ..page });
        }
        request.page_token = page.next_page_token;
    }
}

fn options(policy: Option<v1::Policy>) -> String {
    let settings = Settings::from(convert::policy(policy).unwrap_or_default());
    joined(Field::all().filter_map(|field| {
        Some(format!(
            "{}={}",
            field.name(),
            convert::field_text(&settings, field)?
        ))
    }))
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    match parts.collect::<Vec<_>>().join(", ") {
        text if text.is_empty() => "-".to_owned(),
        text => unicode::escape_text(&text).into_owned(),
    }
}
