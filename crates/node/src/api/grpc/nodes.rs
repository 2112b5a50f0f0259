//! The service `brama.v1.Nodes`.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use tonic::{Request, Response};

use brama_proto::v1;
use brama_proto::v1::cluster_client::ClusterClient;
use brama_proto::v1::nodes_server::Nodes;
use brama_raft::MemberStatus;

use super::{RpcResult, open};
use crate::access;
use crate::api::Api;

/// How long another node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Nodes for Api {
    async fn list(&self, request: Request<v1::ListNodesRequest>) -> RpcResult<v1::ListNodesResponse> {
        open(request)?;
        let members = self.replica.status().members;
        let mut nodes = join_all(members.into_iter().map(|member| self.ask(member))).await;
        if let Some(visible) = self.circuits_of_caller().await? {
            for status in nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
                status.circuits = visible;
            }
        }
        Ok(Response::new(v1::ListNodesResponse {
            header: self.current_header(),
            contact: contact(self.replica.node_id(), &nodes).to_owned(),
            nodes,
        }))
    }
}

/// How a node stands to its cluster, by the statuses that it has got.
fn contact(own_id: u64, nodes: &[v1::Node]) -> &'static str {
    let has_quorum = |node: &&v1::Node| node.status.as_ref().is_some_and(|status| status.has_quorum);
    let with_quorum: Vec<_> = nodes.iter().filter(has_quorum).map(|node| node.node_id).collect();
    let voters = nodes.iter().filter(|node| node.voter);
    let answering = voters.clone().filter(|node| node.status.is_some());
    if with_quorum.contains(&own_id) {
        "current"
    } else if !with_quorum.is_empty() {
        "cut_off"
    } else if 2 * answering.count() > voters.count() {
        "stalled"
    } else {
        "no_majority"
    }
}

impl Api {
    async fn ask(&self, member: MemberStatus) -> v1::Node {
        let status = if member.node_id == self.replica.node_id() {
            Ok(self.node_status())
        } else {
            let answer = timeout(ANSWER_TIMEOUT, self.request_status(&member)).await;
            answer.unwrap_or_else(|_| Err("the node does not answer".to_owned()))
        };
        // Another node can have taken the address.
        let status = status.and_then(|status| match &status.header {
            Some(header) if header.node_id == member.node_id => Ok(status),
            _ => Err("another node answers at this address".to_owned()),
        });
        v1::Node {
            node_id: member.node_id,
            client_address: member.client_address,
            voter: member.voter,
            problem: status.as_ref().err().cloned(),
            status: status.ok(),
        }
    }

    async fn request_status(&self, member: &MemberStatus) -> Result<v1::ClusterStatusResponse, String> {
        let (channel, _permit) = self
            .security
            .connect(member.node_id, &member.client_address)
            .await?;
        let answer = ClusterClient::new(channel)
            .status(v1::ClusterStatusRequest {})
            .await;
        match answer {
            Ok(status) => {
                let mut status = status.into_inner();
                if access::limited().is_some() {
                    status.unprotected_callers.clear();
                    status.problems.clear();
                }
                Ok(status)
            }
            Err(status) => Err(status.message().to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_off_node_is_no_stalled_cluster() {
        for (quorums, expected) in [
            ([Some(true), Some(true), None], "current"),
            ([Some(false), Some(true), Some(true)], "cut_off"),
            ([Some(false), Some(true), None], "cut_off"),
            ([Some(false), Some(false), None], "stalled"),
            ([Some(false), None, None], "no_majority"),
        ] {
            let node = |(node_id, has_quorum): (u64, Option<bool>)| v1::Node {
                node_id,
                voter: true,
                status: has_quorum.map(|has_quorum| v1::ClusterStatusResponse {
                    has_quorum,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let nodes: Vec<_> = (1..).zip(quorums).map(node).collect();
            assert_eq!(contact(1, &nodes), expected, "{quorums:?}");
        }
    }
}
