//! Restores together with changes of the members, lost disks, and mistakes of an operator.

use std::net::TcpListener;

use serde_json::Value;

use crate::security::site::{Site, blocks};
use crate::support::eventually;

const BACKUP_SECTION: &str = "[backup]\ndir = 'backups'\n";

fn kill(site: &mut Site, ids: &[usize]) {
    ids.iter().for_each(|id| site.end(&format!("node{id}"), "KILL"));
}

/// Waits until each of these nodes serves, and knows exactly them as the voters.
fn wait_for_voters(site: &Site, ids: &[usize]) {
    for id in ids {
        let status = format!("brama cluster status --json --endpoints {}", site.address(*id));
        site.wait_for_log(&format!("node{id}"), "ready: the state is recovered");
        eventually(|| {
            let status = site.try_sh(&status).json_lines();
            let members = status.first()?["members"].as_array()?.iter();
            let voters = members.filter(|member| member["voter"] == true);
            let voters: Vec<_> = voters.map(|member| member["node_id"].clone()).collect();
            (voters == ids.iter().map(|id| Value::from(*id)).collect::<Vec<_>>()).then_some(())
        });
    }
}

/// Replaces node 3 by node 4, as the docs say. No other configuration changes.
fn replace_node_3(site: &mut Site) {
    let [certificate, promote] = blocks("upgrade.md", "Add a node", "sh");
    site.until("brama cluster remove 3");
    assert_eq!(site.exit_code_of("node3"), Some(11));
    site.sh(&certificate);
    site.write(
        "node4.toml",
        &blocks::<1>("upgrade.md", "Add a node", "toml").concat(),
    );
    site.start(&[4]);
    site.until(&promote);
}

#[test]
fn a_cluster_with_a_replaced_node_is_restored_and_recovered_with_its_configurations() {
    const NODES: [usize; 3] = [1, 2, 4];
    let mut site = Site::started();
    replace_node_3(&mut site);
    site.until("brama register kept --if-exists keep; brama backup the.backup --endpoints db4.internal:7401");
    site.until("brama register lost --if-exists keep");
    kill(&mut site, &NODES);
    site.allow_elections();
    site.sh("rm -r data; brama restore - --config node1.toml < the.backup");
    site.serve(4);
    site.serve(1);
    site.wait_for_log("node1", "the restored cluster begins with");
    site.serve(2);
    wait_for_voters(&site, &NODES);
    site.says("brama status lost", 3, "lost");

    // The survivor has `cluster.join`, and no list names it.
    site.until("brama register recovered --if-exists keep; brama list --endpoints db4.internal:7401");
    site.end("node4", "TERM");
    kill(&mut site, &[1, 2]);
    site.sh("mv data old; brama recover old/node4 --config node4.toml");
    NODES.iter().for_each(|id| site.serve(*id));
    wait_for_voters(&site, &NODES);
    for id in NODES {
        let on_node = format!("export BRAMA_ENDPOINTS={}", site.address(id));
        let audit = site
            .sh(&format!("{on_node}; brama status recovered; brama audit"))
            .out;
        assert!(
            audit.contains("restored from a backup") && audit.contains("recovered from node 4"),
            "{audit}"
        );
        for command in ["history kept", "try-policy kept --max-attempts 1"] {
            let answer = site.sh(&format!("{on_node}; brama {command} --json")).json();
            assert_eq!(answer["gaps"].as_array().map(Vec::len), Some(2), "{answer}");
        }
        site.says(
            &format!("{on_node}; brama incidents"),
            0,
            "incidents may be missing",
        );
    }
}

#[test]
fn the_first_members_wait_for_a_restored_node_that_they_do_not_list() {
    let mut site = Site::started();
    site.until("brama register kept --if-exists keep; brama backup the.backup");
    kill(&mut site, &[1, 2, 3]);
    site.sh(&blocks::<2>("upgrade.md", "Add a node", "sh")[0]);
    // Like a lost machine, this address delays each survey.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let seeds = format!("join = ['{}', ", silent.local_addr().unwrap());
    let [config] = blocks("upgrade.md", "Add a node", "toml");
    site.write("node4.toml", &site.localize(&config).replace("join = [", &seeds));
    site.allow_elections();
    site.sh("rm -r data; brama restore the.backup --config node4.toml");
    site.serve(4);
    site.wait_for_log("node4", "the restored cluster begins with");
    [3, 2, 1].iter().for_each(|id| site.serve(*id));
    wait_for_voters(&site, &[1, 2, 3, 4]);
    site.until("brama status kept");
}

