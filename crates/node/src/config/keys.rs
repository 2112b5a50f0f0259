//! The list of all keys, for environment variables, flags and error messages.

use std::sync::LazyLock;

use brama_core::policy::spec::OPTIONS;

/// How the text of an environment variable or a flag is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Unchanged: paths, addresses, names, durations, and the options of policies.
    Text,
    /// A whole number.
    Number,
    /// `host:port,host:port`, or only hosts.
    List,
    /// `1=host:port,2=host:port`.
    Members,
    /// `true` or `false`.
    Switch,
}

use Kind::{List, Members, Number, Switch, Text};

/// All keys, in the order of display.
pub(super) static KEYS: LazyLock<Vec<(&str, Kind)>> = LazyLock::new(|| {
    let policy = OPTIONS.iter().map(|option| {
        let key: &str = format!("defaults.{}", option.name).leak();
        (key, Text)
    });
    [BEFORE_POLICY, &policy.collect::<Vec<_>>(), AFTER_POLICY].concat()
});

const BEFORE_POLICY: &[(&str, Kind)] = &[
    ("node.id", Number),
    ("node.data_dir", Text),
    ("node.client_listen", Text),
    ("node.peer_listen", Text),
    ("node.client_address", Text),
    ("node.peer_address", Text),
    (TRUSTED_NETWORK_KEY, Switch),
    ("cluster.name", Text),
    ("cluster.members", Members),
    ("cluster.join", List),
    ("raft.election_timeout_min", Text),
    ("raft.election_timeout_max", Text),
    ("raft.heartbeat_interval", Text),
    ("raft.snapshot_every", Number),
    ("raft.keep_entries", Number),
    ("raft.compare_interval", Text),
    ("limits.max_circuits", Number),
    ("limits.max_sessions", Number),
    ("limits.max_events", Number),
    ("limits.max_event_bytes", Number),
    ("limits.max_subscribers", Number),
    ("limits.max_watch_bytes", Number),
    ("limits.max_connections", Number),
    ("limits.min_free_bytes", Number),
];

const AFTER_POLICY: &[(&str, Kind)] = &[
    ("defaults.inactive_threshold", Text),
    ("defaults.cleanup_interval", Text),
    ("defaults.configured_inactive_threshold", Text),
    ("log.format", Text),
    ("log.level", Text),
    ("events.progress_interval", Text),
    ("http.allowed_hosts", List),
    ("http.idle_timeout", Text),
    ("security.mode", Text),
    ("security.ca_file", Text),
    ("security.cert_file", Text),
    ("security.key_file", Text),
    ("security.public_cert_file", Text),
    ("security.public_key_file", Text),
    ("security.first_token_hash", Text),
    ("security.trusted_proxies", List),
    ("webhooks.dashboard_url", Text),
    ("webhooks.https_proxy", Text),
    ("webhooks.no_proxy", List),
    ("history.keep", Text),
    ("history.max_bytes", Number),
    ("backup.dir", Text),
    ("backup.every", Text),
    ("backup.keep", Number),
    ("backup.history", Switch),
];

/// The prefix of all environment variables.
pub(super) const PREFIX: &str = "BRAMA_";

pub(super) const TRUSTED_NETWORK_KEY: &str = "node.trusted_network";
/// A second, shorter variable of that key.
pub(super) const TRUSTED_NETWORK_VARIABLE: &str = "BRAMA_TRUSTED_NETWORK";

/// Variables with this prefix that are not settings of a node. Clients and commands use them.
pub(super) const OTHER_VARIABLES: &[&str] = &[
    "BRAMA_CONFIG",
    "BRAMA_ENDPOINTS",
    "BRAMA_TIMEOUT",
    "BRAMA_CA",
    "BRAMA_CERT",
    "BRAMA_KEY",
    "BRAMA_TOKEN",
    "BRAMA_TOKEN_FILE",
    "BRAMA_SERVICE",
    "BRAMA_STANDALONE",
    "BRAMA_REASONS",
    "BRAMA_STREAM",
];

pub(super) fn find(key: &str) -> Option<(&'static str, Kind)> {
    KEYS.iter().find(|(name, _)| *name == key).copied()
}

/// The environment variable of a key: `node.id` is `BRAMA_NODE__ID`.
pub(super) fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "__").to_uppercase())
}

/// Returns the key that an environment variable sets, with its kind.
pub(super) fn of_variable(name: &str) -> Option<(&'static str, Kind)> {
    match name {
        TRUSTED_NETWORK_VARIABLE => find(TRUSTED_NETWORK_KEY),
        _ => KEYS.iter().find(|(key, _)| variable(key) == name).copied(),
    }
}

fn letters(text: &str) -> String {
    let letters = text.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

/// Whether a variable is meant to be a setting; `text` is its name without the prefix. Settings
/// contain two underscores, or have at least the letters of a known key.
///
/// Other software also sets variables with the prefix `BRAMA_`: Kubernetes sets `BRAMA_PORT` in
/// each pod if there is a Service of that name.
pub(super) fn is_meant_as_setting(text: &str) -> bool {
    text.contains("__")
        || of_variable(&format!("{PREFIX}{text}")).is_some()
        || KEYS.iter().any(|(key, _)| letters(key) == letters(text))
}

/// Returns the key that was probably meant: one with the same letters, or with the same last part.
/// `text` is a key, or the name of a variable without the prefix.
pub(super) fn similar(text: &str) -> Option<&'static str> {
    let wanted = letters(text);
    let last = text.rsplit(['.', '_']).next().map(letters).unwrap_or_default();
    let same = KEYS.iter().find(|(key, _)| letters(key) == wanted);
    let ends = || {
        KEYS.iter()
            .find(|(key, _)| letters(key).ends_with(&wanted) || key.ends_with(&format!(".{last}")))
    };
    same.or_else(ends).map(|(key, _)| *key)
}
