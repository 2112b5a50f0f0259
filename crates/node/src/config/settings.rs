//! All settings with their values and origins, for `brama config show`.

use std::path::PathBuf;
use std::time::Duration;

use brama_core::policy::spec::OPTIONS;
use brama_core::policy::{EffectivePolicy, built_in};
use brama_proto::convert::{OFF, option_text};

use super::keys::KEYS;
use super::layers::Origins;
use super::{Config, LogFormat, OriginConfig, SecurityConfig};

/// A setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The key, such as `node.id`.
    pub key: &'static str,
    /// The value in the format of a configuration file. `None`: the key is not set, and another key
    /// replaces it (only one of `cluster.members` and `cluster.join` is used).
    pub value: Option<String>,
    /// The origin: `default`, or a layer such as `file config/node1.toml`, `environment
    /// BRAMA_NODE__ID` or `flag --id`.
    pub origin: String,
}

pub(super) fn settings(config: &Config, origins: &Origins<'_>) -> Vec<Setting> {
    KEYS.iter()
        .map(|(key, _)| Setting {
            key,
            value: value(config, key),
            origin: origins.of(key),
        })
        .collect()
}

fn value(config: &Config, key: &str) -> Option<String> {
    let Config {
        node,
        cluster,
        raft,
        limits,
        defaults,
        backup,
        log,
        events,
        http,
        security,
        history,
        webhooks,
        tuning: _,
        clock: _,
        is_private: _,
    } = config;
    let file = |path: fn(&SecurityConfig) -> &PathBuf| Some(path(security.as_ref()?).display().to_string());
    let public = security
        .as_ref()
        .and_then(|security| security.files.public.as_ref());
    let (policy, global) = (&defaults.policy, &defaults.global);
    let text = |length: Duration| humantime::format_duration(length).to_string();
    let ms = |ms: u64| text(Duration::from_millis(ms));
    match key {
        "node.id" => Some(node.id.to_string()),
        "node.data_dir" => Some(node.data_dir.display().to_string()),
        "node.client_listen" => Some(node.client_listen.to_string()),
        "node.peer_listen" => Some(node.peer_listen.to_string()),
        "node.client_address" => Some(node.client_address.clone()),
        "node.peer_address" => Some(node.peer_address.clone()),
        "node.trusted_network" => Some(node.trusted_network.to_string()),
        "cluster.name" => Some(cluster.name.clone()),
        "cluster.members" => match &cluster.origin {
            OriginConfig::Members(members) => {
                let members = members
                    .iter()
                    .map(|member| format!("{}={}", member.id, member.peer));
                Some(members.collect::<Vec<_>>().join(","))
            }
            OriginConfig::Join(_) => None,
        },
        "cluster.join" => match &cluster.origin {
            OriginConfig::Join(seeds) => Some(seeds.join(",")),
            OriginConfig::Members(_) => None,
        },
        "raft.election_timeout_min" => Some(text(raft.election_timeout_min)),
        "raft.election_timeout_max" => Some(text(raft.election_timeout_max)),
        "raft.heartbeat_interval" => Some(text(raft.heartbeat_interval)),
        "raft.snapshot_every" => Some(raft.snapshot_every.to_string()),
        "raft.keep_entries" => Some(raft.keep_entries.to_string()),
        "raft.compare_interval" => Some(text(raft.compare_interval)),
        "limits.max_circuits" => Some(limits.cluster.max_circuits.to_string()),
        "limits.max_sessions" => Some(limits.cluster.max_sessions.to_string()),
        "limits.max_events" => Some(limits.cluster.max_events.to_string()),
        "limits.max_event_bytes" => Some(limits.cluster.max_event_bytes.to_string()),
        "limits.max_subscribers" => Some(limits.max_subscribers.to_string()),
        "limits.max_watch_bytes" => Some(limits.max_watch_bytes.to_string()),
        "limits.max_connections" => Some(limits.max_connections.to_string()),
        "limits.min_free_bytes" => Some(limits.min_free_bytes.to_string()),
        // Unless they are set, these two are derived from the expiry of each circuit.
        "defaults.initial_expiry" => Some(policy.initial_expiry_ms.map_or_else(|| "expiry".to_owned(), ms)),
        "defaults.max_expiry" => {
            let derived = || format!("{} x expiry", built_in::MAX_EXPIRY_FACTOR);
            Some(policy.max_expiry_ms.map_or_else(derived, ms))
        }
        "defaults.inactive_threshold" => Some(ms(global.inactive_threshold())),
        "defaults.configured_inactive_threshold" => Some(ms(global.configured_inactive_threshold())),
        "defaults.cleanup_interval" => Some(ms(global.cleanup_interval())),
        "log.format" => Some(match log.format {
            LogFormat::Text => "text".to_owned(),
            LogFormat::Json => "json".to_owned(),
        }),
        "log.level" => Some(log.level.clone()),
        "events.progress_interval" => Some(text(events.progress_interval)),
        "http.allowed_hosts" => Some(http.allowed_hosts.join(",")),
        "http.idle_timeout" => Some(text(http.idle_timeout)),
        "security.mode" => security.as_ref().map(|security| security.mode.name().to_owned()),
        "security.ca_file" => file(|security| &security.files.ca),
        "security.cert_file" => file(|security| &security.files.certificate),
        "security.key_file" => file(|security| &security.files.key),
        "security.public_cert_file" => public.map(|(certificate, _)| certificate.display().to_string()),
        "security.public_key_file" => public.map(|(_, key)| key.display().to_string()),
        "security.first_token_hash" => security
            .as_ref()
            .and_then(|security| security.first_token.map(hex::encode)),
        "security.trusted_proxies" => security.as_ref().map(|security| {
            let ranges = security.trusted_proxies.iter().map(ToString::to_string);
            ranges.collect::<Vec<_>>().join(",")
        }),
        "backup.dir" => backup.dir.as_ref().map(|dir| dir.display().to_string()),
        "backup.every" => backup.dir.is_some().then(|| text(backup.every)),
        "backup.keep" => backup.dir.is_some().then(|| backup.keep.to_string()),
        "backup.history" => backup.dir.is_some().then(|| backup.history.to_string()),
        "history.keep" => Some(history.keep.map_or_else(|| OFF.to_owned(), text)),
        "history.max_bytes" => Some(history.max_bytes.to_string()),
        "webhooks.dashboard_url" => webhooks.dashboard_url.clone(),
        "webhooks.https_proxy" => webhooks.https_proxy.as_ref().map(ToString::to_string),
        "webhooks.no_proxy" => {
            Some(Vec::from_iter(webhooks.no_proxy.iter().map(ToString::to_string)).join(","))
        }
        _ => {
            let name = key.strip_prefix("defaults.")?;
            let option = OPTIONS.iter().find(|option| option.name == name)?;
            let built_in = EffectivePolicy::default().all_values();
            let value = option.value(policy).or(option.value(&built_in))?;
            Some(option_text(option.kind, value, ms))
        }
    }
}
