//! Tests G7: a leader with a thousand open streams gets SIGTERM. It exits in time, each stream
//! continues on another node, and none misses an event.

use std::sync::Arc;

use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::circuits::name;
use crate::rpc::reason;
use crate::time::Clock;
use crate::toolkit::*;

const CIRCUITS: usize = 50;
const CLIENTS: u32 = 4;
/// Streams per connection.
const STREAMS_PER_CONNECTION: usize = 50;
/// The time in which a node must exit.
const EXIT_TIMEOUT: Micros = 10_000_000;
/// The longest time for which a stream may have no node.
const MAX_RESUME_TIME: Micros = 5_000_000;

/// The observations of one stream.
#[derive(Clone, Debug, Default)]
struct Observed {
    /// The revisions of its circuit, in the order of arrival.
    revisions: Vec<u64>,
    /// When the first node ended the stream.
    advised: Option<Micros>,
    /// How the stream ended, if not with the advice to resume on another node.
    ended: Option<String>,
    /// When another node had accepted the stream.
    resumed: Option<Micros>,
}

/// Stop a leader that has many open streams
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=5000))]
    streams: u16,
}

pub(super) async fn run(Arguments { streams }: Arguments) -> Result<Findings> {
    let streams = usize::from(streams);
    let mut findings = Findings::default();
    let setup = Setup::default().closed_circuits(CIRCUITS).elections_after(5);
    let cluster = setup.clients(CLIENTS, Mix::Reports).writer().start().await?;
    let leader = cluster.leader().await?;
    progress::step(format!("opening {streams} streams"));
    let mut streams = Streams::subscribe(&cluster, leader, streams).await?;
    // Each stream gets events before and after the fault.
    let circuits: Vec<_> = (0..CIRCUITS).collect();
    cluster.calls.write(leader, &circuits, "S").await?;
    sleep(Duration::from_secs(2)).await;

    progress::step("the leader gets SIGTERM");
    let signaled = cluster.clock.now();
    cluster.terminate(leader, EXIT_TIMEOUT, &mut findings).await;
    let have_resumed = async || streams.all().iter().all(|stream| stream.resumed.is_some());
    wait("all streams continue on other nodes", have_resumed).await?;
    sleep(Duration::from_secs(2)).await;
    let gap = cluster.write_gap(signaled).await?;
    findings.limit("G12", "longest without a write", gap, HANDOVER);
    cluster.load.stop().await;
    cluster.revive(&ALL).await?;
    cluster.calls.write(leader, &circuits, "S").await?;

    cluster.wait_for_delivery().await?;
    let expected = expected(&cluster);
    let has_all = |(stream, all): (&Observed, &Vec<u64>)| stream.revisions.last() >= all.last();
    let have_all = async || streams.all().iter().zip(expected.iter().cycle()).all(has_all);
    // `judge` finds the streams that miss events.
    let _ = wait("all streams have every event", have_all).await;
    if let Some(ended) = streams.tasks.try_join_next() {
        ended??;
    }
    judge(&streams.all(), signaled, &expected, &mut findings);
    cluster.finish(findings).await
}

/// The revisions of each circuit, as the subscribers of all events received them.
fn expected(cluster: &TestCluster) -> Vec<Vec<u64>> {
    let mut all = vec![Vec::new(); CIRCUITS];
    for (revision, seen) in cluster.ledger.events() {
        if let Some(circuit) = seen
            .event
            .name
            .as_ref()
            .and_then(|name| cluster.circuits.find(name))
        {
            all[circuit].push(revision);
        }
    }
    all
}

fn judge(all: &[Observed], stopped: Micros, expected: &[Vec<u64>], findings: &mut Findings) {
    let mut resume_times = Vec::new();
    let mut events = 0;
    for (number, observed) in all.iter().enumerate() {
        if let Some(how) = &observed.ended {
            findings.broken(
                "stop",
                format!("stream {number} was not advised to resume on another node: {how}"),
            );
        }
        if let (Some(advised), Some(resumed)) = (observed.advised, observed.resumed) {
            resume_times.push(resumed - advised);
        }
        events += observed.revisions.len();
        // Events before the start of the stream are not part of it.
        let circuit = &expected[number % expected.len()];
        let from = observed.revisions.first().copied().unwrap_or(u64::MAX);
        let expected_revisions: Vec<_> = circuit
            .iter()
            .copied()
            .filter(|revision| *revision >= from)
            .collect();
        findings.require(observed.revisions == expected_revisions, "G7", || {
            format!(
                "stream {number} got {:?}, not {expected_revisions:?}",
                observed.revisions
            )
        });
        if observed.revisions.is_empty() {
            findings.inconclusive(format!("stream {number} got no event"));
        }
    }
    findings.figure("streams without a node", distribution(&mut resume_times));
    let worst = percentile(&resume_times, 100);
    let advised = all
        .iter()
        .filter_map(|observed| observed.advised)
        .max()
        .unwrap_or(stopped);
    findings.figure(
        "time until the last stream was ended",
        show_ms(advised.saturating_sub(stopped)),
    );
    findings.require(resume_times.len() == all.len(), "stop", || {
        format!(
            "only {} of {} streams continued on another node",
            resume_times.len(),
            all.len()
        )
    });
    findings.limit("stop", "longest without a node", worst, MAX_RESUME_TIME);
    findings.checked(
        "G7",
        format!(
            "{events} events of {} streams, without gap or duplicate",
            all.len()
        ),
    );
}

/// Streams, each for one circuit.
struct Streams {
    observed: Arc<Mutex<Vec<Observed>>>,
    tasks: JoinSet<Result<()>>,
}

