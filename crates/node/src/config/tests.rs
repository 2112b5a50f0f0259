//! Tests layers, unknown keys and invalid values.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Window};
use brama_harness::certificates::Certificates;
use brama_harness::spec::set;

use super::keys::{KEYS, variable};
use super::*;

const MINIMAL: &str = r#"
    [node]
    id = 1
    data_dir = "data/node1"
    [cluster]
    members = [{ id = 1, peer = "127.0.0.1:7411" }, { id = 2, peer = "127.0.0.1:7412" }, { id = 3, peer = "127.0.0.1:7413" }]
"#;

/// Every key with a value that is not the default. `join` cannot be combined with `members`.
const COMPLETE: &str = r#"
    [node]
    id = 2
    data_dir = "/var/lib/brama"
    client_listen = "0.0.0.0:1"
    peer_listen = "[::]:2"
    client_address = "node2.internal:3"
    peer_address = "node2.internal:4"
    trusted_network = true
    [cluster]
    name = "prod.eu"
    members = [{ id = 1, peer = "node1.internal:4" }, { id = 2, peer = "node2.internal:4" }]
    [raft]
    election_timeout_min = "1s"
    election_timeout_max = "1s 500ms"
    heartbeat_interval = "200ms"
    snapshot_every = 7
    keep_entries = 0
    compare_interval = "30s"
    [limits]
    max_circuits = 10
    max_sessions = 11
    max_events = 12
    max_event_bytes = 13
    max_subscribers = 14
    max_watch_bytes = 16
    max_connections = 15
    min_free_bytes = 16
    [defaults]
    max_attempts = 3
    expiry = "never"
    expiry_strategy = "progressive"
    initial_expiry = "1s"
    max_expiry = "1m"
    backoff_factor = 1.5
    half_open_max_probes = 2
    half_open_successes = 3
    probe_timeout = "5s"
    window = "100 calls"
    minimum_calls = 30
    failure_rate_threshold = 0.5
    failure_count_threshold = 40
    slow_call_duration = "2s"
    slow_call_rate_threshold = "80%"
    slow_as_failure = true
    min_reporters = 2
    classes = ["timeout=3", "404=ignored"]
    half_open_failures = 4
    half_open_timeout = "1m"
    half_open_timeout_to = "closed"
    ramp_duration = "30s"
    ramp_min = 0.2
    expiry_jitter = "10%"
    honor_retry_after = true
    adaptive = true
    window_per_client = true
    background_services = ["reindex"]
    inactive_threshold = "1h"
    cleanup_interval = "1s"
    configured_inactive_threshold = "2days"
    [log]
    format = "json"
    level = "debug"
    [events]
    progress_interval = "1s"
    [http]
    allowed_hosts = ["brama.internal", "10.0.0.7", "[fd00::7]"]
    idle_timeout = "11m"
    [webhooks]
    dashboard_url = "https://brama.example.com/"
    https_proxy = "http://proxy.example.com:3128"
    no_proxy = ["example.com", "10.0.0.0/8"]
    [backup]
    dir = "/var/backups/brama"
    every = "2h"
    keep = 3
    history = true
    [history]
    keep = "30days"
    max_bytes = 20000000
"#;

/// [`COMPLETE`] with `[security]`, whose files must exist.
fn complete() -> (String, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let certificates = Certificates::of_cluster("prod.eu", folder.path().to_owned());
    let mut file: toml::Table = toml::from_str(COMPLETE).expect("TOML");
    certificates.secure(&mut file, 2, "migrate");
    set(
        &mut file,
        "security",
        "trusted_proxies",
        vec!["10.0.0.7", "fd00::/8"],
    );
    for (key, name) in [
        ("public_cert_file", "node2.crt"),
        ("public_key_file", "node2.key"),
    ] {
        set(
            &mut file,
            "security",
            key,
            certificates.path(name).display().to_string(),
        );
    }
    (file.to_string(), folder)
}

