//! With default settings, a node and its commands leak nothing and destroy nothing.

use std::time::{Duration, Instant};

use crate::security::site::Site;

const CONFIG: &str = "--config node1.toml";

/// The files of one node without `[security]`.
fn unsecured() -> Site {
    let site = Site::init(1);
    site.remove_security(1);
    site.sh("rm admin.token");
    site
}

#[test]
fn a_node_without_security_is_refused_beyond_loopback() {
    let site = unsecured();
    site.sh(&format!(
        "brama config check {CONFIG} --client-listen [::1]:1 --peer-listen 127.0.0.2:1"
    ));
    for port in ["client", "peer"] {
        for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
            let check = format!("brama config check {CONFIG} --{port}-listen {address}");
            site.says(&check, 2, &format!("node.{port}_listen"));
            site.says(&format!("BRAMA_TRUSTED_NETWORK=false {check}"), 2, "`brama init`");
            site.sh(&format!(
                "BRAMA_TRUSTED_NETWORK=true {check}
                BRAMA_NODE__TRUSTED_NETWORK=true {check}
                {check} --set node.trusted_network=true"
            ));
        }
        // No machine has this address, so a node that is not refused still serves nobody.
        for command in ["serve", "restore --empty", "recover old"] {
            let command = format!("brama {command} {CONFIG} --{port}-listen 192.0.2.1:1");
            site.says(
                &command,
                2,
                "node.trusted_network = true or BRAMA_TRUSTED_NETWORK=true",
            );
        }
    }
    site.sh("test ! -e data");
    site.says(
        &format!("BRAMA_TRUSTED_NETWORK=yes brama config check {CONFIG}"),
        2,
        "true or false",
    );
    Site::init(1).sh(&format!(
        "brama config check {CONFIG} --client-listen 0.0.0.0:1 --peer-listen 0.0.0.0:2"
    ));
}

#[test]
fn a_node_on_a_trusted_network_serves_its_data_without_a_warning() {
    let mut site = unsecured();
    let isolated = "unshare --net --map-root-user";
    if site.try_sh(&format!("{isolated} ip link set lo up")).code != 0 {
        return brama_harness::skip("network namespaces are missing");
    }
    site.start(&[1]);
    site.sh("brama register kept");
    site.end("node1", "TERM");
    site.write(
        "trusted.sh",
        &format!(
            "ip link set lo up; ip address add 192.0.2.1/32 dev lo
            BRAMA_TRUSTED_NETWORK=true brama serve {CONFIG} --client-listen 0.0.0.0:7401 2> trusted.log &
            trap 'kill $!; wait' EXIT
            export BRAMA_ENDPOINTS=192.0.2.1:7401
            for _ in $(seq 200); do brama status kept &> /dev/null && break; sleep 0.1; done
            brama status kept; brama cluster status"
        ),
    );
    assert_eq!(site.sh(&format!("{isolated} bash -e trusted.sh")).err, "");
}

/// Fails if the group or others have any right in a folder.
fn assert_private(site: &Site, folder: &str) {
    let found = site.sh(&format!("find {folder} -perm /077 -printf '%m %p\\n'"));
    assert_eq!(found.out, "");
}

#[test]
fn the_data_of_a_node_is_private_whatever_the_umask() {
    let mut site = Site::init(1);
    site.edit_config(1, |text| site.localize(text));
    let open = "sh -c 'umask 0; exec \"$@\"' sh";
    site.spawn(
        "node1",
        &format!("{open} brama serve {CONFIG} --set raft.snapshot_every=1"),
    );
    site.until("brama register kept --if-exists keep; brama open kept; brama audit | grep circuit_opened");
    site.until("brama backup the.backup --history; test -n \"$(ls data/node1/snapshots)\"");
    site.end("node1", "TERM");
    assert_private(&site, "data");
    site.sh("test -n \"$(find data/node1/history -type f)\"; mv data old");
    for command in ["restore the.backup", "restore --empty", "recover old/node1"] {
        site.sh(&format!("rm -rf data; {open} brama {command} {CONFIG}"));
        assert_private(&site, "data");
    }
    site.sh("mkdir -m 700 tmp");
    for command in ["try-backup the.backup", "dev --free-ports"] {
        site.spawn("temporary", &format!("env TMPDIR=tmp {open} brama {command}"));
        site.wait_for_log("temporary", "Press Ctrl-C");
        site.end("temporary", "KILL");
        assert_private(&site, "tmp");
    }
}

