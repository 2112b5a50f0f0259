//! Keeps a few failing clients from opening a circuit by a rate of failed or slow calls.
//!
//! A *reporter* is a client that reports calls. With the option `min_reporters`, a rate must still
//! reach its threshold when the worst clients are left out. The number of clients that are left out
//! is `min_reporters - 1`.
//!
//! For example, take `min_reporters` 2 and a threshold of 50 %. One busy client makes 60 of the
//! last 100 calls, and all of them fail. The other 40 calls succeed. The rate is 60 %, but 0 %
//! without that client. So the circuit stays closed, and the client is *suspended*: only it rejects
//! its calls.
//!
//! It would not be enough to require failures from `min_reporters` clients. A stray failure of any
//! other client would then make two reporters, and open the circuit.
//!
//! The [`Shares`] say how many calls of the window came from each of the worst clients. A call is
//! *bad* if it counts towards the rate: it has failed, or it was slow, depending on the rule.

use super::shares::Shares;
use crate::circuit::Rules;
use crate::circuit::rule_definitions::minimum_calls;
use crate::circuit::rules::reporters::distinct;
use crate::circuit::rules::window::WindowCounts;
use crate::event::RuleKind;
use crate::policy::Window;
use crate::report::Sample;

/// Examines a rate that has reached `threshold` in the whole window. `kind` says whether it is the
/// rate of failures or of slow calls.
///
/// Returns `None` if the rate is also reached without the worst clients, so that the rule is met.
/// Otherwise the rule is not met, and the result has the ids of the clients to suspend. These are
/// the worst clients that are *sick*: they have made enough calls, and most of those were bad. The
/// list can be empty.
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
    // How many more bad calls a client has than the threshold allows for its calls. The clients
    // with the highest excess are the worst.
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
        // A window of the last N calls has little room for the other clients if the worst ones have
        // filled it. So the others need at most `N / (min_reporters + 1)` calls.
        Window::Calls(length) => {
            minimum_calls(policy, rules.level).min(length.div_ceil(policy.min_reporters + 1).into())
        }
        Window::Ms(_) => minimum_calls(policy, rules.level),
    };
    if calls >= needed && failed as f64 / calls as f64 >= threshold {
        return None;
    }
    let is_sick = |(_, calls): &(u128, Sample)| calls.calls >= needed && bad(calls) > calls.calls / 2;
    Some(distinct(
        worst.into_iter().filter(is_sick).map(|(client, _)| client),
    ))
}
