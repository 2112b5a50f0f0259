//! The long random run: clients and subscribers work while faults happen. Then all faults end, and
//! the results are checked.

mod availability;
mod coverage;
mod deciders;
mod idle_check;
mod node_writer;
mod options;
mod resources;
mod view_watcher;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::check::{self, Evidence, figures};
use crate::circuits::Circuits;
use crate::cluster::{Cluster, ClusterOptions, Setting};
use crate::conditions::{self, Compared};
use crate::controls::Selection;
use crate::filtered::{self, Filter, FilteredSubscriber};
use crate::findings::{Findings, Verdict};
use crate::history::History;
use crate::ledger::{Ledger, Progress};
use crate::monitor::Monitor;
use crate::nemesis::{Nemesis, NemesisOptions};
use crate::new_clients::{self, NewClients};
use crate::progress::{self, RunProgress};
use crate::recorded;
use crate::report::{self, FaultBar, Keeps, Report};
use crate::speed::{SLOWDOWN, Speed as _, distribution};
use crate::subscriber::{Subscriber, reread};
use crate::time::{Clock, Micros};
use crate::tokens::TokenWorkload;
use crate::toolkit::wait;
use crate::workload::{Client, Mix, Protocol};
use coverage::ChosenFaults;
use idle_check::IdleCheck;
use node_writer::NodeWriter;
use resources::RunResources;

pub use availability::{Second, timeline};
pub use options::RunOptions;

/// Circuits with the options of the first release.
const CIRCUITS: usize = 20;
/// Circuits with rules that need feature level 3: see `circuits::ruled`.
const RULED_CIRCUITS: usize = 8;
/// Circuits that inherit the length of their openings.
const INHERITING_CIRCUITS: usize = 4;
/// How long a run has no faults at its beginning and at its end. Timers must be on time then.
const CALM: Duration = Duration::from_secs(4);
/// How long the cluster may take after the last fault until all nodes and subscribers are in the
/// same state.
const HEAL: Duration = Duration::from_secs(30 * SLOWDOWN);

/// Runs the cluster with faults and returns the findings.
///
/// # Errors
/// If the run could not be carried out as planned, so that it proves nothing.
pub async fn run(options: RunOptions) -> anyhow::Result<Findings> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    let circuits = Circuits::random(CIRCUITS, &mut rng)
        .with_rules(RULED_CIRCUITS, &mut rng)
        .with_inherited(INHERITING_CIRCUITS, &mut rng);
    let circuits = Arc::new(circuits);
    let keep = options.keep;
    let resources = RunResources::make(&options)?;
    let cluster = Cluster::start(ClusterOptions {
        settings: settings(options.small_log),
        secure: options.secure,
        ..resources.cluster(&options)
    })
    .await?;
    let mut run = Run {
        options,
        began: report::began(),
        resources,
        clock: Clock::start(),
        cluster: Arc::new(cluster),
        circuits,
    };
    let outcome = run.play().await;
    let holds = outcome
        .as_ref()
        .is_ok_and(|(findings, ..)| findings.verdict() == Verdict::Holds);
    let keeps = keep || !holds;
    if let (Some(folder), Ok((findings, evidence, last_arrivals))) = (&run.options.report, &outcome) {
        let keeps = if keeps { Keeps::Everything } else { Keeps::ThePage };
        let report = Report {
            title: "Fault run".into(),
            began: run.began.clone(),
            seed: run.options.seed,
            command: run.options.command(),
            options: run.options.shown(),
            evidence,
            last_arrivals: last_arrivals.clone(),
            faults: evidence.faults.iter().map(FaultBar::from).collect(),
            findings,
            drawings: findings.drawings().to_vec(),
            files: folder.take(run.cluster.folder(), keeps)?,
        };
        report::write(folder.page(), &report)?;
        println!("  report: {}", folder.page().display());
    }
    let outcome = outcome.map(|(findings, ..)| findings);
    let folder = run.cluster.folder().to_owned();
    if let Some(cluster) = Arc::get_mut(&mut run.cluster)
        && keeps
    {
        cluster.keep_folder();
        println!("  history, events and logs: {}", folder.display());
    }
    outcome
}

