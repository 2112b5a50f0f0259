//! Validates a configuration and fills in defaults.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use brama_core::limits::Limits;
use brama_raft::Timing;

use super::error::{ConfigError, missing};
use super::layers::Origins;
use super::raw::{
    Raw, RawCluster, RawDuration, RawDurationOrOff, RawFormat, RawHistory, RawHttp, RawLimits, RawLog,
    RawNode, RawRaft,
};
use super::{
    ClusterConfig, Config, EventsConfig, HistoryConfig, HttpConfig, LimitsConfig, LogConfig, LogFormat,
    MemberConfig, NodeConfig, OriginConfig, RaftConfig,
};

/// Fills in built-in defaults, and validates each value alone and in combination with others.
pub(super) fn validate(raw: Raw, origins: &Origins<'_>) -> Result<Config, ConfigError> {
    let validator = Validator { origins };
    let listed = raw.cluster.members.as_ref().and_then(|members| {
        members
            .iter()
            .find(|member| Some(member.id) == raw.node.id)
            .map(|member| member.peer.clone())
    });
    let node = validator.node(raw.node, listed)?;
    let cluster = validator.cluster(raw.cluster, &node)?;
    let security = validator.security(raw.security, &cluster, &node)?;
    let progress = raw
        .events
        .progress_interval
        .map_or(Duration::from_secs(3), |RawDuration(duration)| duration);
    let between = Duration::from_millis(100)..=Duration::from_secs(300);
    if !between.contains(&progress) {
        return Err(validator.invalid("events.progress_interval", "must be between 100ms and 5m"));
    }
    let history = validator.history(&raw.history)?;
    Ok(Config {
        tuning: brama_controller::Tuning::default(),
        clock: crate::system_clock::SystemClock::default(),
        is_private: false,
        backup: validator.backup(raw.backup, &history)?,
        node,
        cluster,
        raft: validator.raft(&raw.raft)?,
        limits: validator.limits(&raw.limits)?,
        defaults: validator.defaults(&raw.defaults)?,
        log: validator.log(raw.log)?,
        events: EventsConfig {
            progress_interval: progress,
        },
        http: validator.http(raw.http)?,
        security,
        history,
        webhooks: validator.webhooks(raw.webhooks)?,
    })
}

/// Whether the text can be the name of a host or of a cluster.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

pub(super) struct Validator<'a> {
    origins: &'a Origins<'a>,
}

