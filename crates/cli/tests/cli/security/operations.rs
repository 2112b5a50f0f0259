//! The commands of the pages in docs/operate, as they are written, in a cluster with security.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use crate::security::site::{Site, all_blocks, blocks};
use crate::support::eventually;

const ALL: [usize; 3] = [1, 2, 3];
/// Something of each kind.
const FILL: &str = "brama configure --max-attempts 7
    brama profile set slow --bind scope=shop --expiry 1h
    brama register pay --scope shop --metadata team=a
    brama report pay --scope shop --success 5 --failure 7
    brama register 'żółć/€' --failure-rate-threshold 50% --window '10 calls'
    brama mode 'żółć/€' forced_open --for 2h
    brama token create checkout --role report --out checkout.token";
const SHOW: &str =
    "brama list --json; brama profile list --json; brama policy --json; brama token list --json";

/// All that `SHOW` prints, and the id of the cluster.
fn state(site: &Site) -> (Vec<Value>, String) {
    let (mut lines, mut cluster) = (site.sh(SHOW).json_lines(), Value::Null);
    for line in &mut lines {
        crate::support::compare::remove_measured(line);
        if let Some(header) = line.as_object_mut().unwrap().remove("header") {
            cluster = header["cluster_id"].clone();
        }
    }
    (lines, cluster.to_string())
}

#[test]
fn every_section_with_commands_has_a_test() {
    for (page, tested) in [
        (
            "backup.md",
            &[
                "Back up",
                "Copy a backup",
                "Try a backup",
                "Recover from one node",
                "Restore",
                "After a restore",
                "Empty nodes that find backups",
            ][..],
        ),
        (
            "upgrade.md",
            &["Upgrade a cluster", "Replace a node", "Add a node"],
        ),
        (
            "troubleshooting.md",
            &["A call was rejected", "An error is misjudged"],
        ),
        // packaging/checks runs the first three.
        (
            "deploy.md",
            &[
                "1. Write the files of the cluster",
                "3. Start the nodes",
                "4. Check the cluster",
                "5. Connect a service",
            ],
        ),
    ] {
        for (heading, _) in all_blocks(page, "sh") {
            assert!(tested.contains(&heading.as_str()), "{page}: {heading}");
        }
    }
}

#[test]
fn a_new_cluster_logs_no_error() {
    let site = Site::started();
    site.sh(FILL);
    for id in ALL {
        let log = site.read(&format!("node{id}.log"));
        assert!(log.contains(" INFO ") && !log.contains(" ERROR "), "{log}");
    }
}

