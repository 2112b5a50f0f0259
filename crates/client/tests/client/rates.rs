//! The times of reports do not bias failure rates. Clients report failures at once and successes
//! later, so the rate of all that has arrived is too high.
//!
//! First one of many clients fails all its calls, which must open no circuit. Then half of all
//! calls fail, and circuits must open when these calls fill enough of the window.

use std::ops::Range;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Client, Expiry, Policy};
use brama_harness::size::size;
use brama_harness::speed::limit;
use futures::future::try_join_all;

use crate::support::{Cluster, patient};

/// No run of failures is so long. But with this option, clients report each failure at once.
const MAX_ATTEMPTS: u32 = 1_000_000;
/// With more, the failing one weighs less.
const CLIENTS: usize = 20;
/// The shortest time between two rounds of calls.
const MIN_STEP: Duration = Duration::from_millis(50);

/// The policy of a circuit that all clients call.
#[derive(Debug)]
struct Rule {
    window: Duration,
    threshold: f64,
    minimum_calls: u32,
    /// After how much of the outage the circuit opens. `None`: it is not called then, because the
    /// rate equals the threshold.
    opens_after: Option<Range<Duration>>,
}

impl Rule {
    const fn new(window_secs: u64, threshold: f64, opens_after_ms: Option<Range<u64>>) -> Self {
        Self {
            window: Duration::from_secs(window_secs),
            threshold,
            minimum_calls: 20,
            opens_after: match opens_after_ms {
                Some(ms) => Some(Duration::from_millis(ms.start)..Duration::from_millis(ms.end)),
                None => None,
            },
        }
    }

    fn policy(&self) -> Policy {
        Policy::new()
            .max_attempts(MAX_ATTEMPTS)
            .window(self.window)
            .minimum_calls(self.minimum_calls)
            .failure_rate_threshold(self.threshold)
            .expiry(Expiry::Never)
    }
}

/// The outage reaches a rate of 0.4 after 0.8 of the window.
static RULES: [Rule; 4] = [
    Rule::new(10, 0.5, None),
    Rule::new(10, 0.4, Some(7000..9000)),
    Rule::new(1, 0.5, None),
    Rule::new(1, 0.4, Some(500..2000)),
];

/// No call leaves this window, so the speed of the machine does not change the rate. After one
/// second with one failing client of 20, the outage reaches a rate of 0.4 in 3.5 s.
static ALL_CALLS: [Rule; 1] = [Rule {
    // More than one client makes before the outage.
    minimum_calls: 500,
    ..Rule::new(600, 0.4, Some(3000..5500))
}];

/// Clients that all make the same calls.
struct Fleet<'a> {
    clients: Vec<Client>,
    /// Each rule, with its circuit in each client.
    rules: Vec<(&'a Rule, Vec<Circuit>)>,
    /// The time between two rounds of calls.
    step: Duration,
    /// The cluster whose clock the rounds advance.
    fake: Option<&'a FakeCluster>,
}

impl<'a> Fleet<'a> {
    async fn start(clients: Vec<Client>, rules: &'a [Rule], fake: Option<&'a FakeCluster>) -> Self {
        let mut with_circuits = Vec::new();
        for (number, rule) in rules.iter().enumerate() {
            let name = format!("rule {number}");
            let circuits: Vec<_> = clients.iter().map(|client| client.circuit(&name)).collect();
            let registrations = circuits.iter().map(|circuit| circuit.register(rule.policy()));
            try_join_all(registrations).await.unwrap();
            with_circuits.push((rule, circuits));
        }
        Self {
            clients,
            rules: with_circuits,
            step: MIN_STEP,
            fake,
        }
    }

    /// Waits for the next round. After a delay, the rounds catch up.
    async fn next_round(&self, rounds: &mut tokio::time::Interval) {
        rounds.tick().await;
        if let Some(cluster) = self.fake {
            // If the cluster is reachable, `advance` makes all clients report. They do not notice
            // this cut, because no other task runs meanwhile.
            cluster.cut_off();
            cluster.advance(self.step).await;
            cluster.reconnect();
        }
    }

    /// Makes the calls of a round. Returns whether all were admitted. `fails` gets the numbers of
    /// the client and of the call.
    async fn call(&self, circuits: &[Circuit], fails: impl Fn(usize, usize) -> bool) -> bool {
        // 40 or 120 in a second, and an even number.
        let calls = size(2, 6) * self.step.div_duration_f64(MIN_STEP).round() as usize;
        for (client, circuit) in circuits.iter().enumerate() {
            for call in 0..calls {
                match circuit.try_acquire().await {
                    Ok(permit) if fails(client, call) => permit.failure("boom"),
                    Ok(permit) => permit.success(),
                    Err(error) if error.is_rejected() => return false,
                    Err(error) => panic!("{error:?}"),
                }
            }
        }
        true
    }

