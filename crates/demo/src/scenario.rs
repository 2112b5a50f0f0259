//! The scenario: the upstream fails, the leader is killed, and both recover.
//!
//! The steps print what happens. After the last one, [`checks`] decides whether the demo succeeded.

mod status_line;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use brama_client::{Circuit, Client, ExpiryStrategy, Policy};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::checks::{self, Check, Observations};
use crate::messages::{CallCounts, CircuitEvent, Listening, Micros, now};
use crate::processes::{NodeProcess, WorkerProcess};
use crate::summary;
use crate::terminal::{Colour, Terminal};
use crate::updates::{Update, forward, watch_leader};
use crate::upstream_client::UpstreamClient;

pub(crate) const NODES: usize = 3;
pub(crate) const REPLICAS: usize = 9;
const CIRCUIT: &str = "payment_api";
/// Consecutive failures that open the circuit.
pub(crate) const MAX_ATTEMPTS: u32 = 5;
/// The first open period. The second one is twice as long.
const INITIAL_EXPIRY: Duration = Duration::from_secs(4);
/// How long to wait for an expected change, beyond the time that it normally takes.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// The status line shows the rate of calls over this many intervals.
const RATE_INTERVALS: usize = 5;

/// Nodes and replicas are numbered from 0 here, and from 1 in the output.
pub(crate) struct Scenario {
    terminal: Terminal,
    directory: PathBuf,
    nodes: Vec<NodeProcess>,
    upstream: WorkerProcess,
    upstream_client: UpstreamClient,
    replicas: Vec<WorkerProcess>,
    subscribers: Vec<WorkerProcess>,
    circuit: Circuit,
    updates: mpsc::Receiver<Update>,
    status_interval: tokio::time::Interval,
    leader: Option<usize>,
    killed: Option<usize>,
    /// The events that any subscriber has received, by revision.
    events: BTreeMap<u64, CircuitEvent>,
    /// The newest revision that each subscriber has received.
    newest_revisions: [u64; NODES],
    calls: [CallCounts; REPLICAS],
    /// The values of `calls` in the last status intervals.
    call_history: VecDeque<[CallCounts; REPLICAS]>,
    observations: Observations,
}

impl Scenario {
    /// Starts all processes and registers the circuit.
    pub(crate) async fn start(
        terminal: Terminal,
        brama: &Path,
        config: &Path,
        directory: &Path,
    ) -> anyhow::Result<Self> {
        terminal.print("");
        terminal.print(&terminal.paint(Colour::Bold, "  Brama: one circuit breaker for a whole fleet"));
        for line in [
            "  Nine replicas of a service call a payment API, which will fail.",
            "  They share a circuit breaker, which a cluster of three nodes keeps.",
        ] {
            terminal.print(&terminal.paint(Colour::Dim, line));
        }
        terminal.print("");
        let mut nodes: Vec<NodeProcess> = (1..=NODES)
            .map(|number| NodeProcess::new(number, brama, config, directory))
            .collect();
        for node in &mut nodes {
            node.start()?;
        }
        let endpoints: Vec<String> = (1..=NODES).map(endpoint).collect();
        let client = Client::builder().endpoints(&endpoints).connect_lazy()?;
        let circuit = client.circuit(CIRCUIT);
        register(&circuit, &mut nodes).await?;

        let (update_sender, updates) = mpsc::channel(1000);
        let (upstream, mut messages) = WorkerProcess::start("upstream", &["upstream".to_owned()], directory)?;
        let listening = tokio::time::timeout(STEP_TIMEOUT, messages.next::<Listening>()).await??;
        let upstream_address = listening
            .context("the upstream did not start; see upstream.log")?
            .address;

        let mut subscribers = Vec::new();
        for (node, endpoint) in endpoints.iter().enumerate() {
            let log = event_log(directory, node).display().to_string();
            let args = ["subscriber", "--endpoint", endpoint, "--log", &log].map(str::to_owned);
            let name = format!("subscriber{}", node + 1);
            let (process, messages) = WorkerProcess::start(&name, &args, directory)?;
            tokio::spawn(forward(messages, update_sender.clone(), move |event| {
                Update::Event(node, event)
            }));
            subscribers.push(process);
        }
        let mut replicas = Vec::new();
        for replica in 0..REPLICAS {
            // Each replica prefers its own node.
            let mut endpoints = endpoints.clone();
            endpoints.rotate_left(node_of(replica));
            let (number, endpoints) = (replica.to_string(), endpoints.join(","));
            let args = [
                "replica",
                "--number",
                &number,
                "--endpoints",
                &endpoints,
                "--upstream",
                &upstream_address,
                "--circuit",
                CIRCUIT,
            ];
            let args = args.map(str::to_owned);
            let name = format!("replica{}", replica + 1);
            let (process, messages) = WorkerProcess::start(&name, &args, directory)?;
            tokio::spawn(forward(messages, update_sender.clone(), move |calls| {
                Update::Calls(replica, calls)
            }));
            replicas.push(process);
        }
        tokio::spawn(watch_leader(endpoints, update_sender));

        let mut status_interval = tokio::time::interval(STATUS_INTERVAL);
        status_interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Ok(Self {
            terminal,
            directory: directory.to_owned(),
            nodes,
            upstream,
            upstream_client: UpstreamClient::new(upstream_address),
            replicas,
            subscribers,
            circuit,
            updates,
            status_interval,
            leader: None,
            killed: None,
            events: BTreeMap::new(),
            newest_revisions: [0; NODES],
            calls: Default::default(),
            call_history: VecDeque::new(),
            observations: Observations::default(),
        })
    }

