//! Warns if the CA was replaced in one step, as cert-manager does when it renews a CA.
//!
//! Open connections go on working, so nothing else shows it until nodes restart.

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use brama_proto::v1;
use brama_proto::v1::cluster_client::ClusterClient;
use brama_raft::{MemberStatus, Replica};

use super::{RELOAD_INTERVAL, Security};

pub(super) const WARNING: &str = "the new CAs in security.ca_file refuse the previous certificate of this node, so nodes and clients \
     with the previous files cannot connect, and a restart can cost the majority: put both CAs into that file on all nodes";

impl Security {
    /// Ends the warning when all other members connect with the new files. Never returns if the
    /// node has certificates.
    pub(crate) async fn follow_changed_ca(self, replica: Replica) {
        let Some(tls) = &self.tls else { return };
        loop {
            sleep(RELOAD_INTERVAL).await;
            if !tls.refuses_previous() {
                continue;
            }
            let mut others = replica.status().members;
            others.retain(|member| member.node_id != replica.node_id());
            let asked = others
                .iter()
                .map(|member| timeout(RELOAD_INTERVAL, self.is_accepted_by(member)));
            let answers = join_all(asked).await;
            if !answers.is_empty() && answers.iter().all(|answer| *answer == Ok(true)) {
                tls.forget_previous();
                tracing::info!("all nodes accept the certificates of the new CA");
            }
        }
    }

    /// With TLS 1.3, only a request shows whether the other side has accepted the certificate.
    async fn is_accepted_by(&self, member: &MemberStatus) -> bool {
        let Ok((channel, _permit)) = self.connect(member.node_id, &member.client_address).await else {
            return false;
        };
        ClusterClient::new(channel)
            .status(v1::ClusterStatusRequest {})
            .await
            .is_ok()
    }
}
