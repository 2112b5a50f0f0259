//! Tells the controller which suspended clients have left, while this node is the leader.
//!
//! The incident of a suspension lasts while its clients only pause. Their reports cannot show that
//! they are gone, so the leader asks all nodes which clients are connected.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use brama_core::CircuitName;
use brama_core::controller::memory::ClientId;
use brama_proto::v1;
use brama_raft::Replica;
use brama_server::blocking;

use super::controller::Control;
use crate::monitor::merge;

/// The time between two questions. A client has left if it is missing twice in a row.
const INTERVAL: Duration = Duration::from_secs(5);

/// The connected clients of a circuit.
struct Connected {
    /// A node learns a session only from a report, which a client that pauses does not send.
    sessions: HashSet<u128>,
    /// Those of the clients that have a stream.
    instances: HashSet<u64>,
}

impl Connected {
    fn has(&self, client: ClientId) -> bool {
        self.sessions.contains(&client.session)
            || client.instance.is_some_and(|own| self.instances.contains(&own))
    }
}

/// The task of a node that finds the clients that have left.
pub(crate) struct Departures<A> {
    pub(crate) replica: Replica,
    pub(crate) control: Control,
    /// Asks all nodes for their clients, until a deadline. `None`: this node cannot answer.
    pub(crate) ask_all_nodes: A,
}

impl<A, F> Departures<A>
where
    A: Fn(v1::NodeClientsRequest, Instant) -> F,
    F: Future<Output = Option<(v1::NodeClientsResponse, v1::Coverage)>>,
{
    /// Never ends.
    pub(crate) async fn follow(self) {
        let mut missing = HashSet::new();
        loop {
            sleep(INTERVAL).await;
            let earlier = std::mem::take(&mut missing);
            let is_leader = self.replica.leadership().borrow().term.is_some();
            if !is_leader || !self.replica.has_quorum() {
                continue;
            }
            for (circuit, name, silent) in self.control.silent_clients() {
                let Some(connected) = self.connected(&name).await else {
                    continue;
                };
                let absent = silent.into_iter().filter(|client| !connected.has(*client));
                let mut sessions: Vec<_> = absent.map(|client| client.session).collect();
                missing.extend(sessions.iter().copied());
                sessions.retain(|session| earlier.contains(session));
                self.control.forget(circuit, &sessions);
            }
        }
    }

    /// The connected clients of a circuit. `None`: a member has not answered. The clients of a node
    /// that is away connect to another one.
    async fn connected(&self, name: &CircuitName) -> Option<Connected> {
        let question = v1::NodeClientsRequest {
            name: Some(name.into()),
            ..Default::default()
        };
        let (known, coverage) = (self.ask_all_nodes)(question, Instant::now() + INTERVAL).await?;
        let is_silent = |id| coverage.unreachable_nodes.contains(id);
        let members = self.replica.status().members;
        if members
            .iter()
            .any(|member| is_silent(&member.node_id) && member.away_for.is_none())
        {
            return None;
        }
        let now = self.replica.now();
        let connected = move || {
            let clients = merge::clients(known.clients, now).into_iter();
            let sessions = clients
                .filter(|client| !client.gone)
                .flat_map(|client| client.sessions);
            let sessions = sessions.filter_map(|id| Some(u128::from_be_bytes(id[..].try_into().ok()?)));
            Connected {
                sessions: sessions.collect(),
                instances: known.instances.into_iter().collect(),
            }
        };
        blocking::run(connected).await.ok()
    }
}