#[test]
fn an_operator_exempts_the_error_of_a_service() {
    let mut site = Site::init(1);
    site.start(&[1]);
    let [create_token, _variables] = blocks("deploy.md", "5. Connect a service", "sh");
    site.sh(&create_token);
    site.sh("export BRAMA_TOKEN_FILE=checkout.token
        brama register ledger; brama failure ledger --class OutOfStock");
    let [look_up] = blocks("troubleshooting.md", "A call was rejected", "sh");
    // The history opens a moment after the start.
    site.until(&look_up);
    let [exempt] = blocks("troubleshooting.md", "An error is misjudged", "sh");
    assert!(site.sh(&exempt).out.contains("OutOfStock: 1"));
    assert!(site.sh("brama policy ledger").out.contains("OutOfStock=ignored"));
}

#[test]
fn a_backup_is_restored() {
    let mut site = Site::started();
    site.sh(FILL);
    site.says("brama backup no.backup --token-file checkout.token", 10, "admin");
    site.sh("brama token create shop --role admin --scope shop --out shop.token");
    site.says("brama backup no.backup --token-file shop.token", 10, "scopes");
    site.sh("brama webhook add pager http://127.0.0.1:1/hidden-path --select scope=none");
    let (before, old_cluster) = state(&site);
    let [back_up, download] = blocks("backup.md", "Back up", "sh");
    // The history opens a moment after the start.
    site.until("brama backup --history - > /dev/null");
    let listed = site.sh(&back_up).out;
    for part in ["checkout", "slow", "żółć/€", "7 of 12"] {
        assert!(listed.contains(part), "{part}: {listed}");
    }
    let hash = site.read("node1.toml").rsplit('"').nth(1).unwrap().to_owned();
    assert!(!site.sh("brama inspect brama.backup --json").out.contains(&hash));
    assert_eq!(
        site.path("brama.backup").metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
    if site.has("curl") {
        site.sh(&download);
    }
    let cursor = site
        .sh("brama events --from oldest --count 1 --cursors --json")
        .json()["cursor"]
        .clone();
    site.sh("brama token revoke checkout; brama register later");

    let [restore] = blocks("backup.md", "Restore", "sh");
    let [review] = blocks("backup.md", "After a restore", "sh");
    ALL.iter().for_each(|id| site.end(&format!("node{id}"), "KILL"));
    site.allow_elections();
    site.says(&restore, 1, "already has data");
    site.sh("mv data/node1 old1; mv data/node3 old3");
    site.says(&restore, 0, "tokens that were revoked since then are valid again");
    site.serve(2);
    site.serve(1);
    site.wait_for_log("node1", "node 2 still has the data of cluster");
    site.end("node2", "KILL");
    site.sh("mv data/node2 old2");
    site.start(&[2, 3]);

    assert!(site.sh(&review).out.contains("checkout"));
    assert!(site.sh("brama webhook list").out.contains("paused"));
    assert!(!listed.contains("hidden-path"));
    let (after, new_cluster) = state(&site);
    assert_eq!(after, before);
    assert_ne!(new_cluster, old_cluster);
    site.says(
        &format!("brama events --from {cursor} --count 1"),
        2,
        "another cluster",
    );
    site.until("brama audit | grep checkout");
    site.until("brama success pay --scope shop --token-file checkout.token");

    // An old node returns.
    site.end("node3", "KILL");
    site.sh("rm -r data/node3; mv old3 data/node3");
    site.serve(3);
    site.wait_for_log("node3", "this node is left over");
    site.restart(1);
    site.wait_for_log("node1", "another node (node 3 of cluster");
    let log = site.read("node3.log");
    assert!(
        log.matches("left over").count() == 1 && !log.contains("WARN openraft"),
        "{log}"
    );
    site.sh(
        "brama status pay --scope shop --endpoints db1.internal:7401; test ! -e data/node1/restored.state",
    );
}

#[test]
fn a_cluster_is_recovered_from_one_node() {
    let mut site = Site::started();
    site.sh(FILL);
    site.sh("brama register timed --endpoints db2.internal:7401; brama open timed --expiry 1h");
    // The survivor has applied everything.
    site.sh("brama list --endpoints db2.internal:7401");
    let (before, old_cluster) = state(&site);
    let [recover] = blocks("backup.md", "Recover from one node", "sh");
    let [review] = blocks("backup.md", "After a restore", "sh");
    site.says("brama inspect data/node2", 1, "in use");
    site.end("node2", "TERM");
    site.end("node1", "KILL");
    site.says("brama recover data/node2 --config node2.toml", 1, "node 3 at");
    site.says(
        "brama recover data/node2 --config node2.toml --force",
        1,
        "rename that directory",
    );
    site.end("node3", "KILL");
    site.sh("rm -r data/node1 data/node3");

    let files = "find . -printf '%p %s %T@ %m\\n' | sort; find . -type f | sort | xargs sha256sum";
    let original = site.sh(&format!("cd data/node2; {files}")).out;
    site.says(&recover, 0, "are lost");
    assert_eq!(site.sh(&format!("cd data/node2.old; {files}")).out, original);
    site.allow_elections();
    // Node 1 would create an empty cluster.
    site.start(&ALL);
    site.sh(&review);
    let (after, new_cluster) = state(&site);
    assert_eq!(after, before);
    assert_ne!(new_cluster, old_cluster);
}

#[test]
fn a_node_is_replaced_and_the_cluster_upgraded() {
    let mut site = Site::started();
    site.end("node3", "KILL");
    site.until("brama register before --if-exists keep");
    site.sh(&blocks::<1>("upgrade.md", "Replace a node", "sh").concat());
    let [certificate, promote] = blocks("upgrade.md", "Add a node", "sh");
    site.sh(&certificate);
    site.write(
        "node4.toml",
        &blocks::<1>("upgrade.md", "Add a node", "toml").concat(),
    );
    site.start(&[4]);
    site.until(&promote);
    let endpoints = "export BRAMA_ENDPOINTS=db1.internal:7401,db2.internal:7401,db4.internal:7401";
    for step in blocks::<2>("upgrade.md", "Upgrade a cluster", "sh") {
        site.until(&format!("{endpoints}\n{step}"));
    }
    assert!(
        site.sh("brama inspect before-upgrade.backup")
            .out
            .contains("before")
    );
}

#[test]
fn a_node_writes_backups_regularly_and_keeps_the_newest() {
    let mut site = Site::init(1);
    let [section] = blocks("backup.md", "Back up regularly", "toml");
    site.edit_config(1, |text| {
        format!(
            "{text}{}",
            section
                .replace("/var/backups/brama", "backups")
                .replace("1h", "1s")
                .replace("24", "2")
        )
    });
    site.sh("mkdir backups; touch backups/brama-00000000-node1-20200101T000000Z.backup");
    site.start(&[1]);
    site.sh("brama register kept");
    let written = || site.read("node1.log").matches("wrote a backup").count();
    let before = written();
    eventually(|| (written() >= before + 3).then_some(()));
    site.until(
        "test $(ls backups | wc -l) = 3; brama inspect $(ls backups/*.backup | tail -n 1) | grep kept",
    );
    site.sh("test -e backups/brama-00000000-node1-20200101T000000Z.backup");
    site.until("rm -rf backups; touch backups; test -f backups");
    site.wait_for_log("node1", "the regular backup has failed");
    site.sh("brama register still_served");
}

#[test]
fn a_token_for_one_scope_counts_only_its_circuits() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh(
        "brama register a --scope shop; brama register b --scope bank; brama register c
        brama cluster limits --max-circuits 3
        brama token create shop --role observe --scope shop --out shop.token",
    );
    for (token, count) in [("admin", "3 circuits"), ("shop", "1 circuit")] {
        // The warning about a full table has the number of all circuits.
        let status = site.sh(&format!("brama cluster status --token-file {token}.token 2>&1"));
        let warns = status.out.contains("3 of at most 3");
        assert_eq!(warns, token == "admin", "{}", status.out);
        for command in ["cluster status", "top --once"] {
            let out = site
                .sh(&format!("brama {command} --token-file {token}.token"))
                .out;
            assert!(
                out.lines().next().is_some_and(|line| line.contains(count)),
                "{out}"
            );
        }
    }
}
