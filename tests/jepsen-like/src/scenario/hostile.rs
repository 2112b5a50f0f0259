//! Tests G10: both ports of all nodes receive malformed and oversized input, and connections that
//! send almost nothing. The nodes keep running, use limited memory, serve other clients, and
//! nothing of the input enters the log.
//!
//! The scenario does not test a client that uses the protocol of nodes correctly, with the
//! credentials of a node: that port is for a trusted network.

mod calls;
mod wire;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use brama_harness::process_stats;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use self::wire::BadInput;
use super::Seed;
use crate::circuits::name;
use crate::cluster::{Cluster, status};
use crate::rpc::{Nodes, answer, timed};
use crate::toolkit::*;

/// The number of clients that send bad input at the same time.
const BAD_CLIENTS: u64 = 8;
/// Connections on each port of each node that send one byte per second, or nothing.
const SLOW_CONNECTIONS: usize = 100;
/// The allowed growth of a node's memory.
const MAX_GROWTH_MIB: f64 = 128.0;
/// The allowed growth after the input has ended: an allocator returns memory late.
const MAX_LEFT_MIB: f64 = 64.0;
/// The limit for a read of another client, p99.
const MAX_READ_TIME: Micros = 500_000;

/// Send malformed, oversized and invalid input to both ports
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let seed = seed.seed;
    let mut findings = Findings::default();
    let cluster = Setup::default().stable_leader().start_nodes().await?;
    let nodes = cluster.connect()?;
    // Without circuits, no timer is armed, and the log does not grow by itself.
    let before = ClusterState::settled(&cluster, &nodes).await?;
    let memory_before = (0..nodes.len())
        .map(|position| pid(&cluster.nodes()[position]).map(memory_mib))
        .collect::<Result<Vec<_>>>()?;

    progress::step(format!("bad input for {seconds} s"));
    let results = Arc::new(Mutex::new(Results::default()));
    let tasks = Tasks::default();
    let ports: Vec<_> = cluster
        .nodes()
        .iter()
        .flat_map(|node| [(node.spec.client, Port::Clients), (node.spec.peer, Port::Nodes)])
        .collect();
    for number in 0..BAD_CLIENTS {
        let client = BadClient {
            rng: StdRng::seed_from_u64(seed ^ number.wrapping_mul(0x9e37_79b9)),
            ports: ports.clone(),
            nodes: cluster.connect()?,
            results: results.clone(),
        };
        tasks.spawn_endless(client.run());
    }
    for (number, (address, _)) in ports
        .iter()
        .flat_map(|port| std::iter::repeat_n(port, SLOW_CONNECTIONS))
        .enumerate()
    {
        tasks.spawn_endless(slow(*address, number));
    }
    let mut peaks = memory_before.clone();
    let mut reads = Reads::default();
    let until = Instant::now() + Duration::from_secs(seconds);
    let own = cluster.connect()?;
    // A slow machine needs longer to send each kind of input.
    while Instant::now() < until || (!results.lock().has_each_kind() && until.elapsed() < TIMEOUT) {
        for (position, node) in cluster.nodes().iter().enumerate() {
            if let Some(status) = node.exit_status()? {
                findings.broken(
                    "G10",
                    format!("node {} exited ({status}):\n{}", node.spec.id, node.log_tail(10)),
                );
                return Ok(findings);
            }
            peaks[position] = peaks[position].max(memory_mib(pid(node)?));
            reads.read(&own, position).await;
        }
        sleep(Duration::from_millis(10)).await;
    }
    tasks.stop().await;

    progress::step("checking the nodes");
    sleep(Duration::from_secs(5)).await;
    cluster.wait_until_ready(TIMEOUT).await?;
    let after = ClusterState::of(&cluster, &nodes).await?;
    let results = std::mem::take(&mut *results.lock());
    results.judge(&mut findings);
    reads.judge(&mut findings);
    before.judge(&after, &mut findings);
    for (position, node) in cluster.nodes().iter().enumerate() {
        let (before, pid) = (memory_before[position], pid(node)?);
        for (when, mib, limit) in [
            ("at most", peaks[position], MAX_GROWTH_MIB),
            ("at the end", memory_mib(pid), MAX_LEFT_MIB),
        ] {
            let of = format!("node {} {when}", node.spec.id);
            findings.merge(check_growth("G10", &of, [before, mib], limit));
        }
        let descriptors = process_stats::descriptors(pid).unwrap_or(0);
        findings.figure(
            format!("descriptors of node {}", node.spec.id),
            descriptors.to_string(),
        );
        findings.require(logged(node, "panicked") == 0, "G10", || {
            format!("node {} panicked:\n{}", node.spec.id, node.log_tail(20))
        });
    }
    // All nodes still accept writes.
    for position in 0..nodes.len() {
        register(&nodes, position).await?;
    }
    findings.checked(
        "G10",
        "no node exited, panicked or grew, and all accept writes afterwards",
    );
    Ok(findings)
}

