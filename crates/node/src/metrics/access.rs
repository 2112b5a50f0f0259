//! Metrics of the clients that `security.mode = "required"` would refuse.

use std::fmt;

use super::encoder::Encoder;
use crate::access::AccessControl;

pub(super) fn write(encoder: &mut Encoder<'_>, access: Option<&AccessControl>) -> fmt::Result {
    let totals = access
        .map(|access| access.unprotected().totals())
        .unwrap_or_default();
    encoder.gauge(
        "brama_connections_plain",
        "Open connections on which clients have called without encryption, while security.mode is migrate",
        totals.plain_connections,
    )?;
    encoder.gauge(
        "brama_connections_without_token",
        "Open connections on which clients have called without a token, while security.mode is migrate",
        totals.connections_without_token,
    )?;
    encoder.counter(
        "brama_calls_plain_total",
        "Accepted calls without encryption, while security.mode is migrate",
        totals.plain_calls,
    )?;
    encoder.counter(
        "brama_calls_without_token_total",
        "Accepted calls without a token, while security.mode is migrate",
        totals.calls_without_token,
    )?;
    encoder.counter(
        "brama_probes_plain_total",
        "Health checks and other public requests without encryption, while security.mode is migrate",
        totals.plain_probes,
    )
}