impl Validator<'_> {
    pub(super) fn invalid(&self, key: &str, problem: impl Into<String>) -> ConfigError {
        ConfigError::Invalid {
            key: key.to_owned(),
            origin: self.origins.of(key),
            problem: problem.into(),
        }
    }

    /// `listed` is this node's peer address in `cluster.members`.
    fn node(&self, raw: RawNode, listed: Option<String>) -> Result<NodeConfig, ConfigError> {
        let id = raw.id.ok_or_else(|| {
            missing("node.id", "each node of a cluster has a number of its own; set it in [node], as BRAMA_NODE__ID or with --id")
        })?;
        if id == 0 {
            return Err(self.invalid("node.id", "must be at least 1"));
        }
        let data_dir: PathBuf = raw.data_dir.ok_or_else(|| {
            missing("node.data_dir", "the directory that holds the node's log and snapshots; set it in [node], as BRAMA_NODE__DATA_DIR or with --data-dir")
        })?;
        if data_dir.as_os_str().is_empty() {
            return Err(self.invalid("node.data_dir", "must not be empty"));
        }
        let client_listen = self.listen("node.client_listen", raw.client_listen, "127.0.0.1:7401")?;
        let peer_listen = self.listen("node.peer_listen", raw.peer_listen, "127.0.0.1:7411")?;
        if client_listen == peer_listen {
            return Err(self.invalid("node.peer_listen", "must not be the same as node.client_listen"));
        }
        let client_address = self.advertised("node.client_address", raw.client_address, client_listen)?;
        let peer_address = match (raw.peer_address, listed) {
            (Some(own), Some(listed)) if own != listed => {
                let text = format!(
                    "is {own}, but cluster.members has {listed} for node {id}; they must be the same"
                );
                return Err(self.invalid("node.peer_address", text));
            }
            (own, listed) => self.advertised("node.peer_address", own.or(listed), peer_listen)?,
        };
        Ok(NodeConfig {
            id,
            data_dir,
            client_listen,
            peer_listen,
            client_address,
            peer_address,
            trusted_network: raw.trusted_network,
        })
    }

    fn listen(&self, key: &str, given: Option<String>, built_in: &str) -> Result<SocketAddr, ConfigError> {
        let text = given.unwrap_or_else(|| built_in.to_owned());
        let address: SocketAddr = text.parse().map_err(|_| {
            self.invalid(key, format!("is {text:?}, not an address to listen at, such as 127.0.0.1:7401, 0.0.0.0:7401 or [::1]:7401"))
        })?;
        if address.port() == 0 {
            return Err(self.invalid(key, "must name a port, because others connect to it"));
        }
        Ok(address)
    }

    /// The address that others connect to. The default is the address to listen at.
    fn advertised(
        &self,
        key: &str,
        given: Option<String>,
        listen: SocketAddr,
    ) -> Result<String, ConfigError> {
        match given {
            Some(text) => self.address(key, &text).map(|()| text),
            None if listen.ip().is_unspecified() => {
                Err(self.invalid(key, format!("must be given: others cannot connect to {listen}")))
            }
            None => Ok(listen.to_string()),
        }
    }

    /// `host:port`.
    fn address(&self, key: &str, text: &str) -> Result<(), ConfigError> {
        let bad = || {
            self.invalid(
                key,
                format!("has {text:?}, not host:port, such as 10.0.0.7:7411 or node1.internal:7411"),
            )
        };
        if let Ok(address) = text.parse::<SocketAddr>() {
            let reachable = !address.ip().is_unspecified() && address.port() != 0;
            return if reachable { Ok(()) } else { Err(bad()) };
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
        let named = is_name(host);
        let port_known = port.parse::<u16>().is_ok_and(|port| port != 0);
        if named && port_known { Ok(()) } else { Err(bad()) }
    }

    fn cluster(&self, raw: RawCluster, node: &NodeConfig) -> Result<ClusterConfig, ConfigError> {
        let name = raw.name.unwrap_or_else(|| "brama".to_owned());
        if !is_name(&name) || name.len() > 64 {
            return Err(self.invalid(
                "cluster.name",
                "must be 1 to 64 letters, digits, dots, dashes or underscores",
            ));
        }
        let origin = match (raw.members, raw.join) {
            (Some(_), Some(_)) => {
                let text = "must not be given together with cluster.members: a node either creates a cluster or joins one";
                return Err(self.invalid("cluster.join", text));
            }
            (None, None) => {
                let text = "set cluster.members to create a cluster, or cluster.join to join one";
                return Err(missing("cluster.members", text));
            }
            (Some(members), None) => {
                let members = members.into_iter().map(|member| MemberConfig {
                    id: member.id,
                    peer: member.peer,
                });
                OriginConfig::Members(self.members(members.collect(), node)?)
            }
            (None, Some(seeds)) => {
                if seeds.is_empty() {
                    return Err(self.invalid("cluster.join", "must name at least one node's peer address"));
                }
                for seed in &seeds {
                    self.address("cluster.join", seed)?;
                }
                OriginConfig::Join(seeds)
            }
        };
        Ok(ClusterConfig { name, origin })
    }

    fn members(
        &self,
        members: Vec<MemberConfig>,
        node: &NodeConfig,
    ) -> Result<Vec<MemberConfig>, ConfigError> {
        let key = "cluster.members";
        for (position, member) in members.iter().enumerate() {
            if member.id == 0 {
                return Err(self.invalid(key, "has a node with id 0; ids are at least 1"));
            }
            self.address(key, &member.peer)?;
            for earlier in &members[..position] {
                if earlier.id == member.id {
                    return Err(self.invalid(key, format!("has node {} twice", member.id)));
                }
                if earlier.peer == member.peer {
                    return Err(self.invalid(key, format!("has the address {} twice", member.peer)));
                }
            }
        }
        if !members.iter().any(|member| member.id == node.id) {
            let text = format!("must contain this node, which is node {} by node.id", node.id);
            return Err(self.invalid(key, text));
        }
        Ok(members)
    }

    fn raft(&self, raw: &RawRaft) -> Result<RaftConfig, ConfigError> {
        let or = |given: Option<RawDuration>, ms| {
            given.map_or(Duration::from_millis(ms), |RawDuration(duration)| duration)
        };
        let raft = RaftConfig {
            election_timeout_min: or(raw.election_timeout_min, 500),
            election_timeout_max: or(raw.election_timeout_max, 1000),
            heartbeat_interval: or(raw.heartbeat_interval, 100),
            snapshot_every: raw.snapshot_every.unwrap_or(50_000),
            keep_entries: raw.keep_entries.unwrap_or(10_000),
            compare_interval: or(raw.compare_interval, 10_000),
        };
        let second = Duration::from_secs(1);
        if !(Duration::from_millis(10)..=10 * second).contains(&raft.heartbeat_interval) {
            return Err(self.invalid("raft.heartbeat_interval", "must be between 10ms and 10s"));
        }
        if raft.election_timeout_min < 2 * raft.heartbeat_interval {
            let text =
                "must be at least twice raft.heartbeat_interval, or one lost heartbeat starts an election";
            return Err(self.invalid("raft.election_timeout_min", text));
        }
        if raft.election_timeout_max <= raft.election_timeout_min || raft.election_timeout_max > 60 * second {
            let text = "must be longer than raft.election_timeout_min and at most 60s";
            return Err(self.invalid("raft.election_timeout_max", text));
        }
        if raft.election_timeout_max < 5 * raft.heartbeat_interval {
            let text = "must be at least five times raft.heartbeat_interval";
            return Err(self.invalid("raft.election_timeout_max", text));
        }
        let timing = Timing {
            election_min: raft.election_timeout_min,
            election_max: raft.election_timeout_max,
            heartbeat: raft.heartbeat_interval,
        };
        if let Err(problem) = timing.check() {
            return Err(self.invalid("raft.election_timeout_max", problem));
        }
        if raft.snapshot_every == 0 {
            return Err(self.invalid("raft.snapshot_every", "must be at least 1"));
        }
        // Rare enough that hashing the whole state is no significant load.
        if !(second..=3600 * second).contains(&raft.compare_interval) {
            return Err(self.invalid("raft.compare_interval", "must be between 1s and 1h"));
        }
        Ok(raft)
    }

    fn limits(&self, raw: &RawLimits) -> Result<LimitsConfig, ConfigError> {
        let built_in = Limits::default();
        let at_least_one = |key: &str, given: Option<u64>, built_in: u64| match given {
            Some(0) => Err(self.invalid(&format!("limits.{key}"), "must be at least 1")),
            given => Ok(given.unwrap_or(built_in)),
        };
        let small = |key: &str, given: Option<u32>, built_in: u32| match given {
            Some(0) => Err(self.invalid(&format!("limits.{key}"), "must be at least 1")),
            given => Ok(given.unwrap_or(built_in)),
        };
        let cluster = Limits {
            max_circuits: at_least_one("max_circuits", raw.max_circuits, built_in.max_circuits)?,
            max_sessions: at_least_one("max_sessions", raw.max_sessions, built_in.max_sessions)?,
            max_events: at_least_one("max_events", raw.max_events, built_in.max_events)?,
            max_event_bytes: at_least_one("max_event_bytes", raw.max_event_bytes, built_in.max_event_bytes)?,
        };
        Ok(LimitsConfig {
            cluster,
            max_subscribers: small("max_subscribers", raw.max_subscribers, 10_000)?,
            max_watch_bytes: at_least_one("max_watch_bytes", raw.max_watch_bytes, 160 * 1024 * 1024)?,
            max_connections: small("max_connections", raw.max_connections, 20_000)?,
            descriptors: None,
            // 0 disables the check of free space. Then only failed writes matter.
            min_free_bytes: raw.min_free_bytes.unwrap_or(64 * 1024 * 1024),
        })
    }

    fn http(&self, raw: RawHttp) -> Result<HttpConfig, ConfigError> {
        let allowed_hosts = raw.allowed_hosts.unwrap_or_default();
        let is_address = |host: &str| {
            let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
            address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
        };
        if let Some(other) = allowed_hosts
            .iter()
            .find(|host| !is_name(host) && !is_address(host))
        {
            let text = format!("has {other:?}, not a host without port, such as brama.internal or 10.0.0.7");
            return Err(self.invalid("http.allowed_hosts", text));
        }
        let idle_timeout = raw
            .idle_timeout
            .map_or(HttpConfig::default().idle_timeout, |RawDuration(time)| time);
        if !(Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&idle_timeout) {
            return Err(self.invalid("http.idle_timeout", "must be between 1s and 24h"));
        }
        Ok(HttpConfig {
            allowed_hosts,
            idle_timeout,
        })
    }

    fn history(&self, raw: &RawHistory) -> Result<HistoryConfig, ConfigError> {
        let day = Duration::from_secs(24 * 3600);
        let keep = raw.keep.map_or(14 * day, |RawDurationOrOff(keep)| keep);
        if !keep.is_zero() && !(day..=366 * day).contains(&keep) {
            return Err(self.invalid("history.keep", "must be between 1day and 366days, or \"off\""));
        }
        let max_bytes = raw.max_bytes.unwrap_or(2 * 1024 * 1024 * 1024);
        let at_least = 16 * 1024 * 1024;
        if max_bytes < at_least {
            return Err(self.invalid("history.max_bytes", format!("must be at least {at_least}")));
        }
        Ok(HistoryConfig {
            keep: (!keep.is_zero()).then_some(keep),
            max_bytes,
        })
    }

    fn log(&self, raw: RawLog) -> Result<LogConfig, ConfigError> {
        let level = raw.level.unwrap_or_else(|| "info".to_owned());
        if level.trim().is_empty() || tracing_subscriber::EnvFilter::try_new(&level).is_err() {
            let text = format!(
                "is {level:?}, not a level (error, warn, info, debug, trace, off) or a list like \"info,brama_raft=debug\""
            );
            return Err(self.invalid("log.level", text));
        }
        let format = match raw.format {
            None | Some(RawFormat::Text) => LogFormat::Text,
            Some(RawFormat::Json) => LogFormat::Json,
        };
        Ok(LogConfig { format, level })
    }
}