/// Loads a file with this text, and an environment and flags of `(key, value)`.
fn load_text(
    text: &str,
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<Loaded, ConfigError> {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("written");
    let own = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
    let flag = |(key, value): &(&str, &str)| Override {
        key: key.to_string(),
        value: value.to_string(),
        flag: format!("--set {key}"),
    };
    load(&Sources {
        file: Some(file.path().to_owned()),
        environment: environment.iter().map(own).collect(),
        flags: flags.iter().map(flag).collect(),
    })
}

fn rejection(text: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    match load_text(text, environment, flags) {
        Ok(loaded) => panic!("an invalid configuration was accepted: {:?}", loaded.config),
        Err(error) => error.to_string(),
    }
}

fn origin(loaded: &Loaded, key: &str) -> String {
    loaded
        .settings
        .iter()
        .find(|setting| setting.key == key)
        .expect("a key")
        .origin
        .clone()
}

#[test]
fn a_minimal_file_gets_the_built_in_values() {
    let config = load_text(MINIMAL, &[], &[])
        .expect("a valid configuration")
        .config;
    assert_eq!(config.node.client_listen.to_string(), "127.0.0.1:7401");
    assert_eq!(config.node.client_address, "127.0.0.1:7401");
    assert_eq!(config.node.peer_address, "127.0.0.1:7411");
    assert_eq!(config.cluster.name, "brama");
    assert_eq!(config.raft.election_timeout_min, Duration::from_millis(500));
    assert_eq!(config.raft.election_timeout_max, Duration::from_millis(1000));
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(
        (config.raft.snapshot_every, config.raft.keep_entries),
        (50_000, 10_000)
    );
    assert_eq!(config.raft.compare_interval, Duration::from_secs(10));
    assert_eq!(config.limits.cluster, Limits::default());
    assert_eq!(config.limits.max_subscribers, 10_000);
    assert_eq!(config.defaults, DefaultsConfig::default());
    assert_eq!(config.log.format, LogFormat::Text);
    assert_eq!(config.events.progress_interval, Duration::from_secs(3));
    assert_eq!(config.history.keep, Some(Duration::from_secs(14 * 86_400)));
    let off = load_text(MINIMAL, &[], &[("history.keep", "off")]).expect("a valid configuration");
    assert_eq!(off.config.history.keep, None);
}

#[test]
fn every_key_of_a_complete_file_is_read_and_listed() {
    let (text, _files) = complete();
    let loaded = load_text(&text, &[], &[]).expect("a valid configuration");
    let config = &loaded.config;
    assert_eq!(config.node.peer_address, "node2.internal:4");
    assert_eq!(config.node.client_address, "node2.internal:3");
    assert_eq!(config.raft.election_timeout_max, Duration::from_millis(1500));
    assert_eq!((config.raft.snapshot_every, config.raft.keep_entries), (7, 0));
    assert_eq!(config.raft.compare_interval, Duration::from_secs(30));
    let limits = Limits {
        max_circuits: 10,
        max_sessions: 11,
        max_events: 12,
        max_event_bytes: 13,
    };
    assert_eq!(config.limits.cluster, limits);
    assert_eq!(
        (config.limits.max_subscribers, config.limits.max_connections),
        (14, 15)
    );
    assert_eq!(config.limits.min_free_bytes, 16);
    let policy = Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Never),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(1000),
        max_expiry_ms: Some(60_000),
        backoff_factor: Some(1.5),
        half_open_max_probes: Some(2),
        half_open_successes: Some(3),
        probe_timeout_ms: Some(5000),
        window: Some(Window::Calls(100)),
        minimum_calls: Some(30),
        failure_rate_threshold: Some(0.5),
        failure_count_threshold: Some(40),
        slow_call_duration_ms: Some(2000),
        slow_call_rate_threshold: Some(0.8),
        slow_as_failure: Some(true),
        min_reporters: Some(2),
        classes: Some(
            [
                ("timeout".into(), ClassRule::MaxAttempts(3)),
                ("404".into(), ClassRule::Ignored),
            ]
            .into(),
        ),
        half_open_failures: Some(4),
        half_open_timeout_ms: Some(60_000),
        half_open_timeout_to: Some(StateName::Closed),
        ramp_duration_ms: Some(30_000),
        ramp_min: Some(0.2),
        expiry_jitter: Some(0.1),
        honor_retry_after: Some(true),
        adaptive: Some(true),
        window_per_client: Some(true),
        background_services: Some(["reindex".into()].into()),
    };
    assert_eq!(config.defaults.policy, policy);
    let global = GlobalOptions {
        inactive_threshold_ms: Some(3_600_000),
        cleanup_interval_ms: Some(1000),
        configured_inactive_threshold_ms: Some(172_800_000),
    };
    assert_eq!(config.defaults.global, global);
    assert_eq!(
        (config.log.format, config.log.level.as_str()),
        (LogFormat::Json, "debug")
    );
    assert_eq!(config.history.keep, Some(Duration::from_secs(30 * 86_400)));
    assert_eq!(config.history.max_bytes, 20_000_000);
    let backup = &config.backup;
    assert_eq!(
        (backup.every.as_secs(), backup.keep, backup.history),
        (7200, 3, true)
    );

    // The list of keys and the file format agree, and each key can be displayed.
    let written: toml::Table = toml::from_str(&text).expect("TOML");
    let mut in_file: BTreeSet<String> = written
        .iter()
        .flat_map(|(section, keys)| {
            keys.as_table()
                .expect("a section")
                .keys()
                .map(move |key| format!("{section}.{key}"))
        })
        .collect();
    in_file.insert("cluster.join".to_owned());
    let in_table: BTreeSet<String> = KEYS.iter().map(|(key, _)| key.to_string()).collect();
    assert_eq!(in_file, in_table);
    for setting in &loaded.settings {
        let join = setting.key == "cluster.join";
        assert_eq!(setting.value.is_none(), join, "{}", setting.key);
        assert_eq!(setting.origin == "default", join, "{}", setting.key);
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let text = format!("{MINIMAL}\n[raft]\nsnapshot_every = 1\nkeep_entries = 2\n");
    let environment = [
        ("BRAMA_RAFT__KEEP_ENTRIES", "3"),
        ("BRAMA_LOG__LEVEL", "warn"),
        ("PATH", "/bin"),
    ];
    let loaded = load_text(&text, &environment, &[("log.level", "debug")]).expect("a valid configuration");
    assert_eq!(loaded.config.raft.snapshot_every, 1);
    assert_eq!(loaded.config.raft.keep_entries, 3);
    assert_eq!(loaded.config.log.level, "debug");
    assert!(origin(&loaded, "raft.snapshot_every").starts_with("file "));
    assert_eq!(
        origin(&loaded, "raft.keep_entries"),
        "environment BRAMA_RAFT__KEEP_ENTRIES"
    );
    assert_eq!(origin(&loaded, "log.level"), "flag --set log.level");
    assert_eq!(origin(&loaded, "raft.heartbeat_interval"), "default");
}

