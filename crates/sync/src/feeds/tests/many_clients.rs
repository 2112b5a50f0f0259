//! Tests that a node with many clients gets by with fewer messages, but never hides an outage or an
//! overload.
//!
//! Each test has one circuit, nearly always adaptive, with 20 to 1,100 streams.
//!
//! The tests check four behaviours of the node:
//!
//! - An adaptive circuit gets [reduced sampling](crate::reduced_sampling) when nothing has failed
//!   for a while, and then keeps only a quarter of its samples. Its view asks clients to report
//!   each failure at once instead. So the tests recognize reduced sampling by `report.failures`.
//! - The share follows real changes of the traffic, and ignores random variation. Each new share
//!   costs a view for each stream.
//! - A client that has lost its node brings a *backlog* of old calls to this node. These calls do
//!   not count as samples.
//! - If the probe traffic of a stop only becomes a little thinner, the node wakes no stream. The
//!   view goes with each stream's next heartbeat.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Wake;

use brama_core::controller::decision::ProbeOrder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Counts how often streams are woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// Streams of one circuit. The first client makes all calls, and samples them as its view says.
struct Callers {
    node: Node,
    feeds: Feeds,
    now: Instant,
    random: StdRng,
    wakes: Arc<Wakes>,
    /// How the first client's last view tells it to report.
    report: v1::Reporting,
    /// The number of views that the first client has got.
    views: usize,
    /// The calls of the first client since its last report.
    unreported: u64,
}

impl Callers {
    fn new(node: Node, streams: u128) -> Self {
        let (mut feeds, now, wakes) = (feeds(), Instant::now(), Arc::<Wakes>::default());
        feeds.set_quorum(true);
        for number in 0..streams {
            let (client, wanted) = (
                ClientId::of_stream(&number.to_string()),
                Wanted::new(name(), "", 0),
            );
            feeds
                .add(
                    &node,
                    client,
                    // The id under which this client reports.
                    vec![number + 1],
                    vec![wanted],
                    wakes.clone().into(),
                    now,
                )
                .unwrap();
        }
        let (random, report) = (StdRng::seed_from_u64(1), v1::Reporting::default());
        let mut callers = Self {
            node,
            feeds,
            now,
            random,
            wakes,
            report,
            views: 0,
            unreported: 0,
        };
        callers.read_view();
        callers
    }

    fn read_view(&mut self) {
        for view in self.feeds.take_changes(0, &self.node, false, self.now).views {
            (self.report, self.views) = (view.report.unwrap(), self.views + 1);
        }
    }

    /// Sends a report as the client with the name `instance`. Returns how many of its calls still
    /// count as samples after the node has corrected the report.
    fn send(&mut self, instance: &str, mut batch: ReportBatch) -> u64 {
        self.feeds
            .count_calls(&self.node, instance, &mut batch, 1.0, self.now);
        self.read_view();
        batch.items[0].sampled().unwrap().calls()
    }

    /// Lets the first client make `rate` successful calls a second. Returns the number of samples.
    fn call(&mut self, seconds: u32, rate: u32, load: Option<v1::Load>) -> u64 {
        let mut samples = 0;
        for _ in 0..4 * seconds {
            for _ in 0..rate / 4 {
                self.now += Duration::from_secs(1) / rate;
                self.unreported += 1;
                if self.random.random_bool(self.report.share.unwrap()) {
                    let (mut batch, calls) = (success(1, load), std::mem::take(&mut self.unreported));
                    let summary = &mut batch.items[0].summary;
                    (summary.successes, summary.leading_successes) = (calls, calls);
                    samples += self.send("0", batch);
                }
            }
            self.feeds
                .tick(&self.node, Duration::from_secs(20), false, self.now);
            self.read_view();
        }
        samples
    }

    /// Applies a decision of the cluster, and returns the number of streams that it wakes.
    fn woken_by(&mut self, decide: impl FnOnce(&mut Node)) -> usize {
        self.wakes.0.store(0, Relaxed);
        decide(&mut self.node);
        self.feeds.read_events(&self.node, self.now);
        self.wakes.0.load(Relaxed)
    }
}

fn adaptive(streams: u128) -> Callers {
    Callers::new(Node::with_adaptive_circuit(), streams)
}

/// What a client adds to its report if its last success took `ms` milliseconds. `timeout_ms` is the
/// timeout of its calls, or 0 for none.
fn taking(ms: u64, timeout_ms: u64) -> v1::Load {
    v1::Load {
        success_us: 1000 * ms,
        timeout_ms,
        ..Default::default()
    }
}

#[test]
fn an_adaptive_circuit_keeps_a_part_of_its_samples_until_a_call_fails() {
    let (mut callers, load) = (adaptive(40), Some(taking(20, 1000)));
    callers.call(10, 200, load);
    // The circuit has reduced sampling. `has_reduced_sampling` is false, because it counts only
    // circuits that are not adaptive.
    assert!(callers.report.failures && !callers.feeds.has_reduced_sampling());
    let reduced = callers.call(9, 200, load);
    // A sampled failure stays a sample, and restores full sampling. `take_trouble` says that the
    // node must pass on the reports that it has delayed.
    let mut sampled = failure();
    sampled.items[0].details.as_mut().unwrap().consecutive = Some(Summary::of(Outcome::Failure));
    assert_eq!(callers.send("0", sampled), 1);
    assert!(!callers.report.failures && callers.feeds.take_trouble());
    let all = callers.call(9, 200, load);
    // Reduced sampling has kept about a quarter of the samples.
    assert!((all / 8..all / 2).contains(&reduced), "{reduced} of {all}");
}

