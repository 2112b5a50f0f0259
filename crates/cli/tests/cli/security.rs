//! Encryption, access control, proxies and limits, with real processes.

mod backups;
mod bounded;
mod certificates;
mod defaults;
mod disasters;
mod expiring_tokens;
mod failover;
mod monitor;
mod operations;
mod policy_files;
mod procedures;
mod proxies;
mod renewal;
mod site;

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::{COMMAND_TIMEOUT, CommandOutput, brama, eventually, three_nodes};
use brama_harness::processes::Cluster;
use brama_harness::size::size;
use brama_harness::spec::{ElectionTimeout, Origin, set};
use site::Site;

/// Runs a command with these variables.
fn run(variables: &[(&str, String)], args: &[&str]) -> CommandOutput {
    let output = brama()
        .args(args)
        .env("BRAMA_TIMEOUT", COMMAND_TIMEOUT)
        .envs(variables.iter().cloned())
        .output()
        .unwrap();
    CommandOutput::of(args, &output)
}

/// The command must succeed. Returns what it prints.
fn output(variables: &[(&str, String)], args: &[&str]) -> String {
    let done = run(variables, args);
    assert_eq!(done.code, 0, "{done:?}");
    done.out
}

#[test]
fn a_cluster_of_init_needs_a_token_from_the_beginning() {
    let site = Site::started();
    let path = |name: &str| site.path(name).display().to_string();
    for secret in ["ca.key", "node1.key", "admin.token"] {
        let mode = std::fs::metadata(path(secret)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{secret}");
    }
    let again = run(&[], &["init", &path("")]);
    assert_eq!(again.code, 2, "{again:?}");
    let endpoints = site.endpoints();
    let with_ca = vec![("BRAMA_ENDPOINTS", endpoints), ("BRAMA_CA", path("ca.crt"))];
    let mut admin = with_ca.clone();
    admin.push(("BRAMA_TOKEN_FILE", path("admin.token")));
    let status = eventually(|| {
        let status = run(&admin, &["cluster", "status"]);
        (status.code == 0 && status.err.is_empty()).then_some(status.out)
    });
    assert!(
        status.contains(&format!("feature level {}", brama_core::FeatureLevel::NEWEST)),
        "{status}"
    );

    output(&admin, &["register", "payment_api", "--scope", "shop"]);
    let checkout = path("checkout.token");
    let create = [
        "token", "create", "checkout", "--role", "report", "--scope", "shop", "--out", &checkout,
    ];
    output(&admin, &create);
    let mut service = with_ca.clone();
    service.push(("BRAMA_TOKEN", std::fs::read_to_string(&checkout).unwrap()));
    output(&service, &["failure", "payment_api", "--scope", "shop"]);
    let denied = run(&service, &["open", "payment_api", "--scope", "shop"]);
    assert!(
        denied.code == 10 && denied.err.contains("needs the role operate"),
        "{denied:?}"
    );
    for out in [path("missing/lost.token"), path("")] {
        let lost = run(
            &admin,
            &["token", "create", "lost", "--role", "report", "--out", &out],
        );
        assert!(lost.code == 2 && lost.err.contains(&out), "{lost:?}");
    }
    for flags in [&[][..], &["--must-exist"]] {
        let revoked = run(&admin, &[&["token", "revoke", "lost"], flags].concat());
        assert!(
            revoked.code == 3 && revoked.err.contains("no token \"lost\""),
            "{revoked:?}"
        );
    }
    let tokens = output(&admin, &["token", "list"]);
    assert!(
        tokens.contains("checkout") && tokens.contains("first"),
        "{tokens}"
    );

    let nobody = run(&with_ca, &["list"]);
    assert!(
        nobody.code == 10 && nobody.err.contains("BRAMA_TOKEN"),
        "{nobody:?}"
    );
    // The answer must not depend on whether the request or the refusal is sent first.
    for command in ["list", "success x", "events", "cluster status"].repeat(5) {
        let plain = run(
            &[("BRAMA_ENDPOINTS", site.address(1))],
            &command.split(' ').collect::<Vec<_>>(),
        );
        assert!(plain.code == 6 && plain.err.contains("--ca"), "{plain:?}");
    }

    assert_eq!(output(&admin, &["token", "revoke", "checkout"]), "revoked\n");
    let revoked = eventually(|| {
        let failure = run(&service, &["failure", "payment_api", "--scope", "shop"]);
        (failure.code != 0).then_some(failure)
    });
    assert_eq!(revoked.code, 10, "{revoked:?}");
    let events = [
        "events",
        "--from",
        "oldest",
        "--event",
        "token_revoked",
        "--count",
        "1",
        "--json",
    ];
    let events = output(&admin, &events);
    assert!(
        events.contains(r#""verified":true"#) && events.contains(r#""actor":"first ("#),
        "{events}"
    );
}

/// No call fails that a retry does not cover, and no step stops the cluster.
#[test]
fn a_running_cluster_gets_certificates_and_tokens_node_after_node() {
    let cluster = Cluster::start(&three_nodes(""));
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let folder_path = path("");
    let endpoints = ("BRAMA_ENDPOINTS", cluster.endpoints().join(","));
    let plain = vec![endpoints.clone()];
    output(&plain, &["register", "payment_api"]);

    output(&[], &["cert", "ca", "--out", &folder_path]);
    for id in ["1", "2", "3"] {
        let key = path("ca.key");
        output(
            &[],
            &["cert", "node", id, "--ca-key", &key, "--out", &folder_path],
        );
    }
    let secured = |i: usize, mode: &str| {
        let specs: Vec<_> = (0..3).map(|i| cluster.node(i).spec.clone()).collect();
        let mut file = toml::Table::new();
        ElectionTimeout::Long.apply(&mut file);
        set(&mut file, "security", "mode", mode);
        set(&mut file, "security", "ca_file", path("ca.crt"));
        set(
            &mut file,
            "security",
            "cert_file",
            path(&format!("node{}.crt", i + 1)),
        );
        set(
            &mut file,
            "security",
            "key_file",
            path(&format!("node{}.key", i + 1)),
        );
        specs[i].write_config(&Origin::members(&specs), &file).unwrap();
        assert!(cluster.stop_node(i).success());
        cluster.start_node(i);
    };
    let stop = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let reports = threads.spawn(|| {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                // The command itself tries all nodes. It does not repeat a report whose outcome is
                // unknown, because the leader changed (exit code 7): it could count twice.
                let done = run(&plain, &["success", "payment_api"]);
                assert!(matches!(done.code, 0 | 7), "{done:?}");
                count += 1;
                std::thread::sleep(Duration::from_millis(size(50, 0)));
            }
            count
        });
        let restarts = threads.spawn(|| {
            for i in 0..3 {
                secured(i, "migrate");
                cluster.wait_until_ready();
            }
        });
        // Also after a panic, or the scope would wait for the reports for ever.
        let restarted = restarts.join();
        stop.store(true, Ordering::Relaxed);
        restarted.unwrap();
        assert!(reports.join().unwrap() > 0);
    });

    let warned = run(&plain, &["cluster", "status"]);
    assert!(
        warned.code == 0 && warned.err.contains("security.mode is \"migrate\""),
        "{warned:?}"
    );
    let is_caller = |line: &str| {
        line.split_whitespace()
            .take(4)
            .eq(["127.0.0.1", "1", "no", "(none)"])
    };
    assert!(warned.out.lines().any(is_caller), "{warned:?}");
    let config = cluster.node(1).config_path().display().to_string();
    let token = path("admin.token");
    output(
        &[],
        &["token", "create", "--first", "--config", &config, "--out", &token],
    );
    let admin = vec![
        endpoints,
        ("BRAMA_CA", path("ca.crt")),
        ("BRAMA_TOKEN_FILE", token),
    ];
    output(&admin, &["failure", "payment_api"]);
    for i in 0..3 {
        secured(i, "required");
        eventually(|| {
            let status = run(&admin, &["cluster", "status"]);
            let are_ready = status.out.matches(" yes ").count() == 3;
            (status.code == 0 && are_ready).then_some(())
        });
    }
    let refused = run(&plain, &["list", "--timeout", "2s"]);
    assert_eq!(refused.code, 6, "{refused:?}");
    output(&admin, &["status", "payment_api"]);

    // The certificate of another node, and of another cluster.
    let other = |cluster_name: &str, id: &str| {
        let key = path("ca.key");
        let args = [
            "cert",
            "node",
            id,
            "--cluster",
            cluster_name,
            "--ca-key",
            &key,
            "--out",
            &folder_path,
            "--replace",
        ];
        output(&[], &args);
        if id != "3" {
            std::fs::copy(path("node2.crt"), path("node3.crt")).unwrap();
            std::fs::copy(path("node2.key"), path("node3.key")).unwrap();
        }
        let config = cluster.node(2).config_path().display().to_string();
        let checked = run(&[], &["config", "check", "--config", &config]);
        assert_eq!(checked.code, 2, "{checked:?}");
        checked.err
    };
    let error = other("brama", "2");
    assert!(
        error.contains(r#"belongs to node 2 of cluster "brama", and this is node 3"#),
        "{error}"
    );
    let error = other("test", "3");
    assert!(
        error.contains(r#"belongs to node 3 of cluster "test""#),
        "{error}"
    );
}

#[test]
fn with_security_a_missing_or_empty_file_never_means_open() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("node.toml");
    let check = |text: &str| {
        let node =
            "[node]\nid = 1\ndata_dir = \"d\"\n[cluster]\nmembers = [{ id = 1, peer = \"127.0.0.1:1\" }]\n";
        std::fs::write(&config, format!("{node}{text}")).unwrap();
        run(
            &[],
            &["config", "check", "--config", &config.display().to_string()],
        )
    };
    let empty = folder.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    let with = |ca: &Path| {
        let ca = ca.display();
        format!(
            "[security]\nmode = \"required\"\nca_file = \"{ca}\"\ncert_file = \"{ca}\"\nkey_file = \"{ca}\"\n"
        )
    };
    for (text, expected) in [
        ("[security]\n".to_owned(), "security.mode is missing"),
        (
            "[security]\nmode = \"required\"\n".to_owned(),
            "security.ca_file is missing",
        ),
        ("[security]\nmode = \"off\"\n".to_owned(), "unknown variant `off`"),
        (
            with(Path::new("/nowhere/ca.crt")),
            "/nowhere/ca.crt cannot be read",
        ),
        (with(&empty), "empty has no certificate in PEM format"),
    ] {
        let checked = check(&text);
        assert!(
            checked.code == 2 && checked.err.contains(expected),
            "{expected}: {checked:?}"
        );
    }
    assert_eq!(check("").code, 0);
}
