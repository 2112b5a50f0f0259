//! Prints what `apply` changes. Lines begin with `+`, `-` or `!`, so a pull request shows them in
//! colour as the language `diff`.

use brama_proto::v1;

use super::effects;
use crate::exit::{CommandResult, eprint_line};
use crate::output::format::circuit_name;
use crate::output::outln;
use crate::unicode::{escape_name, escape_text};

/// For `diff`. Without differences, standard output stays empty. `fail_on_manual`: values that are
/// set by hand are differences.
pub(super) fn print_differences(response: &v1::ApplyPoliciesResponse, fail_on_manual: bool) -> CommandResult {
    let (different, equal): (Vec<_>, Vec<_>) = changed(response).partition(|entry| entry.differs);
    let unchanged = response.unchanged + equal.len() as u64;
    let effects = response.effects.as_ref();
    let manual = effects
        .filter(|_| fail_on_manual)
        .map_or(&[][..], |effects| &effects.manual);
    for values in manual {
        outln!("! {}", effects::manual(values))?;
    }
    if !different.is_empty() || effects.is_some_and(|effects| effects.changed_circuits > 0) {
        print_entries(
            &different,
            effects,
            ["to add", "to change", "to remove"],
            unchanged,
        )?;
    } else if manual.is_empty() {
        eprint_line("no differences");
    }
    if !equal.is_empty() {
        eprint_line(&format!(
            "note: entries that apply would store, with values that the cluster has already: {}",
            equal.len()
        ));
    }
    print_remarks(response, !fail_on_manual);
    Ok(())
}

/// For `apply`.
pub(super) fn print_applied(response: &v1::ApplyPoliciesResponse) -> CommandResult {
    let entries: Vec<_> = changed(response).collect();
    if entries.is_empty() {
        outln!("nothing to change, {} unchanged", response.unchanged)?;
    } else {
        let effects = response.effects.as_ref();
        print_entries(
            &entries,
            effects,
            ["added", "changed", "removed"],
            response.unchanged,
        )?;
    }
    print_remarks(response, true);
    Ok(())
}

fn changed(response: &v1::ApplyPoliciesResponse) -> impl Iterator<Item = &v1::EntryChange> {
    response.entries.iter().filter(|entry| entry.action != "keep")
}

/// `verbs`: for the numbers of added, changed and removed entries.
fn print_entries(
    entries: &[&v1::EntryChange],
    effects: Option<&v1::PolicyEffects>,
    verbs: [&str; 3],
    unchanged: u64,
) -> CommandResult {
    let mut lines = Vec::new();
    for entry in entries {
        lines.push(heading(entry));
        lines.extend(entry.options.iter().map(option_line));
    }
    lines.extend(effects.into_iter().flat_map(effects::change_lines));
    let [added, changed, removed] = ["add", "change", "remove"]
        .map(|action| entries.iter().filter(|entry| entry.action == action).count());
    let [add, change, remove] = verbs;
    lines.push(format!(
        "{added} {add}, {changed} {change}, {removed} {remove}, {unchanged} unchanged"
    ));
    outln!("{}", lines.join("\n"))
}

/// `+ circuit shop / payment_api (owner shop, not registered yet)`.
fn heading(entry: &v1::EntryChange) -> String {
    let owner = escape_name(&entry.owner);
    let owner = match &entry.previous_owner {
        Some(previous) => format!("owner {} -> {owner}", escape_name(previous)),
        None => format!("owner {owner}"),
    };
    let (sign, note) = match entry.action.as_str() {
        "remove" if entry.circuit.is_some() && !entry.unregistered => ('-', ", the circuit stays"),
        "remove" => ('-', ""),
        action => (
            if action == "add" { '+' } else { '!' },
            if entry.unregistered {
                ", not registered yet"
            } else {
                ""
            },
        ),
    };
    format!("{sign} {} ({owner}{note})", subject(entry))
}

pub(super) fn subject(entry: &v1::EntryChange) -> String {
    match (&entry.circuit, &entry.profile) {
        (Some(name), _) => format!("circuit {}", circuit_name(Some(name))),
        (None, Some(profile)) => format!("profile {}", escape_name(profile)),
        (None, None) => "defaults".to_owned(),
    }
}

/// `!     expiry: 30s -> 1m`.
fn option_line(change: &v1::OptionChange) -> String {
    // The key in the file.
    let option = if change.option == "bindings" {
        "bind"
    } else {
        &change.option
    };
    let line = match (&change.before, &change.after, &change.current) {
        (Some(before), Some(after), _) => format!("!     {option}: {before} -> {after}"),
        (before, None, _) => format!("-     {option}: {}", before.as_deref().unwrap_or_default()),
        (None, Some(after), None) => format!("+     {option}: {after}"),
        (None, Some(after), Some(current)) if change.differs => {
            format!(
                "+     {option}: {after} (so far {} {})",
                current.value, current.source
            )
        }
        (None, Some(after), Some(current)) => format!("      {option}: {after} (as {})", current.source),
    };
    escape_text(&line).into_owned()
}

/// Prints notes, and then warnings. `with_manual`: also about the values that are set by hand.
fn print_remarks(response: &v1::ApplyPoliciesResponse, with_manual: bool) {
    for entry in &response.entries {
        for hidden in entry
            .hidden
            .iter()
            .filter(|hidden| with_manual || hidden.circuits > 0)
        {
            eprint_line(&format!("note: {}: {}", subject(entry), hidden.text));
        }
    }
    let Some(effects) = &response.effects else { return };
    let manual = with_manual.then(|| effects::manual_notes(effects, &response.entries));
    for note in manual
        .into_iter()
        .flatten()
        .chain(effects::unmatched_notes(effects))
    {
        eprint_line(&format!("note: {note}"));
    }
    if effects.truncated {
        eprint_line(
            "note: not all effects, warnings and values set by hand are listed; diff fewer entries at once",
        );
    }
    for warning in &effects.warnings {
        eprint_line(&format!("warning: {}", effects::warning(warning)));
    }
}
