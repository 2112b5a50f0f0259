//! A subscriber that keeps a copy of all conditions, as a status page does.
//!
//! The copy begins with the snapshot of a watch, and follows its events. It must equal the statuses
//! at the same revision (G7).

use std::collections::{HashMap, HashSet};

use brama_proto::VOCABULARY;
use brama_proto::v1::watch_response::Message;
use brama_proto::v1::{CircuitName, Condition, EventType};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::rpc::Nodes;
use crate::toolkit::*;

const INTERVAL: Duration = Duration::from_millis(100 * SLOWDOWN);
/// After so many comparisons, a subscriber begins again. So snapshots fall into ramps and modes.
const COMPARISONS_PER_COPY: usize = 15;
/// A node that is silent for longer has a fault.
const SILENCE: Duration = Duration::from_secs(2);

/// The copy of one watch.
pub(crate) struct ConditionCopy {
    node: usize,
    stream: Streaming<v1::WatchResponse>,
    conditions: HashMap<CircuitName, Condition>,
    /// The copy has all events up to this one.
    revision: u64,
    /// An event that was read, and is newer than the last statuses.
    next: Option<v1::Event>,
}

/// The results of all comparisons.
#[derive(Default)]
pub(crate) struct Compared {
    findings: Findings,
    statuses: HashMap<Condition, u64>,
    removals: u64,
}

impl ConditionCopy {
    /// Reads the snapshot of the node at this position. The caller limits the time.
    pub(crate) async fn begin(nodes: &Nodes, node: usize) -> Result<Self> {
        let request = v1::WatchRequest {
            vocabulary: VOCABULARY,
            ..Default::default()
        };
        let mut stream = nodes.events(node).watch(request).await?.into_inner();
        let mut conditions = HashMap::new();
        loop {
            match read(&mut stream).await? {
                Message::Snapshot(part) => {
                    conditions.extend(by_name(&part.circuits, v1::Circuit::replicated_condition))
                }
                Message::Synced(v1::WatchSynced { revision, .. }) => {
                    return Ok(Self {
                        node,
                        stream,
                        conditions,
                        revision,
                        next: None,
                    });
                }
                Message::Event(_) | Message::Progress(_) => {}
            }
        }
    }

    /// Lists the circuits, follows the events up to the revision of that list, and compares both.
    /// The caller limits the time.
    pub(crate) async fn compare(&mut self, nodes: &Nodes, compared: &mut Compared) -> Result<()> {
        let level = Some(v1::consistency::Level::Local(true));
        let request = v1::ListRequest {
            page_size: 1000,
            consistency: Some(v1::Consistency { level }),
            ..Default::default()
        };
        let list = nodes.circuits(self.node).list(request).await?.into_inner();
        let revision = list.header.context("a list has no header")?.revision;
        self.follow(revision, compared).await?;
        let statuses = by_name(&list.circuits, |circuit| match circuit.condition() {
            Condition::Failing => Condition::Healthy,
            condition => condition,
        });
        for name in statuses
            .keys()
            .chain(self.conditions.keys())
            .collect::<HashSet<_>>()
        {
            let (own, status, id) = (self.conditions.get(name), statuses.get(name), self.node + 1);
            compared.findings.require(own == status, "G7", || {
                format!("at revision {revision} of node {id}, a subscriber has {own:?} and the status {status:?}: {name:?}")
            });
        }
        for condition in statuses.into_values() {
            *compared.statuses.entry(condition).or_default() += 1;
        }
        Ok(())
    }

    async fn follow(&mut self, until: u64, compared: &mut Compared) -> Result<()> {
        ensure!(self.revision <= until, "the list is older than the snapshot");
        while self.revision < until {
            let message = match self.next.take() {
                Some(event) => Message::Event(event),
                None => read(&mut self.stream).await?,
            };
            match message {
                Message::Event(event) if event.revision > until => {
                    (self.next, self.revision) = (Some(event), until)
                }
                Message::Event(event) => self.apply(&event, compared),
                Message::Progress(progress) => self.revision = progress.revision.clamp(self.revision, until),
                Message::Snapshot(_) | Message::Synced(_) => bail!("a watch has a second snapshot"),
            }
        }
        Ok(())
    }

    fn apply(&mut self, event: &v1::Event, compared: &mut Compared) {
        self.revision = event.revision;
        let Some(name) = event.name.clone() else { return };
        match event.r#type() {
            EventType::ConnectionUnregistered | EventType::ConnectionRemoved => {
                compared.removals += 1;
                self.conditions.remove(&name)
            }
            _ if event.condition.is_some() => self.conditions.insert(name, event.condition()),
            EventType::Registration => self.conditions.insert(name, Condition::Healthy),
            _ => None,
        };
    }
}

impl Compared {
    /// `has_everything`: whether the workload has ramps, modes and removals.
    pub(crate) fn judge(all: impl IntoIterator<Item = Self>, has_everything: bool) -> Findings {
        let (mut findings, mut statuses) = (Findings::default(), 0);
        let (mut limited, mut forced, mut removals) = (0, 0, 0);
        for compared in all {
            statuses += compared.statuses.values().sum::<u64>();
            limited += compared.statuses.get(&Condition::Limited).unwrap_or(&0);
            forced += compared.statuses.get(&Condition::Forced).unwrap_or(&0);
            removals += compared.removals;
            findings.merge(compared.findings);
        }
        let cases = format!("{limited} limited, {forced} forced, {removals} removals");
        findings.checked(
            "G7",
            format!("copies of the conditions equal {statuses} statuses ({cases})"),
        );
        if statuses == 0 || (has_everything && [limited, forced, removals].contains(&0)) {
            findings.missed(format!("the copies of the conditions had only {cases}"));
        }
        findings
    }
}

/// Keeps and compares copies on one node, until `stop`.
pub(crate) async fn keep(nodes: Nodes, node: usize, stop: CancellationToken) -> Compared {
    let mut compared = Compared::default();
    // Faults end streams, so errors are expected.
    while stop
        .run_until_cancelled(keep_one(&nodes, node, &mut compared))
        .await
        .is_some()
    {
        sleep(INTERVAL).await;
    }
    compared
}

async fn keep_one(nodes: &Nodes, node: usize, compared: &mut Compared) -> Result<()> {
    let mut copy = timeout(SILENCE, ConditionCopy::begin(nodes, node)).await??;
    for _ in 0..COMPARISONS_PER_COPY {
        sleep(INTERVAL).await;
        timeout(SILENCE, copy.compare(nodes, compared)).await??;
    }
    Ok(())
}

async fn read(stream: &mut Streaming<v1::WatchResponse>) -> Result<Message> {
    stream
        .message()
        .await?
        .and_then(|response| response.message)
        .context("the watch has ended")
}

fn by_name(
    circuits: &[v1::Circuit],
    condition: fn(&v1::Circuit) -> Condition,
) -> HashMap<CircuitName, Condition> {
    circuits
        .iter()
        .filter_map(|circuit| Some((circuit.name.clone()?, condition(circuit))))
        .collect()
}
