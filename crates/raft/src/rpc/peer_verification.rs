//! Checks the identities in requests of other nodes.

use std::sync::Arc;

use tonic::{Request, Status};

use brama_tls::Subject as CertificateSubject;

use crate::consistency::quarantine::Quarantine;
use crate::context::NodeContext;
use crate::environment::PeerConnection;
use crate::membership::bootstrap::{adopt_cluster, lost_data_advice};
use crate::network::credentials::PeerIdentity;
use crate::network::peer_log::Subject;

#[derive(Clone)]
pub(crate) struct PeerVerifier {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) quarantine: Arc<Quarantine>,
}

impl PeerVerifier {
    /// Accepts a request that is meant for this node, from its own cluster. A node without a
    /// cluster joins that of the sender.
    ///
    /// # Errors
    /// Why the request is rejected.
    pub(crate) async fn verify_peer<T>(&self, request: &Request<T>) -> Result<PeerIdentity, Status> {
        let peer = PeerIdentity::read(request.metadata())?;
        self.check_certificate(request, Some(peer.from))?;
        self.check(peer).await?;
        Ok(peer)
    }

    /// Checks that the certificate of a connection belongs to a node of this cluster. `from`: who
    /// sends the request, if it says so.
    ///
    /// # Errors
    /// To whom the certificate belongs instead.
    pub(crate) fn check_certificate<T>(&self, request: &Request<T>, from: Option<u64>) -> Result<(), Status> {
        let connection = request.extensions().get::<PeerConnection>();
        let Some(found) = connection.and_then(|connection| connection.certificate.as_ref()) else {
            return Ok(());
        };
        let (me, cluster) = (self.node.id(), &self.node.options.cluster_name);
        let problem = match &found.subject {
            _ if found.cluster != *cluster => format!(
                "the certificate belongs to cluster {:?}, and node {me} to cluster {cluster:?}",
                found.cluster
            ),
            CertificateSubject::Client(name) => {
                format!("the certificate belongs to client {name:?}, and this port is for nodes")
            }
            CertificateSubject::Node(id) => match from {
                Some(from) if from != *id => {
                    format!(
                        "the certificate belongs to node {id}, and the request says that it is from node {from}"
                    )
                }
                _ => return Ok(()),
            },
        };
        let sender = from.unwrap_or_default();
        if self
            .node
            .peers
            .log
            .is_new(sender, Subject::OtherCertificate, &problem)
        {
            tracing::warn!("refused a request on the port for nodes: {problem}");
        }
        Err(Status::unauthenticated(problem))
    }

    async fn check(&self, peer: PeerIdentity) -> Result<(), Status> {
        let me = self.node.id();
        let rejected = |text: String| Err(Status::failed_precondition(text));
        if let Some(reason) = self.quarantine.reason() {
            return rejected(format!("node {me} is out of service: {reason}"));
        }
        if peer.to != me {
            return rejected(format!("this is node {me}, not node {}", peer.to));
        }
        let own_cluster = self.node.peers.cluster();
        if peer.incarnation != self.node.incarnation {
            if own_cluster.is_none() {
                let evidence = format!(
                    "node {} knows node {me} as a member of cluster {}",
                    peer.from, peer.cluster
                );
                self.node.fail(lost_data_advice(me, &evidence));
            }
            return rejected(format!(
                "node {me} has another data directory than the one in the membership"
            ));
        }
        match own_cluster {
            Some(cluster) if cluster == peer.cluster => Ok(()),
            Some(cluster) => {
                let text = format!("node {me} belongs to cluster {cluster}, not to {}", peer.cluster);
                if self
                    .node
                    .peers
                    .log
                    .is_new(peer.from, Subject::OtherCluster, &text)
                {
                    tracing::warn!(
                        "rejecting requests of node {} from another cluster ({text}): check the addresses of other nodes in the \
                         configuration of both",
                        peer.from
                    );
                }
                rejected(text)
            }
            None => adopt_cluster(&self.node, peer.cluster)
                .await
                .map_err(|error| Status::internal(error.to_string())),
        }
    }
}
