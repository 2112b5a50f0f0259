//! Formats the notes that commands print about a policy: warnings, changes that have no effect, and
//! the old and new values in an event.
//!
//! A policy has several [layers](brama_core::layers). A change to one layer has no effect on an
//! option that a higher layer also sets, and users need to be told that.

use std::collections::BTreeMap;

use brama_core::policy::{GlobalOptions, Policy};
use brama_proto::{convert, v1};

use super::format;
use crate::exit::eprint_line;
use crate::unicode;

/// Prints the warnings about a policy.
pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        eprint_line(&format!("warning: {warning}"));
    }
}

/// Prints a note for each changed value that a higher layer overrides.
pub(crate) fn print_overridden(hidden: &[v1::HiddenValue]) {
    for value in hidden {
        eprint_line(&format!("note: {}", value.text));
    }
}

/// The note for a caller without the role `operate`, whose update has left an operator's settings
/// as they were.
pub(crate) fn operator_settings(kept: &v1::Kept) -> String {
    let options = convert::policy(kept.options.clone()).unwrap_or_default();
    let options = format::profile_options(&options).into_iter();
    let mut parts: Vec<_> = options
        .map(|(option, value)| format!("{option} {value}"))
        .collect();
    parts.extend(kept.opening.then(|| "the end of the manual opening".to_owned()));
    format!(
        "note: kept what an operator has set: {}. Changing it needs the role operate",
        parts.join(", ")
    )
}

/// "expiry 1m -> 5m" for each option that an event changes. A change by a file or by a deployment
/// begins with its owner, and also has the values that another layer hides.
pub(crate) fn changes(event: &v1::Event) -> Vec<String> {
    let applied = event
        .policy_change
        .as_deref()
        .map(|change| changed(change, "inherited"));
    let applied = applied.unwrap_or_default();
    let Some(layer) = &event.layer_change else {
        return applied
            .iter()
            .map(|(option, [before, after])| format!("{option} {before} -> {after}"))
            .collect();
    };
    let mut stored = layer
        .change
        .as_ref()
        .map(|change| changed(change, "unset"))
        .unwrap_or_default();
    // The circuit's own values say more: a new entry can replace a value of the code.
    stored.retain(|option, _| !applied.contains_key(option));
    let note = if event.subtype.as_deref() == Some("entry_changed") {
        ""
    } else {
        " (no effect)"
    };
    let changes = applied
        .iter()
        .map(|change| (change, ""))
        .chain(stored.iter().map(|change| (change, note)));
    let changes =
        changes.map(|((option, [before, after]), note)| format!("{option} {before} -> {after}{note}"));
    std::iter::once(layer_text(layer)).chain(changes).collect()
}

/// Names the changed layer and its owner, such as "file of shop". "code of checkout, released"
/// means that the service no longer supplies the policy.
fn layer_text(change: &v1::LayerChange) -> String {
    let mut text = unicode::escape_text(&change.layer).into_owned();
    if !change.owner.is_empty() {
        text += &format!(" of {}", unicode::escape_name(&change.owner));
    }
    if let Some(previous) = &change.previous_owner {
        text += &format!(", taken over from {}", unicode::escape_name(previous));
    }
    if change.removed {
        text += if change.layer == "file" {
            ", entry removed"
        } else {
            ", released"
        };
    }
    text
}

/// The old and the new value of each changed option. `unset` is the text for a missing value.
fn changed(change: &v1::PolicyChange, unset: &str) -> BTreeMap<&'static str, [String; 2]> {
    let change = convert::policy_change(change).unwrap_or_default();
    let mut changed = BTreeMap::new();
    let sides = [
        values(&change.before, change.global_before),
        values(&change.after, change.global_after),
    ];
    for (side, values) in sides.into_iter().enumerate() {
        for (option, value) in values {
            changed
                .entry(option)
                .or_insert_with(|| [unset; 2].map(str::to_owned))[side] = value;
        }
    }
    changed
}

fn values(policy: &Policy, global: GlobalOptions) -> Vec<(&'static str, String)> {
    let mut values = format::profile_options(policy);
    values.extend(format::global_options(global));
    values
}