#[test]
fn every_key_can_come_from_the_environment_alone() {
    let (text, _files) = complete();
    let loaded = load_text(&text, &[], &[]).expect("a valid configuration");
    let environment: Vec<(String, String)> = loaded
        .settings
        .iter()
        .filter_map(|setting| Some((variable(setting.key), setting.value.clone()?)))
        .collect();
    let again = load(&Sources {
        file: None,
        environment,
        flags: Vec::new(),
    })
    .expect("a valid configuration");
    for (one, other) in loaded.settings.iter().zip(&again.settings) {
        assert_eq!(one.value, other.value, "{}", one.key);
        if other.value.is_some() {
            assert_eq!(other.origin, format!("environment {}", variable(other.key)));
        }
    }
}

#[test]
fn options_that_are_off_are_written_as_off() {
    let options = [
        "max_attempts",
        "failure_rate_threshold",
        "failure_count_threshold",
        "slow_call_duration",
        "half_open_timeout",
        "ramp_duration",
        "expiry_jitter",
    ];
    let keys = options.map(|option| format!("defaults.{option}"));
    let off = Policy {
        max_attempts: Some(u32::MAX),
        failure_rate_threshold: Some(0.0),
        failure_count_threshold: Some(0),
        slow_call_duration_ms: Some(0),
        half_open_timeout_ms: Some(0),
        ramp_duration_ms: Some(0),
        expiry_jitter: Some(0.0),
        ..Policy::default()
    };
    let lines: String = options.map(|option| format!("{option} = \"off\"\n")).concat();
    let by_file = load_text(&format!("{MINIMAL}\n[defaults]\n{lines}"), &[], &[]).expect("valid");
    let flags: Vec<_> = keys.iter().map(|key| (key.as_str(), "off")).collect();
    let by_flag = load_text(MINIMAL, &[], &flags).expect("valid");
    for loaded in [by_file, by_flag] {
        assert_eq!(loaded.config.defaults.policy, off);
        let shown = loaded
            .settings
            .iter()
            .filter(|setting| keys.contains(&setting.key.to_owned()));
        assert!(
            shown
                .clone()
                .all(|setting| setting.value.as_deref() == Some("off"))
        );
        assert_eq!(shown.count(), keys.len());
    }
}

