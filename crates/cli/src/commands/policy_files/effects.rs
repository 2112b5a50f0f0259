//! Describes what policy files mean for circuits: effective values, warnings, values that are set
//! by hand, and what matches nothing.

use brama_proto::v1;

use crate::output::format::{circuit_name, count};
use crate::unicode::{escape_name, escape_text};

/// The notes about values that are set by hand. `diff --fail-on-manual` lists more.
const MAX_MANUAL_NOTES: usize = 10;
/// The groups of values set by hand that a comparison in several requests keeps.
const MAX_MANUAL_GROUPS: usize = brama_core::layers::effects::MAX_GROUPS;

/// The effective values that change. The lines begin with `~`, unlike those of entries.
pub(super) fn change_lines(effects: &v1::PolicyEffects) -> Vec<String> {
    let (mut lines, mut left_out) = (Vec::new(), effects.changed_circuits);
    for change in &effects.changes {
        lines.push(format!("~ effect on {}", targets(change.targets.as_ref())));
        for value in &change.values {
            let [before, after] = [&value.before, &value.after].map(|text| text.as_deref().unwrap_or("none"));
            lines.push(escape_text(&format!("~     {}: {before} -> {after}", value.option)).into_owned());
        }
        left_out = left_out.saturating_sub(change.targets.as_ref().map_or(0, |targets| targets.circuits));
    }
    if left_out > 0 {
        lines.push(format!("~ other effects on {}", count(left_out, "more circuit")));
    } else if lines.is_empty() && !effects.truncated {
        lines.push("~ no effect on registered circuits".to_owned());
    }
    lines
}

/// `circuit pay: max_attempts is off and no other rule is set: ..`.
pub(super) fn warning(warning: &v1::PolicyWarning) -> String {
    format!("{}: {}", targets(warning.targets.as_ref()), warning.text)
}

/// `circuit pay: set by hand: max_attempts = off; clear with ..`.
pub(super) fn manual(manual: &v1::ManualValues) -> String {
    let values = manual
        .values
        .iter()
        .map(|(option, value)| format!("{option} = {value}"));
    let values = format!("{}; {}", values.collect::<Vec<_>>().join(", "), manual.advice);
    format!(
        "{}: set by hand: {}",
        targets(manual.targets.as_ref()),
        escape_text(&values)
    )
}

/// About the values that are set by hand, except those of which `entries` say that they hide one.
pub(super) fn manual_notes(effects: &v1::PolicyEffects, entries: &[v1::EntryChange]) -> Vec<String> {
    let is_noted = |manual: &v1::ManualValues| {
        let targets = manual.targets.clone().unwrap_or_default();
        let is_target = |entry: &&v1::EntryChange| match (&entry.circuit, &entry.profile) {
            (Some(name), _) => targets.names.contains(name),
            (None, Some(profile)) => targets.profiles.contains(profile),
            (None, None) => targets.defaults,
        };
        let hidden = entries.iter().filter(is_target).flat_map(|entry| &entry.hidden);
        let noted = hidden.filter(|hidden| hidden.circuits == 0).count() as u64;
        noted >= targets.circuits.max(1) * manual.values.len() as u64
    };
    let mut others = effects.manual.iter().filter(|manual| !is_noted(manual));
    let mut notes: Vec<_> = others.by_ref().take(MAX_MANUAL_NOTES).map(manual).collect();
    let more = "more values are set by hand: `brama diff --fail-on-manual` lists them";
    notes.extend(others.next().map(|_| more.to_owned()));
    notes
}

