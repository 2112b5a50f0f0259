//! One node serves thousands of idle subscribers, subscribers that do not read, and a client that
//! lists all circuits again and again on the connection on which it watches one. Events of the
//! watched circuit still arrive at once, every subscriber gets its events, and slow readers do not
//! fill the memory of the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::v1::watch_response::Message as Watched;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::rpc::{endpoint, timed};
use crate::time::Clock;
use crate::toolkit::*;

const MEASURED_TIME: Duration = Duration::from_secs(8 / SLOWDOWN);
/// Streams per connection.
const STREAMS_PER_CONNECTION: usize = 500;
const CONCURRENT_REGISTRATIONS: usize = 128;
/// The number of subscribers that do not read.
const SLOW_READERS: usize = 50;
const SLOW_WINDOW: u32 = 64 * 1024;
/// The interval of reports of the watched circuit.
const WATCHED_INTERVAL: Duration = Duration::from_millis(20);
/// The interval of additional reports of 10 KiB. Slow readers do not read them.
const LOAD_INTERVAL: Duration = Duration::from_millis(10);
const LOAD_VALUES: usize = 10;
const LOAD_VALUE_BYTES: usize = 1000;
/// The limit from sending a report to its event at the watcher, p99, beside the other subscribers.
const MAX_DELAY: Micros = 150_000;
/// The allowed growth of the node's memory because of slow readers. It is far less than the unread
/// events, and includes the event log.
const MAX_GROWTH_MIB: f64 = 64.0;
/// With this number of large reports, twice as much is unread as the node may grow.
const MIN_LOAD: usize = 270;
/// A p99 needs this number of events.
const MIN_EVENTS: usize = 100;
const WATCHED: &str = "crowd-mark";
const LOAD: &str = "crowd-load";

/// Connect thousands of subscribers to one node, beside slow readers and a busy client
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(1..=20_000))]
    subscribers: u16,
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=90_000))]
    circuits: u32,
}

pub(super) async fn run(
    Arguments {
        subscribers,
        circuits,
    }: Arguments,
) -> Result<Findings> {
    let (subscribers, circuits) = (usize::from(subscribers), usize::try_from(circuits)?);
    let mut findings = Findings::default();
    let room = i64::try_from(subscribers + SLOW_READERS + 10)?;
    let setup = Setup::default()
        .set("limits", "max_subscribers", room)
        // The history of thousands of new circuits needs more memory than slow readers may take.
        // `scripts/bench size memory` limits that.
        .set("history", "keep", "off")
        // As in production. Other scenarios use a shorter one with far fewer subscribers.
        .set("events", "progress_interval", "3s");
    let cluster = setup.stable_leader().start_nodes().await?;
    let nodes = cluster.connect()?;
    let leader = cluster.wait_for_leader(&nodes, TIMEOUT).await?;
    let position = (leader + 1) % 3;
    let node = &cluster.nodes()[position];
    let address = node.spec.client;
    let connect = || anyhow::Ok(endpoint(address)?.connect_lazy());
    // The small window keeps unread events on the node.
    let connect_slow = || {
        let endpoint = endpoint(address)?.initial_stream_window_size(SLOW_WINDOW);
        anyhow::Ok(
            endpoint
                .initial_connection_window_size(SLOW_WINDOW)
                .connect_lazy(),
        )
    };
    let writer = nodes.circuits(leader);
    progress::step(format!("registering {circuits} circuits"));
    register(&writer, circuits.max(subscribers)).await?;

    // The watcher's delays without other subscribers, for comparison.
    let shared_channel = connect()?;
    let clock = Clock::start();
    let mut watcher = Watcher::start(shared_channel.clone(), clock).await?;
    progress::step("watching without other subscribers");
    let mut alone = watcher.measure(&writer, clock, &mut findings).await?;

    progress::step(format!("{subscribers} subscribe"));
    let mut idle = Idle::subscribe(&connect, subscribers).await?;
    let mut slow = Vec::new();
    for _ in 0..SLOW_READERS {
        slow.push(subscribe_to_all(connect_slow()?).await?);
    }
    let before = memory_mib(pid(node)?);
    let load = tokio::spawn(load(writer.clone(), MEASURED_TIME));
    let listing = Listing::start(shared_channel);
    progress::step("watching beside other subscribers");
    let beside = watcher.measure(&writer, clock, &mut findings).await?;
    let listed = listing.end().await?;
    let reported = load.await??;
    let after = memory_mib(pid(node)?);

    findings.figure("report to watcher, alone", distribution(&mut alone));
    let what = format!("... beside {subscribers} idle subscribers, slow readers and lists");
    findings.limit_p99("bound", &what, beside, MAX_DELAY);
    let (pages, longest, failed) = listed;
    findings.figure(
        "lists on the watcher's connection",
        format!(
            "{pages} pages of 1,000 circuits, the longest took {}",
            show_ms(longest)
        ),
    );
    if pages == 0 {
        findings.inconclusive("no page was listed beside the watcher");
    }
    findings.require_speed(failed == 0, "bound", || {
        format!("{failed} pages could not be read")
    });
    let unread = (reported * SLOW_READERS * LOAD_VALUES * LOAD_VALUE_BYTES) >> 20;
    findings.figure("unread events", format!("{unread} MiB"));
    findings.merge(check_growth("G10", "the node", [before, after], MAX_GROWTH_MIB));

    progress::step("the slow readers read their events");
    let events = read_all(slow, reported, &mut findings).await?;
    progress::step("each idle subscriber gets an event");
    let elapsed = idle.report_all(&writer).await?;
    findings.checked(
        "G7",
        format!(
            "{SLOW_READERS} slow readers got {events} events without a gap, {subscribers} idle subscribers each got their event within {elapsed:.1?}"
        ),
    );
    Ok(findings)
}

