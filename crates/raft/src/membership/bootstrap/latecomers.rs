//! Adds the nodes that were not running when a restored cluster began.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use brama_proto::internal as pb;
use pb::membership_change::Kind;

use super::Bootstrap;
use super::restore::candidate;
use super::roster::Roster;
use crate::network::peer_log::Subject;

/// How long the restored node looks for them. A list can name nodes that no longer exist.
const PATIENCE: Duration = Duration::from_secs(3600);
const LOOK_EVERY: Duration = Duration::from_millis(500);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that was added after the backup gets the vote of a missing one only after this time.
const STAND_IN_AFTER: Duration = Duration::from_secs(10);

impl Bootstrap {
    /// Returns when no node of the roster is missing, or after [`PATIENCE`].
    pub(super) async fn admit_latecomers(&self, roster: &Roster) {
        let (began, peers) = (Instant::now(), &self.node.peers);
        // Nodes that an operator removes stay in these sets, so they leave no empty place.
        let (mut voters, mut members) = (BTreeSet::new(), BTreeSet::new());
        let mut wanted = BTreeSet::new();
        while began.elapsed() < PATIENCE {
            let stored = self.node.state.membership();
            voters.extend(stored.membership().voter_ids());
            members.extend(stored.membership().nodes().map(|(id, _)| *id));
            if roster.missing(&voters, &members).is_empty() && wanted.is_subset(&voters) {
                return;
            }
            let mut survey = self.survey(roster.addresses()).await;
            survey.nodes.retain(|(_, peer)| {
                let other = peer.cluster.filter(|_| peer.cluster != peers.cluster());
                let id = peer.node_id;
                if let Some(other) = other.filter(|_| !members.contains(&id))
                    && peers.log.is_new(id, Subject::OldData, &other.to_string())
                {
                    tracing::warn!(
                        "node {id} is left out of the restored cluster: it has the data of cluster {other}"
                    );
                }
                other.is_none()
            });
            for (address, peer) in survey
                .nodes
                .iter()
                .filter(|(_, peer)| !members.contains(&peer.node_id))
            {
                self.change(Kind::AddLearner, peer.node_id, address).await;
            }
            let candidates: Vec<_> = survey.peers().map(candidate).collect();
            wanted = roster.voters(&wanted | &voters, &candidates, began.elapsed() >= STAND_IN_AFTER);
            for id in wanted.difference(&voters) {
                self.change(Kind::Promote, *id, "").await;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// A change that fails is tried again in the next round.
    async fn change(&self, kind: Kind, node_id: u64, peer_address: &str) {
        let change = pb::MembershipChange {
            kind: kind.into(),
            node_id,
            peer_address: peer_address.to_owned(),
            ..Default::default()
        };
        if let Err(error) = self
            .admin
            .change_until(change, Instant::now() + CHANGE_TIMEOUT)
            .await
        {
            tracing::debug!(node = node_id, %error, "cannot add a node to the restored cluster yet");
        }
    }
}
