//! Tests G17: dependencies fail, then the cluster gets a fault, and the dependencies recover while
//! that fault lasts. Clients call them again in time. A circuit that is forced open keeps rejecting
//! (G13). Nodes that commit nothing say so, and stay alive. After the fault, clients are online.

mod fault;
mod stalled;
mod traffic;

use std::sync::Arc;

use brama_client::Mode;
use clap::ValueEnum;

use self::fault::{Case, Injected};
use self::traffic::Traffic;
use crate::check::resumption::Callers;
use crate::hosts::Hosts;
use crate::speed::patience;
use crate::toolkit::*;

/// The fault outlasts the lease of an adaptive limit by some seconds.
const MIN_TIME: Duration = Duration::from_secs(25);
/// The built-in expiry and the limit of G17 fit into this time, also on a busy machine.
const MAX_TIME: Duration = Duration::from_secs(120);
/// From a fault that stops all commits until the clients are offline.
const MAX_OFFLINE_DELAY: Duration = Duration::from_secs(10);
/// An entry that was on its way when such a fault began is committed within this time, or never.
const LAST_COMMIT: Duration = Duration::from_secs(3);

/// Let dependencies recover while the cluster has a fault: clients call them again (needs root and
/// /dev/fuse)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Only this fault [default: each one, on a new cluster]
    #[arg(long)]
    case: Option<Case>,
    /// End a fault as soon as clients call again, except those whose own breaker waits a minute
    #[arg(long)]
    short: bool,
    /// Another time for a sync of a slow disk, or for a round trip of a slow link
    #[arg(long)]
    delay_ms: Option<u64>,
}

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    for case in Case::value_variants() {
        if arguments.case.is_none_or(|only| only == *case) {
            let played = play(*case, &arguments).await;
            findings.merge(played.with_context(|| case.to_string())?);
        }
    }
    Ok(findings)
}

async fn play(case: Case, arguments: &Arguments) -> Result<Findings> {
    progress::step(format!("{case}: the dependencies fail"));
    let mut findings = Findings::default();
    let hosts = Arc::new(Hosts::make(ALL.len() as u64)?);
    let mut setup = case.prepare(Setup::default().closed_circuits(1).without_monitor());
    setup.nodes.hosts = Some(hosts.clone());
    let cluster = setup.start().await?;
    let host = ClientHost::new(&hosts)?;
    let service = Service::start(&cluster, host.handle.clone(), traffic::REPLICAS).await?;
    let traffic = Traffic::start(&service).await?;
    traffic.begin_outages().await?;

    progress::step(format!("{case}: the dependencies recover during the fault"));
    let delay = arguments.delay_ms.map(Duration::from_millis);
    let fault = Injected::begin(case, &cluster, delay).await?;
    let began = Instant::now();
    traffic.recover_after_rejections(cluster.clock.now()).await?;
    let mut committed = None;
    if case.stops_commits() {
        let offline = service.wait_until(Mode::Degraded);
        let offline = tokio::time::timeout_at(began + patience(MAX_OFFLINE_DELAY), offline).await;
        findings.require(matches!(offline, Ok(Ok(()))), "G17", || {
            format!("{case}: nothing commits, but clients are not offline")
        });
        let what = format!("{case}: waited for offline clients");
        findings.figure(what, show_ms(micros(began.elapsed())));
        tokio::time::sleep_until(began + LAST_COMMIT).await;
        committed = Some(stalled::committed(&cluster).await?);
    }
    let have_probed = traffic.recover_after_probes().await?;
    if case.stops_commits() && !have_probed {
        findings.inconclusive(format!("{case}: a rare caller has made no offline probe"));
    }
    for callers in observe(&traffic, case, arguments.short).await? {
        findings.merge(callers.check());
    }
    if let Some(committed) = committed {
        findings.merge(stalled::check(&cluster, &host, case, committed).await?);
    }

    progress::step(format!("{case}: the fault ends"));
    match fault.end(&cluster).await? {
        Some(proof) => findings.checked("G17", format!("{case}: clients call again ({proof})")),
        None => findings.inconclusive(format!("{case}: the fault had no effect")),
    }
    if let Err(error) = service.wait_until(Mode::Connected).await {
        findings.broken("G11", format!("{case}: after the fault, {error}"));
    }
    findings.merge(traffic.check_forced(case));
    cluster.close(findings)
}

/// Returns the record as soon as it decides about all callers.
async fn observe(traffic: &Traffic<'_>, case: Case, is_short: bool) -> Result<Vec<Callers>> {
    let began = Instant::now();
    loop {
        sleep(Duration::from_millis(250)).await;
        let (record, time) = (traffic.record(case, is_short)?, began.elapsed());
        let may_end = is_short || time > MIN_TIME;
        if time > MAX_TIME || (may_end && record.iter().all(Callers::is_decided)) {
            return Ok(record);
        }
    }
}
