//! Tests G13 and G14 with many circuits. One bulk command forces them open for some seconds.
//! Clients on all nodes must obey within [`Bounds`], reports beside the command must not slow down
//! much, and the mode must end on time, also if the leader dies while the command is in progress.
//!
//! Then the profile of all circuits changes. That must cost one small log entry, and the status of
//! each circuit must show the new value, and where it comes from.

use std::collections::BTreeSet;
use std::ops::Range;

use brama_client::{Circuit, Client, StateName};
use futures::future::{join_all, try_join_all};

use crate::circuits::{Opening, Spec};
use crate::controls::{BulkChange, Mode, Profile, Selection};
use crate::history::{Action, Answer, Op, OpResult};
use crate::rules::{Lasts, Options};
use crate::time::Clock;
use crate::toolkit::*;

/// How often clients are asked for their states.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long the mode lasts. Longer than the change of a leader.
const DURATION: Duration = Duration::from_secs(5 + 3 * SLOWDOWN);
/// A client's default in a release. It also limits the time to open a stream, which a busy debug
/// build can exceed with this many circuits.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3 * SLOWDOWN);
/// The circuits of the clients that report beside the command.
const BUSY_CIRCUITS: usize = 20;
const REPORTERS: Range<u32> = 1..9;
const OPERATOR: u32 = 3000;
/// By this factor, the p99 of reports varies on a quiet machine.
const MAX_NOISE: u64 = 2;
/// With fewer reports, their p99 says nothing.
const MIN_REPORTS: usize = 500;
const PROFILE: &str = "many";
/// The change of a profile, with the entries that an idle leader writes meanwhile.
const MAX_ENTRIES: u64 = 10;
const MAX_BYTES: u64 = 4096;
const PAGE: u32 = 1000;

/// Force thousands of circuits open with one command, and change their profile
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(10..=10_000))]
    circuits: u16,
    /// Commands before the one during which the leader dies
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    times: u8,
}

#[derive(Clone, Copy)]
struct Bounds {
    /// All clients obey within this time.
    delay: Micros,
    /// By this factor, reports can be slower beside a command (p99).
    factor: u64,
}

impl Bounds {
    /// The leader paces a command for nodes with a processor each. If the three nodes and the
    /// harness share fewer, the command can fill them all. On 2 cores (Xeon, 2.0 GHz), clients
    /// obey after 1.0 to 1.3 s, and the p99 is 5 to 8 times as long.
    fn with_processors(processors: usize) -> Self {
        let (delay, factor) = if processors >= 4 {
            (1_000_000, 2)
        } else {
            (1_500_000, 10)
        };
        Self { delay, factor }
    }
}

/// When clients obeyed a command, and the end of its mode.
struct Obeyed {
    /// Before the command was sent.
    sent: Micros,
    /// When the last client knew all circuits as open.
    open: Micros,
    /// When the last client knew all circuits as closed again.
    closed: Micros,
}

