//! Backups and restores that go wrong, old ones, and the data of earlier releases.

use std::fs::File;
use std::path::Path;

use brama_harness::spec::ElectionTimeout;
use serde_json::Value;

use crate::security::site::Site;
use crate::support::compare::differences;
use crate::support::{eventually, http};

#[test]
fn a_failed_backup_or_restore_leaves_everything_as_it_was() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh(
        "for i in 1 2 3 4; do brama register c$i --metadata k=$(printf '%01000d' $i); done
        brama backup good.backup; cp good.backup copy",
    );
    // The limit of the file size stands for a full disk.
    let full = "trap '' XFSZ; ulimit -f 2;";
    site.says(
        &format!("{full} brama backup good.backup"),
        1,
        "cannot write good.backup",
    );
    site.says("brama backup data", 1, "not a regular file");
    site.says("brama backup missing/folder", 1, "cannot create missing/folder");
    site.end("node1", "TERM");
    site.says("brama backup good.backup", 6, "cannot reach any node");
    site.sh("cmp good.backup copy; test -z \"$(find . -name '*.partial')\"; mv data old");

    site.sh("head -c -1 copy > cut; cp copy changed; printf x | dd of=changed bs=1 seek=2000 conv=notrunc");
    for (file, problem) in [
        ("cut", "it is truncated"),
        ("changed", "wrong checksum"),
        ("ca.crt", "is not a backup"),
    ] {
        site.says(&format!("brama inspect {file}"), 1, problem);
        site.says(&format!("brama restore {file} --config node1.toml"), 1, problem);
    }
    site.says(
        &format!("{full} brama restore copy --config node1.toml"),
        1,
        "File too large",
    );
    site.sh("test -z \"$(ls data/node1)\"");
    site.says("brama inspect data/node1", 1, "has no data of a cluster");
    // The signal kills the command in the middle.
    site.says(
        "(ulimit -c 0 -f 2; exec brama restore copy --config node1.toml) || exit 9",
        9,
        "",
    );
    site.says("brama serve --config node1.toml", 1, "a part of a restored state");
    site.sh("rm -r data; brama restore copy --config node1.toml");
    site.start(&[1]);
    site.sh("brama status c4");
}

#[test]
fn timers_end_after_a_restore() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama register open; brama register forced
        brama open open --expiry 3s; brama mode forced forced_open --for 3s
        brama backup the.backup");
    site.end("node1", "KILL");
    site.sh("rm -r data; brama restore the.backup --config node1.toml");
    site.start(&[1]);
    site.until("brama status open | grep half-open; brama available forced");
}

#[test]
fn a_restore_keeps_all_limits_except_those_that_flags_set() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama cluster limits --max-circuits 2 --max-sessions 7
        brama token create jobs --role report --scope batch --max-circuits 1 --max-streams 5 --out jobs.token
        brama register a --scope batch --token-file jobs.token
        brama backup the.backup");
    site.end("node1", "KILL");
    site.edit_config(1, |text| format!("{text}[limits]\nmax_sessions = 5\n"));
    site.sh("rm -r data
        brama restore the.backup --config node1.toml --set limits.max_circuits=3 --set defaults.expiry=1s 2> notes");
    let notes = site.read("notes");
    for note in [
        "has limits.max_circuits = 3 instead of 2",
        "keeps limits.max_sessions = 7, and ignores 5 (file node1.toml)",
        "ignores [defaults]",
    ] {
        assert!(notes.contains(note), "{notes}");
    }
    site.start(&[1]);
    let limits = site.sh("brama cluster limits --json").json();
    assert_eq!([&limits["max_circuits"], &limits["max_sessions"]], [3, 7]);
    site.sh("brama token list | grep -E '^jobs .* 1 of 1 +5$'");
    site.says(
        "brama register b --scope batch --token-file jobs.token",
        1,
        r#"the token "jobs" has reached its limit of 1 circuits"#,
    );
}

#[test]
fn a_restored_node_refuses_a_second_one_and_a_lone_node_names_the_way_out() {
    let mut site = Site::started();
    site.sh("brama backup the.backup");
    [1, 2, 3]
        .iter()
        .for_each(|id| site.end(&format!("node{id}"), "KILL"));
    // The advice comes after 20 election timeouts. No flag must override those of the file.
    site.election_timeout = ElectionTimeout::Production;
    site.edit_config(3, |text| {
        format!("{text}[raft]\nelection_timeout_min = '50ms'\nelection_timeout_max = '100ms'\nheartbeat_interval = '10ms'")
    });
    site.serve(3);
    site.wait_for_log("node3", "`brama recover`");
    site.end("node3", "KILL");
    site.sh("rm -r data; for i in 1 2; do brama restore the.backup --config node$i.toml; done");
    [1, 2].iter().for_each(|id| site.serve(*id));
    site.wait_for_log("node1", "node 2 has a restored state, too");
}

