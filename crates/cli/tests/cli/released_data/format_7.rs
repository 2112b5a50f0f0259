//! What the data of 0.7.0 adds: webhooks, incidents, the audit and a backup. The webhooks of
//! format 7 are paused, so its nodes send nothing.

use std::fs;

use brama_harness::spec::Origin;
use serde_json::Value;

use crate::released_data::{Cluster, TIMEOUT};
use crate::support::{CommandOutput, brama, run_with_timeout};

/// The only node of the restored cluster. The data has no node with this id.
pub(super) const RESTORED: u64 = 4;

impl Cluster {
    pub(crate) fn compare_monitoring(&self, node: u64) {
        self.compare_webhooks(node);
        self.compare_audit(node);
        self.compare_incidents(node);
    }

    pub(crate) fn compare_incidents(&self, node: u64) {
        let lasting = |all: &[Value]| -> Value {
            let lasting = all.iter().filter(|each| !self.changes_by_itself(&each["name"]));
            lasting.cloned().collect()
        };
        let incidents = self.run(node, &["incidents", "--since", &self.history_start()]);
        self.compare(
            node,
            "incidents",
            &lasting(self.listed("incidents")),
            &lasting(&incidents),
        );
    }

    /// Restores the backup as a cluster of one node, and starts it.
    pub(crate) fn restore(&mut self) {
        let spec = self.spec(RESTORED);
        fs::create_dir(&spec.folder).expect("a folder");
        let origin = Origin::Members(vec![(RESTORED, spec.peer)]);
        let node = self.configure(spec, &origin);
        let mut restore = brama();
        restore
            .arg("restore")
            .arg(self.folder.join("cluster.backup"))
            .arg("--config")
            .arg(node.config_path())
            .envs(self.clock());
        CommandOutput::of(&["restore"], &run_with_timeout(&mut restore, TIMEOUT)).expect(0);
        node.start().expect("brama starts");
        self.running.insert(RESTORED, node);
        self.await_running();
    }

    /// Compares the restored backup with the release's responses.
    pub(crate) fn check_backup(&mut self) {
        self.restore();
        self.compare_tables(RESTORED);
        self.compare_webhooks(RESTORED);
        self.compare_audit(RESTORED);
        // A backup has only complete minutes of history, so it lacks incidents that ended later.
        self.compare_history(RESTORED);
        if self.format() >= 9 {
            self.check_probes(RESTORED);
        }
        if self.format() >= 10 {
            self.check_runs_and_rollouts(RESTORED);
        }
        if self.format() >= 14 {
            self.check_class_rules(RESTORED);
            self.check_owners(RESTORED);
        }
        self.stop();
    }

    fn compare_audit(&self, node: u64) {
        // The upgrade and the commands of this test add entries.
        let mut audit = self.run(node, &["audit", "--since", &self.history_start()]);
        audit.truncate(self.listed("audit").len());
        self.compare(node, "audit", &self.expected["audit"], &audit.into());
    }

    fn compare_webhooks(&self, node: u64) {
        let webhooks = self.run(node, &["webhook", "list"]);
        let mut expected = self.expected["webhooks"][0].clone();
        for webhook in expected["webhooks"].as_array_mut().expect("webhooks") {
            self.remove_deliveries_of_ending_outage(webhook);
            if node == RESTORED {
                webhook["paused"] = true.into();
            }
        }
        self.compare(node, "webhooks", &expected, &webhooks[0]);
    }
}