    /// Runs all steps.
    pub(crate) async fn play(&mut self) -> anyhow::Result<()> {
        self.normal_operation().await?;
        let opened = self.upstream_fails().await?;
        let killed = self.leader_fails().await?;
        let reopened = self.first_probe_fails(&opened).await?;
        self.upstream_and_node_recover(killed).await?;
        self.second_probe_succeeds(&reopened).await
    }

    async fn normal_operation(&mut self) -> anyhow::Result<()> {
        self.wait_until("a leader", STEP_TIMEOUT, |scenario| scenario.leader.is_some())
            .await?;
        let leader = self.leader.unwrap_or_default() + 1;
        self.print(
            Colour::Green,
            '▲',
            &format!("three nodes are running, and node {leader} is the leader"),
        );
        self.wait_until("calls of all replicas", STEP_TIMEOUT, |scenario| {
            scenario.calls.iter().all(|calls| calls.succeeded > 20)
        })
        .await?;
        self.print(
            Colour::Green,
            '●',
            "nine replicas call the payment API, each about 50 times a second",
        );
        self.wait(Duration::from_secs(2)).await
    }

    /// Returns the event of the circuit's opening.
    async fn upstream_fails(&mut self) -> anyhow::Result<CircuitEvent> {
        self.observations.failing_from = self.upstream_client.set_failing(true).await?;
        self.print(Colour::Red, '✗', "the payment API fails");
        let opened = self.next_event(0, "circuit_opened", STEP_TIMEOUT).await?;
        let text = format!(
            "after {MAX_ATTEMPTS} failures in a row, the circuit opens for {:.1} s",
            seconds(opened.time, opened.expires_at.unwrap_or(opened.time))
        );
        self.print(Colour::Red, '■', &text);
        self.wait(Duration::from_millis(600)).await?;
        let requests = self.upstream_client.requests().await?;
        let delays = checks::stop_delays(&requests, self.observations.failing_from, now());
        let text = format!(
            "all nine replicas have stopped calling, the last one after {}",
            millis(delays.max())
        );
        self.print(Colour::Cyan, '○', &text);
        Ok(opened)
    }

    /// Returns the killed node.
    async fn leader_fails(&mut self) -> anyhow::Result<usize> {
        let leader = self.leader.context("the cluster has no leader")?;
        self.killed = Some(leader);
        self.nodes[leader].kill().await?;
        let killed_at = Instant::now();
        self.observations.killed_at = now();
        let text = format!(
            "node {}, the leader, is killed (kill -9) while the circuit is open",
            leader + 1
        );
        self.print(Colour::Red, '✝', &text);
        self.wait_until("a new leader", STEP_TIMEOUT, |scenario| {
            scenario.leader.is_some_and(|new| new != leader)
        })
        .await?;
        let text = format!(
            "after {:.1} s, node {} is the new leader",
            killed_at.elapsed().as_secs_f64(),
            self.leader.unwrap_or_default() + 1
        );
        self.print(Colour::Green, '▲', &text);
        Ok(leader)
    }

