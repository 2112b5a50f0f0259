//! The service `brama.v1.Cluster`.

use std::time::{Duration, Instant};

use tonic::{Request, Response, Status};

use brama_core::FeatureLevel;
use brama_proto::convert::timestamp;
use brama_proto::v1;
use brama_proto::v1::cluster_server::Cluster;
use brama_raft::{ClusterStatus, DiskState, MemberStatus, Replica, Role};

use super::{RpcResult, open};
use crate::api::{Api, MAX_CATCH_UP};
use crate::{access, errors};

/// How often this node looks whether it knows a change of the members.
const MEMBERSHIP_POLL: Duration = Duration::from_millis(5);

#[tonic::async_trait]
impl Cluster for Api {
    async fn status(
        &self,
        request: Request<v1::ClusterStatusRequest>,
    ) -> RpcResult<v1::ClusterStatusResponse> {
        open(request)?;
        let mut status = self.node_status();
        status.circuits = self.circuits_of_caller().await?.unwrap_or(status.circuits);
        Ok(Response::new(status))
    }

    async fn add_learner(
        &self,
        request: Request<v1::AddLearnerRequest>,
    ) -> RpcResult<v1::MembershipResponse> {
        let (message, deadline) = open(request)?;
        let id = message.node_id;
        check_id(id)?;
        if message.peer_address.is_empty() {
            return Err(errors::invalid("peer_address", "must not be empty"));
        }
        let action = format!("add node {} at {}", message.node_id, message.peer_address);
        let address = message.peer_address.clone();
        let add = move |replica: Replica| async move {
            replica
                .add_learner(id, message.peer_address, message.client_address, deadline)
                .await
        };
        self.change_cluster(action, deadline, add).await?;
        let is_added = |member: &MemberStatus| member.node_id == id && member.peer_address == address;
        let is_known = |members: &[MemberStatus]| members.iter().any(is_added);
        Ok(Response::new(self.membership(is_known).await))
    }

