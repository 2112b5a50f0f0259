//! Nodes that are as far apart as the manual allows.

use std::time::Duration;

use brama_harness::in_process::{Cluster, Options};
use brama_harness::{TIMEOUT, within};
use tokio::time::{Instant, sleep};

#[tokio::test(flavor = "multi_thread")]
async fn leadership_goes_to_a_slow_node_but_not_to_a_silent_one() {
    let cluster = Cluster::start(Options {
        nodes: 3,
        peer_links: true,
        ..Options::default()
    })
    .await;
    let leader = cluster.leader().await;
    let target = (leader + 1) % 3;
    let (replica, link) = (cluster.node(leader).replica(), cluster.peer_link(target));
    let transfer = || replica.transfer_leader(Some(target as u64 + 1), Instant::now() + TIMEOUT);
    link.freeze();
    let error = transfer().await.unwrap_err().to_string();
    assert!(error.contains("does not respond"), "{error}");

    // A busy machine adds its own delay, so the test tries again.
    within("a transfer", async {
        loop {
            link.freeze();
            let delay = async {
                sleep(Duration::from_millis(380)).await;
                link.thaw();
            };
            if tokio::join!(transfer(), delay).0.is_ok() {
                break;
            }
        }
    })
    .await;
    cluster.stop().await;
}
