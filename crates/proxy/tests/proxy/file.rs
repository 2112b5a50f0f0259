//! The file of `--config`, and settings that cannot be used.

use std::time::Duration;

use brama_proxy::{Config, Environment, Proxy, Settings, StartError};

use crate::support::{config, settings, standalone};

const BANK: &str = r#"[[dependency]]
name = "bank"
listen = "127.0.0.1:8401"
upstream = "https://bank.example"
timeout = "9s"
upstream_ca = "ca.crt"
"#;

/// The folder also has `ca.crt`, `other.key`, `api.key`, and `own.pem` with a certificate and key.
fn read(bytes: impl AsRef<[u8]>) -> Result<Config, String> {
    let folder = tempfile::tempdir().unwrap();
    let [own, other] = [(); 2].map(|()| brama_tls::issue::ca(2).unwrap());
    for (name, content) in [
        ("proxy.toml", bytes.as_ref()),
        ("ca.crt", own.certificate.as_bytes()),
        ("own.pem", format!("{}{}", own.certificate, own.key).as_bytes()),
        ("other.key", other.key.as_bytes()),
        ("api.key", b"secret\n"),
    ] {
        std::fs::write(folder.path().join(name), content).unwrap();
    }
    Config::read(&folder.path().join("proxy.toml")).map_err(|error| error.to_string())
}

#[test]
fn a_file_has_the_options_of_the_flags_for_each_dependency() {
    let config = read(format!(
        r#"admin_listen = "0.0.0.0:9401"
        drain_timeout = "1m"
        {BANK}
        [[dependency]]
        name = "search"
        scope = "shop"
        listen = "0.0.0.0:8402"
        upstream = "https://search.example/v1"
        timeout = "2s"
        idle_timeout = "5m"
        max_calls = 3
        max_connections = 4
        upstream_ca = "ca.crt"
        client_cert = "own.pem"
        direct = true
        keep_redirects = true
        allow_remote = true
        allow_web_pages = true
        allow_host = ["Search.Internal"]
        route = [{{ prefix = "/a", name = "a", timeout = "30s" }}, {{ prefix = "/b", name = "b" }}]"#
    ))
    .unwrap();
    assert_eq!(config.admin_listen, "0.0.0.0:9401".parse().ok());
    assert_eq!(config.drain_timeout, Duration::from_secs(60));
    let shown = |it: &Settings| {
        let switches = [
            it.is_direct,
            !it.rewrites_redirects,
            it.allows_remote,
            it.allows_web_pages,
        ];
        let routes = it
            .routes
            .iter()
            .map(|it| format!("{} {} {:?}", it.prefix, it.circuit, it.timeout));
        format!(
            "{} {} {} {:?} {:?} {:?} {} {switches:?} {:?} {:?}",
            it.circuit,
            it.listen,
            it.upstream,
            it.timeout,
            it.idle_timeout,
            it.max_calls,
            it.max_connections,
            it.allowed_hosts,
            routes.collect::<Vec<_>>()
        )
    };
    assert_eq!(
        config.dependencies.iter().map(shown).collect::<Vec<_>>(),
        [
            "bank 127.0.0.1:8401 https://bank.example/ 9s 60s None 1024 [false, false, false, false] [] []",
            "shop / search 0.0.0.0:8402 https://search.example/v1 2s 300s Some(3) 4 [true, true, true, true] \
             [\"search.internal\"] [\"/a shop / a 30s\", \"/b shop / b 2s\"]"
        ]
    );
    let (certificate, key) = config.dependencies[1].client_certificate.clone().unwrap();
    assert!(certificate.ends_with("own.pem") && key == certificate);
}

#[test]
fn a_dependency_has_a_fallback_own_headers_and_a_stream_timeout() {
    let config = read(format!(
        r#"{BANK}
        stream_timeout = "5s"
        fallback = "backup"
        fallback_headers = ["X-Version"]
        fallback_query = true
        route = [{{ prefix = "/a", name = "a", stream_timeout = "1m" }}, {{ prefix = "/b", name = "b" }}]
        [[dependency]]
        name = "backup"
        scope = "shop"
        listen = "127.0.0.1:0"
        upstream = "http://backup.example"
        timeout = "2s"
        headers.Authorization = {{ file = "api.key", prefix = "Bearer " }}
        headers.X-Path = {{ env = "PATH" }}"#
    ))
    .unwrap();
    let (bank, backup) = (&config.dependencies[0], &config.dependencies[1]);
    let limits = [
        bank.stream_timeout,
        bank.routes[0].stream_timeout,
        bank.routes[1].stream_timeout,
    ];
    assert_eq!(limits.map(|limit| limit.unwrap().as_secs()), [5, 60, 5]);
    let fallback = bank.fallback.as_ref().unwrap();
    assert!(fallback.dependency == backup.circuit && fallback.allows_query);
    assert_eq!(fallback.allowed_headers, ["x-version"]);
    let headers = http::HeaderMap::from_iter(backup.headers.clone());
    assert_eq!(headers["authorization"], "Bearer secret");
    assert_eq!(headers["x-path"], std::env::var("PATH").unwrap().trim());
    assert!(!format!("{config:?}").contains("secret"));
}

#[test]
fn a_file_of_windows_is_read_alike() {
    let text = format!("\u{feff}{}", BANK.replace('\n', "\r\n"));
    let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        read(bytes).unwrap().dependencies[0].timeout,
        Duration::from_secs(9)
    );
}

