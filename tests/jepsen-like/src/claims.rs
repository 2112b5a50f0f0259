//! Records when nodes say that they are current, for [`crate::check::freshness`].

use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::check::freshness::Claim;
use crate::cluster::status;
use crate::rpc::Nodes;
use crate::speed::SLOWDOWN;
use crate::time::Clock;

const INTERVAL: Duration = Duration::from_millis(50 * SLOWDOWN);

/// Asks each node for its status until `stop`.
pub(crate) async fn record(nodes: Nodes, clock: Clock, stop: CancellationToken) -> Vec<Claim> {
    let (nodes, stop) = (&nodes, &stop);
    let of_node = |position| async move {
        let mut claims = Vec::new();
        while !stop.is_cancelled() {
            let asked = clock.now();
            let current = status(nodes, position).await.filter(|status| status.has_quorum);
            claims.extend(current.and_then(|status| status.header).map(|header| Claim {
                node: header.node_id,
                asked,
                revision: header.revision,
            }));
            tokio::time::sleep(INTERVAL).await;
        }
        claims
    };
    join_all((0..nodes.len()).map(of_node)).await.concat()
}
