//! The replicas of a service: clients of `crates/client` with the default settings.

use std::sync::Arc;

use brama_client::{Circuit, Client, Mode, Policy};
use futures::future::try_join_all;
use tokio::runtime::Handle;

use super::*;
use crate::time::Clock;

/// Running replicas. Dropping this ends their calls.
pub(crate) struct Service {
    replicas: Vec<Client>,
    /// A client connects from the runtime that uses it, so all requests run in this one.
    runtime: Handle,
    clock: Clock,
    callers: Tasks,
}

impl Service {
    /// Each replica knows all nodes. The replicas begin with the nodes in turn.
    pub(crate) async fn start(cluster: &TestCluster, runtime: Handle, replicas: usize) -> Result<Self> {
        let connect = async |number: usize| {
            let mut endpoints = cluster.processes.endpoints();
            endpoints.rotate_left(number % ALL.len());
            let builder = Client::builder().endpoints(endpoints).begin_with_first();
            anyhow::Ok(runtime.spawn(async { builder.connect_lazy() }).await??)
        };
        Ok(Self {
            replicas: try_join_all((0..replicas).map(connect)).await?,
            runtime,
            clock: cluster.clock,
            callers: Tasks::default(),
        })
    }

    /// Sends a request about a circuit as an operator does, until it succeeds.
    pub(crate) async fn request<T, Call>(&self, circuit: &str, send: impl Fn(Circuit) -> Call) -> Result<T>
    where
        T: Send + 'static,
        Call: Future<Output = Result<T, brama_client::Error>> + Send + 'static,
    {
        let attempt = async || {
            let call = send(self.replicas[0].circuit(circuit));
            self.runtime.spawn(call).await.ok()?.ok()
        };
        wait_for(&format!("a request about `{circuit}` succeeds"), attempt).await
    }

    /// Registers a circuit, and returns the dependency that it guards.
    pub(crate) async fn dependency(&self, circuit: &'static str, policy: Policy) -> Result<Arc<Dependency>> {
        let register = |circuit: Circuit| {
            let policy = policy.clone();
            async move { circuit.register(policy).await }
        };
        self.request(circuit, register).await?;
        Ok(Arc::new(Dependency::new(circuit, self.clock)))
    }

    /// Lets each of these replicas call the dependency again and again.
    pub(crate) fn call(
        &self,
        dependency: &Arc<Dependency>,
        replicas: std::ops::Range<usize>,
        interval: Duration,
    ) -> Vec<Arc<CallLoop>> {
        let _in_runtime = self.runtime.enter();
        let start = |replica: &Client| {
            let calls = Arc::new(CallLoop::new(replica, dependency.clone(), self.runtime.clone()));
            self.callers.spawn_endless(calls.clone().run(interval));
            calls
        };
        self.replicas[replicas].iter().map(start).collect()
    }

    /// Waits until all replicas have this mode.
    pub(crate) async fn wait_until(&self, mode: Mode) -> Result<()> {
        let has_mode = |replica: &Client| replica.health().mode == mode;
        let all = async || self.replicas.iter().all(has_mode);
        wait(&format!("all clients are {mode:?}"), all).await
    }

    /// The number of replicas that were not connected all the time since this moment.
    pub(crate) fn offline_since(&self, moment: Instant) -> usize {
        let time = moment.elapsed();
        let healths = self.replicas.iter().map(Client::health);
        let offline = healths.filter(|health| health.mode != Mode::Connected || health.since < time);
        offline.count()
    }

    /// Lets all replicas call a working dependency and a dead one. The circuit of the dead one
    /// needs timers and permits all the time. Waits until the replicas are connected.
    pub(crate) async fn make_traffic(&self) -> Result<()> {
        let policy = Policy::new().expiry(Duration::from_secs(1));
        let working = self.dependency("working", policy.clone()).await?;
        let dead = self.dependency("dead", policy).await?;
        dead.fail();
        for dependency in [&working, &dead] {
            self.call(dependency, 0..self.replicas.len(), Duration::from_millis(100));
        }
        self.wait_until(Mode::Connected).await
    }
}
