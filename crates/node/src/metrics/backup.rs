//! Metrics of regular backups. All are 0 if the node writes none.

use std::fmt;

use super::encoder::Encoder;
use crate::tasks::backups::Schedule;

pub(super) fn write(encoder: &mut Encoder<'_>, schedule: &Schedule) -> fmt::Result {
    encoder.gauge(
        "brama_backup_last_success_timestamp_seconds",
        "When the newest regular backup was written; without one, when the node started",
        schedule.last_success(),
    )?;
    encoder.gauge(
        "brama_backup_interval_seconds",
        "Time between two regular backups",
        schedule.interval(),
    )?;
    encoder.counter(
        "brama_backup_failures_total",
        "Regular backups that failed; each is logged",
        schedule.failures(),
    )
}