#[test]
fn a_node_either_creates_or_joins_a_cluster() {
    let text = "[node]\nid = 4\ndata_dir = \"d\"\n";
    let loaded = load_text(text, &[("BRAMA_CLUSTER__JOIN", "a:1, b:2")], &[]).expect("a valid configuration");
    assert_eq!(
        loaded.config.cluster.origin,
        OriginConfig::Join(vec!["a:1".to_owned(), "b:2".to_owned()])
    );
    assert!(rejection(text, &[], &[]).contains("cluster.members is missing"));
    let both = rejection(MINIMAL, &[("BRAMA_CLUSTER__JOIN", "a:1")], &[]);
    assert!(
        both.contains("cluster.join (environment BRAMA_CLUSTER__JOIN) must not be given together"),
        "{both}"
    );
}

#[test]
fn an_unknown_key_is_named_with_its_line() {
    let text = rejection(&format!("{MINIMAL}\n[raft]\nsnapshot_evry = 1\n"), &[], &[]);
    assert!(
        text.contains("line 9") && text.contains("unknown field `snapshot_evry`"),
        "{text}"
    );
    let text = rejection(&format!("{MINIMAL}\n[rafft]\nx = 1\n"), &[], &[]);
    assert!(text.contains("unknown field `rafft`"), "{text}");
}

#[test]
fn an_unknown_variable_is_named_with_a_suggestion() {
    let text = rejection(MINIMAL, &[("BRAMA_NODE_ID", "1")], &[]);
    assert_eq!(
        text,
        "the environment variable BRAMA_NODE_ID is not a setting of Brama; did you mean BRAMA_NODE__ID?"
    );
    let text = rejection(MINIMAL, &[("BRAMA_NONSENSE__X", "1")], &[]);
    assert!(
        text.contains("BRAMA_NONSENSE") && text.contains("docs/reference/configuration.md"),
        "{text}"
    );
    load_text(MINIMAL, &[("BRAMA_ENDPOINTS", "a:1")], &[])
        .expect("variables of the client commands are allowed");
}

/// Kubernetes sets these in every pod if there is a Service named `brama` or `brama-node`.
#[test]
fn variables_of_other_software_are_ignored() {
    let others = [
        ("BRAMA_PORT", "tcp://10.96.0.12:7401"),
        ("BRAMA_PORT_7401_TCP", "tcp://10.96.0.12:7401"),
        ("BRAMA_PORT_7401_TCP_ADDR", "10.96.0.12"),
        ("BRAMA_SERVICE_HOST", "10.96.0.12"),
        ("BRAMA_SERVICE_PORT", "7401"),
        ("BRAMA_SERVICE_PORT_CLIENTS", "7401"),
        ("BRAMA_NODE_PORT", "tcp://10.96.0.12:7401"),
        ("BRAMA_NODE_SERVICE_HOST", "10.96.0.12"),
    ];
    load_text(MINIMAL, &others, &[]).expect("they are ignored");
}

#[test]
fn likely_mistakes_are_errors_in_each_layer() {
    for (key, value, problem) in [
        ("node.data_dir", "~/x", "no shell has replaced"),
        ("backup.dir", "~/x", "no shell has replaced"),
        ("defaults.inactive_threshold", "5M", "which is months"),
    ] {
        let (section, name) = key.split_once('.').expect("a key");
        let mut file: toml::Table = toml::from_str(MINIMAL).expect("TOML");
        set(&mut file, section, name, value);
        for text in [
            rejection(&file.to_string(), &[], &[]),
            rejection(MINIMAL, &[(&variable(key), value)], &[]),
            rejection(MINIMAL, &[], &[(key, value)]),
        ] {
            assert!(text.starts_with(key) && text.contains(problem), "{text}");
        }
    }
    for meant in [
        ("node.data_dir", "./~/x"),
        ("defaults.inactive_threshold", "5m"),
        ("defaults.inactive_threshold", "5months"),
        ("cluster.name", "5M"),
    ] {
        load_text(MINIMAL, &[], &[meant]).expect("no mistake");
    }
}