    /// Returns the event of the circuit's second opening.
    async fn first_probe_fails(&mut self, opened: &CircuitEvent) -> anyhow::Result<CircuitEvent> {
        let half_opened = self
            .next_event(
                opened.revision,
                "circuit_half_opened",
                INITIAL_EXPIRY + STEP_TIMEOUT,
            )
            .await?;
        let due = opened.expires_at.unwrap_or(half_opened.time);
        let text = format!(
            "the circuit becomes half-open on time (+{}): one probe for the whole fleet",
            millis(half_opened.time.saturating_sub(due))
        );
        self.print(Colour::Yellow, '◐', &text);
        let reopened = self
            .next_event(half_opened.revision, "circuit_opened", STEP_TIMEOUT)
            .await?;
        let text = format!(
            "the probe fails, so the circuit opens again, now for {:.1} s",
            seconds(reopened.time, reopened.expires_at.unwrap_or(reopened.time))
        );
        self.print(Colour::Red, '■', &text);
        self.wait(Duration::from_secs(1)).await?;
        Ok(reopened)
    }

    async fn upstream_and_node_recover(&mut self, killed: usize) -> anyhow::Result<()> {
        self.upstream_client.set_failing(false).await?;
        self.print(
            Colour::Green,
            '✓',
            "the payment API works again, but no replica calls it yet",
        );
        self.wait(Duration::from_secs(1)).await?;
        self.nodes[killed].start()?;
        self.killed = None;
        let text = format!(
            "node {} is started again, and its subscriber resumes where it stopped",
            killed + 1
        );
        self.print(Colour::Green, '↺', &text);
        Ok(())
    }

    async fn second_probe_succeeds(&mut self, reopened: &CircuitEvent) -> anyhow::Result<()> {
        let half_opened = self
            .next_event(
                reopened.revision,
                "circuit_half_opened",
                2 * INITIAL_EXPIRY + STEP_TIMEOUT,
            )
            .await?;
        self.print(Colour::Yellow, '◐', "the circuit becomes half-open: one probe");
        let closed = self
            .next_event(half_opened.revision, "circuit_closed", STEP_TIMEOUT)
            .await?;
        let text = format!(
            "the probe succeeds after {}, so the circuit closes",
            millis(closed.time.saturating_sub(half_opened.time))
        );
        self.print(Colour::Green, '□', &text);
        let earlier = self.calls;
        self.wait_until("new calls of all replicas", STEP_TIMEOUT, |scenario| {
            let mut pairs = scenario.calls.iter().zip(&earlier);
            pairs.all(|(new, old)| new.succeeded > old.succeeded + 20)
        })
        .await?;
        self.print(Colour::Green, '●', "all nine replicas call the payment API again");
        self.wait(Duration::from_secs(1)).await
    }

    /// Stops all processes but the nodes, runs the checks and prints the summary.
    pub(crate) async fn finish(mut self) -> anyhow::Result<Vec<Check>> {
        for replica in &mut self.replicas {
            replica.request_stop();
        }
        for mut replica in std::mem::take(&mut self.replicas) {
            replica.stop().await?;
        }
        self.observations.totals = Some(self.circuit.status().await?.totals);
        self.observations.requests = self.upstream_client.requests().await?;
        // This makes the last event. Subscribers that have received it have received all events.
        self.circuit.unregister(Some("the demo is over")).await?;
        let last = self
            .next_event(0, "connection_unregistered", STEP_TIMEOUT)
            .await?
            .revision;
        self.wait_until("the last event at all subscribers", STEP_TIMEOUT, |scenario| {
            scenario.newest_revisions.iter().all(|&newest| newest == last)
        })
        .await?;
        self.terminal.clear_status();
        for mut subscriber in std::mem::take(&mut self.subscribers) {
            subscriber.stop().await?;
        }
        self.upstream.stop().await?;
        self.observations.events = std::mem::take(&mut self.events).into_values().collect();
        self.observations.lost_reports = self.calls.iter().map(|calls| calls.lost_reports).sum();
        for node in 0..NODES {
            let path = event_log(&self.directory, node);
            let log = tokio::fs::read_to_string(&path).await;
            self.observations
                .logs
                .push(log.with_context(|| format!("cannot read {}", path.display()))?);
        }
        let results = checks::check(&self.observations)?;
        summary::print(&self.terminal, &results);
        Ok(results.checks)
    }

