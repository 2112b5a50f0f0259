//! Prints what `apply` changes. Lines begin with `+`, `-` or `!`, so a pull request shows them in
//! colour as the language `diff`.

use std::io::Write;

use brama_proto::v1;

use crate::client::format::circuit_name;
use crate::exit::{CommandResult, eprint_line};
use crate::unicode::{escape_name, escape_text};

/// For `diff`. Without differences, standard output stays empty.
pub(super) fn print_differences(response: &v1::ApplyPoliciesResponse) -> CommandResult {
    let (different, equal): (Vec<_>, Vec<_>) = changed(response).partition(|entry| entry.differs);
    let unchanged = response.unchanged + equal.len() as u64;
    if different.is_empty() {
        eprint_line("no differences");
    } else {
        print_entries(&different, ["to add", "to change", "to remove"], unchanged)?;
    }
    if !equal.is_empty() {
        eprint_line(&format!(
            "note: entries that apply would store, with values that the cluster has already: {}",
            equal.len()
        ));
    }
    print_hidden(response);
    Ok(())
}

/// For `apply`.
pub(super) fn print_applied(response: &v1::ApplyPoliciesResponse) -> CommandResult {
    let entries: Vec<_> = changed(response).collect();
    if entries.is_empty() {
        writeln!(
            std::io::stdout(),
            "nothing to change, {} unchanged",
            response.unchanged
        )?;
    } else {
        print_entries(&entries, ["added", "changed", "removed"], response.unchanged)?;
    }
    print_hidden(response);
    Ok(())
}

fn changed(response: &v1::ApplyPoliciesResponse) -> impl Iterator<Item = &v1::EntryChange> {
    response.entries.iter().filter(|entry| entry.action != "keep")
}

/// `verbs`: for the numbers of added, changed and removed entries.
fn print_entries(entries: &[&v1::EntryChange], verbs: [&str; 3], unchanged: u64) -> CommandResult {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    for entry in entries {
        writeln!(out, "{}", heading(entry))?;
        for option in &entry.options {
            writeln!(out, "{}", option_line(option))?;
        }
    }
    let [added, changed, removed] = ["add", "change", "remove"]
        .map(|action| entries.iter().filter(|entry| entry.action == action).count());
    let [add, change, remove] = verbs;
    writeln!(
        out,
        "{added} {add}, {changed} {change}, {removed} {remove}, {unchanged} unchanged"
    )?;
    Ok(out.flush()?)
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

fn subject(entry: &v1::EntryChange) -> String {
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

fn print_hidden(response: &v1::ApplyPoliciesResponse) {
    for entry in &response.entries {
        for hidden in &entry.hidden {
            eprint_line(&format!("note: {}: {}", subject(entry), hidden.text));
        }
    }
}
