//! Policy files as people write them, and their errors. `control/policy_files.rs` applies files.

use brama_core::policy::spec::OPTIONS;
use brama_core::policy::{EffectivePolicy, Policy};
use brama_policy_file::{PolicyFiles, schema, write};
use brama_proto::v1;

const SAMPLE: &str = include_str!("../../../../../config/policies.toml");

fn request(bytes: impl AsRef<[u8]>) -> v1::ApplyPoliciesRequest {
    PolicyFiles::read([("a.toml", bytes.as_ref())]).unwrap().request()
}

fn errors(bytes: impl AsRef<[u8]>) -> String {
    PolicyFiles::read([("a.toml", bytes.as_ref())])
        .unwrap_err()
        .to_string()
}

/// A file with one circuit. Its options begin in line 4.
fn circuit(options: &str) -> String {
    format!("owner = 'shop'\n[[circuit]]\nname = 'pay'\n{options}\n")
}

#[test]
fn the_encoding_and_the_line_ends_do_not_matter() {
    let text = SAMPLE.replace("search", "caf\u{e9} \u{1f692}");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    for bytes in [
        windows.clone().into_bytes(),
        text.replace('\n', "\r\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        text.trim_end().into(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
    ] {
        assert_eq!(request(&bytes), request(&text));
    }
}

#[test]
fn other_encodings_and_invisible_characters_are_named() {
    let utf16: Vec<_> = SAMPLE.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, line, cause) in [
        (&utf16[..], 1, "UTF-16 without a byte order mark"),
        (b"owner = 'a'\r\n[[circuit]]\r\nname = 'caf\xe9'", 3, "Latin-1"),
        (b"owner = 'a'\r# caf\xe9", 2, "Latin-1"),
        (b"owner = 'a'\r\n\x1a", 2, "U+001A"),
        ("owner = 'a'\n\u{feff}[defaults]".as_bytes(), 2, "U+FEFF"),
        ("owner =\u{a0}'a'".as_bytes(), 1, "U+00A0"),
        ("owner\u{200b} = 'a'".as_bytes(), 1, "U+200B"),
    ] {
        let found = errors(bytes);
        let is_right = found.starts_with(&format!("a.toml:{line}: ")) && found.contains(cause);
        assert!(is_right && found.lines().count() == 1, "{found}");
    }
}

#[test]
fn each_spelling_of_a_value_means_the_same() {
    for (key, spellings) in [
        ("max_attempts", &["1000", "1_000", "'1000'", "+1000"][..]),
        ("max_attempts", &["'off'", "'OFF'", "4294967295"]),
        (
            "expiry",
            &[
                "'90s'",
                "'1m 30s'",
                "'1.5m'",
                "'90000ms'",
                "' 90 Seconds '",
                "'90\u{a0}s'",
            ],
        ),
        (
            "failure_rate_threshold",
            &["0.07", "'7%'", "'7 %'", "'0.07'", "7e-2"],
        ),
        ("failure_rate_threshold", &["1.0", "'100%'"]),
        ("failure_rate_threshold", &["0", "'off'", "'0%'"]),
        ("ramp_duration", &["0", "'off'", "'0s'"]),
        ("window", &["'100 calls'", "'100calls'"]),
        ("backoff_factor", &["2", "2.0", "'2'"]),
        ("adaptive", &["false", "'off'", "'False'"]),
        (
            "classes",
            &["{ a = 3, 404 = 'ignored' }", "['404=ignored', 'a = 3']"],
        ),
        ("classes", &["{}", "[]", "'none'"]),
    ] {
        let read = |value: &str| request(circuit(&format!("{key} = {value}")));
        assert_ne!(read(spellings[0]), request(circuit("")), "{key}");
        for spelling in spellings {
            assert_eq!(read(spelling), read(spellings[0]), "{key} = {spelling}");
        }
    }
}

