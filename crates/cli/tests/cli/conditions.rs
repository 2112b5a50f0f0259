//! All commands give one account of an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::Duration;

use brama_client::{Client, Policy};
use brama_harness::TIMEOUT;

use crate::support::{OneNode, eventually, run};

const WORKS: u8 = 0;
const DEAD: u8 = 1;
const NOBODY_CALLS: u8 = 2;

async fn replica(endpoints: Vec<String>, phase: Arc<AtomicU8>) {
    let settings = Client::builder().endpoints(endpoints).actor("checkout");
    let client = settings
        .timeout(TIMEOUT)
        .unreachable_after(TIMEOUT)
        .reasons(brama_client::Reasons::Text)
        .connect()
        .await
        .unwrap();
    let bank = client.scoped("shop", "bank");
    bank.register(Policy::new().adaptive(true)).await.unwrap();
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let result = match phase.load(Relaxed) {
            WORKS => Ok(()),
            DEAD => Err("connection refused"),
            _ => continue,
        };
        drop(bank.call(async { result }).await);
    }
}

#[test]
fn a_dead_dependency_of_an_adaptive_circuit_is_down_everywhere() {
    let (node, phase) = (OneNode::start(""), Arc::new(AtomicU8::new(WORKS)));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for _ in 0..3 {
        runtime.spawn(replica(node.endpoints.clone(), phase.clone()));
    }
    let out = |args: &[&str]| run(&node.endpoints, args).out;
    let shows = |args: &[&str], parts: &[&str]| {
        println!("waiting for {args:?} to say {parts:?}");
        eventually(|| Some(node.run(args)).filter(|shown| parts.iter().all(|part| shown.out.contains(part))))
    };
    let (bank, down) = ("shop / bank", ["list", "--condition", "down"]);
    eventually(|| {
        let listed = node.run(&["list", "--json"]).json_lines();
        (listed.first()?["totals"]["successes"].as_u64()? > 200).then_some(())
    });
    assert_eq!(
        out(&["available", bank]),
        "available: closed\ncondition: healthy\n"
    );
    assert_eq!(out(&down), "no circuits\n");

    phase.store(DEAD, Relaxed);
    let refusal = [
        "not available: down, retry in ",
        "(connection refused)\ncondition: down\n",
    ];
    shows(&["available", bank], &refusal).expect(5);
    shows(
        &["status", bank],
        &[
            "shop / bank: down, admits ",
            "% of the calls (outage)",
            "condition             down\n",
        ],
    );
    shows(&down, &["bank  closed, but down, admits ", "  down\n"]);
    shows(
        &["top"],
        &[
            "1 circuit down\n",
            "shop / bank  down ",
            "connection refused",
            "  STATE\n",
            "  closed\n",
        ],
    );
    shows(&["top", "--condition", "failing"], &["no circuit is failing\n"]);
    shows(&["clients", "--service", "checkout"], &["shop / bank  down "]);
    shows(&["incidents", bank], &["ongoing", "connection refused"]);
    shows(
        &["history", bank, "--since", "7d"],
        &[" in 1m\n", "condition: down"],
    );
    let first = out(&[
        "events",
        "--from=oldest",
        "--event=condition_change",
        "--count=1",
        "--name",
        bank,
    ]);
    assert!(first.contains("shedding_started"), "{first}");

    // A program that asks first still comes to call.
    phase.store(NOBODY_CALLS, Relaxed);
    shows(
        &["available", bank],
        &["available: down, a call may test the dependency\n"],
    )
    .expect(0);
    assert!(out(&down).contains("bank"));
    // A report that was still on its way delays the call, and `available` then says no too.
    assert!(node.run(&["acquire", bank]).code == 0 || node.run(&["available", bank]).code != 0);
    shows(&["acquire", bank], &["connection refused"]).expect(5);

    phase.store(WORKS, Relaxed);
    shows(&["available", bank], &["available: closed\n"]).expect(0);
    shows(&down, &["no circuits\n"]);
}
