//! The configuration of a node.
//!
//! Each key is looked up in four layers; later ones override earlier ones: built-in defaults, the
//! file, the environment, flags. Unknown keys are errors, because a silently ignored setting is
//! worse than a node that does not start.
//!
//! ```text
//! built-in  <  file (TOML)           <  environment               <  flags
//!              [raft]                   BRAMA_RAFT__KEEP_ENTRIES     --set raft.keep_entries=500
//!              keep_entries = 1000      =2000
//! ```
//!
//! [`layers`] merges the layers and records where each value came from. [`raw`] is the
//! configuration as it is written, and [`validate`] turns it into a valid [`Config`]. The node that
//! creates the cluster writes `[defaults]` and the replicated part of `[limits]` to the log. After
//! that, nodes use the replicated values and only warn if their own configuration differs.

mod backup;
mod defaults;
mod descriptors;
mod error;
mod keys;
mod layers;
pub mod logging;
mod raw;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod validate;
mod webhooks;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use brama_controller::Tuning;
use brama_core::command::Bootstrap;
use brama_core::limits::Limits;
use brama_core::policy::{GlobalOptions, Policy};

pub use backup::BackupConfig;
pub(crate) use descriptors::DescriptorBudget;
pub use error::ConfigError;
pub use layers::{Loaded, Override, Sources, load};
pub use security::{SecurityConfig, SecurityMode};
pub(crate) use security::{expiry_warnings, warning_period, warning_time};
pub use settings::Setting;
pub use webhooks::WebhooksConfig;

/// The validated configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// `[node]`
    pub node: NodeConfig,
    /// `[cluster]`
    pub cluster: ClusterConfig,
    /// `[raft]`
    pub raft: RaftConfig,
    /// `[limits]`
    pub limits: LimitsConfig,
    /// `[defaults]`
    pub defaults: DefaultsConfig,
    /// `[backup]`
    pub backup: BackupConfig,
    /// `[log]`
    pub log: LogConfig,
    /// `[events]`
    pub events: EventsConfig,
    /// `[http]`
    pub http: HttpConfig,
    /// `[security]`. `None`: no encryption and no access control.
    pub security: Option<SecurityConfig>,
    /// `[history]`
    pub history: HistoryConfig,
    /// `[webhooks]`
    pub webhooks: WebhooksConfig,
    /// The numbers of the controller. No key sets them: tests change them to lengthen its timers.
    pub tuning: Tuning,
    /// The source of cluster time. No key sets it: tests use it to skip time.
    pub clock: crate::system_clock::SystemClock,
    /// Whether the node serves only the owner of its data directory. It then accepts no other
    /// token, and has no contact with other nodes. No key sets it, but `brama try-backup`.
    pub is_private: bool,
}

/// `[node]`: this node's identity and addresses.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's id in the cluster, at least 1. The id of a removed node cannot be used again.
    pub id: u64,
    /// The data directory. It is created if it does not exist. A relative path is relative to the
    /// working directory.
    pub data_dir: PathBuf,
    /// The address to listen at for clients.
    pub client_listen: SocketAddr,
    /// The address to listen at for other nodes.
    pub peer_listen: SocketAddr,
    /// The address that clients connect to, `host:port`.
    pub client_address: String,
    /// The address that other nodes connect to, `host:port`.
    pub peer_address: String,
    /// Whether a node without `[security]` may listen on other addresses than loopback.
    pub trusted_network: bool,
}

/// `[cluster]`: the cluster of this node.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The name of the cluster. Nodes with another name are rejected.
    pub name: String,
    /// How a node with an empty data directory becomes a member.
    pub origin: OriginConfig,
}

/// How a node with an empty data directory becomes a member of a cluster. Ignored once the data
/// directory belongs to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginConfig {
    /// `cluster.members`: the node creates a cluster together with these members, which include
    /// itself.
    Members(Vec<MemberConfig>),
    /// `cluster.join`: the node asks one of these peer addresses to add it as a learner.
    Join(Vec<String>),
}