#[test]
fn an_error_names_file_line_key_and_what_to_write() {
    for (line, advice) in [
        ("expiry = 30", "write \"30s\" or \"30ms\""),
        ("expiry = '30'", "write \"30s\" or \"30ms\""),
        ("expiry = '5M'", "write m for minutes"),
        ("expiry = '1500us'", "whole milliseconds"),
        ("expiry = '31d'", "is 31d, must be 1ms to 30d"),
        ("expiry = 30s # long", "needs quotes: expiry = \"30s\""),
        ("expiry = \u{201c}30s\u{201d}", "straight quotes"),
        ("expiry: 30s", "key = value"),
        ("expiry =", "the value is missing"),
        ("window = 100", "write \"100 calls\" or \"100s\""),
        ("ramp_min = 50", "write \"50%\""),
        ("ramp_min = 1", "write \"1%\" or \"100%\""),
        ("ramp_min = '0,5'", "such as \"50%\" or 0.5"),
        ("ramp_min = nan", "such as \"50%\" or 0.5"),
        ("ramp_min = 0,5", "a decimal point"),
        ("max_attempts = 99999999999999999999", "too large"),
        ("policy.expiry = '1s'", "directly in the entry"),
        ("max_attempts = 0", "at least 1, or \"off\""),
        ("max_attempts = 1.000", "without a point"),
        ("max_attempts = -1", "a positive number"),
        ("expiry_strategy = 'progresive'", "did you mean progressive?"),
        ("classes = ['a=1', 'a=2']", "two rules"),
        ("max_atempts = 3", "did you mean max_attempts?"),
        ("maxAttempts = 3", "did you mean max_attempts?"),
        ("expiry_ms = 3", "did you mean expiry?"),
        ("strategy = 'fixed'", "did you mean expiry_strategy?"),
        ("identifier = 'a'", "did you mean name?"),
        ("retries = 3", "the nearest valid name is"),
        ("cleanup_interval = '1s'", "move it to [defaults]"),
        ("initial_expiry = '2s'\nmax_expiry = '1s'", "more than max_expiry"),
        ("scope = ''", "leave it out"),
        ("scope = 7", "a text in quotes"),
        ("name = 'again'", "duplicate key"),
    ] {
        let (found, key) = (errors(circuit(line)), line.split([' ', ':', '.']).next().unwrap());
        let is_right = found.starts_with("a.toml:4: ") && found.contains(key) && found.contains(advice);
        assert!(is_right && found.lines().count() == 1, "{line}\n{found}");
    }
    for (file, expected) in [
        ("", "a.toml:1: owner is missing"),
        (
            "owner = 'a'\n[[circuits]]",
            "a.toml:2: circuits is an unknown key; did you mean circuit?",
        ),
        (
            "owner = 'a'\n\n[circuit.pay]",
            "a.toml:3: circuit must be a list of tables",
        ),
        ("owner = 'a'\n\n[[circuit]]", "a.toml:3: circuit: name is missing"),
        ("owner = 'a'\nexpiry = '1s'", "a.toml:2: expiry must stand below"),
        (
            "owner = 'a'\n[[profile]]",
            "a.toml:2: profile must have a table for each name",
        ),
        (
            "owner = 'a'\n[profile.p]\nbind = ['scop=a']",
            "a.toml:3: profile p: bind has \"scop=a\": scop is no condition; did you mean scope?",
        ),
        (
            "owner = 'a'\n[profile.p]\nbind = ['state=open']",
            "a.toml:3: profile p: bind has conditions for states",
        ),
        (
            "owner = 'a'\n[profile.p]\nbind = [{}]",
            "a.toml:3: profile p: bind has a table without conditions",
        ),
    ] {
        assert!(errors(file).starts_with(expected), "{file}\n{}", errors(file));
    }
}

#[test]
fn the_errors_of_all_files_come_at_once() {
    let first = circuit("expiry = 30\nwindow = 5\nramp_min = 5\n[defaults]\nexpiri = '1s'");
    let second = circuit("[defaults]");
    let third = circuit("expiry = 30s\nramp_min = 5%");
    let files = [("a", &first), ("c", &third), ("b", &second)];
    let found = PolicyFiles::read(files.map(|(name, text)| (name, text.as_bytes()))).unwrap_err();
    let places: Vec<_> = found
        .errors
        .iter()
        .map(|error| format!("{}:{}", error.file, error.line))
        .collect();
    // A syntax error ends its file.
    assert_eq!(
        places,
        ["a:4", "a:5", "a:6", "a:8", "c:4", "b:2", "b:4"],
        "{found}"
    );
    assert!(
        found.errors[6].text.starts_with("defaults is also at a:7"),
        "{found}"
    );

    let keys: Vec<_> = (0..10_000)
        .map(|number| format!("{}{number} = 1", "k".repeat(200)))
        .collect();
    let found = errors(circuit(&keys.join("\n")));
    assert!(
        found.ends_with("there are more errors") && found.len() < 20_000,
        "{found}"
    );
}