    async fn promote(&self, request: Request<v1::PromoteRequest>) -> RpcResult<v1::MembershipResponse> {
        let (message, deadline) = open(request)?;
        check_id(message.node_id)?;
        let action = format!("make node {} a voter", message.node_id);
        let promote = move |replica: Replica| async move { replica.promote(message.node_id, deadline).await };
        self.change_cluster(action, deadline, promote).await?;
        let is_voter = |member: &MemberStatus| member.node_id == message.node_id && member.voter;
        let is_known = |members: &[MemberStatus]| members.iter().any(is_voter);
        Ok(Response::new(self.membership(is_known).await))
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::MembershipResponse> {
        let (message, deadline) = open(request)?;
        check_id(message.node_id)?;
        self.remove_member(message.node_id, deadline).await?;
        let is_gone =
            |members: &[MemberStatus]| members.iter().all(|member| member.node_id != message.node_id);
        Ok(Response::new(self.membership(is_gone).await))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> RpcResult<v1::TransferLeaderResponse> {
        let (message, deadline) = open(request)?;
        if let Some(id) = message.node_id {
            check_id(id)?;
        }
        let to = message
            .node_id
            .map_or("another node".to_owned(), |id| format!("node {id}"));
        let action = format!("transfer leadership to {to}");
        let transfer =
            move |replica: Replica| async move { replica.transfer_leader(message.node_id, deadline).await };
        let leader_id = self.change_cluster(action, deadline, transfer).await?;
        Ok(Response::new(v1::TransferLeaderResponse {
            header: self.current_header(),
            leader_id,
        }))
    }

    async fn upgrade(&self, request: Request<v1::UpgradeRequest>) -> RpcResult<v1::UpgradeResponse> {
        let (_, deadline) = open(request)?;
        let action = "raise the feature level".to_owned();
        let upgrade = move |replica: Replica| async move { replica.upgrade(deadline).await };
        let level = self.change_cluster(action, deadline, upgrade).await?;
        Ok(Response::new(v1::UpgradeResponse {
            header: self.current_header(),
            feature_level: level.number(),
        }))
    }
}

impl Api {
    /// The number of circuits that the caller may see, or `None` if it may see all.
    pub(super) async fn circuits_of_caller(&self) -> Result<Option<u64>, Status> {
        let Some(rights) = access::limited_rights() else {
            return Ok(None);
        };
        let frozen = self.replica.read(brama_core::Machine::freeze);
        super::read_frozen(frozen, move |machine| Some(machine.circuits_in_scopes(&rights))).await
    }

    /// What this node knows about itself and the cluster.
    pub(super) fn node_status(&self) -> v1::ClusterStatusResponse {
        let status = self.replica.status();
        let (applied_index, hash) = self.replica.state_hash();
        let (circuits, sessions, revision, oldest_revision, level) = self.replica.read(|machine| {
            (
                machine.circuit_count(),
                machine.session_count(),
                machine.revision(),
                machine.oldest_revision(),
                machine.feature_level(),
            )
        });
        let (disk, disk_free_bytes) = disk(self.replica.disk_state());
        v1::ClusterStatusResponse {
            header: self.header(revision),
            cluster_name: self.cluster_name.to_string(),
            role: role(status.role).into(),
            term: status.term,
            leader_id: status.leader_id,
            has_quorum: status.has_quorum,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            state_hash: format!("{hash:016x}"),
            cluster_time: Some(timestamp(self.replica.now())),
            members: self.members(&status),
            circuits,
            sessions,
            oldest_revision,
            subscribers: self.subscribers.count() as u64,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            agreement: Some(self.agreement()),
            voted_term: status.voted_term,
            voted_for: status.voted_for,
            vote_won: status.vote_won,
            feature_level: level.number(),
            newest_feature_level: FeatureLevel::NEWEST.number(),
            disk: disk.into(),
            disk_free_bytes,
            warnings: self
                .replica
                .obstacle()
                .into_iter()
                .chain(self.security.warnings())
                .collect(),
            unprotected_callers: match (&self.access, access::limited()) {
                (Some(control), None) => control.unprotected().callers(Instant::now()),
                _ => Vec::new(),
            },
            problems: match access::limited() {
                None => self.problems(status.has_quorum),
                Some(_) => Vec::new(),
            },
        }
    }

    /// The members, once this node knows a change. A follower learns it a little later than the
    /// leader.
    async fn membership(&self, is_known: impl Fn(&[MemberStatus]) -> bool) -> v1::MembershipResponse {
        let known = async {
            while !is_known(&self.replica.status().members) {
                tokio::time::sleep(MEMBERSHIP_POLL).await;
            }
        };
        // If it takes longer, the response has the members that this node knows.
        let _ = tokio::time::timeout(MAX_CATCH_UP, known).await;
        v1::MembershipResponse {
            header: self.current_header(),
            members: self.members(&self.replica.status()),
        }
    }

    fn agreement(&self) -> v1::Agreement {
        let agreement = self.replica.agreement();
        v1::Agreement {
            compared_at: agreement.compared_at.map(timestamp),
            log_index: agreement.index,
            content_log_index: agreement.content_index,
            differences: agreement.differences,
        }
    }

    fn members(&self, status: &ClusterStatus) -> Vec<v1::Member> {
        let agreement = self.replica.agreement();
        let compared = |id| {
            agreement.members.get(&id).map(|compared| v1::Compared {
                equal: compared.equal,
                log_index: compared.index,
            })
        };
        status
            .members
            .iter()
            .map(|member| v1::Member {
                node_id: member.node_id,
                peer_address: member.peer_address.clone(),
                client_address: member.client_address.clone(),
                voter: member.voter,
                matched_index: member.matched_index,
                compared: compared(member.node_id),
                away_ms: member
                    .away_for
                    .map(|away| u64::try_from(away.as_millis()).unwrap_or(u64::MAX)),
            })
            .collect()
    }
}

fn check_id(id: u64) -> Result<(), Status> {
    if id == 0 {
        Err(errors::invalid("node_id", "must not be 0"))
    } else {
        Ok(())
    }
}

/// The state of the disk, and its free bytes if they are known.
fn disk(state: DiskState) -> (v1::Disk, Option<u64>) {
    match state {
        DiskState::Ok { free_bytes } => (v1::Disk::Ok, free_bytes),
        DiskState::Low { free_bytes, .. } => (v1::Disk::Low, Some(free_bytes)),
        DiskState::Slow { .. } => (v1::Disk::Slow, None),
        DiskState::Full { free_bytes, .. } => (v1::Disk::Full, free_bytes),
    }
}

fn role(role: Role) -> v1::Role {
    match role {
        Role::Leader => v1::Role::Leader,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Learner => v1::Role::Learner,
    }
}
