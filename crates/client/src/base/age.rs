//! How long this process has been running. The cluster orders deployments by that.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The time of the first call, and the age of the process then.
static FIRST_READING: LazyLock<(Instant, Duration)> =
    LazyLock::new(|| (Instant::now(), from_system().unwrap_or_default()));

/// Where the system does not tell the age, it counts from the first call.
pub(crate) fn get() -> Duration {
    let (read_at, age) = *FIRST_READING;
    age + read_at.elapsed()
}

/// A program can create its client long after its start. Only Linux has these files.
fn from_system() -> Option<Duration> {
    let read = |path| std::fs::read_to_string(path).ok();
    parse(&read("/proc/self/stat")?, &read("/proc/uptime")?)
}

fn parse(stat: &str, uptime: &str) -> Option<Duration> {
    // The field `starttime`, in hundredths of a second. The name before it can have any character.
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?;
    let started = Duration::from_millis(ticks.parse::<u64>().ok()?.checked_mul(10)?);
    let uptime = uptime.split_whitespace().next()?.parse().ok()?;
    Duration::try_from_secs_f64(uptime).ok()?.checked_sub(started)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_is_the_uptime_since_the_start() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 99 0 0 0 0 0 0 0 20 0 1 0 12000 2605056 221";
        assert_eq!(
            parse(stat, "150.50 300.00\n"),
            Some(Duration::from_millis(30_500))
        );
        // Some containers have an uptime of their own.
        assert_eq!(parse(stat, "20.00 40.00\n"), None);
    }
}