fn name(identifier: &str) -> v1::CircuitName {
    v1::CircuitName {
        scope: None,
        identifier: identifier.to_owned(),
    }
}

fn numbered(number: usize) -> v1::CircuitName {
    name(&format!("crowd-{number}"))
}

async fn register(writer: &CircuitsClient<Channel>, circuits: usize) -> Result<()> {
    let names = (0..circuits).map(numbered).chain([name(WATCHED), name(LOAD)]);
    futures::stream::iter(names)
        .map(|name| {
            let mut writer = writer.clone();
            async move {
                let request = v1::RegisterRequest {
                    name: Some(name),
                    ..Default::default()
                };
                writer.register(timed(request, TIMEOUT)).await.map(drop)
            }
        })
        .buffer_unordered(CONCURRENT_REGISTRATIONS)
        .try_collect::<()>()
        .await
        .context("cannot register the circuits")
}

fn success(circuit: v1::CircuitName, metadata: impl IntoIterator<Item = (String, String)>) -> v1::ReportItem {
    v1::ReportItem {
        name: Some(circuit),
        outcomes: vec![v1::Outcome::Success.into()],
        metadata: metadata.into_iter().collect(),
        ..Default::default()
    }
}

/// Sends large reports for this time. Returns their number.
async fn load(mut writer: CircuitsClient<Channel>, duration: Duration) -> Result<usize> {
    let mut ticks = tokio::time::interval(LOAD_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let until = Instant::now() + duration;
    let mut reported = 0;
    while Instant::now() < until || reported < MIN_LOAD {
        ticks.tick().await;
        let values = (0..LOAD_VALUES).map(|n| (n.to_string(), "x".repeat(LOAD_VALUE_BYTES)));
        let request = v1::ReportRequest {
            session: None,
            items: vec![success(name(LOAD), values)],
        };
        writer.report(timed(request, TIMEOUT)).await?;
        reported += 1;
    }
    Ok(reported)
}

/// Watches one circuit, and records when events arrive.
struct Watcher {
    /// The time of arrival, by the number of the report.
    arrived: Arc<Mutex<Vec<Option<Micros>>>>,
    /// Returns how the stream ended. It must not end.
    task: JoinSet<String>,
}

impl Watcher {
    async fn start(channel: Channel, clock: Clock) -> Result<Self> {
        let request = v1::WatchRequest {
            names: vec![name(WATCHED)],
            ..Default::default()
        };
        let mut stream = EventsClient::new(channel).watch(request).await?.into_inner();
        let arrived: Arc<Mutex<Vec<Option<Micros>>>> = Arc::default();
        let recorded = arrived.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let message = match stream.message().await {
                    Ok(Some(message)) => message,
                    ended => return format!("{ended:?}"),
                };
                let at = clock.now();
                let Some(Watched::Event(event)) = message.message else {
                    continue;
                };
                let mut recorded = recorded.lock();
                let number = event
                    .metadata
                    .get("n")
                    .and_then(|number| number.parse::<usize>().ok());
                if let Some(slot) = number.and_then(|number| recorded.get_mut(number)) {
                    *slot = Some(at);
                }
            }
        });
        Ok(Self { arrived, task })
    }

    /// Reports the circuit for a while. Returns the delays from each report to its event.
    async fn measure(
        &mut self,
        writer: &CircuitsClient<Channel>,
        clock: Clock,
        findings: &mut Findings,
    ) -> Result<Vec<Micros>> {
        let mut ticks = tokio::time::interval(WATCHED_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let until = Instant::now() + MEASURED_TIME;
        let mut sent = Vec::new();
        while Instant::now() < until || sent.len() < MIN_EVENTS {
            ticks.tick().await;
            let number = {
                let mut arrived = self.arrived.lock();
                arrived.push(None);
                arrived.len() - 1
            };
            let request = v1::ReportRequest {
                session: None,
                items: vec![success(name(WATCHED), [("n".to_owned(), number.to_string())])],
            };
            sent.push((number, clock.now()));
            writer.clone().report(timed(request, TIMEOUT)).await?;
        }
        let delay = |(number, sent): &(usize, Micros)| Some(self.arrived.lock()[*number]? - sent);
        let all = async || sent.iter().map(delay).collect::<Option<Vec<_>>>();
        Ok(wait_for("the watcher has all events", all)
            .await
            .unwrap_or_else(|error| {
                findings.broken(
                    "G7",
                    format!("{error}; end of its stream: {:?}", self.task.try_join_next()),
                );
                Vec::new()
            }))
    }
}

