//! Webhooks and backups that do not work are in `top` and `cluster status`.

use brama_harness::processes::Cluster;

use crate::monitor::receiver::{Receiver, status};
use crate::support::{eventually, run, three_nodes};

#[test]
fn failing_webhooks_and_backups_are_shown_until_they_work() {
    let folder = tempfile::tempdir().unwrap();
    let (backups, away) = (folder.path().join("backups"), folder.path().join("away"));
    let cluster = Cluster::start(&three_nodes(&format!(
        "[backup]\ndir = {backups:?}\nevery = \"1s\"\n"
    )));
    let nodes = cluster.endpoints();
    // Both commands ask one node, which need not be the leader.
    let await_warnings = |expected: &[&str]| {
        eventually(|| {
            let texts = [
                run(&nodes[..1], &["cluster", "status"]).err,
                run(&nodes[..1], &["top"]).out,
            ];
            let matches = |text: &String| {
                let is_problem = |line: &&str| line.contains("webhook") || line.contains("backups");
                let lines: Vec<_> = text.lines().filter(is_problem).collect();
                let is_expected = |line: &&str| expected.iter().any(|part| line.contains(part));
                lines.iter().all(is_expected) && expected.iter().all(|part| text.contains(part))
            };
            texts.iter().all(matches).then_some(())
        });
    };
    let receiver = Receiver::start(status("503 Down"));
    run(&nodes, &["webhook", "add", "pager", &receiver.url()]);
    run(&nodes, &["register", "pay"]);
    run(&nodes, &["open", "pay"]);
    await_warnings(&["warning: the webhook \"pager\" has failed since"]);

    run(&nodes, &["webhook", "pause", "pager"]);
    // A node can create the folder again before the file takes its place.
    eventually(|| {
        let _ = std::fs::remove_dir_all(&away);
        let _ = std::fs::rename(&backups, &away);
        std::fs::write(&backups, "").ok()
    });
    await_warnings(&[
        "warning: the webhook \"pager\" is paused",
        ": regular backups fail: ",
    ]);

    std::fs::remove_file(&backups).unwrap();
    receiver.set(status("204 No Content"));
    run(&nodes, &["webhook", "resume", "pager"]);
    await_warnings(&[]);
}
