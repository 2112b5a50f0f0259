//! Upper limits of real time.
//!
//! A busy machine makes correct code slow, so only a run on an idle machine judges such a limit.
//! Prefer a check that holds on any machine: a paused clock, a count of the work, or a setting that
//! makes the wrong behaviour take longer than the timeout of the test.

use std::time::Duration;

/// With the value `yes`, limits are exact. `scripts/test --long` sets it.
pub const VARIABLE: &str = "BRAMA_JUDGE_SPEED";
/// No load explains a longer delay.
pub const GRACE: Duration = Duration::from_secs(20);

/// The longest time that this run accepts for what takes at most `exact` on an idle machine.
pub fn limit(exact: Duration) -> Duration {
    match std::env::var_os(VARIABLE) {
        Some(judge) if judge == "yes" => exact,
        _ => exact + GRACE,
    }
}

/// Panics if `what` took longer than [`limit`] allows.
#[track_caller]
pub fn assert_within(what: &str, took: Duration, exact: Duration) {
    assert!(
        took <= limit(exact),
        "{what} took {took:?}; the limit is {exact:?}"
    );
}