/// The nodes run at today's time, so states with a deadline differ from those in the archives.
#[test]
fn the_data_of_earlier_releases_is_recovered() {
    for archive in ["killed", "stopped", "format-6"] {
        let mut site = Site::init(1);
        site.remove_security(1);
        site.sh("rm admin.token");
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/released/{archive}.tar.zst"));
        let plain = ruzstd::decoding::StreamingDecoder::new(File::open(path).unwrap()).unwrap();
        tar::Archive::new(plain).unpack(site.path("archive")).unwrap();
        site.sh("mv archive/* old");
        let expected: Value = serde_json::from_str(&site.read("old/expected.json")).unwrap();
        let expected = expected["circuits"].as_array().unwrap();
        let compare = |found: Vec<Value>, fields: &[&str]| {
            assert_eq!(found.len(), expected.len(), "{archive}");
            for (old, new) in expected.iter().zip(found) {
                for field in fields {
                    let found = differences(&old[field], &new[field], Value::eq);
                    assert!(found.is_empty(), "{archive}: {}: {found:?}", old["name"]);
                }
            }
        };
        let lasting = ["name", "totals", "policy", "metadata", "registered_at"];
        let lines = site.sh("brama inspect old/node3 --json").json_lines().into_iter();
        let circuits = lines.filter_map(|line| line.get("circuit").cloned());
        compare(
            circuits.collect(),
            &[&lasting[..], &["state", "mode", "generation"]].concat(),
        );

        // Another test may run nodes at the addresses of the archive.
        let summary = site
            .sh("brama recover old/node3 --config node1.toml --force --json")
            .json();
        assert_eq!(
            summary["history_minutes"].as_u64() > Some(0),
            archive == "format-6"
        );
        site.start(&[1]);
        site.sh("brama cluster upgrade; brama register new; brama unregister new");
        compare(site.sh("brama list --json").json_lines(), &lasting);
        eventually(|| (site.try_sh("brama backup the.backup --history").code == 0).then_some(()));
    }
}

/// The backup as a later release would write it: with a higher feature level, and right checksums.
fn with_newer_level(backup: &[u8]) -> Vec<u8> {
    let (magic, mut rest) = backup.split_at(8);
    let (mut newer, mut checksum) = (magic.to_vec(), 0);
    while !rest.is_empty() {
        let length = 5 + u32::from_be_bytes(rest[1..5].try_into().unwrap()) as usize;
        let mut record = rest[..length].to_vec();
        if record[5..].starts_with(b"BRAMASTA") {
            // The last byte of the level.
            record[5 + 15] += 1;
        }
        checksum = xxhash_rust::xxh3::xxh3_64_with_seed(&record, checksum);
        newer.extend(record.into_iter().chain(checksum.to_be_bytes()));
        rest = &rest[length + 8..];
    }
    newer
}

#[test]
fn a_backup_of_a_newer_level_is_kept_if_its_checksums_are_right() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama backup own");
    let mut newer = with_newer_level(&std::fs::read(site.path("own")).unwrap());
    std::fs::write(site.path("newer"), &newer).unwrap();
    site.says("brama backup kept --from newer", 0, "Its checksums are right");
    site.sh("cmp kept newer; brama backup - --from newer | cmp - newer");
    site.says("brama inspect kept", 1, "from a newer version");

    site.sh("head -c -1 newer > cut; cat newer own > longer");
    *newer.last_mut().unwrap() ^= 1;
    std::fs::write(site.path("changed"), newer).unwrap();
    for (file, problem) in [
        ("cut", "it is truncated"),
        ("longer", "more bytes follow"),
        ("changed", "wrong checksum"),
    ] {
        site.says(&format!("brama backup kept --from {file}"), 1, problem);
    }
    site.sh("cmp kept newer");
}

#[test]
fn a_cluster_of_an_old_backup_registers_a_circuit_without_a_newer_option_and_says_so() {
    let mut site = Site::init(1);
    site.remove_security(1);
    let backup = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/conformance/level-7.backup"
    );
    site.sh(&format!("brama restore '{backup}' --config node1.toml"));
    site.serve(1);
    site.wait_for_log("node1", "ready: the state is recovered");
    let sync = r#"{"circuits": [{"name": {"identifier": "pay"},
        "register": {"policy": {"adaptive": true, "max_attempts": 7}}}]}"#;
    // The circuit is missing, and then it exists.
    for _ in 0..2 {
        let answer: Value = eventually(|| {
            let (status, body) = http::request(&site.address(1), "POST", "/v1/client/sync", sync);
            (status == 200).then(|| serde_json::from_str(&body).unwrap())
        });
        assert_eq!(answer["views"][0]["offline"]["failures"], 7, "{answer}");
        let [note] = &answer["policy_notes"].as_array().unwrap()[..] else {
            panic!("not one note: {answer}");
        };
        assert_eq!(note["kind"], "feature_level");
        let text = note["text"].as_str().unwrap();
        assert!(
            text.contains("adaptive needs feature level 8, and the cluster has 7"),
            "{text}"
        );
    }
}