    fn print(&self, colour: Colour, symbol: char, text: &str) {
        self.terminal.print_step(colour, symbol, text);
    }

    /// Handles updates until the condition is met. `expected` describes it in the error.
    async fn wait_until(
        &mut self,
        expected: &str,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        while !condition(self) {
            if Instant::now() >= deadline {
                bail!("timed out after {timeout:?} while waiting for {expected}");
            }
            self.handle_update().await?;
        }
        Ok(())
    }

    /// Handles updates for this time.
    async fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.handle_update().await?;
        }
        Ok(())
    }

    /// Waits for the first event of this kind after a revision.
    async fn next_event(
        &mut self,
        after: u64,
        kind: &str,
        timeout: Duration,
    ) -> anyhow::Result<CircuitEvent> {
        let find = |scenario: &Self| {
            let mut newer = scenario.events.range(after + 1..).map(|(_, event)| event);
            newer.find(|event| event.kind == kind).cloned()
        };
        let expected = format!("the event {kind}");
        self.wait_until(&expected, timeout, |scenario| find(scenario).is_some())
            .await?;
        find(self).with_context(|| format!("{expected} is missing"))
    }

    /// Handles the next update, or refreshes the status line.
    async fn handle_update(&mut self) -> anyhow::Result<()> {
        tokio::select! {
            update = self.updates.recv() => match update {
                Some(Update::Event(node, event)) => {
                    self.newest_revisions[node] = self.newest_revisions[node].max(event.revision);
                    self.events.entry(event.revision).or_insert(event);
                }
                Some(Update::Calls(replica, calls)) => self.calls[replica] = calls,
                Some(Update::Leader(leader)) => self.leader = leader,
                Some(Update::Error(text)) => bail!(text),
                None => bail!("all processes have exited"),
            },
            _ = self.status_interval.tick() => {
                for node in &mut self.nodes {
                    node.check()?;
                }
                self.call_history.push_back(self.calls);
                if self.call_history.len() > RATE_INTERVALS {
                    self.call_history.pop_front();
                }
                if self.terminal.has_status_line() {
                    let line = self.status_line();
                    self.terminal.set_status(line);
                }
            }
        }
        Ok(())
    }
}

/// Registers the circuit as soon as the cluster has a leader.
async fn register(circuit: &Circuit, nodes: &mut [NodeProcess]) -> anyhow::Result<()> {
    let policy = Policy {
        max_attempts: Some(MAX_ATTEMPTS),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(u64::try_from(INITIAL_EXPIRY.as_millis())?),
        backoff_factor: Some(2.0),
        ..Policy::default()
    };
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match circuit.register(policy.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error).context("the cluster did not start");
            }
            Err(_) => {
                for node in nodes.iter_mut() {
                    node.check()?;
                }
            }
        }
    }
}

/// The client address of node 1, 2 or 3 in the example configurations.
fn endpoint(number: usize) -> String {
    format!("127.0.0.1:{}", 7400 + number)
}

/// The node that a replica prefers.
fn node_of(replica: usize) -> usize {
    replica / (REPLICAS / NODES)
}

fn event_log(directory: &Path, node: usize) -> PathBuf {
    directory.join(format!("events{}.txt", node + 1))
}

fn seconds(from: Micros, to: Micros) -> f64 {
    to.saturating_sub(from) as f64 / 1e6
}

pub(crate) fn millis(time: Micros) -> String {
    format!("{:.0} ms", time as f64 / 1e3)
}