fn settings(small_log: bool) -> Vec<Setting> {
    // All nodes must reach the same state. Frequent comparisons make a node with another state
    // exit, which is noticed.
    let often = ("raft", "compare_interval", "1s".into());
    if small_log {
        vec![
            often,
            ("raft", "snapshot_every", 150.into()),
            ("raft", "keep_entries", 20.into()),
            ("limits", "max_events", 250.into()),
        ]
    } else {
        // No event is compacted, so subscribers must not miss any.
        vec![
            often,
            ("limits", "max_events", 5_000_000.into()),
            ("limits", "max_event_bytes", 2_000_000_000.into()),
        ]
    }
}

/// The findings, their evidence, and when the last subscriber received each event.
type RunOutput = (Findings, Evidence, BTreeMap<u64, Micros>);

struct Run {
    options: RunOptions,
    began: String,
    clock: Clock,
    cluster: Arc<Cluster>,
    circuits: Arc<Circuits>,
    /// Removed after the cluster.
    resources: RunResources,
}

impl Run {
    async fn play(&self) -> anyhow::Result<RunOutput> {
        let Self { options, clock, .. } = self;
        let history = Arc::new(History::new(*clock));
        let ledger = Arc::new(Ledger::new(*clock));
        let monitor = Arc::new(Monitor::default());
        let watching = CancellationToken::new();
        let working = CancellationToken::new();
        let breaking = CancellationToken::new();
        // If the run fails, dropping the sets ends their tasks.
        let mut watchers = JoinSet::new();
        let mut clients = JoinSet::new();

        // Only the clients of `new_clients` start after the first fault.
        watchers.spawn(
            monitor
                .clone()
                .run(self.cluster.clone(), self.cluster.connect()?, watching.clone()),
        );
        for id in 1..=self.cluster.nodes().len() {
            let subscriber = self.subscriber(id, &ledger)?;
            watchers.spawn(subscriber.run(watching.clone()));
        }
        if options.small_log {
            let lazy = self.subscriber(self.cluster.nodes().len() + 1, &ledger)?;
            watchers.spawn(lazy.lazy().run(watching.clone()));
        }
        let mut records = Vec::new();
        // With a short log they may fall behind, and then it is unknown which events they should
        // have received.
        if !options.small_log {
            for (seed, filter) in (options.seed..).zip(Filter::all(&self.circuits)) {
                let subscriber = FilteredSubscriber::new(filter, self.cluster.connect()?, seed);
                records.push(subscriber.record());
                watchers.spawn(subscriber.run(watching.clone()));
            }
        }
        let mut views = JoinSet::new();
        for node in self.cluster.connect()?.channels() {
            let circuits = self.circuits.clone();
            views.spawn(view_watcher::watch(node.clone(), circuits, working.clone()));
        }
        let mut copies = JoinSet::new();
        for node in 0..self.cluster.nodes().len() {
            copies.spawn(conditions::keep(self.cluster.connect()?, node, working.clone()));
        }
        let mut starting = JoinSet::new();
        starting.spawn(
            NewClients::prepare(&self.cluster, *clock)
                .await?
                .run(working.clone()),
        );
        let mut claimed = JoinSet::new();
        claimed.spawn(crate::claims::record(
            self.cluster.connect()?,
            *clock,
            working.clone(),
        ));
        let mut first = self.client(0, &history)?;
        first
            .set_global_expiry()
            .await
            .context("cannot configure the cluster")?;
        first
            .register_all()
            .await
            .context("cannot register the circuits")?;
        for id in 1..=options.clients {
            let protocol = [Protocol::Fleet, Protocol::Circuits][id as usize % 2];
            let client = self.client(id, &history)?.with_protocol(protocol);
            clients.spawn(client.run(working.clone()));
        }
        for node in 0..self.cluster.nodes().len() {
            clients.spawn(self.node_writer(node, &history)?.run(working.clone()));
        }
        let mut deciding = JoinSet::new();
        deciding.spawn(deciders::run(
            self.cluster.connect()?,
            options.seed,
            working.clone(),
        ));
        let tokens = Arc::new(TokenWorkload::new(self.cluster.connect()?, *clock));
        if options.secure {
            let (tokens, working) = (tokens.clone(), working.clone());
            clients.spawn(async move { tokens.run(&working).await });
        }
        tokio::time::sleep(CALM).await;

        // Faults begin and end.
        let nemesis_options = NemesisOptions {
            families: self.resources.families.clone(),
            clocks: self.resources.clocks.clone(),
            run: Duration::from_secs(options.seconds),
        };
        let nemesis = Nemesis::new(self.cluster.clone(), nemesis_options, *clock, options.seed)?;
        let faults = nemesis.log();
        let following = {
            let (history, ledger, monitor, faults) =
                (history.clone(), ledger.clone(), monitor.clone(), faults.clone());
            progress::follow(Duration::from_secs(options.seconds), move || RunProgress {
                operations: history.acknowledged(),
                active: faults.active().iter().map(|fault| format!("{fault:?}")).collect(),
                faults: faults.count(),
                findings: ledger.problems() + monitor.problems(),
            })
        };
        let mut breaks = JoinSet::new();
        breaks.spawn(nemesis.run(breaking.clone()));
        let chosen = ChosenFaults {
            families: &self.resources.families,
            nodes: self.cluster.nodes().len(),
            run: Duration::from_secs(options.seconds),
        };
        let is_over = async {
            tokio::time::sleep(chosen.run).await;
            // A slow machine needs longer. If faults are still missing then, `coverage` says so.
            let deadline = Instant::now() + chosen.max_extension();
            while !chosen.are_covered_by(&faults.records()) && Instant::now() < deadline {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = is_over => {}
            // The nemesis only ends early if it failed.
            Some(broke) = breaks.join_next() => broke?.context("the nemesis failed")?,
        }
        breaking.cancel();
        while let Some(broke) = breaks.join_next().await {
            broke?.context("the nemesis failed")?;
        }

        drop(following);

        // The cluster recovers while clients continue. Then it must reach a common state.
        progress::step("all faults have ended; waiting until the cluster is idle");
        let mut findings = Findings::default();
        if let Err(error) = self.cluster.wait_until_ready(HEAL).await {
            findings.broken(
                "G12",
                format!("the cluster is not ready after the last fault: {error:#}"),
            );
        }
        tokio::time::sleep(CALM).await;
        if options.secure {
            // The check of the tokens reports it if this never happens.
            let _ = wait("a revoked token is used", async || {
                tokens.history().has_both_kinds()
            })
            .await;
        }
        let spans = faults.spans();
        working.cancel();
        while let Some(client) = clients.join_next().await {
            client?;
        }
        let mut reported = deciding.join_all().await;
        let reported = reported.remove(0).context("the deciding clients failed")?;
        let first_calls = starting
            .join_all()
            .await
            .remove(0)
            .context("the new clients failed")?;
        findings.merge(Compared::judge(
            copies.join_all().await,
            options.mix == Mix::Everything,
        ));
        let mut last = self.client(u32::MAX, &history)?;
        // Leaves out the circuits of the deciding clients.
        let checked = Selection {
            identifier: Some("upstream-*".into()),
            ..Selection::default()
        };
        last.end_modes(checked).await.context("cannot end the modes")?;
        if self.options.mix.unregisters() {
            last.register_all()
                .await
                .context("cannot register the circuits again")?;
        }
        last.end_half_open_limits()
            .await
            .context("cannot configure the circuits")?;
        self.wait_until_idle(&ledger, &mut findings).await?;
        last.look_at_all().await.context("cannot read the circuits")?;
        findings.merge(deciders::check_totals(&self.cluster.connect()?, reported).await?);
        watching.cancel();
        while let Some(watcher) = watchers.join_next().await {
            watcher?;
        }

        if !options.small_log {
            let nodes = self.cluster.connect()?;
            findings.merge(reread(&nodes, 0..nodes.len(), &ledger, u64::MAX).await);
            findings.checked("G8", "every received event is still on every node, unchanged");
        }

        progress::step("checking the results");
        let (events, delivered) = ledger.take();
        findings.merge(filtered::check(&records, &events));
        findings.merge(deciders::check_coverage(&events));
        if options.secure {
            findings.merge(tokens.history().check(events.values().map(|seen| &*seen.event)));
        }
        let observed = monitor.observed();
        let evidence = Evidence {
            circuits: self.circuits.clone(),
            ops: history.ops().into(),
            events,
            faults: faults.records(),
            spans,
            kinds: options.mix.actions(),
        };
        self.write(&evidence)?;
        findings.merge(figures::figures(&evidence));
        findings.merge(self.resources.judge());
        findings.merge(coverage::check(&evidence, &chosen));
        findings.merge(availability::judge(&evidence));
        findings.figure(
            "time from a start to the first answer",
            distribution(&mut faults.starts()),
        );
        findings.figure("terms with a leader", observed.leaders.to_string());
        findings.figure(
            "log",
            format!(
                "snapshot at {}, purged up to {}",
                observed.snapshot, observed.purged
            ),
        );
        self.judge_subscribers(&ledger, &mut findings);
        findings.checked(
            "G1",
            format!("equal states at {} log positions", observed.compared),
        );
        if observed.compared == 0 {
            findings.inconclusive("no two nodes ever reported the same log position");
        }
        if observed.leaders < 2 {
            findings.missed("the leader never changed");
        }
        if options.small_log && (observed.snapshot == 0 || observed.purged == 0) {
            findings.missed("the log was never compacted");
        }
        findings.merge(delivered);
        findings.merge(observed.findings);
        findings.merge(check::all(&evidence));
        let claims = claimed.join_all().await.concat();
        let max_age = check::freshness::max_age();
        findings.merge(check::freshness::check(&evidence.events, &claims, max_age));
        // With a short log, events can be missing. The line above reports that.
        if evidence.events.keys().next_back() == Some(&(evidence.events.len() as u64)) {
            findings.merge(check::views::check(&evidence, &views.join_all().await.concat()));
            findings.merge(check::first_calls::check(&evidence.events, &first_calls, max_age));
        }
        Ok((findings, evidence, ledger.last_arrivals()))
    }

    fn subscriber(&self, id: usize, ledger: &Arc<Ledger>) -> anyhow::Result<Subscriber> {
        let home = (id - 1) % self.cluster.nodes().len();
        let nodes = self.cluster.connect()?;
        Ok(Subscriber::new(
            u32::try_from(id)?,
            home,
            nodes,
            ledger.clone(),
            self.options.seed,
        ))
    }

    fn client(&self, id: u32, history: &Arc<History>) -> anyhow::Result<Client> {
        let nodes = self.cluster.connect()?;
        Ok(Client::new(
            id,
            nodes,
            self.circuits.clone(),
            history.clone(),
            self.options.mix,
            self.options.seed,
        ))
    }

    fn node_writer(&self, node: usize, history: &Arc<History>) -> anyhow::Result<NodeWriter> {
        Ok(NodeWriter {
            nodes: self.cluster.connect()?,
            node,
            circuits: self.circuits.clone(),
            history: history.clone(),
            seed: self.options.seed,
        })
    }

    /// Waits until all openings have ended, all nodes have the same state, and all subscribers have
    /// received all events.
    async fn wait_until_idle(&self, ledger: &Ledger, findings: &mut Findings) -> anyhow::Result<()> {
        let nodes = self.cluster.connect()?;
        let deadline = Instant::now() + HEAL;
        loop {
            let circuits = self.circuits.len() + deciders::CIRCUITS.len() + new_clients::CIRCUITS.len();
            let idle_check = IdleCheck::look(&self.cluster, &nodes, ledger, circuits).await;
            if idle_check.problems.is_empty() {
                findings.figure("final state", idle_check.summary);
                return Ok(());
            }
            if Instant::now() > deadline {
                for (guarantee, problem) in idle_check.problems {
                    findings.broken(guarantee, format!("{problem}, {HEAL:?} after the last fault"));
                }
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn judge_subscribers(&self, ledger: &Ledger, findings: &mut Findings) {
        let all = ledger.subscribers();
        let sum = |of: fn(&Progress) -> u64| all.values().map(of).sum::<u64>();
        let (reconnects, compactions) = (sum(|p| p.reconnects), sum(|p| p.compactions));
        findings.figure(
            "subscribers",
            format!(
                "{}, connected again {reconnects} times, fell behind {compactions} times",
                all.len()
            ),
        );
        findings.checked(
            "G7",
            format!(
                "{} deliveries in order, without gap or duplicate",
                sum(|p| p.events)
            ),
        );
        if reconnects == 0 {
            findings.missed("no subscriber ever reconnected");
        }
        if self.options.small_log {
            if compactions == 0 {
                findings.missed("no subscriber ever fell behind the oldest event");
            }
        } else {
            findings.require(compactions == 0, "G7", || {
                "events were compacted although the log has room for all of them".into()
            });
        }
    }

    fn write(&self, evidence: &Evidence) -> anyhow::Result<()> {
        let folder = self.cluster.folder();
        recorded::write(folder, evidence)?;
        recorded::write_lines(&folder.join("timeline.jsonl"), timeline(&evidence.ops))
    }
}
