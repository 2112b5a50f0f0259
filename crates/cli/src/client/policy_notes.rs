//! Says what has changed in a policy, what a registration has kept, and which rules never hold.

use std::collections::BTreeMap;

use brama_core::policy::{GlobalOptions, Policy};
use brama_proto::{convert, v1};

use super::format;
use crate::exit::eprint_line;

/// Prints the warnings about a policy.
pub(super) fn warn(warnings: &[String]) {
    for warning in warnings {
        eprint_line(&format!("warning: {warning}"));
    }
}

/// The note about an update by a caller without the role `operate`.
pub(super) fn kept(kept: &v1::Kept) -> String {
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

/// "expiry 1m -> 5m" for each changed option.
pub(super) fn changes(change: &v1::PolicyChange) -> Vec<String> {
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
                .or_insert_with(|| ["inherited"; 2].map(str::to_owned))[side] = value;
        }
    }
    changed
        .into_iter()
        .map(|(option, [before, after])| format!("{option} {before} -> {after}"))
        .collect()
}

fn values(policy: &Policy, global: GlobalOptions) -> Vec<(&'static str, String)> {
    let mut values = format::profile_options(policy);
    for (option, ms) in [
        ("inactive_threshold", global.inactive_threshold_ms),
        ("cleanup_interval", global.cleanup_interval_ms),
        (
            GlobalOptions::CONFIGURED_INACTIVE_THRESHOLD,
            global.configured_inactive_threshold_ms,
        ),
    ] {
        values.extend(ms.map(|ms| (option, format::exact_duration(ms))));
    }
    values
}
