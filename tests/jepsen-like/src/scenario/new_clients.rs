//! Tests G13 for clients that start during a fault: their first node is silent, or only one node is
//! left. The first call is rejected if the circuit is forced open, and passes if that mode was
//! lifted.

use futures::future::try_join_all;

use crate::check::{first_calls, freshness};
use crate::circuits::DECIDED_SCOPE;
use crate::new_clients::{CHANGES, NewClients, STAYS};
use crate::toolkit::*;

/// On a busy machine, the wait of a client can run out. One of this many must still obey the mode.
const MOST_CLIENTS: usize = 150;

/// Start clients while a node is silent, and without a quorum: they obey a mode
#[derive(Args, Debug)]
pub struct Arguments {
    /// The number of clients with the default wait, in each fault
    #[arg(long, default_value_t = 36)]
    clients: usize,
}

pub(super) async fn run(Arguments { clients: count }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(1).stable_leader().start().await?;
    let clients = NewClients::prepare(&cluster.processes, cluster.clock).await?;
    let leader = cluster.leader().await?;
    let [silent, last] = others(leader);
    clients.end_mode(leader, CHANGES).await?;
    cluster.wait_for_delivery().await?;
    let mut calls = clients.start(&ALL).await?;

    cluster.pause(silent).await?;
    let order = [silent, last, leader];
    calls.extend(clients.start(&order).await?);
    call_with_defaults(&clients, &order, count, "a silent node", &mut findings).await?;

    cluster.kill(&[silent, leader]).await?;
    let has_none = async || clients.ask(last).await.is_some_and(|answer| !answer.has_quorum);
    wait("the last node has no quorum", has_none).await?;
    let orders = [[last, leader, silent], [leader, silent, last]];
    calls.extend(
        try_join_all(orders.iter().map(|order| clients.start(order)))
            .await?
            .concat(),
    );
    call_with_defaults(&clients, &orders[1], count, "one node left", &mut findings).await?;

    findings.merge(first_calls::check(
        &cluster.ledger.events(),
        &calls,
        freshness::max_age(),
    ));
    cluster.close(findings)
}

/// Starts clients whose first call has a time limit of 2 s, and so waits for 200 ms.
async fn call_with_defaults(
    clients: &NewClients,
    order: &[usize],
    count: usize,
    fault: &str,
    findings: &mut Findings,
) -> Result<()> {
    let (mut passed, mut waits) = (0, Vec::new());
    while waits.len() < count || (passed == waits.len() && passed < MOST_CLIENTS) {
        let circuit = clients
            .settings(order)
            .connect_lazy()?
            .scoped(DECIDED_SCOPE, STAYS);
        let (began, call) = (Instant::now(), std::future::ready(Ok::<_, std::io::Error>(())));
        passed += usize::from(circuit.call_within(Duration::from_secs(2), call).await.is_ok());
        waits.push(micros(began.elapsed()));
    }
    let count = waits.len();
    let result = format!("{passed} of {count} new clients called a dependency that is forced open");
    findings.figure(fault, format!("{result}; waits: {}", distribution(&mut waits)));
    findings.require(passed < count, "G13", || format!("{fault}: {result}"));
    findings.require_speed(passed == 0, "G13", || format!("{fault}: {result}"));
    Ok(())
}
