//! A call of a closed circuit allocates nothing.

use crate::support::Cluster;
use brama_client::{CircuitMode, Decision, Policy};
use futures::FutureExt;

#[tokio::test(flavor = "multi_thread")]
async fn a_call_through_a_closed_circuit_allocates_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let circuit = client.circuit("payment_api");
    circuit.register(Policy::default()).await.unwrap();
    // The first call of a thread allocates its counters.
    circuit.try_acquire().await.unwrap().success();

    let decided = allocation_counter::measure(|| {
        for _ in 0..1000 {
            match circuit.decide() {
                Decision::Pass(permit) => permit.success(),
                other => panic!("{other:?}"),
            }
        }
    });
    assert_eq!(decided.count_total, 0, "{decided:?}");

    let acquired = allocation_counter::measure(|| {
        for _ in 0..1000 {
            let permit = circuit
                .try_acquire()
                .now_or_never()
                .expect("ready at the first poll");
            permit.unwrap().success();
        }
    });
    assert_eq!(acquired.count_total, 0, "{acquired:?}");

    let named = allocation_counter::measure(|| {
        for _ in 0..1000 {
            let permit = client.try_acquire_named("payment_api").now_or_never();
            permit.expect("ready at the first poll").unwrap().success();
        }
    });
    assert_eq!(named.count_total, 0, "{named:?}");

    let mode = CircuitMode::ForcedClosed;
    circuit.set_mode(mode, None, None).await.unwrap();
    let forced = allocation_counter::measure(|| {
        for _ in 0..1000 {
            match circuit.decide() {
                Decision::Pass(permit) => permit.success(),
                other => panic!("{other:?}"),
            }
        }
    });
    assert_eq!(forced.count_total, 0, "{forced:?}");

    client.flush().await.unwrap();
    assert_eq!(circuit.status().await.unwrap().totals.successes, 4001);
    cluster.stop().await;
}
