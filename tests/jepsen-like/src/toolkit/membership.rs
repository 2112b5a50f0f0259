//! Changes the members of a test cluster. The id of a node is its position plus one.

use std::collections::BTreeSet;

use super::*;

impl TestCluster {
    /// Starts a node that joins, and waits until it is a learner. Returns its position.
    pub(crate) async fn join_as_learner(&mut self) -> Result<usize> {
        let position = self.add_node()?;
        self.wait_for_all("knows the new node", |status| is_member(status, position))
            .await?;
        Ok(position)
    }

    /// Makes a learner a voter. The request fails until the node has caught up.
    pub(crate) async fn promote(&self, through: usize, position: usize) -> Result<()> {
        let node_id = self.node(position).spec.id;
        let request = v1::PromoteRequest { node_id };
        let promote = || call!(self.connections.cluster(through), promote, request);
        wait("the new node is a voter", async || promote().await.is_ok()).await
    }

    pub(crate) async fn remove(&self, through: usize, position: usize) -> Result<()> {
        self.write_around(&[position]);
        let node_id = self.node(position).spec.id;
        let request = v1::RemoveRequest { node_id };
        // An attempt without an answer may have removed the node.
        let is_removed = async || {
            let removed = call!(self.connections.cluster(through), remove, request).await;
            removed.is_ok()
                || matches!(self.status(through).await, Ok(status) if !is_member(&status, position))
        };
        wait("the node is removed", is_removed).await
    }

    /// Waits until each running node knows exactly the running nodes as members, and as voters.
    pub(crate) async fn wait_for_voters(&self) -> Result<()> {
        self.write_around(&[]);
        let ids: BTreeSet<_> = self.running().iter().map(|node| *node as u64 + 1).collect();
        self.wait_for_all(&format!("knows the voters {ids:?}"), |status| {
            let is_expected = |member: &v1::Member| member.voter && ids.contains(&member.node_id);
            status.members.len() == ids.len() && status.members.iter().all(is_expected)
        })
        .await
    }
}

fn is_member(status: &v1::ClusterStatusResponse, position: usize) -> bool {
    let id = position as u64 + 1;
    status.members.iter().any(|member| member.node_id == id)
}
