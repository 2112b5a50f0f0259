//! The results of the health checks.

use std::fmt;

use super::encoder::Encoder;
use crate::monitor::health::{CHECKS, Health};

pub(super) fn write(encoder: &mut Encoder<'_>, health: &Health) -> fmt::Result {
    let checks = || {
        CHECKS
            .iter()
            .map(|check| (check.name, (check.problem)(health).is_none()))
    };
    encoder.gauge(
        "brama_ready",
        "Whether every check passes",
        checks().all(|(_, ok)| ok),
    )?;
    encoder.gauges(
        "brama_check_ok",
        "Whether a check of /readyz passes",
        ["check"],
        checks().map(|(name, ok)| ([name], ok)),
    )?;
    encoder.gauge(
        "brama_core_silence_seconds",
        "Time since consensus and the task that applies the log last responded; they are probed twice a second",
        health.replica.time_since_response(),
    )
}
