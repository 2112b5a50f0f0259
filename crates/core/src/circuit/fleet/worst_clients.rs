//! Keeps a few sick clients from opening a circuit by a rate. With `min_reporters`, a rate must
//! still reach its threshold without the worst `min_reporters` - 1 clients.
//!
//! It would not be enough to require failures from `min_reporters` clients. One busy, sick client
//! can fill the window, and a stray failure of any other client would then make two reporters.

use super::shares::Shares;
use crate::circuit::Rules;
use crate::circuit::rules::reporters::distinct;
use crate::circuit::rules::window::WindowCounts;
use crate::circuit::window_rules::minimum_calls;
use crate::event::RuleKind;
use crate::policy::Window;
use crate::report::Sample;

/// Examines a rate that is reached in the whole window. `None`: it is reached without the worst
/// clients, too. Otherwise returns those of them whose own calls mostly fail.
pub(in crate::circuit) fn sick_among_worst(
    kind: RuleKind,
    threshold: f64,
    window: &WindowCounts,
    shares: &Shares,
    rules: Rules<'_>,
) -> Option<Vec<u128>> {
    let policy = rules.policy;
    let bad = |calls: &Sample| match kind {
        RuleKind::SlowCallRate => calls.slow,
        _ if policy.slow_as_failure => calls.failures.saturating_add(calls.slow),
        _ => calls.failures,
    };
    // How far a client lifts the rate above the threshold.
    let excess = |calls: &Sample| bad(calls) as f64 - threshold * calls.calls as f64;
    let mut worst: Vec<_> = shares
        .within(window)
        .filter(|(_, calls)| bad(calls) > 0 && excess(calls) >= 0.0)
        .collect();
    worst.sort_by(|(_, a), (_, b)| excess(b).total_cmp(&excess(a)).then(b.calls.cmp(&a.calls)));
    worst.truncate(policy.min_reporters.saturating_sub(1) as usize);

    let figures = window.figures();
    let all = Sample {
        calls: figures.calls,
        failures: figures.failures,
        slow: figures.slow,
    };
    let of_worst = worst
        .iter()
        .fold(Sample::default(), |sum, (_, calls)| sum.plus(calls));
    let calls = all.calls.saturating_sub(of_worst.calls);
    let failed = bad(&all).saturating_sub(bad(&of_worst));
    let needed = match policy.window {
        // The worst clients have filled a part of the window.
        Window::Calls(length) => minimum_calls(rules).min(length.div_ceil(policy.min_reporters + 1).into()),
        Window::Ms(_) => minimum_calls(rules),
    };
    if calls >= needed && failed as f64 / calls as f64 >= threshold {
        return None;
    }
    let is_sick = |(_, calls): &(u128, Sample)| calls.calls >= needed && bad(calls) > calls.calls / 2;
    Some(distinct(
        worst.into_iter().filter(is_sick).map(|(client, _)| client),
    ))
}