async fn register(nodes: &Nodes, number: usize) -> Result<()> {
    let request = v1::RegisterRequest {
        name: Some(name(number)),
        ..Default::default()
    };
    let mut client = nodes.circuits(number % nodes.len());
    answer(TIMEOUT, client.register(timed(request, TIMEOUT))).await?;
    Ok(())
}

/// The users of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Port {
    Clients,
    Nodes,
}

/// A client that sends one bad input after the other.
struct BadClient {
    rng: StdRng,
    ports: Vec<(SocketAddr, Port)>,
    nodes: Nodes,
    results: Arc<Mutex<Results>>,
}

impl BadClient {
    async fn run(mut self) {
        loop {
            self.send_input().await;
            let pause = self.rng.random_range(0..20);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn send_input(&mut self) {
        let (address, port) = self.ports[self.rng.random_range(0..self.ports.len())];
        if self.rng.random_bool(0.4) {
            let input = BadInput::ALL[self.rng.random_range(0..BadInput::ALL.len())];
            let sent = wire::send(input, address, &mut self.rng).await;
            let mut results = self.results.lock();
            match sent {
                Ok(complete) => *results.sent.entry((port, input, complete)).or_default() += 1,
                Err(_) => results.no_connection += 1,
            }
            return;
        }
        let result = match (port, calls::untrusted_channel(address)) {
            (_, Err(error)) => Err(format!("{error:#}")),
            (Port::Nodes, Ok(channel)) => calls::call_as_foreign_node(channel, &mut self.rng).await,
            (Port::Clients, Ok(channel)) if self.rng.random_bool(0.5) => {
                calls::call_with_unreadable_message(channel, &mut self.rng).await
            }
            (Port::Clients, Ok(_)) => {
                let node = self.rng.random_range(0..self.nodes.len());
                calls::call_with_invalid_request(&self.nodes, node, &mut self.rng).await
            }
        };
        let mut results = self.results.lock();
        *results.calls.entry(port).or_default() += 1;
        if let Err(what) = result {
            *results.wrong_responses.entry(what).or_default() += 1;
        }
    }
}

/// Keeps a connection open and sends one byte per second. Connects again when the node closes it.
async fn slow(address: SocketAddr, number: usize) {
    loop {
        if let Ok(mut stream) = TcpStream::connect(address).await {
            for byte in wire::slow_bytes(number)
                .into_iter()
                .chain(std::iter::repeat_n(b'x', 60))
            {
                if stream.write_all(&[byte]).await.is_err() {
                    break;
                }
                sleep(Duration::from_secs(1)).await;
            }
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// The inputs that were sent, and the results.
#[derive(Debug, Default)]
struct Results {
    /// Counts by port and input. The last field tells whether the node read all of it before it
    /// closed the connection.
    sent: BTreeMap<(Port, BadInput, bool), u32>,
    calls: BTreeMap<Port, u32>,
    /// Wrong responses of nodes.
    wrong_responses: BTreeMap<String, u32>,
    no_connection: u32,
}

impl Results {
    fn has_each_kind(&self) -> bool {
        let mut findings = Findings::default();
        self.judge(&mut findings);
        findings.all_inconclusive().is_empty()
    }

    fn judge(&self, findings: &mut Findings) {
        for port in [Port::Clients, Port::Nodes] {
            let mut result = Vec::new();
            for input in BadInput::ALL {
                let times = |complete| self.sent.get(&(port, input, complete)).copied().unwrap_or(0);
                if times(true) + times(false) == 0 {
                    findings.inconclusive(format!("{input:?} was not sent to the port for {port:?}"));
                }
                result.push(format!("{input:?} {}", times(true) + times(false)));
            }
            let calls = self.calls.get(&port).copied().unwrap_or(0);
            if calls == 0 {
                findings.inconclusive(format!("no call was sent to the port for {port:?}"));
            }
            findings.figure(
                format!("on the port for {port:?}"),
                format!("{calls} calls that must be rejected; {}", result.join(", ")),
            );
        }
        for (what, times) in &self.wrong_responses {
            findings.broken("G10", format!("{times} times: {what}"));
        }
        findings.figure("no connection", self.no_connection.to_string());
        findings.figure("slow connections on each port", SLOW_CONNECTIONS.to_string());
    }
}

/// The reads of a regular client.
#[derive(Debug, Default)]
struct Reads {
    durations: Vec<Micros>,
    failed: Vec<String>,
}

impl Reads {
    async fn read(&mut self, nodes: &Nodes, position: usize) {
        let started = Instant::now();
        let request = timed(v1::ListRequest::default(), CALL_TIMEOUT);
        match answer(CALL_TIMEOUT, nodes.circuits(position).list(request)).await {
            Ok(_) => self.durations.push(micros(started.elapsed())),
            Err(failure) => self.failed.push(failure.to_string()),
        }
    }

    fn judge(&self, findings: &mut Findings) {
        findings.limit_p99(
            "G10",
            "reads of other clients",
            self.durations.clone(),
            MAX_READ_TIME,
        );
        if self.durations.is_empty() {
            findings.broken("G10", "no read of another client was answered");
        } else if self.durations.len() < 100 {
            findings.missed("too few reads of other clients for a p99");
        }
        // One percent may fail, because a busy machine can cause an election.
        findings.require_speed(self.failed.len() * 100 <= self.durations.len(), "G10", || {
            format!(
                "{} reads of other clients failed, e.g. {:?}",
                self.failed.len(),
                self.failed.first()
            )
        });
    }
}

/// The state of the cluster that bad input must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ClusterState {
    term: u64,
    index: u64,
    revision: u64,
    circuits: u64,
    sessions: u64,
    members: Vec<u64>,
}

impl ClusterState {
    async fn of(cluster: &Cluster, nodes: &Nodes) -> Result<Self> {
        loop {
            let leader = cluster.wait_for_leader(nodes, TIMEOUT).await?;
            if let Some(status) = status(nodes, leader).await {
                return Ok(Self {
                    term: status.term,
                    index: status.last_log_index,
                    revision: status.header.map_or(0, |header| header.revision),
                    circuits: status.circuits,
                    sessions: status.sessions,
                    members: status.members.iter().map(|member| member.node_id).collect(),
                });
            }
        }
    }

    /// Waits until the state stays the same: a new leader writes some entries of its own.
    async fn settled(cluster: &Cluster, nodes: &Nodes) -> Result<Self> {
        let mut state = Self::of(cluster, nodes).await?;
        for _ in 0..TIMEOUT.as_secs() {
            sleep(Duration::from_secs(1)).await;
            let now = Self::of(cluster, nodes).await?;
            if now == state {
                return Ok(state);
            }
            state = now;
        }
        bail!("an unused cluster keeps changing: {state:?}")
    }

    /// Checks that no input entered the log. A new leader writes an entry of its own.
    fn judge(&self, after: &Self, findings: &mut Findings) {
        let quiet = after.term != self.term || after.index == self.index;
        let same = Self {
            term: self.term,
            index: self.index,
            ..after.clone()
        };
        findings.require(quiet && same == *self, "G10", || {
            format!("input entered the log: before {self:?}, after {after:?}")
        });
        findings.figure("new terms", (after.term - self.term).to_string());
        findings.checked("G10", "no input entered the log");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_additional_entry_is_found_unless_a_new_leader_wrote_it() {
        let state = ClusterState {
            term: 1,
            index: 7,
            revision: 3,
            circuits: 1,
            sessions: 0,
            members: vec![1, 2, 3],
        };
        let found = |after: ClusterState| {
            let mut findings = Findings::default();
            state.judge(&after, &mut findings);
            findings.count("G10")
        };
        assert_eq!(found(state.clone()), 0);
        let other = |change: fn(&mut ClusterState)| {
            let mut after = state.clone();
            change(&mut after);
            after
        };
        assert_eq!(found(other(|after| after.index = 8)), 1);
        assert_eq!(found(other(|after| after.sessions = 1)), 1);
        assert_eq!(found(other(|after| (after.term, after.index) = (2, 8))), 0);
        assert_eq!(found(other(|after| (after.term, after.revision) = (2, 4))), 1);
    }
}
