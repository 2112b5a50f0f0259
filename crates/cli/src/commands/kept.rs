//! Shows the retained settings of circuits that the cleanup has removed.

use brama_core::layers::{Field, Settings};
use brama_proto::{convert, v1};

use crate::args::selector::selects_circuit;
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::output::json::print_json_lines;
use crate::output::{format, outln, print_table};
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
        return outln!("no kept settings");
    }
    print(&all.circuits, all.header.as_ref())
}

/// Prints a table of kept settings. Times are relative to that of the header.
pub(crate) fn print(circuits: &[v1::KeptSettings], header: Option<&v1::ResponseHeader>) -> CommandResult {
    let now = format::cluster_time(header);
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
        circuits.iter().map(row),
    )
}

/// Says what a command for several circuits has done with removed ones, whose clients can return.
/// `verb`: what it does with their settings.
pub(crate) fn note(removed: &v1::RemovedCircuits, verb: &str, dry_run: bool) {
    let idle = |count| format::count(count, "idle circuit");
    let tense = if dry_run { "would be " } else { "" };
    if removed.matched > 0 {
        eprint_line(&format!(
            "note: kept settings of {} that the cleanup has removed matched, {} {tense}{verb}",
            idle(removed.matched),
            removed.changed
        ));
    }
    if removed.restored > 0 {
        eprint_line(&format!(
            "note: connected clients watch {} that the cleanup has removed; each {} registered again and changed",
            idle(removed.restored),
            if dry_run { "would be" } else { "is" }
        ));
    }
    if removed.skipped > 0 {
        let example = (removed.skipped_example.as_ref())
            .map(|name| format!(", such as {}", format::circuit_name(Some(name))));
        eprint_line(&format!(
            "note: --select leaves out {} that the cleanup has removed{}; `brama list --kept` shows those with kept settings",
            idle(removed.skipped),
            example.unwrap_or_default()
        ));
    }
}

/// Whether a selector would match the circuit if it returned now.
pub(crate) fn matches(selector: &v1::Selector, kept: &v1::KeptSettings) -> bool {
    let circuit = v1::Circuit {
        name: kept.name.clone(),
        metadata: (kept.metadata.clone().into_iter())
            .chain(kept.program_metadata.clone())
            .collect(),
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