/// Waits ten seconds for node 3, which no longer exists.
#[test]
fn a_node_that_is_newer_than_the_backup_and_starts_late_gets_its_vote() {
    let mut site = Site::started();
    site.sh("brama backup the.backup");
    replace_node_3(&mut site);
    kill(&mut site, &[1, 2, 4]);
    site.allow_elections();
    site.sh("rm -r data; brama restore the.backup --config node2.toml");
    [2, 4].iter().for_each(|id| site.serve(*id));
    wait_for_voters(&site, &[2, 4]);
    site.serve(1);
    wait_for_voters(&site, &[1, 2, 4]);
}

#[test]
fn a_restore_never_advises_to_wipe_a_majority() {
    let mut site = Site::started();
    site.sh("brama backup the.backup");
    let restore = "brama restore the.backup --config node3.toml";
    site.says(restore, 1, "is serving");
    kill(&mut site, &[3]);
    site.sh("rm -r data/node3");
    site.says(restore, 1, "brama cluster remove 3");
    site.says("brama restore --empty --config node3.toml", 1, "is serving");
    site.sh("test ! -e data/node3");
    // Only the backup names the other nodes, as after their replacement.
    site.says(
        &format!("{restore} --members 3=db3.internal:7411"),
        1,
        "is serving",
    );
    site.sh(&format!("{restore} --force"));
    site.serve(3);
    site.wait_for_log("node3", "Replace this node instead");
    assert!(!site.read("node3.log").contains("away"));
}

#[test]
fn a_backup_without_a_majority_has_the_time_of_its_state() {
    let mut site = Site::started();
    let local = "--consistency local --endpoints db3.internal:7401";
    // The node waits only a second for the majority to confirm its state.
    eventually(|| {
        let current = site.sh(&format!("brama backup current.backup --json {local}"));
        (current.json()["had_majority"] == true).then_some(())
    });
    kill(&mut site, &[1, 2]);
    site.says(
        &format!("brama backup - {local} > cut.backup"),
        0,
        "node 3 had no majority",
    );
    site.end("node3", "TERM");
    let [backup, directory] = ["- < cut.backup", "data/node3"]
        .map(|path| site.sh(&format!("brama inspect --summary --json {path}")).json());
    assert_eq!(backup["had_majority"], false);
    // The log can end with entries that were not committed.
    assert!(
        backup["time"].as_str() <= directory["time"].as_str(),
        "{backup} {directory}"
    );
    site.sh("mv data old");
    site.says(
        "brama restore cut.backup --config node3.toml",
        0,
        "node 3 had no majority",
    );
}

#[test]
fn empty_nodes_that_find_backups_wait_for_a_decision() {
    let mut site = Site::init(3);
    // Only a node that does not create the cluster sees the backups.
    site.edit_config(3, |text| format!("{text}{BACKUP_SECTION}"));
    site.start(&[1, 2, 3]);
    site.wait_for_log("node3", "wrote a backup");
    site.sh(
        "brama register kept; brama backup backups/a; brama register damaged; brama backup backups/b
        truncate -s -1 backups/b",
    );
    let [restore, empty] = blocks("backup.md", "Empty nodes that find backups", "sh")
        .map(|command| command.replace("/var/backups/brama", "backups"));
    let lose_all_disks = |site: &mut Site| {
        kill(site, &[1, 2, 3]);
        site.sh("rm -r data");
        for id in [1, 2, 3] {
            site.serve(id);
        }
        for id in [1, 2, 3] {
            site.wait_for_log(&format!("node{id}"), "`brama restore --empty`");
        }
        site.end("node1", "TERM");
    };

    site.allow_elections();
    lose_all_disks(&mut site);
    let listed = site.sh("brama inspect backups --json").json_lines();
    let sound = listed.iter().filter(|line| line["problem"].is_null());
    assert_eq!((listed.len(), sound.count()), (3, 2), "{listed:?}");
    site.says(&restore, 0, "backups/b is damaged");
    site.serve(1);
    wait_for_voters(&site, &[1, 2, 3]);
    site.sh("brama status kept");
    site.wait_for_log("node3", "wrote a backup");

    lose_all_disks(&mut site);
    site.says(&restore, 1, "several clusters");
    let first = listed
        .iter()
        .find_map(|line| line["cluster_id"].as_str())
        .unwrap();
    site.sh(&format!(
        "brama backup - --from backups --cluster-id {first:.8} | cmp - backups/a"
    ));
    site.says(&empty, 0, "the token `first` is valid again");
    site.serve(1);
    wait_for_voters(&site, &[1, 2, 3]);
    site.says("brama status kept", 3, "kept");
    site.sh("brama audit | grep 'created empty'");
}

