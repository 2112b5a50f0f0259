//! A cluster for tests of programs that use Brama. It runs in the process of the test.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use brama_client::testing::FakeCluster;
//! use brama_client::{Policy, StateName};
//!
//! let cluster = FakeCluster::start().await?;
//! let client = cluster.client()?;
//! let payments = client.circuit("payment_api");
//! payments.register_with(Policy { max_attempts: Some(3), ..Policy::default() }).await?;
//!
//! cluster.add_failures(&payments, 3).await?;
//! assert!(payments.try_acquire().await.is_err());
//! cluster.advance(Duration::from_secs(60)).await;
//! assert_eq!(payments.known_state(), Some(StateName::HalfOpen));
//! cluster.simulate_recovery(&payments).await?;
//! payments.try_acquire().await?.success();
//! # Ok(()) }
//! ```
//!
//! Operators can decide about the calls of a program, whatever its dependency does. To test that,
//! set a [mode](FakeCluster::set_mode):
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use brama_client::Policy;
//! use brama_client::CircuitMode;
//! use brama_client::testing::FakeCluster;
//!
//! let cluster = FakeCluster::start().await?;
//! let payments = cluster.client()?.circuit("payment_api");
//! payments.register(Policy::default()).await?;
//! cluster.set_mode(&payments, CircuitMode::ForcedOpen).await?;
//! assert!(payments.try_acquire().await.is_err());
//! cluster.set_mode(&payments, CircuitMode::Normal).await?;
//! assert!(payments.try_acquire().await.is_ok());
//! # Ok(()) }
//! ```
//!
//! It has the real state machine, and the real client connects to it. There are two clocks. The
//! clock of the cluster advances only when the test calls [`FakeCluster::advance`]. The client uses
//! tokio's clock for its timeouts, `report_interval` and `unreachable_after`. A test can pause
//! that.
//!
//! Its clients neither shorten their waits nor ignore timeouts after a stall. So a test counts the
//! same on a busy machine.
//!
//! The async methods of [`FakeCluster`] first wait until its clients have reported all outcomes,
//! and return when the clients have received the changes. After requests of a client, such as
//! [`Client::bulk`] and [`Client::put_profile`], call [`FakeCluster::settle`].

mod cluster_state;
mod control;
mod fleet;
mod members;
mod services;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::Reply;
use brama_core::command::{Caller, Command, PermitId, ReportBatch, ReportItem, SetMode};
use brama_core::event::Event;
use brama_core::policy::Expiry;
use brama_core::report::{Outcome, Summary};
use brama_proto::v1::circuits_server::CircuitsServer;
use brama_proto::v1::cluster_server::ClusterServer;
use brama_proto::v1::control_server::ControlServer;
use brama_proto::v1::events_server::EventsServer;
use brama_proto::v1::fleet_server::FleetServer;
use futures::TryStreamExt;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use self::cluster_state::ClusterState;
use self::services::Services;
use crate::base::random;
#[cfg(feature = "macros")]
pub use crate::global::scope::{with_client, with_client_blocking};
use crate::transport::in_memory::InMemory;
use crate::types::error::not_registered;
use crate::{Circuit, CircuitMode, Client, ClientBuilder, Error};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const SET_BY_TEST: &str = "set by a test";
const MAX_PROBES: u32 = 1_000_000;

/// A cluster of one node in this process.
#[derive(Debug)]
pub struct FakeCluster {
    state: Arc<ClusterState>,
    address: String,
    in_memory: InMemory,
    clients: Mutex<Vec<Client>>,
    stop: CancellationToken,
}