/// About bindings and names that match nothing, and owners without a file.
pub(super) fn unmatched_notes(effects: &v1::PolicyEffects) -> Vec<String> {
    let mut notes: Vec<_> = effects.idle_bindings.iter().map(idle_binding).collect();
    let mut others = Vec::new();
    for v1::UnregisteredCircuit { name, similar } in &effects.unregistered {
        let text = circuit_name(name.as_ref());
        let note = similar.as_ref().map(|similar| {
            let similar = circuit_name(Some(similar));
            format!("circuit {text} is not registered; did you mean {similar}?")
        });
        match note.or_else(|| pattern_note(name.as_ref())) {
            Some(note) => notes.push(note),
            None => others.push(text),
        }
    }
    let unnamed = effects
        .unregistered_circuits
        .saturating_sub(effects.unregistered.len() as u64);
    if let Some(list) = list(&others, others.len() as u64 + unnamed) {
        notes.push(format!("not registered: {list}"));
    }
    let owners = effects.other_owners.iter().map(|other| {
        let entries = if other.entries == 1 { "entry" } else { "entries" };
        format!("{} ({} {entries})", escape_name(&other.owner), other.entries)
    });
    let owners: Vec<_> = owners.collect();
    if let Some(list) = list(&owners, owners.len() as u64) {
        notes.push(format!(
            "these owners have no file here, so --prune keeps their entries: {list}. If one is gone, prune \
             with a file that has only its line `owner`"
        ));
    }
    notes
}

/// Says that a name is no pattern, if it looks like one.
pub(super) fn pattern_note(name: Option<&v1::CircuitName>) -> Option<String> {
    let text = circuit_name(name);
    text.contains('*').then(|| {
        format!("circuit {text}: * is no wildcard in a name; for many circuits, use a profile with bind")
    })
}

/// Adds the effects of a further request, if the files have too many circuits for one. No `apply`
/// takes such files, and each request knows only its part, so nothing is predicted for them.
pub(super) fn add_part(all: &mut v1::PolicyEffects, part: v1::PolicyEffects) {
    (all.changed_circuits, all.changes, all.warnings) = (0, Vec::new(), Vec::new());
    all.truncated = true;
    all.unregistered_circuits += part.unregistered_circuits;
    for manual in part.manual {
        if all.manual.len() < MAX_MANUAL_GROUPS && !all.manual.contains(&manual) {
            all.manual.push(manual);
        }
    }
}

fn idle_binding(idle: &v1::IdleBinding) -> String {
    let subject = format!(
        "profile {}: bind {}",
        escape_name(&idle.profile),
        escape_text(&idle.binding)
    );
    let Some(other) = &idle.other_profile else {
        return format!("{subject} matches no registered circuit");
    };
    format!(
        "{subject} loses {} to another profile: {}{} has the profile {}. The higher priority wins, and \
         then the first name",
        count(idle.lost_circuits, "circuit"),
        if idle.lost_circuits > 1 {
            "for example, "
        } else {
            ""
        },
        circuit_name(idle.example.as_ref()),
        escape_name(other)
    )
}

/// `circuit pay`, or `defaults, profile http, 12 circuits (a, b and 10 more)`.
fn targets(targets: Option<&v1::PolicyTargets>) -> String {
    let Some(targets) = targets else {
        return String::new();
    };
    let names: Vec<_> = targets
        .names
        .iter()
        .map(|name| circuit_name(Some(name)))
        .collect();
    let circuits = list(&names, targets.circuits).map(|list| match targets.circuits {
        1 => format!("circuit {list}"),
        many => format!("{many} circuits ({list})"),
    });
    let profiles = targets
        .profiles
        .iter()
        .map(|name| format!("profile {}", escape_name(name)));
    let defaults = targets.defaults.then(|| "defaults".to_owned());
    let parts: Vec<_> = defaults.into_iter().chain(profiles).chain(circuits).collect();
    parts.join(", ")
}

/// `a, b and 10 more`. `None` without names.
fn list(names: &[String], all: u64) -> Option<String> {
    match (names, all.saturating_sub(names.len() as u64)) {
        ([], 0) => None,
        ([], more) => Some(format!("{more} more")),
        (_, 0) => Some(names.join(", ")),
        (_, more) => Some(format!("{} and {more} more", names.join(", "))),
    }
}