#[test]
fn a_cluster_of_init_survives_the_loss_of_all_data() {
    let mut site = Site::init_with_backups(3);
    site.edit_config(1, |text| text.replace("[backup]\n", "[backup]\nevery = '1s'\n"));
    site.start(&[1, 2, 3]);
    site.sh("brama register kept");
    site.until("brama backup - --from backups | brama inspect - | grep kept");
    kill(&mut site, &[1, 2, 3]);
    site.sh("rm -r data");
    site.allow_elections();
    let [restore, _] = blocks("backup.md", "Empty nodes that find backups", "sh");
    site.sh(&restore.replace("/var/backups/brama", "backups"));
    for id in [1, 2, 3] {
        site.serve(id);
    }
    wait_for_voters(&site, &[1, 2, 3]);
    site.sh("brama status kept");
}

#[test]
fn a_tried_backup_touches_nothing_of_the_real_cluster() {
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    receiver.set_nonblocking(true).unwrap();
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh(&format!(
        "brama webhook add pager http://{}/; brama register kept; brama backup brama.backup",
        receiver.local_addr().unwrap()
    ));
    site.end("node1", "TERM");
    site.edit_config(1, |text| format!("{text}{BACKUP_SECTION}"));
    let files = "find data -printf '%p %s %T@\\n' | sort; test ! -e backups";
    let before = site.sh(&format!("mkdir tmp; {files}")).out;

    let [command] = blocks("backup.md", "Try a backup", "sh");
    site.spawn(
        "copy",
        &format!("env TMPDIR=tmp BRAMA_CONFIG=node1.toml {} --json", command.trim()),
    );
    site.wait_for_log("copy", "}\n");
    let ready: Value = serde_json::from_str(&site.read("copy.log")).unwrap();
    let on_copy = format!(
        "unset BRAMA_CA BRAMA_TOKEN_FILE; export BRAMA_ENDPOINTS={} BRAMA_TOKEN={}",
        ready["endpoint"], ready["token"]
    );
    site.sh(&format!(
        "{on_copy}; brama webhook resume pager; brama open kept; ! brama webhook test pager"
    ));
    site.until(&format!("{on_copy}; brama webhook list | grep failing"));
    site.says("brama list --timeout 1s", 6, "cannot reach any node");
    // A history that is still opening its files could create them after the stop.
    site.until(&format!("{on_copy}; brama audit | grep circuit_opened"));
    site.end("copy", "INT");
    assert!(receiver.accept().is_err());
    assert_eq!(site.sh(&format!("rmdir tmp; {files}")).out, before);
}

#[test]
fn backups_pass_through_pipes_and_old_data_is_deleted() {
    let mut site = Site::init(1);
    site.start(&[1]);
    let [pipe] = blocks("backup.md", "Copy a backup", "sh");
    site.sh("brama register kept; mkdir backups; brama backup backups/first");
    site.sh(&pipe
        .replace("ssh db1.internal ", "")
        .replace("/var/backups/brama", "backups"));
    for broken in ["true", "head -c -1 backups/first", "echo error: no leader"] {
        site.says(
            &format!("{broken} | brama backup brama.backup --from -"),
            1,
            "is as it was",
        );
    }
    site.sh("brama inspect brama.backup | grep kept; test -z \"$(find . -name '*.partial')\"");

    site.says("brama discard data/node1 --yes", 1, "in use");
    site.end("node1", "TERM");
    site.says("brama discard backups --yes", 2, "not the data directory");
    site.says("brama discard data/node1", 2, "nothing was deleted");
    site.sh("brama inspect data | grep node1/
        cp -r data/node1 other; cp brama.backup other
        brama discard data/node1 --yes; test ! -e data/node1
        brama discard other --yes; test $(ls other) = brama.backup");
}