#[test]
fn an_error_names_its_line() {
    let changed = |old, new| BANK.replace(old, new);
    let added = |lines: &str| format!("{BANK}{lines}");
    let route = |prefix: &str| format!("[[dependency.route]]\nname = 'a'\nprefix = '{prefix}'\n");
    let falls_back = |from: &str, to: &str| {
        BANK.replace("8401", "0")
            .replace("\"bank\"", &format!("'{from}'"))
            + &format!("fallback = '{to}'\n")
    };
    for (file, line, part) in [
        (String::new(), 1, "at least one"),
        (changed("[[dependency]]", "\n[dependency]"), 2, "double brackets"),
        (
            changed("[[dependency]]", "\n[dependency.bank]"),
            2,
            "double brackets",
        ),
        (changed("\"bank\"", "bank"), 2, "string"),
        (changed("\"bank\"", "''"), 2, "empty"),
        (
            changed("127.0.0.1:8401", "localhost:8401"),
            3,
            "an IP address with a port",
        ),
        (changed("127.0.0.1", "0.0.0.0"), 3, "allow_remote"),
        (changed("https://", "https://ann:secret@"), 4, "credentials"),
        (changed("\"9s\"", "9"), 5, "with its unit"),
        (changed("9s", "9"), 5, "with its unit"),
        (changed("9s", "0s"), 5, "from 1 ms"),
        (changed("timeout", "time_out"), 5, "unknown field `time_out`"),
        (changed("https", "http"), 6, "https://"),
        (changed("ca.crt", "none.crt"), 6, "none.crt cannot be read"),
        (changed("ca.crt", "other.key"), 6, "no certificate"),
        (added("timeout = '1s'"), 7, "duplicate key"),
        (added("max_calls = 0"), 7, "nonzero"),
        (added("scope = ''"), 7, "scope"),
        (added("stream_timeout = '0s'"), 7, "from 1 ms"),
        (
            added("fallback = 'none'"),
            7,
            "none is not the name of a dependency",
        ),
        (added("fallback = 'bank'"), 7, "a cycle: bank -> bank"),
        (
            falls_back("a", "b") + &falls_back("b", "c") + &falls_back("c", "b"),
            14,
            "a cycle: b -> c -> b",
        ),
        (added("fallback_query = true"), 2, "need fallback"),
        (added("fallback_headers = ['*']"), 7, "wildcard"),
        (added("fallback_headers = ['A: secret']"), 7, "without a value"),
        (added("headers = 'A: secret'"), 7, "must be a table"),
        (
            added("[dependency.headers]\nA = 'secret'"),
            7,
            "the header a: its value must be like",
        ),
        (
            added("headers.A = { file = 'api.key', secret = 1 }"),
            7,
            "must be like",
        ),
        (added("headers.'A: secret' = 1"), 7, "not the name of a header"),
        (
            added("headers.A = { env = 'a secret' }"),
            7,
            "its variable is not set",
        ),
        (
            added("headers.A = { file = 'secret' }"),
            7,
            "cannot read its file",
        ),
        (
            added("headers.A = { file = 'other.key', prefix = 'secret' }"),
            7,
            "one line",
        ),
        (
            added("headers.Content-Length = { file = 'api.key' }"),
            7,
            "itself",
        ),
        (
            added("allow_host = ['a',\n'b:80']"),
            8,
            "without a scheme or a port",
        ),
        (added("client_key = 'other.key'"), 7, "needs client_cert"),
        (
            added("client_cert = 'own.pem'\nclient_key = 'other.key'"),
            8,
            "not the key of",
        ),
        (added("\n[[dependency]]\nname = 'a'"), 8, "missing field `listen`"),
        (added(&changed("\"bank", "\"other")), 9, "bank listens on"),
        (added(&changed("8401", "8402")), 8, "another dependency"),
        (added(&route("/a/*")), 9, "wildcard"),
        (added(&(route("/a") + &route("/a/"))), 12, "another route"),
        (
            format!("\nadmin_listen = '127.0.0.1:8401'\n{BANK}"),
            2,
            "bank listens on",
        ),
    ] {
        let error = read(&file).unwrap_err();
        let is_right = error.contains(&format!("proxy.toml, line {line}: ")) && error.contains(part);
        assert!(is_right && !error.contains("secret"), "{error}\n{file}");
    }
}

#[tokio::test]
async fn wrong_settings_are_refused_at_the_start() {
    let start = async |upstream: &str, change: fn(&mut Settings)| {
        let (mut settings, client) = (settings(upstream), standalone().connect_lazy().unwrap());
        change(&mut settings);
        Proxy::start(config(vec![settings]), Environment::default(), client)
            .await
            .unwrap_err()
    };
    let remote = start("http://127.0.0.1:1", |it| {
        it.listen = "0.0.0.0:0".parse().unwrap()
    })
    .await;
    assert!(matches!(remote, StartError::NotLoopback(_)));
    let at_once = start("http://127.0.0.1:1", |it| it.timeout = Duration::ZERO).await;
    assert!(matches!(at_once, StartError::Timeout(_)));
    let no_ca: fn(&mut Settings) = |it| it.upstream_ca = Some("Cargo.toml".into());
    assert!(matches!(
        start("http://127.0.0.1:1", no_ca).await,
        StartError::CaWithoutTls
    ));
    assert!(matches!(
        start("https://127.0.0.1:1", no_ca).await,
        StartError::File(_)
    ));
}