/// A client that lists all circuits page by page, again and again.
struct Listing {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<(usize, Micros, usize)>,
}

impl Listing {
    fn start(channel: Channel) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut client = CircuitsClient::new(channel);
            let (mut pages, mut longest, mut failed) = (0, 0, 0);
            let mut page_token = String::new();
            while !stopped.load(Ordering::Relaxed) {
                let request = v1::ListRequest {
                    page_size: 1000,
                    page_token: std::mem::take(&mut page_token),
                    ..Default::default()
                };
                let started = Instant::now();
                match client.list(request).await {
                    Ok(page) => {
                        pages += 1;
                        longest = longest.max(micros(started.elapsed()));
                        page_token = page.into_inner().next_page_token;
                    }
                    Err(_) => failed += 1,
                }
            }
            (pages, longest, failed)
        });
        Self { stop, task }
    }

    async fn end(self) -> Result<(usize, Micros, usize)> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(tokio::time::timeout(TIMEOUT, self.task)
            .await
            .context("a list request did not end")??)
    }
}

async fn subscribe_to_all(channel: Channel) -> Result<Streaming<v1::SubscribeResponse>> {
    let request = v1::SubscribeRequest::default();
    let mut stream = EventsClient::new(channel).subscribe(request).await?.into_inner();
    // The subscription is active now. Further messages are not read.
    stream
        .message()
        .await?
        .context("a subscription ended before its first message")?;
    Ok(stream)
}

/// Reads all pending events. Returns their number.
async fn read_all(
    slow: Vec<Streaming<v1::SubscribeResponse>>,
    reported: usize,
    findings: &mut Findings,
) -> Result<usize> {
    let mut all = 0;
    for (number, mut stream) in slow.into_iter().enumerate() {
        let (mut last, mut of_load) = (None, 0);
        while of_load < reported {
            let message = match tokio::time::timeout(Duration::from_secs(20), stream.message()).await {
                Ok(Ok(Some(message))) => message,
                other => {
                    findings.broken(
                        "G7",
                        format!("reader {number} got {of_load} of {reported} reports, then {other:?}"),
                    );
                    break;
                }
            };
            let Some(Message::Event(event)) = message.message else {
                continue;
            };
            if let Some(last) = last
                && event.revision != last + 1
            {
                findings.broken(
                    "G7",
                    format!("reader {number} got revision {} after {last}", event.revision),
                );
            }
            last = Some(event.revision);
            of_load += usize::from(event.name.is_some_and(|name| name.identifier == LOAD));
            all += 1;
        }
    }
    Ok(all)
}

/// Subscribers, each for one circuit.
struct Idle {
    streams: JoinSet<Result<()>>,
    number: usize,
}

impl Idle {
    async fn subscribe(connect: &impl Fn() -> Result<Channel>, number: usize) -> Result<Self> {
        let ready = Arc::new(Semaphore::new(0));
        let mut streams = JoinSet::new();
        for first in (0..number).step_by(STREAMS_PER_CONNECTION) {
            let channel = connect()?;
            let last = (first + STREAMS_PER_CONNECTION).min(number);
            for circuit in first..last {
                let (channel, ready) = (channel.clone(), ready.clone());
                streams.spawn(async move {
                    let request = v1::SubscribeRequest {
                        names: vec![numbered(circuit)],
                        from: None::<Start>,
                        ..Default::default()
                    };
                    let mut stream = EventsClient::new(channel).subscribe(request).await?.into_inner();
                    let mut is_first = true;
                    while let Some(message) = stream.message().await? {
                        if std::mem::take(&mut is_first) {
                            ready.add_permits(1);
                        }
                        if matches!(message.message, Some(Message::Event(_))) {
                            return Ok(());
                        }
                    }
                    bail!("a subscription ended")
                });
            }
            // Open one connection after the other.
            let some = ready.acquire_many(u32::try_from(last - first)?);
            tokio::time::timeout(TIMEOUT, some)
                .await
                .context("the idle subscribers cannot subscribe")??
                .forget();
        }
        Ok(Self { streams, number })
    }

    /// Reports each circuit once. Returns how long it took until each subscriber had its event.
    async fn report_all(&mut self, writer: &CircuitsClient<Channel>) -> Result<Duration> {
        let began = Instant::now();
        let all: Vec<_> = (0..self.number).collect();
        for some in all.chunks(500) {
            let items = some.iter().map(|number| success(numbered(*number), []));
            let request = v1::ReportRequest {
                session: None,
                items: items.collect(),
            };
            writer.clone().report(timed(request, TIMEOUT)).await?;
        }
        while let Some(ended) = tokio::time::timeout(TIMEOUT, self.streams.join_next())
            .await
            .context("an idle subscriber did not get its event")?
        {
            ended??;
        }
        Ok(began.elapsed())
    }
}