#[test]
fn a_start_removes_the_rights_of_others_and_keeps_those_of_the_group() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.until("brama register kept --if-exists keep; brama open kept; brama audit | grep circuit_opened");
    site.end("node1", "TERM");
    let open_up = "chmod -R g=u,o=rX data; chmod g+s data/node1";
    let modes = "stat -c %a data data/node1 data/node1/log data/node1/log/journal-0";
    site.sh(open_up);
    site.start(&[1]);
    site.sh("brama status kept");
    site.end("node1", "TERM");
    assert_eq!(site.sh(modes).out, "775\n2770\n770\n660\n");
    assert_eq!(site.sh("find data/node1 -perm /007").out, "");

    // A folder with other files is not the node's own, and neither is the target of a link.
    site.sh(&format!(
        "touch data/node1/notes data/linked; ln -s ../../linked data/node1/history/link; {open_up}"
    ));
    site.start(&[1]);
    assert_eq!(site.sh(modes).out, "775\n2775\n770\n660\n");
    assert_eq!(
        site.sh("stat -c %a data/node1/notes data/linked").out,
        "664\n664\n"
    );
}

#[test]
fn a_restore_makes_an_existing_folder_private_unless_all_users_share_it() {
    let site = Site::init(1);
    for (before, after) in [("775", "770\n"), ("1777", "1777\n")] {
        let mode = site.sh(&format!(
            "rm -rf data; mkdir -p -m {before} data/node1
            brama restore --empty {CONFIG} > /dev/null; stat -c %a data/node1"
        ));
        assert_eq!(mode.out, after);
        assert_private(&site, "data/node1/*");
    }
}

#[test]
fn the_copy_of_a_backup_accepts_only_the_token_that_it_prints() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama register kept; brama backup the.backup");
    site.end("node1", "TERM");
    site.spawn("copy", "brama try-backup the.backup");
    site.wait_for_log("copy", "Press Ctrl-C");
    let printed = site.read("copy.log");
    let steps = printed
        .split("\n\n")
        .find(|part| part.contains("export"))
        .unwrap();
    assert!(site.sh(steps).out.contains("kept"));
    site.sh(&format!(
        "{steps}; brama open kept; brama token list | grep first; brama cluster status"
    ));
    for other in ["", "BRAMA_TOKEN_FILE=admin.token"] {
        for command in ["list", "backup -"] {
            site.says(
                &format!("{steps}; env -u BRAMA_TOKEN {other} brama {command}"),
                10,
                "token",
            );
        }
    }
    let http =
        format!("{steps} > /dev/null; curl -sS -o /dev/null -w %{{http_code}} http://$BRAMA_ENDPOINTS");
    assert_eq!(site.sh(&format!("{http}/v1/backup")).out, "401");
    let sign_in = r#"/ui/session --json "{\"token\": \"$BRAMA_TOKEN\"}""#;
    assert_eq!(site.sh(&format!("{http}{sign_in}")).out, "204");
    // A node could join at a port for nodes, and would get the state.
    if site.has("ss") {
        let ports = site.sh(&format!("ss -Htlnp | grep -c 'pid={},'", site.pid("copy")));
        assert_eq!(ports.out, "1\n");
    }
}

