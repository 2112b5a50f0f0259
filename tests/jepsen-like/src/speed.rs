//! Separates what depends on the speed of the machine from what must always hold.
//!
//! A debug build or a busy machine exceeds limits of time that the product meets. It also gets less
//! done in a short run. There, such findings are shown as "not judged".

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use procfs::{CurrentSI as _, KernelStats};

use crate::findings::Findings;
use crate::time::{Micros, percentile, show_ms};

/// `yes` or `no` replaces the decision of [`decide`].
pub const VARIABLE: &str = "BRAMA_JUDGE_SPEED";
/// The factor by which a debug build reduces steady loads, and prolongs short waits.
pub(crate) const SLOWDOWN: u64 = if cfg!(debug_assertions) { 3 } else { 1 };
/// A time that exceeds its limit by more than this is wrong on any machine.
pub(crate) const SLACK: Micros = 20_000_000;

static IS_JUDGED: AtomicBool = AtomicBool::new(true);

/// Decides whether this process judges speed: only a release build does, and only if three quarters
/// of the processors are idle now. Prints the reason if it does not.
///
/// # Errors
/// If [`VARIABLE`] has another value, or the load of the machine cannot be read.
pub async fn decide() -> anyhow::Result<()> {
    let reason = match std::env::var(VARIABLE).as_deref() {
        Ok("yes") => return Ok(()),
        Ok("no") => "it is turned off",
        Ok(other) => anyhow::bail!("{VARIABLE} must be yes or no, not {other:?}"),
        Err(_) if cfg!(debug_assertions) => "this is a debug build",
        Err(_) if idle_share().await? < 0.75 => "the machine is busy",
        Err(_) => return Ok(()),
    };
    println!("speed is not judged: {reason} ({VARIABLE}=yes judges it)");
    IS_JUDGED.store(false, Ordering::Relaxed);
    Ok(())
}

/// True unless [`decide`] has decided otherwise.
pub(crate) fn is_judged() -> bool {
    IS_JUDGED.load(Ordering::Relaxed)
}

/// How long to wait for what takes at most `exact` on an idle machine.
pub(crate) fn patience(exact: Duration) -> Duration {
    exact + Duration::from_micros(if is_judged() { 0 } else { SLACK })
}

async fn idle_share() -> anyhow::Result<f64> {
    let before = KernelStats::current()?.total.idle_duration();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let after = KernelStats::current()?;
    let idle = after.total.idle_duration().saturating_sub(before);
    Ok(idle.as_secs_f64() / after.cpu_time.len() as f64)
}

/// Findings that count only if speed is judged.
pub(crate) trait Speed {
    /// Like [`Findings::require`], for a condition that a slow machine can break.
    fn require_speed(&mut self, holds: bool, guarantee: &'static str, what: impl FnOnce() -> String);

    /// Like [`Findings::inconclusive`], for a situation that a slow machine may not reach.
    fn missed(&mut self, what: impl Into<String>);

    /// Shows a time, and requires that it is at most `limit`. Also see [`SLACK`].
    fn limit(&mut self, guarantee: &'static str, what: &str, time: Micros, limit: Micros);

    /// Shows the distribution of these times, and limits their p99.
    fn limit_p99(&mut self, guarantee: &'static str, what: &str, times: Vec<Micros>, limit: Micros);
}

impl Speed for Findings {
    fn require_speed(&mut self, holds: bool, guarantee: &'static str, what: impl FnOnce() -> String) {
        if is_judged() {
            self.require(holds, guarantee, what);
        } else if !holds {
            self.not_judged(format!("{guarantee}: {}", what()));
        }
    }

    fn missed(&mut self, what: impl Into<String>) {
        if is_judged() {
            self.inconclusive(what);
        } else {
            self.not_judged(what);
        }
    }

    fn limit(&mut self, guarantee: &'static str, what: &str, time: Micros, limit: Micros) {
        let shown = format!("{} (allowed {})", show_ms(time), show_ms(limit));
        self.figure(what, &shown);
        if time > limit + SLACK {
            self.broken(guarantee, format!("{what}: {shown}"));
        } else {
            self.require_speed(time <= limit, guarantee, || format!("{what}: {shown}"));
        }
    }

    fn limit_p99(&mut self, guarantee: &'static str, what: &str, mut times: Vec<Micros>, limit: Micros) {
        self.figure(what, distribution(&mut times));
        self.limit(guarantee, &format!("{what}, p99"), percentile(&times, 99), limit);
    }
}

/// Sorts the times, and describes them.
pub(crate) fn distribution(times: &mut [Micros]) -> String {
    times.sort_unstable();
    let [p50, p99, worst] = [50, 99, 100].map(|percent| show_ms(percentile(times, percent)));
    format!("p50 {p50}, p99 {p99}, worst {worst} of {}", times.len())
}