impl Streams {
    async fn subscribe(cluster: &TestCluster, leader: usize, streams: usize) -> Result<Self> {
        let mut all_streams = Self {
            observed: Arc::new(Mutex::new(vec![Observed::default(); streams])),
            tasks: JoinSet::new(),
        };
        let ready = Arc::new(tokio::sync::Semaphore::new(0));
        for first in (0..streams).step_by(STREAMS_PER_CONNECTION) {
            let mut channels = cluster.processes.connect()?.channels().to_vec();
            channels.rotate_left(leader);
            for number in first..(first + STREAMS_PER_CONNECTION).min(streams) {
                let stream = Stream {
                    number,
                    circuit: name(number % CIRCUITS),
                    clock: cluster.clock,
                    observed: all_streams.observed.clone(),
                };
                let (channels, ready) = (channels.clone(), ready.clone());
                all_streams
                    .tasks
                    .spawn(async move { stream.follow(&channels, &ready).await });
            }
        }
        let all = ready.acquire_many(u32::try_from(streams)?);
        let _ = tokio::time::timeout(TIMEOUT, all)
            .await
            .context("cannot open the streams")??;
        Ok(all_streams)
    }

    fn all(&self) -> Vec<Observed> {
        self.observed.lock().clone()
    }
}

struct Stream {
    number: usize,
    circuit: v1::CircuitName,
    clock: Clock,
    observed: Arc<Mutex<Vec<Observed>>>,
}

impl Stream {
    /// Reads from the first node until it ends the stream, then from the other nodes.
    async fn follow(&self, channels: &[Channel], ready: &tokio::sync::Semaphore) -> Result<()> {
        let mut cursor = None;
        let mut turn = 0;
        let mut since = Instant::now();
        loop {
            let request = v1::SubscribeRequest {
                names: vec![self.circuit.clone()],
                from: cursor.clone().map(Start::After),
                ..Default::default()
            };
            let node = if turn == 0 {
                0
            } else {
                1 + (self.number + turn) % (channels.len() - 1)
            };
            let mut client = EventsClient::new(channels[node].clone());
            let opened = tokio::time::timeout(TIMEOUT, client.subscribe(request)).await;
            match opened {
                Ok(Ok(response)) => {
                    let ended = self.read(response.into_inner(), turn, ready, &mut cursor).await;
                    since = Instant::now();
                    self.record_end(turn, &ended);
                }
                Ok(Err(status)) if turn == 0 => bail!("cannot open a stream: {status:?}"),
                Ok(Err(_)) | Err(_) if since.elapsed() < TIMEOUT => {
                    sleep(Duration::from_millis(20)).await;
                }
                other => bail!("no node accepts a stream: {other:?}"),
            }
            turn += 1;
        }
    }

    /// Reads all messages until the stream ends.
    async fn read(
        &self,
        mut messages: tonic::Streaming<v1::SubscribeResponse>,
        turn: usize,
        ready: &tokio::sync::Semaphore,
        cursor: &mut Option<String>,
    ) -> tonic::Status {
        let mut is_first = true;
        loop {
            let message = match messages.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return tonic::Status::ok("the stream ended without a status"),
                Err(status) => return status,
            };
            if std::mem::take(&mut is_first) {
                if turn == 0 {
                    ready.add_permits(1);
                } else {
                    self.observed.lock()[self.number].resumed = Some(self.clock.now());
                }
            }
            if let Some(Message::Event(event)) = message.message {
                self.observed.lock()[self.number].revisions.push(event.revision);
            }
            *cursor = Some(message.cursor);
        }
    }

    fn record_end(&self, turn: usize, ended: &tonic::Status) {
        let mut all = self.observed.lock();
        let observed = &mut all[self.number];
        if turn > 0 {
            observed.ended = Some(format!("another node ended the stream: {ended:?}"));
            return;
        }
        observed.advised = Some(self.clock.now());
        if reason(ended).as_deref() != Some("RESUME_ELSEWHERE") {
            observed.ended = Some(format!("{ended:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(revisions: &[u64]) -> Observed {
        Observed {
            revisions: revisions.to_vec(),
            advised: Some(1000),
            ended: None,
            resumed: Some(2000),
        }
    }

    fn found(observed: Observed, guarantee: &str) -> usize {
        let mut findings = Findings::default();
        judge(&[observed], 500, &[vec![1, 4, 9]], &mut findings);
        findings.count(guarantee)
    }

    #[test]
    fn a_gap_a_duplicate_and_a_stream_that_does_not_resume_are_found() {
        assert_eq!(found(observed(&[1, 4, 9]), "G7"), 0);
        assert_eq!(found(observed(&[4, 9]), "G7"), 0, "the stream started later");
        for wrong in [&[1, 9][..], &[1, 4, 4, 9], &[1, 4], &[4, 1, 9]] {
            assert_eq!(found(observed(wrong), "G7"), 1, "{wrong:?}");
        }
        assert_eq!(found(observed(&[1, 4, 9]), "stop"), 0);
        let lost = Observed {
            resumed: None,
            ..observed(&[1, 4, 9])
        };
        assert_eq!(found(lost, "stop"), 1);
        let slow = Observed {
            resumed: Some(1001 + MAX_RESUME_TIME),
            ..observed(&[1, 4, 9])
        };
        assert_eq!(found(slow, "stop"), 1);
        let cut = Observed {
            ended: Some("broken pipe".into()),
            ..observed(&[1, 4, 9])
        };
        assert_eq!(found(cut, "stop"), 1);
    }
}
