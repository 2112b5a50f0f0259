//! A configuration as it is written: all keys are optional, and unknown keys are errors.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

use brama_proto::convert::OFF;

use super::backup::RawBackup;
use super::defaults::RawDefaults;
use super::security::RawSecurity;
use super::webhooks::RawWebhooks;

/// The whole file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    pub(super) node: RawNode,
    pub(super) cluster: RawCluster,
    pub(super) raft: RawRaft,
    pub(super) limits: RawLimits,
    pub(super) defaults: RawDefaults,
    pub(super) backup: RawBackup,
    pub(super) log: RawLog,
    pub(super) events: RawEvents,
    pub(super) http: RawHttp,
    pub(super) security: Option<RawSecurity>,
    pub(super) history: RawHistory,
    pub(super) webhooks: RawWebhooks,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawNode {
    pub(super) id: Option<u64>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) client_listen: Option<String>,
    pub(super) peer_listen: Option<String>,
    pub(super) client_address: Option<String>,
    pub(super) peer_address: Option<String>,
    pub(super) trusted_network: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawCluster {
    pub(super) name: Option<String>,
    pub(super) members: Option<Vec<RawMember>>,
    pub(super) join: Option<Vec<String>>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMember {
    pub(super) id: u64,
    pub(super) peer: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawRaft {
    pub(super) election_timeout_min: Option<RawDuration>,
    pub(super) election_timeout_max: Option<RawDuration>,
    pub(super) heartbeat_interval: Option<RawDuration>,
    pub(super) snapshot_every: Option<u64>,
    pub(super) keep_entries: Option<u64>,
    pub(super) compare_interval: Option<RawDuration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawLimits {
    pub(super) max_circuits: Option<u64>,
    pub(super) max_sessions: Option<u64>,
    pub(super) max_events: Option<u64>,
    pub(super) max_event_bytes: Option<u64>,
    pub(super) max_subscribers: Option<u32>,
    pub(super) max_watch_bytes: Option<u64>,
    pub(super) max_connections: Option<u32>,
    pub(super) min_free_bytes: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawLog {
    pub(super) format: Option<RawFormat>,
    pub(super) level: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawEvents {
    pub(super) progress_interval: Option<RawDuration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHttp {
    pub(super) allowed_hosts: Option<Vec<String>>,
    pub(super) idle_timeout: Option<RawDuration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHistory {
    pub(super) keep: Option<RawDurationOrOff>,
    pub(super) max_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RawFormat {
    Text,
    Json,
}

/// A duration such as `10s`. `humantime-serde` parses the same format, but its errors do not
/// explain it.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawDuration(pub(super) Duration);

/// A duration, or `off` for 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawDurationOrOff(pub(super) Duration);

impl<'de> Deserialize<'de> for RawDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_str(DurationVisitor { allow_off: false })
            .map(Self)
    }
}

impl<'de> Deserialize<'de> for RawDurationOrOff {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_str(DurationVisitor { allow_off: true })
            .map(Self)
    }
}

struct DurationVisitor {
    allow_off: bool,
}

impl Visitor<'_> for DurationVisitor {
    type Value = Duration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.allow_off {
            true => "a duration in quotes, such as \"500ms\" or \"10s\", or \"off\"",
            false => "a duration in quotes, such as \"500ms\", \"10s\" or \"1h 30m\"",
        })
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Duration, E> {
        if self.allow_off && text == OFF {
            return Ok(Duration::ZERO);
        }
        humantime::parse_duration(text).map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}
