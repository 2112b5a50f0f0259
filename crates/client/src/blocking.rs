//! The client for programs without tokio: its methods block.
//!
//! It has its own runtime with one thread, which communicates with the cluster. Decisions and
//! outcomes do not go through that thread. Do not use this client inside an async program: it would
//! block a thread of the runtime, and tokio panics.
//!
//! ```no_run
//! # fn charge() -> Result<u32, std::io::Error> { Ok(1) }
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use brama_client::{CallError, Client, Policy, blocking};
//!
//! let settings = Client::builder().endpoints(["10.0.0.1:7401", "10.0.0.2:7401"]);
//! let client = blocking::Client::connect_lazy(settings)?;
//! let payments = client.circuit("payment_api");
//! payments.declare(Policy::new().adaptive(true))?;
//! match payments.call(charge) {
//!     Ok(receipt) => println!("paid: {receipt}"),
//!     Err(CallError::Rejected { retry_after, .. }) => println!("retry in {retry_after:?}"),
//!     Err(error) => println!("{error}"),
//! }
//! client.close();
//! # Ok(()) }
//! ```

use std::fmt::{Debug, Display};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use brama_core::command::query::CircuitStatus;
use brama_core::{CircuitName, Name};
use tokio::runtime::{Builder, Runtime};

use crate::calls::admission::Decision;
use crate::calls::permit::Permit;
use crate::calls::running::Running;
use crate::client::builder::ClientBuilder;
use crate::client::{self, circuit};
use crate::outcome::classified::{Classified, with_client_error};
use crate::outcome::ending::Ending;
use crate::session::cache::connectivity::Health;
use crate::session::report_task::ReportStats;
use crate::types::call_error::{CallError, NotMade};
use crate::types::error::Error;
use crate::types::requests::{Register, Registered};

/// How long the last reports may take without [`Client::close`], and then the runtime's thread to
/// stop. A unit test on a busy machine must not race it.
const STOP_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 60_000 } else { 500 });

/// A [`Client`](crate::Client) with methods that block. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Client {
    client: client::Client,
    runtime: Arc<OwnedRuntime>,
}

/// A [`Circuit`](crate::Circuit) with methods that block.
#[derive(Clone, Debug)]
pub struct Circuit {
    circuit: circuit::Circuit,
    runtime: Arc<OwnedRuntime>,
}

/// A runtime that reports the last outcomes of its client when it is dropped. Then it stops its
/// tasks, and does not wait for them.
#[derive(Debug)]
struct OwnedRuntime(Option<Runtime>, Option<client::Client>);

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.0.take() else { return };
        if let Some(client) = self.1.take().filter(|client| client.report_stats().waiting > 0) {
            let (done, is_done) = mpsc::sync_channel(1);
            runtime.spawn(async move { done.send(client.close().await) });
            let _ = is_done.recv_timeout(STOP_TIMEOUT);
        }
        runtime.shutdown_timeout(STOP_TIMEOUT);
    }
}

impl OwnedRuntime {
    fn new() -> Result<Self, Error> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("brama-client")
            .enable_all()
            .build();
        let runtime =
            runtime.map_err(|error| Error::protocol(format!("could not start a runtime: {error}")))?;
        Ok(Self(Some(runtime), None))
    }

    fn with_client(mut self, client: client::Client) -> Client {
        self.1 = Some(client.clone());
        let runtime = Arc::new(self);
        Client { client, runtime }
    }

    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let runtime = self.0.as_ref().expect("only `drop` takes the runtime");
        runtime.block_on(work)
    }
}

impl Client {
    /// Creates a client, and waits until it is connected to a node.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    pub fn connect(settings: ClientBuilder) -> Result<Self, Error> {
        let runtime = OwnedRuntime::new()?;
        let client = runtime.block_on(settings.connect())?;
        Ok(runtime.with_client(client))
    }

    /// Creates a client that connects at its first use.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect_lazy`].
    pub fn connect_lazy(settings: ClientBuilder) -> Result<Self, Error> {
        let client = settings.connect_lazy()?;
        let runtime = OwnedRuntime::new()?;
        // A standalone client never asks the cluster, which would start the tasks.
        if client.pool().is_standalone() {
            let _entered = runtime.0.as_ref().map(Runtime::enter);
            client.start_tasks();
        }
        Ok(runtime.with_client(client))
    }

    /// The circuit with this identifier and no scope. Sends nothing.
    pub fn circuit(&self, identifier: impl Into<Name>) -> Circuit {
        Circuit {
            circuit: self.client.circuit(identifier),
            runtime: self.runtime.clone(),
        }
    }

    #[cfg(feature = "macros")]
    pub(crate) fn client(&self) -> &client::Client {
        &self.client
    }

    #[cfg(feature = "macros")]
    pub(crate) fn handle(&self) -> Option<tokio::runtime::Handle> {
        self.runtime.0.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// As [`Client::health`](crate::Client::health).
    pub fn health(&self) -> Health {
        self.client.health()
    }

    /// As [`Client::last_error`](crate::Client::last_error).
    pub fn last_error(&self) -> Option<Arc<str>> {
        self.client.last_error()
    }

    /// As [`Client::report_stats`](crate::Client::report_stats).
    pub fn report_stats(&self) -> ReportStats {
        self.client.report_stats()
    }

    /// As [`Client::flush`](crate::Client::flush).
    ///
    /// # Errors
    /// As the async method.
    pub fn flush(&self) -> Result<(), Error> {
        self.runtime.block_on(self.client.flush())
    }

    /// As [`Client::close`](crate::Client::close).
    pub fn close(self) -> bool {
        self.runtime.block_on(self.client.close())
    }
}

