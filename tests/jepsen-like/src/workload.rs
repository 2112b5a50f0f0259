//! Clients that send all kinds of requests, through all nodes, and record the results.
//!
//! Each operation has a unique name that events repeat: the items of a report contain their batch
//! in the metadata (`b` = `client-session-sequence`, `i` = position), manual operations have a
//! unique reason, changes of profiles a unique actor, and registrations have a label in the
//! circuit's metadata (`r`). So a batch that counts twice cannot hide one that was lost.

use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::circuits::{CircuitIndex, Circuits};
use crate::history::{Action, Answer, History, OpResult};
use crate::rpc::{Failure, Nodes, answer};

mod admin;
mod controls;
mod mix;
mod protocol;
mod reads;
mod reports;

use controls::ProfileRevisions;
pub use mix::{Kind, Mix};
pub use protocol::Protocol;
#[cfg(test)]
pub(crate) use reports::{random_details, wire_item};

/// The metadata key for the batch of an item.
pub const BATCH_KEY: &str = "b";
/// The metadata key for the position of an item in its batch.
pub const ITEM_KEY: &str = "i";
/// The metadata key for the registration of a circuit.
pub const LABEL_KEY: &str = "r";

/// The timeout of one attempt at a report or an acquire.
const ATTEMPT: Duration = Duration::from_secs(1);
/// The timeout of operations that are not repeated.
const ONCE: Duration = Duration::from_secs(2);
/// How long a report is repeated. This is longer than any fault, so a batch that is still not
/// acknowledged shows a problem.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(20 * crate::speed::SLOWDOWN);

/// Reasons with which a node refuses a request without applying it, but may accept it soon.
const RETRYABLE: [&str; 5] = ["CONNECT", "NO_LEADER", "NO_ROOM", "OVERLOADED", "STOPPING"];
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(20);

/// Whether this reason means that nothing was applied and that a retry may succeed.
pub fn is_retryable(reason: &str) -> bool {
    RETRYABLE.contains(&reason)
}

/// The id of a client's session. It follows from the name, so that the checks recognise the
/// sessions that events name.
pub fn session_id(name: &str) -> [u8; 16] {
    let mut id = [0; 16];
    // Two sessions of a run differ at the end of their names.
    let end = name.len().saturating_sub(id.len());
    for (byte, letter) in id.iter_mut().zip(&name.as_bytes()[end..]) {
        *byte = *letter;
    }
    id
}

/// Whether the circuit gets few reports and manual operations, so that its permits can expire. This
/// is every fourth circuit.
fn is_quiet(circuit: CircuitIndex) -> bool {
    circuit.is_multiple_of(4)
}

/// Whether the circuit is sometimes unregistered. This is every fourth circuit; the others stay
/// registered during the whole run.
fn may_unregister(circuit: CircuitIndex) -> bool {
    circuit % 4 == 1
}

/// A client, which runs one operation at a time.
#[derive(Debug)]
pub struct Client {
    id: u32,
    nodes: Nodes,
    circuits: Arc<Circuits>,
    /// The number of circuits that it uses, beginning with the first.
    circuit_count: usize,
    history: Arc<History>,
    mix: Mix,
    protocol: Protocol,
    rng: StdRng,
    session: Session,
    sessions: u64,
    /// The last known generation of each circuit.
    generations: Vec<Option<u64>>,
    profile_revisions: ProfileRevisions,
}

#[derive(Debug)]
struct Session {
    name: String,
    sequence: u64,
}

/// The result of an operation with retries.
struct Retried<T> {
    attempts: u32,
    /// The number of attempts with an unknown result.
    doubtful: u32,
    answered: Result<T, Failure>,
}

