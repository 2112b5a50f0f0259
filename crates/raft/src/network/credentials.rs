//! How nodes identify each other.
//!
//! Each request contains the cluster, the sender, the receiver, and the receiver's incarnation as
//! the membership knows it. A node rejects requests for another identity. So a node whose data
//! directory was deleted or copied, or that runs at a wrong address, can neither vote nor append.

use std::sync::Arc;

use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;

use brama_core::command::ClusterId;

use crate::types::Incarnation;

const CLUSTER: &str = "brama-cluster";
const FROM: &str = "brama-from";
const TO: &str = "brama-to";
const INCARNATION: &str = "brama-incarnation";

/// Adds the identities to each request to one node.
#[derive(Clone)]
pub(crate) struct PeerCredentials {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) incarnation: Incarnation,
    /// Set once this node belongs to a cluster.
    pub(super) cluster: Arc<Mutex<Option<ClusterId>>>,
}

impl Interceptor for PeerCredentials {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        let Some(cluster) = *self.cluster.lock() else {
            return Err(tonic::Status::failed_precondition(
                "this node belongs to no cluster yet",
            ));
        };
        let text = |text: String| -> Result<MetadataValue<Ascii>, tonic::Status> {
            text.parse()
                .map_err(|_| tonic::Status::internal("an id is not ASCII"))
        };
        let metadata = request.metadata_mut();
        metadata.insert(CLUSTER, text(cluster.to_string())?);
        metadata.insert(FROM, text(self.from.to_string())?);
        metadata.insert(TO, text(self.to.to_string())?);
        metadata.insert(INCARNATION, text(self.incarnation.to_string())?);
        Ok(request)
    }
}

/// The identities in a received request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerIdentity {
    pub(crate) cluster: ClusterId,
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Of the receiver.
    pub(crate) incarnation: Incarnation,
}

impl PeerIdentity {
    /// Reads the metadata of a request.
    ///
    /// # Errors
    /// When a value is missing or malformed: the sender is not a node.
    pub(crate) fn read(metadata: &MetadataMap) -> Result<Self, tonic::Status> {
        let text = |key: &str| {
            let missing =
                || tonic::Status::unauthenticated(format!("this port is for nodes of the cluster: no {key}"));
            metadata
                .get(key)
                .and_then(|value| value.to_str().ok())
                .ok_or_else(missing)
        };
        let malformed = |key: &str| tonic::Status::unauthenticated(format!("{key} is malformed"));
        Ok(Self {
            cluster: ClusterId(u128::from_str_radix(text(CLUSTER)?, 16).map_err(|_| malformed(CLUSTER))?),
            from: text(FROM)?.parse().map_err(|_| malformed(FROM))?,
            to: text(TO)?.parse().map_err(|_| malformed(TO))?,
            incarnation: Incarnation(
                u128::from_str_radix(text(INCARNATION)?, 16).map_err(|_| malformed(INCARNATION))?,
            ),
        })
    }
}
