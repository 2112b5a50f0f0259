//! Clients of `crates/client` on the host of the clients.

use brama_client::{Circuit, Client, StateName};
use brama_harness::metrics;
use brama_proto::convert;
use futures::future::try_join_all;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::hosts::Hosts;
use crate::toolkit::*;

/// A runtime whose threads are on the host of the clients, and so are its sockets.
pub(super) struct ClientHost {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl ClientHost {
    pub(super) fn new(hosts: &Hosts) -> Result<Self> {
        // A thread inherits the network namespace of the thread that starts it.
        let start = || Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = hosts.clients().run(start)??;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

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

impl Drop for ClientHost {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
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
