//! Takes a node out of service for good, because its data is wrong.

use std::sync::{Arc, OnceLock};

use crate::context::NodeContext;
use crate::storage::data_dir::ADVICE;

pub(crate) struct Quarantine {
    node: Arc<NodeContext>,
    reason: OnceLock<&'static str>,
}

impl Quarantine {
    pub(crate) fn new(node: Arc<NodeContext>) -> Self {
        Self {
            node,
            reason: OnceLock::new(),
        }
    }

    /// Why this node is in quarantine. `None` if it is not.
    pub(crate) fn reason(&self) -> Option<&'static str> {
        self.reason.get().copied()
    }

    /// From now on this node neither becomes a candidate nor responds to other nodes. If it leads,
    /// it can only hand over. Returns false if the quarantine had begun before.
    pub(crate) fn begin(&self, reason: &'static str) -> bool {
        let is_first = self.reason.set(reason).is_ok();
        self.node.raft.runtime_config().elect(false);
        is_first
    }

    /// Marks the data directory, so that no node starts with it again, and fails the node.
    pub(crate) async fn complete(&self, reason: String) {
        let me = self.node.id();
        let advice = format!("Remove it from the cluster (`brama cluster remove {me}`), then {ADVICE}");
        let text = reason.clone();
        let marked = self
            .node
            .data_dir
            .write(move |data_dir| data_dir.take_out_of_service(&text))
            .await;
        let problem = match marked {
            Ok(()) => String::new(),
            Err(error) => {
                format!(" The data directory could not be marked ({error}): do not start the node again.")
            }
        };
        let data_dir = self.node.options.data_dir.display();
        self.node
            .fail(format!("{reason}.{problem} Its data is in {data_dir}. {advice}"));
    }
}