/// A member in `cluster.members`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    /// The member's `node.id`.
    pub id: u64,
    /// The member's `node.peer_address`.
    pub peer: String,
}

/// `[raft]`: timeouts and log sizes.
#[derive(Clone, Copy, Debug)]
pub struct RaftConfig {
    /// The shortest time without a heartbeat after which a follower starts an election.
    pub election_timeout_min: Duration,
    /// The longest time without a heartbeat after which a follower starts an election.
    pub election_timeout_max: Duration,
    /// The time between two heartbeats of the leader.
    pub heartbeat_interval: Duration,
    /// The number of log entries between two snapshots.
    pub snapshot_every: u64,
    /// The number of entries that are kept although a snapshot covers them, for followers that are
    /// slightly behind.
    pub keep_entries: u64,
    /// The time between two comparisons of this node's state with that of other members.
    pub compare_interval: Duration,
}

/// `[limits]`.
#[derive(Clone, Copy, Debug)]
pub struct LimitsConfig {
    /// The limits of the whole cluster, written to the log when it is created.
    pub cluster: Limits,
    /// The number of subscribers of this node.
    pub max_subscribers: u32,
    /// The memory for the circuits that deciding clients watch on this node, in bytes.
    pub max_watch_bytes: u64,
    /// The number of client connections to this node.
    pub max_connections: u32,
    /// The file descriptors that the node may use. No key sets it, but the program that runs the
    /// node. `None`: there are enough.
    pub descriptors: Option<u64>,
    /// If the disk of the data directory has less free space, the node warns, and lets another node
    /// lead if one can.
    pub min_free_bytes: u64,
}

impl LimitsConfig {
    /// The client connections that the node accepts: `max_connections`, as far as its descriptors
    /// allow.
    pub fn connections(&self) -> u32 {
        self.budget().clients
    }

    pub(crate) fn budget(&self) -> DescriptorBudget {
        DescriptorBudget::new(self.descriptors, self.max_connections)
    }
}

/// `[defaults]`: the initial policy of the cluster, written to the log when it is created.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DefaultsConfig {
    /// Options that each circuit can override.
    pub policy: Policy,
    /// Options of the whole cluster.
    pub global: GlobalOptions,
}

/// `[log]`: log output to standard error.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// The format of the lines.
    pub format: LogFormat,
    /// A level, or directives such as `info,brama_raft=debug`.
    pub level: String,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// `[events]`: event streams.
#[derive(Clone, Copy, Debug)]
pub struct EventsConfig {
    /// A subscriber gets a progress message after this time without a message.
    pub progress_interval: Duration,
}

/// `[http]`: HTTP/JSON on the client port.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// Names by which browsers reach a node that listens on a loopback address, through a proxy for
    /// example. Without ports.
    pub allowed_hosts: Vec<String>,
    /// How long a connection of HTTP/1.1 stays open between a response and the next request.
    pub idle_timeout: Duration,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            allowed_hosts: Vec::new(),
            // The side that sends requests must close first. Load balancers usually do so after
            // 60 seconds, and the libraries of Go and Rust after 90.
            idle_timeout: Duration::from_secs(100),
        }
    }
}

/// `[history]`: what happened to each circuit in the last weeks.
#[derive(Clone, Copy, Debug)]
pub struct HistoryConfig {
    /// How long history is kept. `None`: this node keeps none.
    pub keep: Option<Duration>,
    /// The size of its files. The oldest days are removed beyond it.
    pub max_bytes: u64,
}

/// The first command of an empty cluster. Its id and feature level are chosen when it is created.
pub(crate) fn first_command(config: &Config) -> Bootstrap {
    Bootstrap {
        defaults: config.defaults.policy.clone(),
        global_defaults: config.defaults.global,
        limits: config.limits.cluster,
        first_token: config.security.as_ref().and_then(|security| security.first_token),
        ..Bootstrap::default()
    }
}