impl Circuit {
    /// The name.
    pub fn name(&self) -> &CircuitName {
        self.circuit.name()
    }

    /// The circuit with the same identifier in this scope.
    #[must_use]
    pub fn scope(&self, scope: impl Into<Name>) -> Self {
        self.with(self.circuit.scope(scope))
    }

    /// As [`Circuit::follow_deployment`](crate::Circuit::follow_deployment).
    #[must_use]
    pub fn follow_deployment(&self) -> Self {
        self.with(self.circuit.follow_deployment())
    }

    /// As [`Circuit::keep_policy`](crate::Circuit::keep_policy).
    #[must_use]
    pub fn keep_policy(&self) -> Self {
        self.with(self.circuit.keep_policy())
    }

    /// As [`Circuit::declare`](crate::Circuit::declare).
    ///
    /// # Errors
    /// As the async method.
    pub fn declare(&self, policy: crate::Policy) -> Result<(), Error> {
        self.runtime.block_on(self.circuit.declare(policy))
    }

    /// As [`Circuit::register_with`](crate::Circuit::register_with).
    ///
    /// # Errors
    /// As the async method.
    pub fn register_with(&self, register: impl Into<Register>) -> Result<Registered, Error> {
        self.runtime.block_on(self.circuit.register_with(register))
    }

    /// As [`Circuit::status`](crate::Circuit::status).
    ///
    /// # Errors
    /// As the async method.
    pub fn status(&self) -> Result<CircuitStatus, Error> {
        self.runtime.block_on(self.circuit.status())
    }

    /// As [`Circuit::try_acquire`](crate::Circuit::try_acquire). It blocks only if the circuit is
    /// half-open, or at the first use of the circuit.
    ///
    /// # Errors
    /// As the async method.
    pub fn try_acquire(&self) -> Result<Permit<'_>, NotMade> {
        match self.circuit.decide() {
            Decision::Pass(permit) => Ok(permit),
            Decision::Reject(rejection) => Err(rejection.into()),
            Decision::Ask => self.runtime.block_on(self.circuit.try_acquire()),
        }
    }

    /// As [`Circuit::ready_in`](crate::Circuit::ready_in). It never blocks.
    pub fn ready_in(&self) -> Duration {
        self.circuit.ready_in()
    }

    /// As [`Circuit::wait_ready`](crate::Circuit::wait_ready). To end the wait from another thread,
    /// close a clone of the client.
    pub fn wait_ready(&self, timeout: Duration) -> bool {
        self.ready_in().is_zero() || self.runtime.block_on(self.circuit.wait_ready(timeout))
    }

    /// As [`Circuit::set_drop_limit`](crate::Circuit::set_drop_limit). It applies to permits: a
    /// closure always returns or panics.
    ///
    /// # Errors
    /// As the async method.
    pub fn set_drop_limit(&self, limit: Option<Duration>) -> Result<(), Error> {
        self.circuit.set_drop_limit(limit)
    }

    /// Makes a call if the circuit allows it, and reports the outcome, as
    /// [`Circuit::call`](crate::Circuit::call).
    ///
    /// Nothing can end a closure that hangs, so set a timeout in it, for example the one of your
    /// HTTP client.
    ///
    /// # Errors
    /// As the async method.
    pub fn call<T: Debug, E: Display + Debug>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, CallError<E>> {
        self.call_and_complete(work, |result| crate::calls::unseen::ending_of(result.as_ref()))
    }

    /// As [`Circuit::call_with`](crate::Circuit::call_with).
    ///
    /// # Errors
    /// As the async method.
    pub fn call_with<T, E>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
        classify: impl FnOnce(&Result<T, E>) -> Classified,
    ) -> Result<T, CallError<E>> {
        self.call_and_complete(work, |result| {
            with_client_error(|| classify(result).ending_of(result))
        })
    }

    fn with(&self, circuit: circuit::Circuit) -> Self {
        let runtime = self.runtime.clone();
        Self { circuit, runtime }
    }

    fn call_and_complete<T, E>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
        ending: impl FnOnce(&Result<T, E>) -> Ending,
    ) -> Result<T, CallError<E>> {
        let mut permit = self.try_acquire().map_err(CallError::widen)?;
        let result = Running::new(&mut permit).enter(work);
        let ending = crate::calls::unseen::check::<T>(&mut permit, ending(&result));
        permit.end(ending);
        result.map_err(CallError::Inner)
    }
}

#[cfg(feature = "testing")]
#[cfg(test)]
mod tests {
    use brama_core::policy::Policy;

    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn a_blocking_client_reports_its_last_outcomes_when_it_is_dropped() {
        let patient = || {
            client::Client::builder()
                .timeout(STOP_TIMEOUT)
                .acquire_timeout(STOP_TIMEOUT)
                .unreachable_after(STOP_TIMEOUT)
        };
        let cluster = FakeCluster::start().await.unwrap();
        let circuit = cluster.client_with(patient()).unwrap().circuit("bank");
        circuit.register(Policy::new()).await.unwrap();
        let settings = patient().endpoints([cluster.address()]);
        let program = move || {
            let client = Client::connect(settings.report_interval(Duration::MAX)).unwrap();
            client.circuit("bank").call(|| Ok::<_, String>(())).unwrap();
        };
        tokio::task::spawn_blocking(program).await.unwrap();
        assert_eq!(cluster.status(circuit.name()).unwrap().totals.successes, 1);
    }
}
