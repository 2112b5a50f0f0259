//! Loads the configuration of a node: a file, and environment variables that override it.

use std::fs;

use brama_node::config::{ConfigError, Loaded, Sources, load};

use crate::{Target, assert_readable, part, project_file, split};

pub(crate) const TARGET: Target = Target {
    name: "configuration",
    seeds,
    run,
};

/// The input contains the file, followed by one variable per line.
fn run(bytes: &[u8]) {
    let (file, variables) = split(bytes);
    let variables = String::from_utf8_lossy(variables);
    let variables = variables.lines().filter_map(|line| line.split_once('='));
    let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("brama.toml");
    fs::write(&path, file).expect("a temporary file");
    let sources = Sources {
        file: Some(path),
        environment: environment.collect(),
        flags: Vec::new(),
    };
    match load(&sources) {
        Ok(loaded) => assert_stays(&loaded),
        Err(error) => {
            if let ConfigError::Invalid { key, .. } = &error {
                assert!(key.contains('.'), "{error}");
            }
            assert_readable(&error.to_string());
        }
    }
}

/// Checks that the output of `brama config show` is a valid configuration with the same values.
fn assert_stays(loaded: &Loaded) {
    let shown = || loaded.settings.iter();
    let variable = |key: &str| format!("BRAMA_{}", key.replace('.', "__").to_uppercase());
    // Some defaults are shown as a description instead of a value.
    let set = shown().filter(|setting| setting.origin != "default");
    let environment = set.filter_map(|setting| Some((variable(setting.key), setting.value.clone()?)));
    let sources = Sources {
        environment: environment.collect(),
        ..Sources::default()
    };
    let again = load(&sources).expect("shown settings must be valid");
    let values = |setting: &brama_node::config::Setting| setting.value.clone();
    assert!(
        again.settings.iter().map(values).eq(shown().map(values)),
        "{loaded:?} {again:?}"
    );
}

fn seeds() -> Vec<Vec<u8>> {
    let complete = &project_file("tests/released/1ce51979/configuration.toml");
    let joining = &project_file("tests/released/1ce51979/joining.toml");
    let small = "[node]\nid = 1\ndata_dir = \"d\"\n[cluster]\nmembers = [{ id = 1, peer = \"a:1\" }]\n";
    let variables = "BRAMA_NODE__ID=1\nBRAMA_NODE__DATA_DIR=d\nBRAMA_CLUSTER__MEMBERS=1=a:1,2=b:1\n\
        BRAMA_RAFT__HEARTBEAT_INTERVAL=150ms\nBRAMA_DEFAULTS__BACKOFF_FACTOR=1.5\nBRAMA_LOG__FORMAT=json\n";
    let seed = |file: &str, variables: &str| [&part(file.as_bytes()), variables.as_bytes()].concat();
    vec![
        seed(complete, ""),
        seed(joining, ""),
        seed(
            small,
            "BRAMA_LIMITS__MAX_EVENTS=12\nBRAMA_DEFAULTS__EXPIRY=never\n",
        ),
        seed("", variables),
    ]
}
