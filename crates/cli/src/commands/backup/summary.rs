//! The summary of a backup or a data directory, which several commands print.

use std::path::Path;

use brama_core::ClusterTime;
use brama_core::format::snapshot::Frozen;
use brama_node::backup::{Backup, Origin, StoppedNode};
use serde_json::{Map, Value, json};

use super::messages::time_text;
use crate::exit::CommandResult;
use crate::output::{outln, print_field};
use crate::unicode;

/// What a backup or a data directory has, as named values.
pub(super) struct Summary(Vec<(&'static str, Value)>);

impl Summary {
    /// Of a backup whose state is not read.
    pub(super) fn of_origin(path: &Path, origin: &Origin, bytes: u64) -> Self {
        Self(vec![
            ("backup", json!(path.display().to_string())),
            ("bytes", json!(bytes)),
            ("cluster_name", json!(origin.cluster_name)),
            ("node_id", json!(origin.node_id)),
            ("version", json!(origin.version)),
        ])
    }

    pub(super) fn of_backup(path: &Path, backup: &Backup) -> Self {
        let origin = &backup.origin;
        let Self(mut fields) = Self::of_origin(path, origin, backup.bytes);
        fields.extend(of_state(&backup.state, backup.time()));
        fields.push(("had_majority", json!(origin.had_majority)));
        if !origin.members.is_empty() {
            let members = origin
                .members
                .iter()
                .map(|member| format!("{}={}", member.id, member.peer_address));
            fields.push(("members", json!(members.collect::<Vec<_>>().join(","))));
        }
        fields.push((
            "history_minutes",
            json!(origin.with_history.then_some(backup.history_minutes)),
        ));
        Self(fields)
    }

    pub(super) fn of_node(path: &Path, node: &StoppedNode) -> Self {
        let members = node.members.iter().map(|(id, address)| format!("{id}={address}"));
        let mut fields = vec![
            ("data_dir", json!(path.display().to_string())),
            ("cluster_name", json!(node.cluster_name)),
            ("node_id", json!(node.node_id)),
            ("members", json!(members.collect::<Vec<_>>().join(","))),
        ];
        fields.extend(of_state(&node.state, node.state.reader().time()));
        fields.push(("unconfirmed_entries", json!(node.unconfirmed_entries)));
        fields.extend(
            node.out_of_service
                .as_ref()
                .map(|why| ("out_of_service", json!(why))),
        );
        Self(fields)
    }

    /// Of a new cluster without a source.
    pub(super) fn empty() -> Self {
        Self(Vec::new())
    }

    /// A value as text for a terminal. "-": it is missing.
    pub(super) fn text(&self, name: &str) -> String {
        match self
            .0
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value)
        {
            None | Some(Value::Null) => "-".to_owned(),
            Some(Value::String(text)) => unicode::escape_text(text).into_owned(),
            Some(value) => value.to_string(),
        }
    }

    /// Adds a value, or replaces it.
    pub(super) fn set(&mut self, name: &'static str, value: Value) {
        self.0.retain(|(known, _)| *known != name);
        self.0.push((name, value));
    }

    pub(super) fn print(&self, as_json: bool) -> CommandResult {
        if as_json {
            let fields = self
                .0
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.clone()));
            return outln!("{}", Value::from(fields.collect::<Map<_, _>>()));
        }
        self.0
            .iter()
            .try_for_each(|(name, _)| print_field(name, &self.text(name)))
    }
}

fn of_state(state: &Frozen, time: ClusterTime) -> [(&'static str, Value); 9] {
    let machine = state.reader();
    [
        ("cluster_id", json!(machine.cluster_id().map(|id| id.to_string()))),
        ("time", json!(time_text(time))),
        ("revision", json!(machine.revision())),
        ("feature_level", json!(machine.feature_level().number())),
        ("circuits", json!(machine.circuit_count())),
        ("profiles", json!(machine.profiles().len())),
        ("webhooks", json!(machine.webhooks().iter().len())),
        ("tokens", json!(machine.tokens().iter().len())),
        (
            "events",
            json!(machine.revision() + 1 - machine.oldest_revision()),
        ),
    ]
}
