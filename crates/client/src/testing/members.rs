//! The service `Cluster` of the fake cluster. It has a feature level, and no members.

use brama_core::FeatureLevel;
use brama_proto::v1;
use brama_proto::v1::cluster_server::Cluster;
use tonic::{Request, Status};

use super::services::{RpcResult, Services};

#[tonic::async_trait]
impl Cluster for Services {
    async fn status(&self, _: Request<v1::ClusterStatusRequest>) -> RpcResult<v1::ClusterStatusResponse> {
        self.check_reachable()?;
        let status = v1::ClusterStatusResponse {
            feature_level: FeatureLevel::NEWEST.number(),
            newest_feature_level: FeatureLevel::NEWEST.number(),
            ..Default::default()
        };
        Ok(status.into())
    }

    async fn add_learner(&self, _: Request<v1::AddLearnerRequest>) -> RpcResult<v1::MembershipResponse> {
        Err(no_members())
    }

    async fn promote(&self, _: Request<v1::PromoteRequest>) -> RpcResult<v1::MembershipResponse> {
        Err(no_members())
    }

    async fn remove(&self, _: Request<v1::RemoveRequest>) -> RpcResult<v1::MembershipResponse> {
        Err(no_members())
    }

    async fn transfer_leader(
        &self,
        _: Request<v1::TransferLeaderRequest>,
    ) -> RpcResult<v1::TransferLeaderResponse> {
        Err(no_members())
    }

    async fn upgrade(&self, _: Request<v1::UpgradeRequest>) -> RpcResult<v1::UpgradeResponse> {
        Err(no_members())
    }
}

fn no_members() -> Status {
    Status::unimplemented("a fake cluster has no members")
}
