//! Minutes and days of cluster time.

use std::fmt;
use std::str::FromStr;

use brama_core::ClusterTime;
use brama_proto::{convert, v1};
use chrono::{Datelike as _, NaiveDate};

/// The length of a minute in milliseconds.
pub const MINUTE_MS: u64 = 60_000;
const MINUTE_MICROS: u64 = MINUTE_MS * 1000;
pub(crate) const MINUTES_PER_HOUR: u32 = 60;
pub(crate) const HOURS: u8 = 24;
const MINUTES_PER_DAY: u32 = 24 * MINUTES_PER_HOUR;
/// 1970-01-01, as chrono counts days.
const EPOCH: i32 = 719_163;

/// The minute of a cluster time, counted from 1970.
pub fn minute_of(time: ClusterTime) -> u32 {
    u32::try_from(time.as_micros() / MINUTE_MICROS).unwrap_or(u32::MAX)
}

/// When a minute begins.
pub fn start_of(minute: u32) -> ClusterTime {
    ClusterTime::from_micros(u64::from(minute) * MINUTE_MICROS)
}

pub(crate) fn time_of(event: &v1::Event) -> ClusterTime {
    event.time.as_ref().map(convert::cluster_time).unwrap_or_default()
}

/// Milliseconds since the start of the minute.
pub(crate) fn ms_in_minute(time: ClusterTime) -> u16 {
    // Less than 60,000.
    (time.as_micros() % MINUTE_MICROS / 1000) as u16
}

/// A day of cluster time, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Day(pub(crate) u32);

impl Day {
    /// The day of a minute.
    pub fn of(minute: u32) -> Self {
        Self(minute / MINUTES_PER_DAY)
    }

    /// The number of the day, counted from 1970.
    pub fn number(self) -> u32 {
        self.0
    }

    /// The day with this number.
    pub fn from_number(number: u32) -> Self {
        Self(number.min(u32::MAX / MINUTES_PER_DAY - 1))
    }

    /// The first minute of the day.
    pub fn first_minute(self) -> u32 {
        self.0 * MINUTES_PER_DAY
    }

    /// The first minute of the next day.
    pub fn end(self) -> u32 {
        self.first_minute() + MINUTES_PER_DAY
    }

    /// The first minute of an hour of the day.
    pub(crate) fn hour(self, hour: u8) -> u32 {
        self.first_minute() + u32::from(hour) * MINUTES_PER_HOUR
    }
}

/// The hour of the day to which a minute belongs.
pub(crate) fn hour_of(minute: u32) -> u8 {
    // Less than 24.
    (minute % MINUTES_PER_DAY / MINUTES_PER_HOUR) as u8
}

impl fmt::Display for Day {
    /// `2026-12-17`, the name of its folder.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = i32::try_from(self.0)
            .ok()
            .and_then(|days| days.checked_add(EPOCH));
        match days.and_then(NaiveDate::from_num_days_from_ce_opt) {
            Some(date) => date.fmt(f),
            None => write!(f, "day-{}", self.0),
        }
    }
}

impl FromStr for Day {
    type Err = ();

    /// Reads the name of a folder.
    fn from_str(text: &str) -> Result<Self, ()> {
        let date: NaiveDate = text.parse().map_err(|_| ())?;
        let day = u32::try_from(date.num_days_from_ce() - EPOCH).map(Self);
        // Other notations of the same date are other folders.
        day.ok().filter(|day| day.to_string() == text).ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_have_the_names_of_their_dates() {
        let minute = minute_of(ClusterTime::from_micros(1_797_516_202_512_000));
        let day = Day::of(minute);
        assert_eq!(day.to_string(), "2026-12-17");
        assert_eq!("2026-12-17".parse(), Ok(day));
        assert_eq!(hour_of(minute), 14);
        assert_eq!(
            (day.first_minute(), day.end()),
            (day.hour(0), Day(day.0 + 1).hour(0))
        );
        for other in ["2026-12-7", "damaged-2026-12-17", "1969-12-31", ""] {
            assert_eq!(other.parse::<Day>(), Err(()), "{other}");
        }
    }
}