pub(super) async fn run(Arguments { circuits, times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let bounds = Bounds::with_processors(std::thread::available_parallelism()?.get());
    let cluster = setup(circuits.into()).start().await?;
    let operator = Operator { cluster: &cluster };
    progress::step("clients on each node learn the circuits");
    let clients = clients(&cluster).await?;

    let listed = operator.preview().await?;
    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    let mut rounds = Vec::new();
    for _ in 0..times {
        let from = cluster.clock.now();
        sleep(Duration::from_secs(1)).await;
        alone.push(from..cluster.clock.now());
        progress::step("all circuits are forced open");
        let obeyed = force_open(&operator, &clients, None).await?;
        beside.push(obeyed.sent..obeyed.open);
        beside.push(obeyed.sent + micros(DURATION)..obeyed.closed);
        rounds.push(obeyed);
    }
    check_times("calm", &rounds, bounds, 0, &mut findings);
    cluster.load.stop().await;
    check_reports(&cluster.history.ops(), &alone, &beside, bounds, &mut findings);
    check_preview(&cluster, &listed, &mut findings);

    progress::step("the leader dies while the command is in progress");
    let leader = cluster.leader().await?;
    let disturbed = force_open(&operator, &clients, Some(leader)).await?;
    check_times("the leader dies", &[disturbed], bounds, FAILOVER, &mut findings);
    cluster.node(leader).start()?;
    cluster.wait_until_ready().await?;

    progress::step("the profile of all circuits changes");
    check_profile(&operator, &mut findings).await?;
    join_all(clients.into_iter().map(|(client, _)| client.close())).await;
    cluster.finish(findings).await
}

/// Circuits for reports, followed by those for the command. They inherit their whole policy.
fn setup(many: usize) -> Setup {
    let opening = Opening::Fixed(60_000);
    let mut setup = Setup::random(0, 17)
        .closed_circuits(BUSY_CIRCUITS)
        .clients(REPORTERS.end - 1, Mix::Reports);
    let many = (0..many).map(|number| Spec {
        name: v1::CircuitName {
            scope: None,
            identifier: format!("many-{number}"),
        },
        policy: v1::Policy::default(),
        opening,
        max_probes: 1,
    });
    setup.circuits.extend(many);
    setup
}

fn many() -> Selection {
    Selection {
        identifier: Some("many-*".into()),
        ..Selection::default()
    }
}

/// A client for each node, with the circuits for the command.
async fn clients(cluster: &TestCluster) -> Result<Vec<(Client, Vec<Circuit>)>> {
    let mut endpoints = cluster.processes.endpoints();
    let mut clients = Vec::new();
    for _ in 0..endpoints.len() {
        let client = Client::builder()
            .endpoints(endpoints.clone())
            .begin_with_first()
            .unreachable_after(UNREACHABLE_AFTER)
            .connect_lazy()?;
        let names = cluster.circuits.iter().skip(BUSY_CIRCUITS);
        let circuits = names.map(|(_, spec)| client.circuit(spec.name.identifier.as_str()));
        let circuits: Vec<_> = circuits.collect();
        for circuit in &circuits {
            // A client watches a circuit from its first use on.
            let _ = circuit.known_state();
        }
        clients.push((client, circuits));
        endpoints.rotate_left(1);
    }
    all_know(&clients, StateName::Closed, cluster.clock).await?;
    Ok(clients)
}

/// Waits until all clients know all circuits in this state. Returns when.
async fn all_know(clients: &[(Client, Vec<Circuit>)], state: StateName, clock: Clock) -> Result<Micros> {
    let deadline = Instant::now() + TIMEOUT;
    let know = clients.iter().map(|(_, circuits)| async move {
        // No circuit changes its state again before all have it.
        for circuit in circuits {
            while circuit.known_state() != Some(state) {
                if Instant::now() > deadline {
                    bail!(
                        "a client does not know that {} is {}",
                        circuit.name(),
                        state.name()
                    );
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(clock.now())
    });
    let all = try_join_all(know).await?;
    Ok(all.into_iter().max().unwrap_or(0))
}

/// Forces the circuits open, and waits until the mode has ended. Kills the node at position `dies`
/// when the first circuits have changed.
async fn force_open(
    operator: &Operator<'_>,
    clients: &[(Client, Vec<Circuit>)],
    dies: Option<usize>,
) -> Result<Obeyed> {
    let cluster = operator.cluster;
    let before = cluster.ledger.count(v1::EventType::ModeChanged);
    let kill = async {
        let Some(leader) = dies else { return anyhow::Ok(()) };
        let have_changed = async || cluster.ledger.count(v1::EventType::ModeChanged) > before;
        wait("the first circuits change", have_changed).await?;
        cluster.node(leader).kill().await
    };
    let sent = cluster.clock.now();
    let (_, (), open) = tokio::try_join!(
        operator.force_open(),
        kill,
        all_know(clients, StateName::Open, cluster.clock)
    )?;
    let closed = all_know(clients, StateName::Closed, cluster.clock).await?;
    Ok(Obeyed { sent, open, closed })
}

/// Checks when clients obeyed. `failover`: how much longer the command may take.
fn check_times(what: &str, rounds: &[Obeyed], bounds: Bounds, failover: Micros, findings: &mut Findings) {
    let worst = |delay: fn(&Obeyed) -> Micros| rounds.iter().map(delay).max().unwrap_or(0);
    let open = worst(|obeyed| obeyed.open - obeyed.sent);
    // The time of the mode begins after the command was sent, so this includes the request.
    let closed = worst(|obeyed| obeyed.closed.saturating_sub(obeyed.sent + micros(DURATION)));
    findings.limit(
        "G13",
        &format!("{what}: all obey after"),
        open,
        bounds.delay + failover,
    );
    findings.limit(
        "G5",
        &format!("{what}: all obey its end after"),
        closed,
        bounds.delay,
    );
    findings.checked("G13", format!("{what}: all clients obey the mode and its end"));
}

/// Checks that reports are not much slower while clients learn of a command, or of the end of its
/// mode.
fn check_reports(
    ops: &[Op],
    alone: &[Range<Micros>],
    beside: &[Range<Micros>],
    Bounds { factor, .. }: Bounds,
    findings: &mut Findings,
) {
    let p99 = |times: &[Range<Micros>]| {
        let reports = ops
            .iter()
            .filter(|op| REPORTERS.contains(&op.client) && op.is_ok());
        let within = reports.filter(|op| times.iter().any(|time| time.contains(&op.started)));
        let mut took: Vec<Micros> = within.map(|op| op.ended - op.started).collect();
        took.sort_unstable();
        (percentile(&took, 99), took.len())
    };
    let (usual, usual_count) = p99(alone);
    let (slower, count) = p99(beside);
    findings.figure(
        "p99 of reports",
        format!(
            "{} alone ({usual_count} reports), {} beside the commands ({count})",
            show_ms(usual),
            show_ms(slower)
        ),
    );
    // On a quiet machine, all intervals are alike.
    let each: Vec<Micros> = alone
        .iter()
        .map(|time| p99(std::slice::from_ref(time)).0)
        .collect();
    let (least, most) = (each.iter().min(), each.iter().max());
    let is_quiet = least
        .zip(most)
        .is_some_and(|(least, most)| *most <= MAX_NOISE * least);
    if usual_count.min(count) < MIN_REPORTS || (!is_quiet && slower > factor * usual) {
        findings.missed("the machine was too busy to compare the times of reports");
        return;
    }
    findings.require_speed(slower <= factor * usual, "bound", || {
        format!("the p99 of reports is more than {factor} times as long beside a command")
    });
}

/// Checks that the circuits that a preview listed are those that changed.
fn check_preview(cluster: &TestCluster, listed: &BTreeSet<String>, findings: &mut Findings) {
    let events = cluster.ledger.events();
    let changed: BTreeSet<String> = events
        .values()
        .filter(|seen| seen.event.r#type() == v1::EventType::ModeChanged)
        .filter_map(|seen| Some(seen.event.name.as_ref()?.identifier.clone()))
        .collect();
    findings.require(*listed == changed, "G14", || {
        format!(
            "the preview listed {} circuits, but {} changed",
            listed.len(),
            changed.len()
        )
    });
    findings.checked(
        "G14",
        format!("the preview listed the {} circuits that changed", changed.len()),
    );
}

/// Changes the profile of all circuits.
async fn check_profile(operator: &Operator<'_>, findings: &mut Findings) -> Result<()> {
    let cluster = operator.cluster;
    operator.put_profile(500).await?;
    let leader = cluster.leader().await?;
    let log = async || {
        let index = cluster.status(leader).await?.last_log_index;
        anyhow::Ok((
            index,
            counter(cluster.node(leader), "brama_log_flush_bytes_sum").await?,
        ))
    };
    let (entries, bytes) = log().await?;
    operator.put_profile(700).await?;
    let (later_entries, later_bytes) = log().await?;
    let mut all = cluster.calls.list().await?;
    all.retain(|circuit| {
        circuit.name.as_ref().and_then(|name| cluster.circuits.find(name)) >= Some(BUSY_CIRCUITS)
    });
    let (shown, differ) = (
        all.len(),
        all.iter().filter(|one| !has_expiry_of_profile(one, 700)).count(),
    );
    let (entries, bytes) = (later_entries - entries, later_bytes - bytes);
    findings.figure(
        "a changed profile",
        format!("{entries} log entries with {bytes} bytes, for {shown} circuits"),
    );
    findings.require(entries <= MAX_ENTRIES && bytes <= MAX_BYTES, "bound", || {
        format!("a changed profile cost {entries} log entries with {bytes} bytes")
    });
    findings.require(differ == 0, "G2", || {
        format!("{differ} of {shown} circuits do not show the new expiry and its profile")
    });
    findings.checked(
        "G2",
        format!("{shown} circuits show the new expiry, and that it comes from their profile"),
    );
    Ok(())
}

/// Sends commands, and records them like those of clients.
struct Operator<'a> {
    cluster: &'a TestCluster,
}

impl Operator<'_> {
    /// Forces the circuits open. Sends the command again until it is answered.
    async fn force_open(&self) -> Result<()> {
        let cluster = self.cluster;
        let change = BulkChange::SetMode {
            mode: Mode::ForcedOpen,
            duration_ms: Some(micros(DURATION) / 1000),
        };
        let reason = format!("maintenance-{}", cluster.clock.now());
        let request = v1::BulkRequest {
            selector: Some(many().wire()),
            action: Some(change.wire()),
            reason: Some(reason.clone()),
            command_id: rand::random::<[u8; 16]>().to_vec(),
            ..Default::default()
        };
        let action = Action::Bulk {
            selection: many(),
            change,
            reason,
        };
        let op = cluster.history.begin(OPERATOR, action);
        let mut attempts = 0;
        let attempt = || {
            attempts += 1;
            call!(
                cluster.connections.control(attempts as usize % 3),
                bulk,
                request.clone()
            )
        };
        let outcome = OpResult::Ok(Answer::bulk(&retry(attempt).await?));
        cluster.history.end(op, attempts, outcome);
        Ok(())
    }

    /// The identifiers of the circuits that the command would change.
    async fn preview(&self) -> Result<BTreeSet<String>> {
        let command = v1::BulkRequest {
            selector: Some(many().wire()),
            action: Some(
                BulkChange::SetMode {
                    mode: Mode::ForcedOpen,
                    duration_ms: None,
                }
                .wire(),
            ),
            ..Default::default()
        };
        let mut request = v1::PreviewBulkRequest {
            command: Some(command),
            page_size: PAGE,
            ..Default::default()
        };
        let mut listed = BTreeSet::new();
        loop {
            let control = || self.cluster.connections.control(0);
            let page = retry(|| call!(control(), preview_bulk, request.clone())).await?;
            let names = page.circuits.into_iter().filter_map(|circuit| circuit.name);
            listed.extend(names.map(|name| name.identifier));
            if page.next_page_token.is_empty() {
                return Ok(listed);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Gives all circuits a profile with this expiry.
    async fn put_profile(&self, expiry_ms: u64) -> Result<()> {
        let cluster = self.cluster;
        let profile = Profile {
            options: Options {
                expiry: Some(Lasts::Ms(expiry_ms)),
                ..Options::default()
            },
            bindings: vec![many()],
            ..Profile::default()
        };
        let put = || {
            let actor = format!("operator-{}", cluster.clock.now());
            let request = v1::PutProfileRequest {
                profile: Some(profile.wire(PROFILE)),
                actor: Some(actor.clone()),
                ..Default::default()
            };
            let action = Action::PutProfile {
                name: PROFILE.into(),
                profile: profile.clone(),
                if_revision: None,
                actor,
            };
            let call = call!(cluster.connections.control(0), put_profile, request);
            cluster.calls.record(action, call, Answer::profile_put)
        };
        retry(put).await?;
        Ok(())
    }
}

fn has_expiry_of_profile(circuit: &v1::Circuit, expiry_ms: u64) -> bool {
    let Some(policy) = &circuit.policy else {
        return false;
    };
    let is_origin = |inherited: &v1::InheritedOptions| {
        inherited.source() == v1::PolicySource::Profile
            && inherited.profile.as_deref() == Some(PROFILE)
            && inherited.options.iter().any(|option| option == "expiry")
    };
    policy.expiry == Some(crate::circuits::expiry(expiry_ms)) && policy.inherited.iter().any(is_origin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Answer, History};

    /// Reports that began at these times and took so long.
    fn verdict(reports: impl IntoIterator<Item = (Micros, Micros)>) -> Verdict {
        let history = History::new(Clock::start());
        let mut times = Vec::new();
        for time in reports {
            let action = Action::Report {
                batch: "1-1-1".into(),
                session: "1-1".into(),
                items: Vec::new(),
            };
            let op = history.begin(REPORTERS.start, action);
            let reported = Answer::Reported {
                revision: 1,
                items: Vec::new(),
            };
            history.end(op, 1, OpResult::Ok(reported));
            times.push(time);
        }
        let ops = history
            .ops()
            .into_iter()
            .zip(times)
            .map(|(op, (started, took))| Op {
                started,
                ended: started + took,
                ..op
            });
        let ops: Vec<Op> = ops.collect();
        let mut findings = Findings::default();
        check_reports(
            &ops,
            &[0..1000, 1000..2000],
            std::slice::from_ref(&(2000..3000)),
            Bounds::with_processors(4),
            &mut findings,
        );
        findings.verdict()
    }

    #[test]
    fn slower_reports_are_found_unless_the_machine_is_busy() {
        let reports = |second, third| {
            (0..3000).map(move |at| {
                let took = [100, second, third][(at / 1000) as usize];
                (at, took)
            })
        };
        assert_eq!(verdict(reports(100, 200)), Verdict::Holds);
        assert_eq!(verdict(reports(100, 201)), Verdict::Broken);
        assert_eq!(verdict(reports(201, 500)), Verdict::Unknown, "it is not steady");
        assert_eq!(
            verdict(reports(100, 100).take(2100)),
            Verdict::Unknown,
            "too few reports"
        );
    }

    #[test]
    fn a_late_client_is_found() {
        let bounds = Bounds::with_processors(4);
        let verdict = |open, closed| {
            let obeyed = Obeyed {
                sent: 0,
                open,
                closed: micros(DURATION) + closed,
            };
            let mut findings = Findings::default();
            check_times("calm", &[obeyed], bounds, 0, &mut findings);
            findings.verdict()
        };
        assert_eq!(verdict(bounds.delay, bounds.delay), Verdict::Holds);
        assert_eq!(verdict(bounds.delay + 1, 0), Verdict::Broken);
        assert_eq!(verdict(0, bounds.delay + 1), Verdict::Broken);
    }
}
