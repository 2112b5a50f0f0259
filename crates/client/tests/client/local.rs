//! Cached circuits: counting, decisions, and the offline client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::{Cluster, LONG, advance_in_small_steps, fragile, with_own_clock, within};
use brama_client::{
    CallError, Circuit, Client, Decision, Error, Expiry, HealthEvent, Mode, OnUnreachable, Policy, StateName,
};
use brama_harness::ports::Port;
use brama_harness::size::size;
use futures::StreamExt;
use tokio::time::Instant;

fn patient() -> Policy {
    Policy {
        max_attempts: Some(1_000_000),
        ..Policy::default()
    }
}

async fn wait_for_state(circuit: &Circuit, state: StateName) {
    within(&format!("the client has received {state:?}"), async {
        while circuit.known_state() != Some(state) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Waits until all outcomes are reported, also if nodes fail meanwhile.
async fn report_all(client: &Client) {
    within("all outcomes are reported", async {
        while client.flush().await.is_err() || client.report_stats().waiting > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_are_exact_although_the_leader_stops_twice() {
    let mut cluster = Cluster::with_elections().await;
    let client = cluster.client(0);
    let circuits: Vec<_> = (0..3).map(|n| client.circuit(format!("c{n}"))).collect();
    for circuit in &circuits {
        circuit.register(patient()).await.unwrap();
    }
    let pause = Duration::from_micros(size(20_000, 500));
    let with_all_nodes = Duration::from_millis(size(400, 700));
    let without_one = Duration::from_millis(size(600, 1500));
    let stop = Arc::new(AtomicBool::new(false));
    let threads: Vec<_> = (0..2_u64)
        .map(|thread| {
            let (circuits, stop) = (circuits.clone(), stop.clone());
            std::thread::spawn(move || {
                let mut counts = [[0_u64; 3]; 3];
                let mut n = thread;
                while !stop.load(Ordering::Relaxed) {
                    n += 1;
                    let which = (n % 3) as usize;
                    let Decision::Pass(permit) = circuits[which].decide() else {
                        panic!("the circuit is closed")
                    };
                    let outcome = match n % 1000 {
                        0..10 => 1,
                        10..20 => 2,
                        _ => 0,
                    };
                    counts[which][outcome] += 1;
                    match outcome {
                        0 => permit.success(),
                        1 => permit.failure("boom"),
                        _ => permit.ignore(),
                    }
                    if n % 512 == 0 {
                        std::thread::sleep(pause);
                    }
                }
                counts
            })
        })
        .collect();
    let began = Instant::now();
    for _ in 0..2 {
        tokio::time::sleep(with_all_nodes).await;
        let leader = cluster.leader().await;
        cluster.down(leader).await;
        tokio::time::sleep(without_one).await;
        cluster.up(leader).await;
    }
    tokio::time::sleep(with_all_nodes).await;
    stop.store(true, Ordering::Relaxed);
    let lasted = began.elapsed();
    let mut expected = [[0; 3]; 3];
    for thread in threads {
        let counts = thread.join().unwrap();
        for (sum, more) in expected.iter_mut().flatten().zip(counts.iter().flatten()) {
            *sum += more;
        }
    }
    report_all(&client).await;
    let stats = client.report_stats();
    assert_eq!(
        (stats.dropped, stats.unknown, stats.refused, stats.not_found),
        (0, 0, 0, 0)
    );
    let all: u64 = expected.iter().flatten().sum();
    assert_eq!(stats.acknowledged, all);
    assert!(
        (stats.batches as f64) < 100.0 * lasted.as_secs_f64(),
        "{} batches in {lasted:?}",
        stats.batches
    );
    for (circuit, expected) in circuits.iter().zip(expected) {
        let totals = circuit.status().await.unwrap().totals;
        assert_eq!([totals.successes, totals.failures, totals.ignored], expected);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn half_open_admits_the_configured_number_of_probes_in_the_whole_fleet() {
    const CLIENTS: usize = 12;
    const PROBES: u32 = 3;
    let cluster = Cluster::of_three().await;
    let clients: Vec<_> = (0..CLIENTS).map(|i| cluster.client(i % 3)).collect();
    let circuits: Vec<_> = clients.iter().map(|client| client.circuit("shared")).collect();
    let policy = Policy {
        half_open_max_probes: Some(PROBES),
        half_open_successes: Some(PROBES),
        ..fragile(Duration::from_millis(100))
    };
    circuits[0].register(policy).await.unwrap();
    for circuit in &circuits {
        wait_for_state(circuit, StateName::Closed).await;
    }
    circuits[0].try_acquire().await.unwrap().failure("boom");
    for circuit in &circuits {
        wait_for_state(circuit, StateName::HalfOpen).await;
    }
    let calls = circuits
        .iter()
        .flat_map(|circuit| (0..20).map(move |_| async move { circuit.try_acquire().await }));
    let results = within("every call is decided", futures::future::join_all(calls)).await;
    let (passed, rejected): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    assert_eq!(passed.len(), PROBES as usize);
    for result in rejected {
        let error = result.unwrap_err();
        assert!(
            matches!(
                error,
                CallError::Rejected {
                    state: StateName::HalfOpen,
                    ..
                }
            ),
            "{error:?}"
        );
    }
    for permit in passed {
        let permit = permit.unwrap();
        assert!(permit.is_probe());
        permit.success();
    }
    for circuit in &circuits {
        wait_for_state(circuit, StateName::Closed).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn circuits_are_up_to_date_from_their_first_use() {
    let cluster = Cluster::of_three().await;
    let (client, admin) = (cluster.client(0), cluster.client(1));
    let first = client.circuit("first");
    admin.circuit("first").register(patient()).await.unwrap();
    wait_for_state(&first, StateName::Closed).await;
    first.try_acquire().await.unwrap().success();
    // The state of each new circuit is known at its first call, also if it is not registered.
    for n in 0..20 {
        let (mine, theirs) = (client.circuit(format!("c{n}")), admin.circuit(format!("c{n}")));
        mine.try_acquire().await.unwrap().success();
        assert_eq!(mine.known_state(), Some(StateName::Closed));
        // A reply to this success could announce the opening before the stream, without details.
        report_all(&client).await;
        theirs.open(Some(Expiry::Never), Some("by hand")).await.unwrap();
        wait_for_state(&mine, StateName::Open).await;
        let CallError::Rejected {
            reason, retry_after, ..
        } = mine.try_acquire().await.unwrap_err()
        else {
            panic!("the circuit is open")
        };
        assert_eq!((reason.as_deref(), retry_after), (Some("by hand"), None));
    }
    let last = client.circuit("c19");
    admin.circuit("c19").unregister(None).await.unwrap();
    within("the circuit is not registered", async {
        while last.known_state().is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    client.try_acquire_named("c19").await.unwrap().success();
    assert!(matches!(last.status().await, Err(Error::NotFound { .. })));
    let scoped = client.try_acquire_scoped("scope", "first").await;
    scoped.unwrap().success();
    client.try_acquire_named("first").await.unwrap().success();
    assert_eq!(client.health().mode, Mode::Connected);
    report_all(&client).await;
    assert_eq!(first.status().await.unwrap().totals.successes, 2);
    cluster.stop().await;
}

/// Has the effect of SIGSTOP on every node: connections stay open, and no data arrives.
#[test]
fn while_every_node_hangs_clients_decide_alone_and_report_later() {
    const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(400);
    with_own_clock(Cluster::of_three(), async |cluster| {
        let settings = cluster.settings(0).acquire_timeout(ACQUIRE_TIMEOUT);
        let client = settings
            .unreachable_after(Duration::from_millis(600))
            .connect_lazy()
            .unwrap();
        let steady = client.circuit("steady");
        let flaky = client.circuit("flaky");
        let half = client.circuit("half");
        steady.register(patient()).await.unwrap();
        flaky.register(fragile(Duration::from_millis(200))).await.unwrap();
        half.register(fragile(Duration::from_millis(1))).await.unwrap();
        half.open(Some(Expiry::Ms(1)), None).await.unwrap();
        wait_for_state(&half, StateName::HalfOpen).await;
        within("the client is connected", async {
            while client.health().mode != Mode::Connected {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;

        let mut events = client.health_events();
        (0..3).for_each(|i| cluster.link(i).freeze());
        tokio::time::pause();
        let (mut worst, mut made) = (Duration::ZERO, 0);
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(3) {
            for circuit in [&steady, &half] {
                let asked = Instant::now();
                if let Ok(permit) = circuit.try_acquire().await
                    && circuit.name() == steady.name()
                {
                    permit.success();
                    made += 1;
                }
                worst = worst.max(asked.elapsed());
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // Timers are rounded up to milliseconds.
        assert!(
            worst <= ACQUIRE_TIMEOUT + Duration::from_millis(5),
            "a call waited for {worst:?}"
        );
        assert_eq!(client.health().mode, Mode::Degraded);
        assert_eq!(
            within("an event", events.next()).await,
            Some(HealthEvent::Degraded)
        );

        // The local breaker has the same policy, and opens, half-opens and closes by itself.
        flaky.try_acquire().await.unwrap().failure("alone");
        let error = flaky.try_acquire().await.unwrap_err();
        assert!(
            matches!(&error, CallError::Rejected { state: StateName::Open, reason, .. } if reason.as_deref() == Some("alone")),
            "{error:?}"
        );
        tokio::time::sleep(Duration::from_millis(250)).await;
        let probe = flaky.try_acquire().await.unwrap();
        assert!(probe.is_probe());
        assert!(flaky.try_acquire().await.is_err());
        probe.success();
        flaky.try_acquire().await.unwrap().success();

        // The staleness is measured in real time.
        tokio::time::resume();
        tokio::time::sleep(Duration::from_secs(2)).await;
        let health = client.health();
        assert!(health.staleness.unwrap() > Duration::from_secs(2), "{health:?}");

        (0..3).for_each(|i| cluster.link(i).thaw());
        let event = within("another event", events.next()).await;
        assert!(matches!(event, Some(HealthEvent::Recovered { .. })), "{event:?}");
        report_all(&client).await;
        let stats = client.report_stats();
        assert_eq!(
            (stats.dropped, stats.unknown, stats.refused),
            (0, 0, 0),
            "{stats:?}"
        );
        let totals = steady.status().await.unwrap().totals;
        assert_eq!(totals.successes, made);
        // The outcomes count, but do not open the circuit: the dependency has recovered since.
        let status = flaky.status().await.unwrap();
        assert_eq!((status.totals.successes, status.totals.failures), (2, 1));
        assert_eq!(status.state, StateName::Closed);
    });
}

#[tokio::test(start_paused = true)]
async fn without_any_node_the_client_decides_as_configured() {
    advance_in_small_steps();
    let unused = Port::reserve().unwrap();
    for on_unreachable in [
        OnUnreachable::LocalBreaker,
        OnUnreachable::Allow,
        OnUnreachable::Reject,
    ] {
        let client = Client::builder()
            .endpoints([unused.address().to_string()])
            .on_unreachable(on_unreachable)
            .acquire_timeout(Duration::from_millis(100))
            .unreachable_after(Duration::from_millis(300))
            .connect_lazy()
            .unwrap();
        let circuit = client.circuit("payment_api");
        for _ in 0..2 {
            let asked = Instant::now();
            let mut rejected = 0;
            for _ in 0..8 {
                match circuit.try_acquire().await {
                    Ok(permit) => permit.failure("boom"),
                    Err(error) => {
                        assert!(error.is_rejected(), "{error:?}");
                        rejected += 1;
                    }
                }
            }
            match on_unreachable {
                // With the built-in policy, the circuit opens at the fifth failure.
                OnUnreachable::LocalBreaker => assert!(rejected >= 3, "{rejected}"),
                OnUnreachable::Allow => assert_eq!(rejected, 0),
                _ => assert_eq!(rejected, 8),
            }
            assert!(asked.elapsed() < Duration::from_secs(2));
            within("the client is degraded", async {
                while client.health().mode != Mode::Degraded {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_program_can_use_and_drop_more_names_than_a_client_keeps() {
    let client = Client::builder().standalone(true).connect().await.unwrap();
    let held = client.circuit("held");
    held.register(Policy::new().max_attempts(1).expiry(LONG))
        .await
        .unwrap();
    held.try_acquire().await.unwrap().failure("down");
    let names = size(12_000, 100_000);
    for number in 0..names {
        client
            .circuit(format!("user-{number}"))
            .try_acquire()
            .await
            .unwrap()
            .success();
        tokio::task::yield_now().await;
    }
    assert!(
        client
            .circuit("held")
            .try_acquire()
            .await
            .unwrap_err()
            .is_rejected()
    );
    client.flush().await.unwrap();
    assert_eq!(client.report_stats().acknowledged, names + 1);
}