#[test]
fn a_file_is_read_as_editors_save_it_or_its_error_names_the_cause() {
    let dir = tempfile::tempdir().expect("a folder");
    let sources = Sources {
        file: Some(dir.path().join("node.toml")),
        ..Default::default()
    };
    let read = |bytes: &[u8]| {
        std::fs::write(dir.path().join("node.toml"), bytes).expect("written");
        let loaded = load(&sources).map_err(|error| error.to_string());
        loaded.map(|loaded| format!("{:?}", loaded.settings))
    };
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let expected = read(MINIMAL.as_bytes()).expect("a valid configuration");
    let windows = format!("\u{feff}{}", MINIMAL.replace('\n', "\r\n"));
    for bytes in [
        utf16(&windows),
        windows.into(),
        MINIMAL.replace('\n', "\r").into(),
    ] {
        assert_eq!(read(&bytes).as_ref(), Ok(&expected));
    }
    for (bytes, line, cause) in [
        (&utf16("[node]")[..], "line 1", "UTF-16 without a byte order mark"),
        (b"[node]\r# caf\xe9", "line 2", "Latin-1"),
        (
            "[node]\nid =\u{a0}1".as_bytes(),
            "line 2",
            "\nreplace the character U+00A0",
        ),
        (
            "[log]\nlevel = \u{201c}info\u{201d}".as_bytes(),
            "line 2",
            "straight quotes",
        ),
        (b"[node]\r\n\x1a", "line 2", "U+001A"),
    ] {
        let text = read(bytes).expect_err("no configuration");
        assert!(text.contains(line) && text.contains(cause), "{text}");
    }
    let text = read("[node]\nname = 'a\u{a0}b'".as_bytes()).expect_err("an unknown key");
    assert!(
        text.contains("unknown field") && !text.contains("U+00A0"),
        "{text}"
    );
}

#[test]
fn an_unknown_flag_key_is_named() {
    let text = rejection(MINIMAL, &[], &[("raft.keep", "1")]);
    assert!(
        text.contains("--set raft.keep") && text.contains("`raft.keep` is not a setting"),
        "{text}"
    );
}

#[test]
fn the_first_problem_does_not_depend_on_the_order_of_the_environment() {
    let error = rejection(MINIMAL, &[("BRAMA_ZZ__Z", "1"), ("BRAMA_AA__A", "1")], &[]);
    assert!(error.contains("BRAMA_AA__A"), "{error}");
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let sources = Sources {
        file: Some("/nowhere/node.toml".into()),
        ..Default::default()
    };
    let text = load(&sources).expect_err("no such file").to_string();
    assert!(text.contains("/nowhere/node.toml"), "{text}");
}

#[test]
fn a_value_of_the_wrong_kind_is_named_with_its_line() {
    let text = rejection(&MINIMAL.replace("id = 1\n", "id = \"one\"\n"), &[], &[]);
    assert!(text.contains("line 3") && text.contains("one"), "{text}");
    let text = rejection(
        &format!("{MINIMAL}\n[raft]\nheartbeat_interval = \"soon\"\n"),
        &[],
        &[],
    );
    assert!(text.contains("line 9") && text.contains("\"500ms\""), "{text}");
    let text = rejection(&format!("{MINIMAL}\n[defaults]\nmax_attempts = -1\n"), &[], &[]);
    assert!(text.contains("line 9"), "{text}");
    let text = rejection(MINIMAL, &[("BRAMA_NODE__ID", "one")], &[]);
    assert_eq!(
        text,
        "node.id (environment BRAMA_NODE__ID) is \"one\", not a whole number"
    );
}

