//! Observes, stops and restarts the nodes of a test cluster. Nodes are named by their positions.

use brama_harness::process_stats::is_paused;

use super::*;
use crate::cluster::status;

/// The newest revision that a node has applied.
pub(crate) fn revision(status: &v1::ClusterStatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.revision)
}

impl TestCluster {
    pub(crate) fn node(&self, position: usize) -> &Node {
        &self.processes.nodes()[position]
    }

    /// The nodes that run and are not paused.
    pub(crate) fn running(&self) -> Vec<usize> {
        let all = 0..self.connections.len();
        all.filter(|position| self.node(*position).is_up()).collect()
    }

    /// The status of each node; `None` if it does not respond at once.
    pub(crate) async fn statuses(&self) -> Vec<Option<v1::ClusterStatusResponse>> {
        self.processes.statuses(&self.connections).await
    }

    /// Waits for the status of a node.
    pub(crate) async fn status(&self, position: usize) -> Result<v1::ClusterStatusResponse> {
        let what = format!("node {} responds", position + 1);
        wait_for(&what, async || status(&self.connections, position).await).await
    }

    /// Waits until each running node has had such a status. Fails if one ends by itself.
    pub(crate) async fn wait_for_all(
        &self,
        what: &str,
        holds: impl Fn(&v1::ClusterStatusResponse) -> bool,
    ) -> Result<()> {
        for position in self.running() {
            let look = async || match self.node(position).check() {
                Ok(()) => holds(&status(&self.connections, position).await?).then_some(Ok(())),
                ended => Some(ended),
            };
            wait_for(&format!("node {} {what}", position + 1), look).await??;
        }
        Ok(())
    }

    /// Waits for a node that leads with a quorum.
    pub(crate) async fn leader(&self) -> Result<usize> {
        self.processes.wait_for_leader(&self.connections, TIMEOUT).await
    }

    /// Waits until every running node has a leader, and all that was committed or acknowledged.
    pub(crate) async fn wait_until_ready(&self) -> Result<()> {
        let floor = self.history.floor();
        let committed = self.status(self.leader().await?).await?.committed_index;
        self.wait_for_all(&format!("has a leader and revision {floor}"), |status| {
            status.has_quorum && status.applied_index >= committed && revision(status) >= floor
        })
        .await
    }

    /// Waits until the running nodes have dropped entries that a node which is down now will need.
    pub(crate) async fn wait_for_purge(&self) -> Result<()> {
        let leader = self.status(self.leader().await?).await?;
        for node in self.running() {
            let mut purged = 0;
            // Each snapshot has its own timeout, because a slow machine needs long for all of them.
            while purged <= leader.last_log_index + 1 {
                let more =
                    async || Some(self.status(node).await.ok()?.purged_index).filter(|now| *now > purged);
                purged = wait_for("the log drops entries", more).await?;
            }
        }
        Ok(())
    }

    /// Asks a node once to transfer leadership, to the node with this id or to any. Returns the id
    /// of the leader.
    pub(crate) async fn transfer(&self, through: usize, node_id: Option<u64>) -> Result<u64> {
        let request = v1::TransferLeaderRequest { node_id };
        let response = call!(self.connections.cluster(through), transfer_leader, request).await?;
        Ok(response.leader_id)
    }

    /// Makes a node the leader. A node that has just started or recovered may refuse at first.
    pub(crate) async fn lead(&self, position: usize) -> Result<()> {
        let id = self.node(position).spec.id;
        let leads = async || {
            let leads = self.leader().await.is_ok_and(|leader| leader == position);
            if !leads && self.transfer(position, Some(id)).await.is_err() {
                sleep(Duration::from_millis(200)).await;
            }
            leads || self.node(position).check().is_err()
        };
        wait(&format!("node {id} leads"), leads).await?;
        self.node(position).check()
    }

    /// Kills these nodes at the same moment.
    pub(crate) async fn kill(&self, positions: &[usize]) -> Result<()> {
        self.write_around(positions);
        self.processes.kill(positions).await
    }

    /// Pauses a node with SIGSTOP.
    pub(crate) async fn pause(&self, position: usize) -> Result<()> {
        self.write_around(&[position]);
        self.node(position).pause()?;
        let pid = pid(self.node(position))?;
        wait("the node is paused", async || is_paused(pid)).await
    }

    /// Stops a node with SIGTERM. It must exit successfully, and within `limit`.
    pub(crate) async fn terminate(&self, position: usize, limit: Micros, findings: &mut Findings) {
        self.write_around(&[position]);
        let (from, id) = (self.clock.now(), position + 1);
        match self.node(position).stop(TIMEOUT).await {
            Ok(status) if status.success() => {}
            ended => findings.broken("stop", format!("node {id} after SIGTERM: {ended:?}")),
        }
        let what = format!("node {id}: from SIGTERM to exit");
        findings.limit("stop", &what, self.clock.now() - from, limit);
    }

    /// Starts or resumes these nodes, and waits until the cluster is ready.
    pub(crate) async fn revive(&self, positions: &[usize]) -> Result<()> {
        self.processes.revive(positions)?;
        self.wait_until_ready().await?;
        self.write_around(&[]);
        Ok(())
    }

    /// Leaves a node down until it needs a snapshot. Then starts it, and waits for the install.
    pub(crate) async fn revive_from_snapshot(&self, position: usize) -> Result<()> {
        self.wait_for_purge().await?;
        let installs = || logged(self.node(position), INSTALLED);
        let before = installs();
        self.revive(&[position]).await?;
        wait("a snapshot is installed", async || installs() > before).await
    }

    /// Kills a node, and deletes its data.
    pub(crate) async fn wipe(&self, position: usize) -> Result<()> {
        self.kill(&[position]).await?;
        std::fs::remove_dir_all(self.node(position).data_dir()).context("cannot delete the data of a node")
    }

    /// Checks that a node exits by itself, with an error and these messages.
    pub(crate) async fn expect_exit(
        &self,
        position: usize,
        messages: &[&str],
        findings: &mut Findings,
    ) -> Result<()> {
        let (node, id) = (self.node(position), position + 1);
        let status = node.ended(TIMEOUT).await?;
        findings.require(status.is_some_and(|status| !status.success()), "G8", || {
            format!("node {id} must exit with an error ({messages:?}), but its status is {status:?}")
        });
        // openraft logs each request after its end, and a busy machine takes long to stop a node.
        let log = node.log_tail(usize::MAX);
        let lines: Vec<_> = log.lines().filter(|line| !line.contains("to RaftCore")).collect();
        let tail = lines[lines.len().saturating_sub(60)..].join("\n");
        for message in messages.iter().filter(|message| !tail.contains(**message)) {
            findings.broken("G8", format!("node {id} did not log {message:?}:\n{tail}"));
        }
        Ok(())
    }
}