impl Drop for FakeCluster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl FakeCluster {
    /// Starts a cluster on a free port of this machine.
    ///
    /// # Errors
    /// No port is free.
    pub async fn start() -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let state = Arc::new(ClusterState::new());
        let services = Services { state: state.clone() };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let server = || {
            Server::builder()
                .add_service(CircuitsServer::new(services.clone()))
                .add_service(ClusterServer::new(services.clone()))
                .add_service(ControlServer::new(services.clone()))
                .add_service(FleetServer::new(services.clone()))
                .add_service(EventsServer::new(services.clone()))
        };
        let (of_sockets, of_memory) = (server(), server());
        let (in_memory, from_memory) = InMemory::listen(address.clone());
        tokio::spawn(async move {
            // Views and responses share a connection. One must not wait for the ACK of the other.
            let incoming = TcpListenerStream::new(listener).inspect_ok(|stream| _ = stream.set_nodelay(true));
            let servers = futures::future::try_join(
                of_sockets.serve_with_incoming(incoming),
                of_memory.serve_with_incoming(from_memory),
            );
            tokio::select! {
                result = servers => {
                    if let Err(error) = result {
                        tracing::error!(%error, "the fake cluster stopped");
                    }
                }
                () = stopped.cancelled() => {}
            }
        });
        Ok(Self {
            state,
            address,
            in_memory,
            clients: Mutex::default(),
            stop,
        })
    }

    /// The address, `host:port`. [`FakeCluster::settle`] does not wait for clients that the test
    /// creates with it.
    pub fn address(&self) -> String {
        self.address.clone()
    }

    /// Creates a client of this cluster.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect_lazy`].
    pub fn client(&self) -> Result<Client, Error> {
        self.client_with(Client::builder())
    }

    /// Creates a client of this cluster with these settings.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect_lazy`].
    pub fn client_with(&self, mut settings: ClientBuilder) -> Result<Client, Error> {
        settings.ignores_deadlines = true;
        settings.credentials.fake_cluster = Some(self.in_memory.clone());
        let client = settings
            .standalone(false)
            .stream(true)
            .endpoints([self.address.clone()])
            .connect_lazy()?;
        self.clients.lock().push(client.clone());
        Ok(client)
    }

    /// Changes the state of a circuit by a regular transition: it is reset or opened manually, or
    /// opened with an expiry of 1 ms that passes at once. If the circuit has a mode, calls still
    /// obey the mode.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub async fn set_state(&self, circuit: &Circuit, state: StateName) -> Result<(), Error> {
        self.settle().await;
        let name = circuit.name().clone();
        match state {
            StateName::Closed => self.apply(Command::Reset {
                name,
                reason: None,
                caller: Caller::default(),
            })?,
            StateName::Open => self.open(name, None)?,
            StateName::HalfOpen => {
                self.open(name, Some(Expiry::Ms(1)))?;
                self.state.advance(Duration::from_millis(1));
            }
        }
        self.settle().await;
        Ok(())
    }

    /// Sets the mode of a circuit, until the test sets another one. [`Circuit::set_mode`] can also
    /// set an end, by the cluster's clock, and a reason.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub async fn set_mode(&self, circuit: &Circuit, mode: CircuitMode) -> Result<(), Error> {
        self.settle().await;
        self.apply(Command::SetMode(Box::new(SetMode {
            name: circuit.name().clone(),
            mode,
            duration_ms: None,
            reason: Some(Arc::from(SET_BY_TEST)),
            caller: Caller::default(),
        })))?;
        self.settle().await;
        Ok(())
    }

    /// Reports this number of failures in a row, as another client would.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub async fn add_failures(&self, circuit: &Circuit, count: u32) -> Result<(), Error> {
        self.settle().await;
        self.status(circuit.name())?;
        for _ in 0..count {
            self.report(circuit.name(), Outcome::Failure, None)?;
        }
        self.settle().await;
        Ok(())
    }

    /// Closes a circuit as if the dependency worked again. An open circuit becomes half-open at
    /// once, and successful probes of another client close it. For a closed circuit, a success is
    /// reported. A mode stays, and the circuit closes underneath.
    ///
    /// # Errors
    /// [`Error::NotFound`]. [`Error::Protocol`] if other callers hold all permits.
    pub async fn simulate_recovery(&self, circuit: &Circuit) -> Result<(), Error> {
        if self.status(circuit.name())?.underlying_state() == StateName::Open {
            self.set_state(circuit, StateName::HalfOpen).await?;
        }
        self.settle().await;
        for _ in 0..MAX_PROBES {
            let status = self.status(circuit.name())?;
            if status.underlying_state() == StateName::Closed {
                break;
            }
            if status.mode.is_some() {
                // Calls need no permits.
                self.report(circuit.name(), Outcome::Success, None)?;
                continue;
            }
            let permit = PermitId(random::random());
            let name = circuit.name().clone();
            let acquired = self.state.apply(Command::Acquire {
                name,
                permit,
                session: None,
            });
            match acquired.map_err(Error::from)? {
                (Reply::Admission(admission), _) if admission.admitted => {}
                _ => return Err(Error::protocol("other callers hold all permits")),
            }
            self.report(circuit.name(), Outcome::Success, Some(permit))?;
        }
        self.report(circuit.name(), Outcome::Success, None)?;
        self.settle().await;
        Ok(())
    }

    /// Advances the cluster's clock. Timers on the way run at their time.
    pub async fn advance(&self, by: Duration) {
        self.settle().await;
        self.state.advance(by);
        self.settle().await;
    }

    /// Replaces the cluster by a new one at the same address, without circuits and events, as if
    /// all nodes had lost their data. Its clock begins again.
    pub async fn replace(&self) {
        self.settle().await;
        self.state.replace();
        self.settle().await;
    }

    /// Makes the cluster unreachable. Clients go offline after their
    /// [`unreachable_after`](ClientBuilder::unreachable_after). To test how a program starts
    /// without the cluster, call this before the program starts.
    pub fn cut_off(&self) {
        self.state.set_reachable(false);
    }

    /// Makes the cluster reachable again. Clients notice it a moment later.
    pub fn reconnect(&self) {
        self.state.set_reachable(true);
    }

    /// All events that the cluster keeps: the last 100,000.
    pub fn events(&self) -> Vec<Arc<Event>> {
        let mut events = Vec::new();
        let mut after = self.state.read(|machine| machine.oldest_revision()) - 1;
        loop {
            let page = self.state.events_after(after);
            match page.last() {
                Some(last) => after = last.revision,
                None => return events,
            }
            events.extend(page.iter().map(|event| {
                let subkind = event.kind.is_added().then_some(event.kind);
                Arc::new(Event {
                    subkind,
                    ..Event::clone(event)
                })
            }));
        }
    }

    /// The status of a circuit in the cluster.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn status(&self, name: &CircuitName) -> Result<CircuitStatus, Error> {
        let found = self.state.read(|machine| machine.status(name));
        let mut status = found.ok_or_else(|| not_registered(name))?;
        // Clients get the status with its condition.
        status.condition = Some(brama_proto::convert::condition_of(&(&status).into()));
        Ok(status)
    }

    /// Waits until all clients have reported their outcomes and have received all changes, for at
    /// most 10 s. Returns at once while the cluster is unreachable.
    pub async fn settle(&self) {
        let clients = self.clients.lock().clone();
        let settled = async {
            for client in &clients {
                let _ = client.flush().await;
            }
            let (cluster, newest) = (self.state.id().to_string(), *self.state.revision().borrow());
            let now = self.state.now();
            for client in &clients {
                while !client.is_at(&cluster, newest, now) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        };
        if *self.state.reachable().borrow() && tokio::time::timeout(SETTLE_TIMEOUT, settled).await.is_err() {
            tracing::warn!("clients of the fake cluster did not settle within {SETTLE_TIMEOUT:?}");
        }
    }

    fn open(&self, name: CircuitName, expiry: Option<Expiry>) -> Result<(), Error> {
        let reason = Some(Arc::from(SET_BY_TEST));
        self.apply(Command::Open {
            name,
            expiry,
            reason,
            caller: Caller::default(),
        })
    }

    fn report(&self, name: &CircuitName, outcome: Outcome, permit: Option<PermitId>) -> Result<(), Error> {
        let item = ReportItem {
            permit,
            reason: (outcome == Outcome::Failure).then(|| Arc::from("failed by a test")),
            ..ReportItem::new(name.clone(), Summary::of(outcome))
        };
        self.apply(Command::Report(ReportBatch {
            items: vec![item],
            ..ReportBatch::default()
        }))
    }

    fn apply(&self, command: Command) -> Result<(), Error> {
        self.state.apply(command).map(|_| ()).map_err(Error::from)
    }
}