#[test]
fn invalid_values_are_rejected_with_key_origin_and_what_is_allowed() {
    for (key, value, expected) in [
        ("node.id", "0", "must be at least 1"),
        ("node.data_dir", "", "must not be empty"),
        ("node.client_listen", "localhost", "127.0.0.1:7401"),
        ("node.client_listen", "127.0.0.1:0", "must name a port"),
        (
            "node.peer_listen",
            "127.0.0.1:7401",
            "must not be the same as node.client_listen",
        ),
        ("node.client_address", "nowhere", "host:port"),
        ("node.client_address", "0.0.0.0:7401", "host:port"),
        ("node.client_address", "a b:7401", "host:port"),
        (
            "node.peer_address",
            "127.0.0.1:9999",
            "cluster.members has 127.0.0.1:7411 for node 1",
        ),
        ("cluster.name", "two words", "letters, digits"),
        (
            "cluster.members",
            "1=127.0.0.1:7411,1=127.0.0.1:7412",
            "node 1 twice",
        ),
        (
            "cluster.members",
            "1=127.0.0.1:7411,2=127.0.0.1:7411",
            "127.0.0.1:7411 twice",
        ),
        ("cluster.members", "2=127.0.0.1:7412", "must contain this node"),
        ("cluster.members", "0=127.0.0.1:7410,1=127.0.0.1:7411", "id 0"),
        ("cluster.members", "1:127.0.0.1:7411", "1=host:port"),
        ("raft.heartbeat_interval", "1ms", "between 10ms and 10s"),
        (
            "raft.election_timeout_min",
            "150ms",
            "at least twice raft.heartbeat_interval",
        ),
        (
            "raft.election_timeout_max",
            "500ms",
            "longer than raft.election_timeout_min",
        ),
        ("raft.election_timeout_max", "2m", "at most 60s"),
        ("raft.snapshot_every", "0", "must be at least 1"),
        ("raft.compare_interval", "999ms", "between 1s and 1h"),
        ("raft.compare_interval", "2h", "between 1s and 1h"),
        ("limits.max_circuits", "0", "must be at least 1"),
        ("limits.max_subscribers", "0", "must be at least 1"),
        ("limits.max_watch_bytes", "0", "must be at least 1"),
        ("defaults.expiry", "31days", "between 1ms and 30days"),
        ("defaults.expiry", "1500us", "whole milliseconds"),
        ("defaults.expiry", "forever", "never"),
        ("defaults.initial_expiry", "never", "not allowed"),
        ("defaults.inactive_threshold", "366days", "365days"),
        ("defaults.cleanup_interval", "1ms", "between 10ms"),
        ("defaults.expiry_strategy", "linear", "progressive"),
        ("defaults.max_attempts", "0", "defaults.max_attempts"),
        ("defaults.backoff_factor", "0.5", "defaults.backoff_factor"),
        ("defaults.max_attempts", "many", "a whole number"),
        ("defaults.window", "500ms", "between 1s and 1h"),
        ("defaults.window", "1 calls", "2 ..= 100000 calls"),
        ("defaults.window", "100", "100 calls"),
        ("defaults.failure_rate_threshold", "50", "write \"50%\""),
        ("defaults.slow_call_duration", "31days", "or \"off\""),
        ("defaults.slow_call_rate_threshold", "off", "more than 0"),
        ("defaults.slow_as_failure", "maybe", "true or false"),
        ("defaults.min_reporters", "17", "defaults.min_reporters"),
        ("defaults.classes", "timeout", "CLASS=N"),
        ("defaults.half_open_timeout_to", "half_open", "closed"),
        ("log.level", "info,brama_raft=loud", "not a level"),
        ("log.format", "xml", "json"),
        ("events.progress_interval", "1ms", "between 100ms and 5m"),
        ("history.keep", "1h", "between 1day and 366days"),
        ("history.max_bytes", "1000", "at least 16777216"),
    ] {
        let text = rejection(MINIMAL, &[], &[(key, value)]);
        assert!(text.contains(expected), "{key} = {value}: {text}");
        assert!(text.contains(key), "{key} = {value}: {text}");
        assert!(
            text.contains(&format!("flag --set {key}")),
            "{key} = {value}: {text}"
        );
    }
}

#[test]
fn listening_on_all_interfaces_requires_an_address_for_others() {
    let text = rejection(MINIMAL, &[("BRAMA_NODE__CLIENT_LISTEN", "0.0.0.0:7401")], &[]);
    assert!(
        text.contains("node.client_address") && text.contains("must be given"),
        "{text}"
    );
    let environment = [
        ("BRAMA_NODE__CLIENT_LISTEN", "0.0.0.0:7401"),
        ("BRAMA_NODE__CLIENT_ADDRESS", "node1:7401"),
        ("BRAMA_NODE__TRUSTED_NETWORK", "true"),
    ];
    assert_eq!(
        load_text(MINIMAL, &environment, &[])
            .expect("a valid configuration")
            .config
            .node
            .client_address,
        "node1:7401"
    );
}

#[test]
fn raft_timeouts_are_validated_together() {
    let text = rejection(MINIMAL, &[], &[("raft.heartbeat_interval", "240ms")]);
    assert!(
        text.contains(
            "raft.election_timeout_max (default) must be at least five times raft.heartbeat_interval"
        ),
        "{text}"
    );
}

#[test]
fn the_example_files_are_valid() {
    for id in 1..=3 {
        let path = format!("{}/../../config/node{id}.toml", env!("CARGO_MANIFEST_DIR"));
        let sources = Sources {
            file: Some(path.into()),
            ..Default::default()
        };
        let config = load(&sources).expect("a valid configuration").config;
        assert_eq!(config.node.id, id);
        assert_eq!(config.node.client_address, format!("127.0.0.1:740{id}"));
        assert_eq!(config.node.peer_address, format!("127.0.0.1:741{id}"));
        assert_eq!(config.node.data_dir.to_string_lossy(), format!("data/node{id}"));
    }
}
