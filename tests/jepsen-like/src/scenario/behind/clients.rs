//! Clients of `crates/client` on the host of the clients.

use brama_client::{Circuit, Client, StateName};
use brama_harness::metrics;
use brama_proto::convert;
use futures::future::try_join_all;
use tokio::runtime::Handle;

use crate::toolkit::*;

impl ClientHost {
    /// Starts clients that have all endpoints, and watch a closed circuit on the node `first`.
    pub(super) async fn watch(
        &self,
        cluster: &TestCluster,
        first: usize,
        circuit: &v1::CircuitName,
        count: usize,
    ) -> Result<Watchers> {
        let mut endpoints = cluster.processes.endpoints();
        endpoints.rotate_left(first);
        let name = convert::circuit_name(Some(circuit))?;
        let connect = async |_| {
            let builder = Client::builder().endpoints(endpoints.clone()).begin_with_first();
            let client = self.handle.spawn(builder.timeout(TIMEOUT).connect()).await??;
            let _on_host = self.handle.enter();
            anyhow::Ok(client.named(name.clone()))
        };
        let watchers = Watchers {
            circuits: try_join_all((0..count).map(connect)).await?,
            host: self.handle.clone(),
        };
        watchers.wait_for(StateName::Closed).await?;
        Ok(watchers)
    }

    /// A metric of a node without labels. `None` if the node does not respond.
    pub(super) async fn gauge(&self, node: &Node, name: &str) -> Option<f64> {
        let page = self.handle.spawn(metrics::scrape(node.spec.client)).await;
        metrics::value(&page.ok()?.ok()?, name)
    }
}

/// One circuit in each of several clients.
pub(super) struct Watchers {
    circuits: Vec<Circuit>,
    host: Handle,
}

impl Watchers {
    /// Returns how long it took until all clients had this state.
    pub(super) async fn wait_for(&self, state: StateName) -> Result<Micros> {
        let began = Instant::now();
        let has_state = |circuit: &Circuit| circuit.known_state() == Some(state);
        let obey = async || {
            // A client starts its tasks in the runtime that uses it, and connects from there.
            let _on_host = self.host.enter();
            self.circuits.iter().all(has_state)
        };
        wait(&format!("all clients see that the circuit is {state:?}"), obey).await?;
        Ok(micros(began.elapsed()))
    }
}
