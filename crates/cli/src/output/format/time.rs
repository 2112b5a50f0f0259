//! Formats times and durations.

use std::time::{Duration, SystemTime};

pub(crate) use brama_proto::convert::system_time;
use brama_proto::v1;
use prost_types::Timestamp;

/// A time in UTC for people: 2026-12-17 14:03:22.512.
pub(crate) fn event_time(time: &Timestamp) -> String {
    let text = humantime::format_rfc3339_millis(system_time(time)).to_string();
    text.replace('T', " ").trim_end_matches('Z').to_owned()
}

/// The cluster's time when it sent the response; the local time if the node does not send it.
pub(crate) fn cluster_time(header: Option<&v1::ResponseHeader>) -> SystemTime {
    let cluster_time = header.and_then(|header| header.cluster_time.as_ref());
    cluster_time.map_or_else(SystemTime::now, system_time)
}

/// A rounded duration: 350ms, 3.2s, 42s, 5m 12s, 3h 20m, 2d 4h.
pub(crate) fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 => format!("{}ms", duration.as_millis()),
        1..10 => format!("{:.1}s", duration.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3600 => two_units(seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => two_units(seconds / 3600, "h", seconds % 3600 / 60, "m"),
        _ => two_units(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

fn two_units(big: u64, unit: &str, small: u64, small_unit: &str) -> String {
    if small == 0 {
        format!("{big}{unit}")
    } else {
        format!("{big}{unit} {small}{small_unit}")
    }
}

/// An exact duration in the syntax of the command line: 1s 500ms.
pub(crate) fn exact_duration(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}

/// The time since `time`; zero if that is in the future.
pub(crate) fn elapsed(time: &Timestamp, now: SystemTime) -> Duration {
    now.duration_since(system_time(time)).unwrap_or_default()
}

/// The time until `time`; zero if that is in the past.
pub(crate) fn remaining(time: &Timestamp, now: SystemTime) -> Duration {
    system_time(time).duration_since(now).unwrap_or_default()
}

/// The age of what a response says, as in "42s ago". `None`: its node knows the present.
pub(crate) fn last_known(header: Option<&v1::ResponseHeader>) -> Option<String> {
    match header?.known_at {
        Some(at) => Some(ago(Some(&at), cluster_time(header))),
        None => header?.stale().then(|| "some time ago".to_owned()),
    }
}

/// "3.2s ago", or "-".
pub(crate) fn ago(time: Option<&Timestamp>, now: SystemTime) -> String {
    time.map_or_else(
        || "-".to_owned(),
        |time| format!("{} ago", duration(elapsed(time, now))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_to_two_units() {
        let text = |ms| duration(Duration::from_millis(ms));
        assert_eq!(text(0), "0ms");
        assert_eq!(text(350), "350ms");
        assert_eq!(text(3_200), "3.2s");
        assert_eq!(text(42_900), "42s");
        assert_eq!(text(312_000), "5m 12s");
        assert_eq!(text(120_000), "2m");
        assert_eq!(text(12_000_000), "3h 20m");
        assert_eq!(text(187_200_000), "2d 4h");
    }

    #[test]
    fn event_times_have_a_date_and_milliseconds() {
        let time = Timestamp {
            seconds: 45_296,
            nanos: 789_123_456,
        };
        assert_eq!(event_time(&time), "1970-01-01 12:34:56.789");
        let time = Timestamp {
            seconds: i64::MAX,
            nanos: i32::MAX,
        };
        assert_eq!(event_time(&time), "9999-12-31 23:59:59.999");
    }
}
