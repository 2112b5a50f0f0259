//! `--since` and `--until`: times in the past, as people type them.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::Offset;

use super::parse_duration;
use crate::exit::CommandError;

/// A number with fewer digits is more likely a duration without its unit than a time in 1970.
const EPOCH_DIGITS: std::ops::RangeInclusive<usize> = 9..=10;

#[derive(Args, Debug)]
pub(crate) struct PeriodArgs {
    /// Where to begin, e.g. 7d, "2 hours ago", yesterday, "2026-12-17 14:00" (UTC),
    /// 2026-12-17T14:00+02:00, or seconds since 1970
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_past, allow_hyphen_values = true)]
    since: Past,
    /// Where to end, by default now
    #[arg(long, value_name = "TIME", value_parser = parse_past, allow_hyphen_values = true)]
    until: Option<Past>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    Ago(Duration),
    At(Timestamp),
}

fn parse_past(text: &str) -> Result<Past, &'static str> {
    Past::parse(text, Timestamp::now()).ok_or(
        "expected a time such as 7d, \"2 hours ago\", yesterday, now, \"2026-12-17 14:00\" (UTC), \
         2026-12-17T14:00+02:00, or seconds since 1970",
    )
}

impl Past {
    fn parse(text: &str, now: Timestamp) -> Option<Self> {
        let text = text.trim();
        let lower = text.to_ascii_lowercase();
        if lower == "now" {
            return Some(Self::Ago(Duration::ZERO));
        }
        let length = text
            .strip_suffix(" ago")
            .or_else(|| text.trim_start_matches("now").strip_prefix('-'));
        if let Some(ago) = parse_duration(length.unwrap_or(text)) {
            return Some(Self::Ago(ago));
        }
        epoch(text).or_else(|| date_and_time(&lower, now)).map(Self::At)
    }

    /// How long ago it was, in milliseconds. 0 for the future.
    fn ago_ms(self, now: Timestamp) -> u64 {
        let ago = match self {
            Self::Ago(ago) => ago,
            Self::At(time) => now.duration_since(time).try_into().unwrap_or_default(),
        };
        u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)
    }
}

/// `1797516202`, `@1797516202` or `1797516202.5`.
fn epoch(text: &str) -> Option<Timestamp> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let seconds = Duration::try_from_secs_f64(number.parse().ok()?).ok()?;
    let digits = number.bytes().take_while(u8::is_ascii_digit).count();
    Timestamp::UNIX_EPOCH
        .checked_add(seconds)
        .ok()
        .filter(|_| EPOCH_DIGITS.contains(&digits))
}

/// A day, a time of today, or both, in lower case. Without an offset, it is in UTC.
fn date_and_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let today = Offset::UTC.to_datetime(now).date();
    let text = text
        .trim_end_matches("utc")
        .trim_end()
        .replace(" +", "+")
        .replace(" -", "-");
    let text = if let Some(time) = text.strip_prefix("today") {
        format!("{today}{time}")
    } else if let Some(time) = text.strip_prefix("yesterday") {
        format!("{}{time}", today.yesterday().ok()?)
    } else if text
        .get(..5)
        .is_some_and(|time| time.contains(':') && time.parse::<Time>().is_ok())
    {
        format!("{today} {text}")
    } else {
        text
    };
    // A civil time ignores the name of a zone, as in `14:00[Europe/Warsaw]`.
    let civil = || text.parse::<DateTime>().ok().filter(|_| !text.contains('['));
    text.parse()
        .ok()
        .or_else(|| Offset::UTC.to_timestamp(civil()?).ok())
}

impl PeriodArgs {
    /// How far back the period begins, and how long it is. 0: up to now.
    pub(crate) fn to_ms(&self) -> Result<(u64, u64), CommandError> {
        let now = Timestamp::now();
        let since = self.since.ago_ms(now);
        let until = self.until.map_or(0, |until| until.ago_ms(now));
        if since <= until {
            return Err(CommandError::usage(
                "--since must be in the past, and before --until",
            ));
        }
        Ok((since, if until == 0 { 0 } else { since - until }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<String> {
        let now: Timestamp = "2026-12-18T16:30:00Z".parse().expect("a time");
        let ago = Past::parse(text, now)?.ago_ms(now);
        Some((now - Duration::from_millis(ago)).to_string())
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("7d", "11T16:30:00"),
            ("2 hours ago", "18T14:30:00"),
            ("1 day 30 minutes ago", "17T16:00:00"),
            ("-1h", "18T15:30:00"),
            ("now-1h", "18T15:30:00"),
            ("now", "18T16:30:00"),
            ("today", "18T00:00:00"),
            ("Yesterday", "17T00:00:00"),
            ("yesterday 14:00", "17T14:00:00"),
            ("00:30", "18T00:30:00"),
            ("14:00 UTC", "18T14:00:00"),
            ("14:00+02:00", "18T12:00:00"),
            ("2026-12-17", "17T00:00:00"),
            ("2026-12-17 14:03", "17T14:03:00"),
            ("2026-12-17 14:03 UTC", "17T14:03:00"),
            ("2026-12-17T14:00Z", "17T14:00:00"),
            ("2026-12-17T14:00:00.123+02:00", "17T12:00:00.123"),
            ("2026-12-17 14:00:00.123000000+02:00", "17T12:00:00.123"),
            ("2026-12-17T14:00:00-05:00", "17T19:00:00"),
            ("2026-12-17 14:00:00 +0530", "17T08:30:00"),
            ("1797516202", "17T14:03:22"),
            ("@1797516202.5", "17T14:03:22.5"),
        ] {
            assert_eq!(parsed(text), Some(format!("2026-12-{expected}Z")), "{text}");
        }
    }

    #[test]
    fn what_could_mean_another_time_is_refused() {
        for text in [
            "",
            "30",
            "5M",
            "1797516202000",
            "2026-02-30",
            "2026-12-17 14:00 CET",
            "2026-12-17T14:00[Europe/Warsaw]",
            "--json",
            "ż:żż",
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