#[test]
fn a_refusal_of_the_cluster_gets_its_place() {
    let sample = SAMPLE.replace("adaptive = true", "expiry = '30s'");
    let files = PolicyFiles::read([("a.toml", sample.as_bytes())]).unwrap();
    let line_of = |start: &str| sample.lines().position(|line| line.starts_with(start)).unwrap() + 1;
    for (field, skipped, start, text) in [
        (
            "circuits[1].policy.initial_expiry_ms",
            0,
            "initial_expiry",
            "circuit shop / search: initial_expiry",
        ),
        (
            "circuits[0].policy.max_expiry_ms",
            1,
            "max_expiry",
            "circuit shop / search: max_expiry",
        ),
        (
            "circuits[0].owner",
            0,
            "[[circuit]]",
            "circuit shop / payment_api: owner",
        ),
        ("profiles[0].bindings[0].scope", 0, "bind", "profile http: bind"),
        ("defaults.policy.expiry.ms", 0, "expiry", "defaults: expiry"),
    ] {
        let found = files.locate(&format!("{field} is wrong"), skipped, &[]).unwrap();
        assert_eq!(
            found.to_string(),
            format!("a.toml:{}: {text} is wrong", line_of(start))
        );
    }
    assert_eq!(files.locate("circuits[2].owner is wrong", 0, &[]), None);
    assert_eq!(files.locate("the cluster has no leader", 0, &[]), None);
}

#[test]
fn a_check_finds_profiles_that_inherit_from_each_other() {
    let check = |base: &str| {
        let file = format!("owner = 'a'\n[profile.a]\nbase = 'b'\n[profile.b]\nbase = '{base}'");
        PolicyFiles::read([("a.toml", file.as_bytes())])
            .unwrap()
            .check()
            .map_err(|error| error.line)
    };
    assert_eq!(
        [check("a"), check("b"), check("stored")],
        [Err(3), Err(5), Ok(())]
    );
}

#[test]
fn every_option_of_the_table_is_written_and_read() {
    let mut policies = vec![EffectivePolicy::default().all_values()];
    assert!(OPTIONS.iter().all(|option| option.value(&policies[0]).is_some()));
    // Shares with all digits, and very small ones.
    policies.extend((1..=997).map(|number| Policy::new().ramp_min(f64::from(number) / 997.0)));
    policies.push(Policy::new().expiry_jitter(f64::MIN_POSITIVE));
    let circuits = policies
        .iter()
        .enumerate()
        .map(|(number, policy)| v1::CircuitEntry {
            name: Some(v1::CircuitName {
                scope: None,
                identifier: number.to_string(),
            }),
            policy: Some(policy.into()),
            owner: Some("shop".to_owned()),
        });
    let export = v1::ExportPoliciesResponse {
        circuits: circuits.collect(),
        ..Default::default()
    };
    let file = write(&v1::ExportPoliciesRequest::default(), &export).unwrap();
    assert_eq!(request(file).circuits, export.circuits);
}

#[test]
fn the_committed_schema_is_that_of_the_table_of_options() {
    let committed: serde_json::Value =
        serde_json::from_str(include_str!("../../../../../config/policies.schema.json")).unwrap();
    assert!(
        committed == schema(),
        "run: brama export --schema > config/policies.schema.json"
    );
    for option in OPTIONS {
        let description = committed["definitions"][option.name]["description"]
            .as_str()
            .unwrap();
        assert!(
            !description.starts_with(" Built in"),
            "{} needs a comment in types.proto",
            option.name
        );
    }
}