impl Client {
    /// Creates a client. The seed and the id determine its choices.
    pub fn new(
        id: u32,
        nodes: Nodes,
        circuits: Arc<Circuits>,
        history: Arc<History>,
        mix: Mix,
        seed: u64,
    ) -> Self {
        let generations = vec![None; circuits.len()];
        let mut client = Self {
            id,
            nodes,
            circuit_count: circuits.len(),
            circuits,
            history,
            mix,
            protocol: Protocol::Circuits,
            rng: StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9).wrapping_add(u64::from(id))),
            session: Session {
                name: String::new(),
                sequence: 0,
            },
            sessions: 0,
            generations,
            profile_revisions: ProfileRevisions::default(),
        };
        client.begin_session();
        client
    }

    /// Makes the client use only the first `circuits` circuits.
    #[must_use]
    pub fn on_first(mut self, circuits: usize) -> Self {
        self.circuit_count = circuits;
        self
    }

    /// Makes the client report batches and acquire permits with this protocol.
    #[must_use]
    pub fn with_protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// Works until `stop`, and completes the current operation.
    pub async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let circuit = self.rng.random_range(0..self.circuit_count);
            match self.mix.choose(&mut self.rng) {
                Kind::Report => self.report_something().await,
                Kind::Single => self.report_single().await,
                Kind::Probe => self.probe(circuit).await,
                Kind::Open => self.open(circuit).await,
                // Quiet circuits are only opened manually.
                Kind::Close | Kind::Reset if is_quiet(circuit) => self.probe(circuit).await,
                Kind::Close => self.close(circuit).await,
                Kind::Reset => self.reset(circuit).await,
                Kind::Register => self.register(circuit).await,
                Kind::Unregister => self.unregister_and_register(circuit).await,
                Kind::Configure => self.configure(circuit).await,
                Kind::ConfigureAll => self.configure_all().await,
                Kind::SetMode => self.set_mode(circuit).await,
                Kind::Bulk => self.bulk().await,
                Kind::PutProfile => self.put_profile().await,
                Kind::RemoveProfile => self.remove_profile().await,
                Kind::Profiles => self.profiles().await,
                Kind::Status => self.status(circuit).await,
                Kind::StatusElsewhere => self.status_elsewhere(circuit).await,
                Kind::Available => self.available(circuit).await,
                Kind::List => self.list().await,
            }
            let pause = Duration::from_millis(self.rng.random_range(1..12));
            tokio::time::sleep(pause).await;
        }
    }

    /// Tries random nodes until one answers or refuses the request permanently, or until the time
    /// is over.
    async fn call_with_retries<C, T, Fut>(
        &mut self,
        connect: impl Fn(Channel) -> C,
        patience: Duration,
        attempt: impl Fn(C, Duration) -> Fut,
    ) -> Retried<T>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + patience;
        let within = ATTEMPT.min(patience);
        let (mut attempts, mut doubtful) = (0, 0);
        loop {
            attempts += 1;
            let client = connect(self.random_channel());
            let failure = match answer(within, attempt(client, within)).await {
                Ok(response) => {
                    return Retried {
                        attempts,
                        doubtful,
                        answered: Ok(response),
                    };
                }
                Err(failure) => failure,
            };
            let for_good = failure.refusal().is_some_and(|reason| !is_retryable(reason));
            doubtful += u32::from(failure.refusal().is_none());
            if for_good || Instant::now() > deadline {
                // A later refusal does not change that an earlier attempt may have been applied.
                let failure = if doubtful > 0 {
                    Failure::Unknown(failure.to_string())
                } else {
                    failure
                };
                return Retried {
                    attempts,
                    doubtful,
                    answered: Err(failure),
                };
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
    }

    /// Sends a request once and records the result.
    async fn call_once<T, Fut>(
        &mut self,
        action: Action,
        ask: impl FnOnce(CircuitsClient<Channel>) -> Fut,
        answered: impl FnOnce(&T) -> Answer,
    ) -> Result<T, Failure>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_once_by(CircuitsClient::new, action, ask, answered)
            .await
    }

    /// Like `call_once`, for another service.
    async fn call_once_by<C, T, Fut>(
        &mut self,
        connect: impl Fn(Channel) -> C,
        action: Action,
        ask: impl FnOnce(C) -> Fut,
        answered: impl FnOnce(&T) -> Answer,
    ) -> Result<T, Failure>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let op = self.history.begin(self.id, action);
        let client = connect(self.random_channel());
        let response = answer(ONCE, ask(client)).await;
        let outcome = match &response {
            Ok(response) => OpResult::Ok(answered(response)),
            Err(failure) => failed(failure.clone()),
        };
        self.history.end(op, 1, outcome);
        response
    }

    fn begin_session(&mut self) {
        self.sessions += 1;
        self.session = Session {
            name: format!("{}-{}", self.id, self.sessions),
            sequence: 0,
        };
    }

    fn reason(&mut self, what: &str) -> String {
        format!("{what}-{}-{:016x}", self.id, self.rng.random::<u64>())
    }

    fn name(&self, circuit: CircuitIndex) -> Option<v1::CircuitName> {
        Some(self.circuits.get(circuit).name.clone())
    }

    fn random_channel(&mut self) -> Channel {
        let node = self.rng.random_range(0..self.nodes.len());
        self.nodes.channels()[node].clone()
    }
}

fn failed(failure: Failure) -> OpResult {
    match failure {
        Failure::Refused { reason, .. } => OpResult::Refused(reason),
        Failure::Unknown(message) => OpResult::Unknown(message),
    }
}