    async fn one_client_fails(&self, time: Duration) {
        let mut rounds = tokio::time::interval(self.step);
        for round in 0..time.div_duration_f64(self.step).round() as u32 {
            self.next_round(&mut rounds).await;
            for (rule, circuits) in &self.rules {
                let is_closed = self.call(circuits, |client, _| client == 0).await;
                assert!(is_closed, "{rule:?} is open after {:?}", self.step * round);
            }
        }
    }

    /// The rates are about the share of one client, and no circuit has opened.
    async fn assert_rates(&self) {
        for (rule, circuits) in &self.rules {
            let status = circuits[0].status().await.unwrap();
            assert_eq!(status.generation, 1, "{rule:?}");
            let window = status.window.unwrap();
            let failing_clients = self.clients.len() as f64 * window.failures as f64 / window.calls as f64;
            assert!((0.4..2.0).contains(&failing_clients), "{rule:?}: {window:?}");
        }
    }

    /// Times are counted in rounds, so a circuit cannot open too early by a delay. `latest` gets
    /// the time by which a circuit is open on an idle machine, and returns the limit.
    async fn half_of_the_calls_fail(&self, latest: impl Fn(Duration) -> Duration) {
        let mut rounds = tokio::time::interval(self.step);
        let mut closed: Vec<_> = self.rules.iter().collect();
        let mut time = Duration::ZERO;
        while !closed.is_empty() {
            self.next_round(&mut rounds).await;
            for entry @ (rule, circuits) in std::mem::take(&mut closed) {
                let Some(expected) = &rule.opens_after else {
                    continue;
                };
                assert!(time < latest(expected.end), "{rule:?} is still closed");
                if self
                    .call(circuits, |client, call| (client + call).is_multiple_of(2))
                    .await
                {
                    closed.push(entry);
                } else {
                    assert!(time > expected.start, "{rule:?} is open after {time:?}");
                }
            }
            time += self.step;
        }
    }
}

/// Checks rules with the same window. The clock must be paused.
async fn check_with_exact_times(rules: &[Rule], step: Duration) {
    let cluster = FakeCluster::start().await.unwrap();
    let clients = (0..CLIENTS).map(|_| cluster.client().unwrap()).collect();
    let mut fleet = Fleet::start(clients, rules, Some(&cluster)).await;
    fleet.step = step;
    fleet.one_client_fails(rules[0].window * size(1, 6)).await;
    fleet.assert_rates().await;
    fleet.half_of_the_calls_fail(|exact| exact).await;
}

#[tokio::test(start_paused = true)]
async fn the_times_of_reports_do_not_bias_rates() {
    check_with_exact_times(&RULES[..2], 5 * MIN_STEP).await;
}

#[tokio::test(start_paused = true)]
async fn the_times_of_reports_do_not_bias_the_rates_of_a_short_window() {
    check_with_exact_times(&RULES[2..], MIN_STEP).await;
}

/// Real nodes also set the pace of a fleet. Their windows of seconds need an idle machine.
#[tokio::test(flavor = "multi_thread")]
async fn the_reports_of_a_fleet_do_not_bias_the_rates_of_real_nodes() {
    let cluster = Cluster::of_three().await;
    let clients = (0..CLIENTS).map(|n| cluster.client(n % 3)).collect();
    let (rules, seconds) = size((&ALL_CALLS[..], 1), (&RULES[..], 10));
    let fleet = Fleet::start(clients, rules, None).await;
    fleet.one_client_fails(Duration::from_secs(seconds)).await;
    try_join_all(fleet.clients.iter().map(Client::flush))
        .await
        .unwrap();
    fleet.assert_rates().await;
    fleet.half_of_the_calls_fail(limit).await;
    cluster.stop().await;
}

/// The reports of failures must not delay those of rates for ever.
#[tokio::test]
async fn rates_are_reported_while_there_are_always_new_failures() {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = patient().report_interval(Duration::from_millis(50));
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("payment_api");
    // With this `max_attempts`, the client reports each failure at once.
    let policy = Policy::new().max_attempts(1_000_000).failure_rate_threshold(0.4);
    circuit.register_with(policy).await.unwrap();
    circuit.try_acquire().await.unwrap().success();
    cluster.advance(Duration::from_secs(2)).await;
    for failures in 0.. {
        let Ok(permit) = circuit.try_acquire().await else {
            break;
        };
        assert!(failures < 250, "it is still closed");
        permit.failure("boom");
        // The thread is busy, so the next failure comes before the response to the last report.
        std::thread::sleep(Duration::from_millis(20));
        tokio::task::yield_now().await;
    }
}