#[test]
fn the_last_good_backup_outlives_the_loss_of_all_disks() {
    let mut site = Site::init(1);
    site.start(&[1]);
    let jobs = [
        "brama backup direct/a.backup --json",
        "brama backup - | brama backup piped/a.backup --from - --json",
    ];
    let good = site
        .sh("mkdir direct piped; brama register kept > /dev/null; brama backup good --json")
        .json();
    let id = good["cluster_id"].as_str().unwrap();
    let files = |site: &Site, count: usize| {
        let found = site.sh("ls direct | wc -l; ls piped | wc -l").out;
        assert_eq!(found, format!("{count}\n{count}\n"));
    };
    for job in [jobs, jobs].concat() {
        assert_eq!(site.sh(job).err, "");
    }
    files(&site, 1);

    site.end("node1", "KILL");
    site.sh("rm -r data");
    site.start(&[1]);
    for (job, folder) in jobs.into_iter().zip(["direct", "piped"]) {
        let (first, name) = (site.sh(job), format!("{folder}/a.{id}.backup"));
        assert!(
            first.err.contains("another cluster") && first.err.contains(&name),
            "{first:?}"
        );
        assert!(first.json()["old_file"].as_str().unwrap().ends_with(&name));
        assert_eq!(site.sh(job).err, "");
        site.sh(&format!("brama inspect {name} | grep kept"));
    }
    files(&site, 2);

    site.end("node1", "KILL");
    site.says(
        &format!("rm -r data; brama restore direct {CONFIG}"),
        1,
        "several clusters",
    );
    site.sh(&format!("brama restore direct/a.{id}.backup {CONFIG}"));
    site.start(&[1]);
    for job in [jobs, jobs].concat() {
        assert_eq!(site.sh(job).json()["circuits"], 1);
    }
    files(&site, 3);
}

#[test]
fn a_backup_keeps_each_file_that_it_cannot_read() {
    let site = Site::empty();
    let source = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/conformance/level-7.backup"
    );
    let copy = format!("brama backup out --from '{source}'");
    // `mktemp` leaves an empty file. This backup names its cluster only in its state.
    assert_eq!(
        site.sh(&format!("touch out; {copy}; {copy}; {copy} > /dev/null"))
            .err,
        ""
    );
    for (text, name) in [("one", "out.unknown"), ("two", "out.unknown-2")] {
        site.write("out", text);
        site.says(
            &format!("head -c 99 '{source}' | brama backup out --from -"),
            1,
            "is as it was",
        );
        site.says(&copy, 0, "no readable backup");
        assert_eq!(site.read(name), text);
    }
    assert_eq!(
        site.sh(&format!("cmp out '{source}'; ls")).out,
        "out\nout.unknown\nout.unknown-2\n"
    );
}

#[test]
fn an_empty_node_that_cannot_list_its_backups_creates_no_cluster() {
    let mut site = Site::init(1);
    site.edit_config(1, |text| format!("{text}[backup]\ndir = 'backups'\n"));
    // Unlike a mode, a loop of links also stops root.
    site.sh("ln -s backups backups");
    site.serve(1);
    site.wait_for_log("node1", "backup.dir can have backups");
    site.end("node1", "TERM");
    assert!(!site.read("node1.log").contains("creating a new cluster"));
    site.sh("rm backups");
    site.start(&[1]);
}

#[test]
fn a_certificate_replaces_only_the_files_that_were_meant() {
    let site = Site::init(1);
    site.sh("cp ca.key safe; echo mine > node1.new; brama cert node 1 --replace; grep mine node1.new");
    site.says("brama cert client ca --replace", 2, "the key of the CA");
    site.sh("cmp ca.key safe; brama cert client ca --out clients; rm ca.key");
    site.says("brama cert ca", 4, "ca.crt exists already");
    site.sh("test ! -e ca.key");
}

#[test]
fn a_new_cluster_is_ready_only_with_its_feature_level() {
    let mut site = Site::init(3);
    for id in [3, 2] {
        site.serve(id);
        site.wait_for_log(&format!("node{id}"), "started");
    }
    site.serve(1);
    let deadline = Instant::now() + Duration::from_secs(60);
    while !site.read("node1.log").contains("creating a new cluster") {
        assert!(Instant::now() < deadline, "no cluster is created");
        std::thread::sleep(Duration::from_micros(200));
    }
    site.signal(3, "STOP");
    // The pause can come too late. Then the cluster has begun, and is rightly ready.
    let end = Instant::now() + Duration::from_secs(4);
    while Instant::now() < end {
        if site.read("node2.log").contains("ready: the state is recovered") {
            site.sh("brama register early --adaptive --timeout 10s --endpoints 127.0.0.1:7402");
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    site.signal(3, "CONT");
    site.wait_for_log("node2", "ready: the state is recovered");
    site.sh("brama register late --adaptive");
}
