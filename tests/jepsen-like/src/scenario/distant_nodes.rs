//! Tests G12 on slow links: the nodes have the default timing of Raft, and a long round trip from
//! their first start. The cluster becomes ready and takes writes. Its leader stays, and its clients
//! stay online. When the leader is killed, the others elect a new one.

use std::sync::Arc;

use brama_client::Mode;

use crate::hosts::Hosts;
use crate::links::{Links, Shape};
use crate::toolkit::*;

/// On slow links, two nodes often stand for election at once, and must then try again.
const SLOW_FAILOVER: Micros = 10_000_000;

/// Start a cluster whose nodes are far from each other, and kill its leader (needs root)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Time for which the leader must stay
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Round trip between any two nodes
    #[arg(long, default_value_t = 200)]
    round_trip_ms: u64,
}

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let round_trip = Duration::from_millis(arguments.round_trip_ms);
    let hosts = Arc::new(Hosts::make(ALL.len() as u64)?);
    let mut setup = Setup::default().closed_circuits(1).without_monitor();
    (setup.nodes.hosts, setup.nodes.proxies) = (Some(hosts.clone()), true);
    (setup.nodes.link_shape, setup.nodes.default_timing) = (Shape::round_trip(round_trip), true);
    let cluster = match setup.writer_every(Duration::from_millis(200)).start().await {
        Ok(cluster) => cluster,
        Err(error) => {
            let cause = error.root_cause();
            findings.broken("G12", format!("with a round trip of {round_trip:?}: {cause}"));
            return Ok(findings);
        }
    };
    let host = ClientHost::new(&hosts)?;
    let service = Service::start(&cluster, host.handle.clone(), ALL.len()).await?;
    service.make_traffic().await?;

    let term = async || anyhow::Ok(cluster.status(cluster.leader().await?).await?.term);
    let (first_term, began, from) = (term().await?, Instant::now(), cluster.clock.now());
    sleep(Duration::from_secs(arguments.seconds)).await;
    findings.limit("G12", "no write for", cluster.write_gap(from).await?, FAILOVER);
    let (elections, offline) = (
        term().await?.saturating_sub(first_term),
        service.offline_since(began),
    );
    findings.require_speed(elections == 0, "G12", || {
        format!("{elections} elections without a fault")
    });
    findings.require_speed(offline == 0, "G12", || format!("{offline} clients went offline"));

    cluster.kill(&[cluster.leader().await?]).await?;
    let (killed, gap) = (Instant::now(), cluster.write_gap(cluster.clock.now()).await?);
    findings.limit("G12", "the leader is killed: no write for", gap, SLOW_FAILOVER);
    service.wait_until(Mode::Connected).await?;
    let offline = service.offline_since(killed);
    findings.figure(
        "clients that were offline during the election",
        offline.to_string(),
    );
    if cluster.processes.links().map_or(0, Links::held_back) == 0 {
        findings.inconclusive("the links have delayed nothing");
    }
    let writes = cluster.writer.count_since(from);
    findings.checked(
        "G12",
        format!("{writes} writes with a round trip of {round_trip:?}"),
    );
    cluster.load.stop().await;
    cluster.close(findings)
}