/// Reduced sampling ends when the recent latency is above 1.5 times the usual one. With a timeout,
/// that threshold is kept between an eighth and a quarter of the timeout. So it is 30 ms in the
/// first two cases, 125 ms in the next two, and 250 ms in the last. All times are in milliseconds.
#[test]
fn slower_calls_restore_full_sampling_long_before_they_need_a_limit() {
    for (usual, later, timeout, stays) in [
        (20, 25, 0, true),
        (20, 60, 0, false),
        (20, 100, 1000, true),
        (20, 300, 1000, false),
        (240, 270, 1000, false),
    ] {
        let mut callers = adaptive(40);
        callers.call(10, 200, Some(taking(usual, timeout)));
        assert!(callers.report.failures, "{usual}");
        for _ in 0..3 {
            callers.send("1", success(2, Some(taking(later, timeout))));
        }
        assert_eq!(callers.report.failures, stays, "{usual} ms, then {later}");
    }
}

#[test]
fn an_adaptive_circuit_keeps_all_samples_if_its_reports_could_hide_an_overload() {
    let with_slow_calls = Policy::new()
        .adaptive(true)
        .slow_call_duration(Duration::from_millis(30));
    let (mut limited, load) = (adaptive(40), Some(taking(20, 1000)));
    limited.woken_by(|node| node.limit_to(4.0));
    // Reduced sampling needs 25 to 400 streams and at least 32 calls a second. The clients must
    // state the durations of their calls, and these must be below a quarter of the timeout. The
    // circuit must have no `slow_call_duration`, and no limit on running calls.
    for (why, mut callers, rate, load) in [
        ("few clients", adaptive(20), 200, load),
        ("a slow end of the calm", adaptive(401), 200, load),
        ("few calls", adaptive(40), 12, load),
        ("no times", adaptive(40), 200, None),
        ("near the timeout", adaptive(40), 200, Some(taking(300, 1000))),
        (
            "slow calls",
            Callers::new(Node::with_circuit(FeatureLevel::NEWEST, with_slow_calls), 40),
            200,
            load,
        ),
        ("a limit", limited, 200, load),
    ] {
        callers.call(20, rate, load);
        assert!(!callers.report.failures, "{why}");
    }
}

#[test]
fn the_share_of_many_clients_follows_a_change_of_the_calls_but_no_noise() {
    let mut callers = adaptive(40);
    callers.call(30, 200, None);
    // Five minutes of steady traffic may cause only a few new shares.
    callers.views = 0;
    callers.call(300, 200, None);
    assert!(callers.views <= 6, "{}", callers.views);
    for rate in [2000, 400] {
        callers.call(5, rate, None);
        let samples = f64::from(rate) * callers.report.share.unwrap();
        // The node wants 16 + 40 / 24, or about 18, samples a second at any rate of calls.
        assert!((10.0..30.0).contains(&samples), "{samples}");
    }
}

/// A client numbers its reports. If the `first` one on this node has a number above 1, the client
/// comes from another node. Its calls then count as no samples for 5 s. That applies only if the
/// circuit is adaptive, has over 1,000 streams, and gets enough samples from others.
#[test]
fn the_backlog_of_a_client_from_another_node_is_not_sampled_if_others_sample_enough() {
    let batch = |sequence| ReportBatch {
        session: Some(SessionStamp { id: 999, sequence }),
        ..success(999, None)
    };
    for (is_adaptive, streams, rate, first, samples) in [
        (true, 1100, 200, 7, 0),
        (true, 1100, 200, 1, 1),
        (true, 1100, 4, 7, 1),
        (true, 900, 200, 7, 1),
        (false, 1100, 200, 7, 1),
    ] {
        let node = Node::with_circuit(FeatureLevel::NEWEST, Policy::new().adaptive(is_adaptive));
        let mut callers = Callers::new(node, streams);
        callers.call(5, rate, None);
        assert_eq!(callers.send("1", batch(7)), 1, "it has had a stream for long");
        for sequence in [first, first + 1] {
            assert_eq!(
                callers.send("new", batch(sequence)),
                samples,
                "{streams}, {rate}, {sequence}"
            );
        }
        callers.call(4, rate, None);
        assert_eq!(callers.send("new", batch(first + 2)), samples);
        callers.call(1, rate, None);
        assert_eq!(callers.send("new", batch(first + 3)), 1);
    }
}

/// In this test, `share` is the fraction of calls that the circuit admits. A change wakes no stream
/// only if the circuit stays stopped, admitted at most 0.02 before, and now admits less, but at
/// least half as much. That holds for the step from 0.01 to 0.007 alone.
#[test]
fn only_less_probe_traffic_waits_for_the_heartbeats_of_many_clients() {
    let mut callers = adaptive(100);
    for (share, is_stopped, woken) in [
        (0.5, true, 100),
        (0.3, true, 100),
        (0.01, true, 100),
        (0.007, true, 0),
        (0.001, true, 100),
        (0.002, true, 100),
        (0.0015, false, 100),
        (0.001, true, 100),
    ] {
        assert_eq!(
            callers.woken_by(|node| node.shed(1.0, share, is_stopped)),
            woken,
            "{share}"
        );
        let views = callers
            .feeds
            .take_changes(0, &callers.node, false, callers.now)
            .views;
        assert_eq!(views[0].limit.unwrap().share, share);
    }
    // An order of probes names the clients that are exempt from the stop. It wakes only those that
    // gain or lose the exemption: first clients 3, 4 and 5, and then client 4.
    for (exempt, woken) in [(&[3, 4, 5][..], 3), (&[3, 5], 1)] {
        let delays_ms = exempt.iter().map(|id| (*id, 0)).collect();
        let order = Action::OrderProbes(ProbeOrder {
            delays_ms,
            ..ProbeOrder::default()
        });
        assert_eq!(callers.woken_by(|node| node.decide(order)), woken);
    }
}
