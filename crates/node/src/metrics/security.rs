//! Metrics of encrypted connections, and the number of warnings about security.

use std::fmt;
use std::time::UNIX_EPOCH;

use brama_raft::Replica;
use brama_tls::NodeTls;

use super::encoder::Encoder;
use crate::config::warning_time;
use crate::security::Security;
use crate::security::expiring_tokens::expiring_tokens;

pub(super) fn write(encoder: &mut Encoder<'_>, security: &Security, replica: &Replica) -> fmt::Result {
    encoder.gauge(
        "brama_security_warnings",
        "Warnings about the mode `migrate`, and certificates and tokens that expire; `brama cluster status` shows them",
        security.warnings().len() + expiring_tokens(replica).len(),
    )?;
    let tls = security.tls();
    let expires_at = tls.and_then(|tls| tls.valid_until().duration_since(UNIX_EPOCH).ok());
    encoder.gauge(
        "brama_certificate_expiry_time_seconds",
        "When the certificate of this node expires, since the Unix epoch; 0 without a certificate",
        expires_at.unwrap_or_default(),
    )?;
    let warns_at = tls.and_then(|tls| tls.expiries().iter().map(warning_time).min());
    encoder.gauge(
        "brama_certificate_warning_time_seconds",
        "From when on a certificate of this node should have been renewed, since the Unix epoch; 0 without a certificate",
        warns_at.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default(),
    )?;
    encoder.counter(
        "brama_connections_plain_total",
        "Accepted connections without encryption, of clients and nodes, while security.mode is migrate",
        tls.map_or(0, NodeTls::plain_connections),
    )
}
