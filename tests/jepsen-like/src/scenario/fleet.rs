//! Tests G6 with a thousand clients that share one circuit: all of them reject calls after the
//! deciding failure, and only the probes pass while the circuit is half-open. `scripts/bench fleet`
//! measures how soon they reject.
//!
//! The clients use `crates/client`. They run in a few separate processes ([`replicas`]) and make
//! calls all the time. Each process writes the changes that its clients observe as lines of text,
//! with the time of the machine's monotonic clock.

use std::process::Stdio;
use std::sync::Arc;

use brama_client::{CallError, Circuit, Client, Expiry, Policy, StateName};
use nix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use crate::toolkit::*;

const CIRCUIT: &str = "payment_api";
const PROBES: u32 = 3;
/// The duration of a probe's call, in which other clients ask for permits.
const PROBE_TIME: Duration = Duration::from_millis(300);
/// The interval of the calls of a client.
const CALL_INTERVAL: Duration = Duration::from_millis(SLOWDOWN * SLOWDOWN);

/// A change that a client observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// The calls of the client pass.
    Passes,
    /// The calls of the client are rejected.
    Rejects,
    /// The client has a permit for a probe in this generation.
    Probe(u64),
    /// The call of the probe has ended, and the client is about to report it.
    Probed(u64),
}

#[derive(Clone, Copy, Debug)]
struct Observed {
    client: usize,
    at: Micros,
    observation: Observation,
}

/// Share a circuit between many clients: all reject, and only a few probe
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=5000))]
    clients: u16,
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    processes: u16,
    #[arg(long, default_value_t = 100)]
    times: usize,
}

pub(super) async fn run(
    Arguments {
        clients,
        processes,
        times,
    }: Arguments,
) -> Result<Findings> {
    let (clients, processes) = (usize::from(clients), usize::from(processes));
    let mut findings = Findings::default();
    let cluster = Setup::default().stable_leader().start_nodes().await?;
    let endpoints = cluster.endpoints();
    let operator = Client::builder()
        .endpoints(&endpoints)
        .timeout(TIMEOUT)
        .connect()
        .await?;
    let circuit = operator.circuit(CIRCUIT);
    circuit
        .register_with(Policy {
            // Not `max_attempts`: the successes of the clients would end the run.
            failure_count_threshold: Some(1),
            expiry: Some(Expiry::Never),
            half_open_max_probes: Some(PROBES),
            half_open_successes: Some(PROBES),
            ..Policy::default()
        })
        .await?;
    let mut client_processes = Clients::start(&endpoints, clients, processes)?;
    client_processes.all(Observation::Passes).await?;

    for _ in 0..times {
        // Let calls continue until their outcomes are reported.
        sleep(Duration::from_millis(500)).await;
        circuit.failure("the deciding one").await?;
        client_processes.all(Observation::Rejects).await?;
        circuit.reset(None).await?;
        client_processes.all(Observation::Passes).await?;
    }
    findings.checked(
        "G6",
        format!("all {clients} clients in {processes} processes obeyed {times} openings and resets"),
    );

    for _ in 0..times.div_ceil(10) {
        // A slow client would miss a short open period.
        circuit.open(Some(Expiry::Never), None).await?;
        client_processes.all(Observation::Rejects).await?;
        circuit.open(Some(Expiry::Ms(200)), Some("to be probed")).await?;
        let probes = client_processes.probes().await?;
        let status = circuit.status().await?;
        let (first, most) = count_probes(&probes);
        findings.require_speed(first == PROBES, "G6", || {
            format!("only {first} probes began together")
        });
        findings.require((1..=PROBES).contains(&most), "G6", || {
            format!(
                "{first} calls passed before the first one ended, and {most} at once (allowed {PROBES}): {probes:?}"
            )
        });
        findings.require(status.state == StateName::Closed, "G6", || {
            format!(
                "the circuit is {} after {PROBES} successful probes",
                status.state.name()
            )
        });
    }
    findings.checked(
        "G6",
        format!("of {clients} clients that all make calls, at most {PROBES} passed at once while half-open"),
    );
    client_processes.stop().await?;
    Ok(findings)
}

/// The client processes, and what they observe.
struct Clients {
    processes: Vec<Child>,
    seen: mpsc::Receiver<Observed>,
    clients: usize,
}

impl Clients {
    fn start(endpoints: &[String], clients: usize, processes: usize) -> Result<Self> {
        let (sender, seen) = mpsc::channel(100_000);
        let mut children = Vec::new();
        for process in 0..processes {
            // Distribute the clients evenly.
            let (first, next) = (clients * process / processes, clients * (process + 1) / processes);
            let mut child = Command::new(std::env::current_exe()?)
                .arg("replicas")
                .args(["--endpoints", &endpoints.join(",")])
                .args(["--first", &first.to_string()])
                .args(["--clients", &(next - first).to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let lines = child.stdout.take().context("a client process has no output")?;
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut lines = BufReader::new(lines).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    match parse(&line) {
                        Some(seen) if sender.send(seen).await.is_ok() => {}
                        Some(_) => return,
                        None => eprintln!("  a client process wrote: {line}"),
                    }
                }
            });
            children.push(child);
        }
        Ok(Self {
            processes: children,
            seen,
            clients,
        })
    }

    async fn next(&mut self, deadline: Instant, what: &str) -> Result<Observed> {
        match tokio::time::timeout_at(deadline, self.seen.recv()).await {
            Ok(Some(seen)) => Ok(seen),
            Ok(None) => bail!("the client processes have ended"),
            Err(_) => bail!("not all clients within {TIMEOUT:?}: {what}"),
        }
    }

    /// Waits until each client has made this observation.
    async fn all(&mut self, observation: Observation) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let mut is_missing = vec![true; self.clients];
        let mut left = self.clients;
        while left > 0 {
            let seen = self
                .next(deadline, &format!("{left} clients are missing: {observation:?}"))
                .await?;
            if seen.observation == observation && std::mem::take(&mut is_missing[seen.client]) {
                left -= 1;
            }
        }
        Ok(())
    }

    /// Collects the starts and ends of probes until the calls of all clients pass again.
    async fn probes(&mut self) -> Result<Vec<Observed>> {
        let deadline = Instant::now() + TIMEOUT;
        let mut probes = Vec::new();
        let mut rejected = vec![true; self.clients];
        let mut passing = 0;
        while passing < self.clients {
            let what = format!("{passing} pass again after {} probes", probes.len());
            let seen = self.next(deadline, &what).await?;
            match seen.observation {
                Observation::Rejects => rejected[seen.client] = true,
                Observation::Probe(_) | Observation::Probed(_) => probes.push(seen),
                Observation::Passes if std::mem::take(&mut rejected[seen.client]) => passing += 1,
                Observation::Passes => {}
            }
        }
        Ok(probes)
    }

    async fn stop(self) -> Result<()> {
        for mut process in self.processes {
            // A process stops at the end of its input.
            drop(process.stdin.take());
            let ended = tokio::time::timeout(TIMEOUT, process.wait()).await??;
            if !ended.success() {
                bail!("a client process exited with {ended}");
            }
        }
        Ok(())
    }
}

fn now() -> Result<Micros> {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC)?;
    Ok(u64::try_from(time.tv_sec())? * 1_000_000 + u64::try_from(time.tv_nsec())? / 1000)
}

/// The number of probes that started before the first one ended, and the highest number of
/// concurrent probes.
fn count_probes(probes: &[Observed]) -> (u32, u32) {
    let mut probes = probes.to_vec();
    probes.sort_by_key(|seen| seen.at);
    let begins = |seen: &&Observed| matches!(seen.observation, Observation::Probe(_));
    let first = probes.iter().take_while(begins).count();
    let (mut out, mut most) = (0_u32, 0);
    for seen in &probes {
        if matches!(seen.observation, Observation::Probe(_)) {
            out += 1;
            most = most.max(out);
        } else {
            out = out.saturating_sub(1);
        }
    }
    (u32::try_from(first).unwrap_or(u32::MAX), most)
}

fn parse(line: &str) -> Option<Observed> {
    let mut words = line.split(' ');
    let client = words.next()?.parse().ok()?;
    let at = words.next()?.parse().ok()?;
    let observation = match words.next()? {
        "passes" => Observation::Passes,
        "rejects" => Observation::Rejects,
        "probe" => Observation::Probe(words.next()?.parse().ok()?),
        "probed" => Observation::Probed(words.next()?.parse().ok()?),
        _ => return None,
    };
    Some(Observed {
        client,
        at,
        observation,
    })
}

/// Runs one client process. Its clients are numbered from `first`, and each starts with another
/// node. Returns at the end of the input.
///
/// # Errors
/// If the cluster cannot be reached, or the output cannot be written.
pub async fn replicas(endpoints: &[String], first: usize, clients: usize) -> Result<()> {
    let (sender, mut lines) = mpsc::channel::<String>(100_000);
    let mut tasks = tokio::task::JoinSet::new();
    for number in first..first + clients {
        let endpoints = (0..endpoints.len()).map(|i| endpoints[(number + i) % endpoints.len()].clone());
        let client = Client::builder()
            .endpoints(endpoints)
            .begin_with_first()
            // On a busy machine, a client must not decide alone: G6 does not limit offline probes.
            .acquire_timeout(TIMEOUT)
            .unreachable_after(2 * TIMEOUT)
            .connect_lazy()?;
        tasks.spawn(replica(number, client.circuit(CIRCUIT), sender.clone()));
    }
    drop(sender);
    let mut out = tokio::io::stdout();
    let mut stdin = BufReader::new(tokio::io::stdin()).lines();
    loop {
        tokio::select! {
            line = lines.recv() => match line {
                Some(line) => {
                    out.write_all(line.as_bytes()).await?;
                    out.flush().await?;
                }
                None => bail!("all clients have ended"),
            },
            end = stdin.next_line() => if end?.is_none() {
                return Ok(());
            },
        }
    }
}

/// Makes calls, and writes a line when their result changes.
async fn replica(number: usize, circuit: Circuit, lines: mpsc::Sender<String>) -> Result<()> {
    let circuit = Arc::new(circuit);
    let mut last_observation = None;
    let mut interval = tokio::time::interval(CALL_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        interval.tick().await;
        let observation = match circuit.try_acquire().await {
            Ok(permit) if permit.is_probe() => {
                let generation = permit.generation();
                lines
                    .send(format!("{number} {} probe {generation}\n", now()?))
                    .await?;
                sleep(PROBE_TIME).await;
                // Write this before the report, so that the observed time of the probe lies
                // within the life of its permit.
                lines
                    .send(format!("{number} {} probed {generation}\n", now()?))
                    .await?;
                permit.success();
                continue;
            }
            Ok(permit) => {
                permit.success();
                Observation::Passes
            }
            Err(CallError::Rejected { .. }) => Observation::Rejects,
            Err(error) => {
                lines.send(format!("client {number}: {error}\n")).await?;
                continue;
            }
        };
        if last_observation != Some(observation) {
            last_observation = Some(observation);
            let word = if observation == Observation::Passes {
                "passes"
            } else {
                "rejects"
            };
            lines.send(format!("{number} {} {word}\n", now()?)).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_client_processes_are_parsed() {
        let seen = parse("17 123456 probe 4").unwrap();
        assert_eq!(
            (seen.client, seen.at, seen.observation),
            (17, 123_456, Observation::Probe(4))
        );
        assert_eq!(
            parse("3 9 rejects").map(|seen| seen.observation),
            Some(Observation::Rejects)
        );
        assert_eq!(
            parse("3 9 probed 2").map(|seen| seen.observation),
            Some(Observation::Probed(2))
        );
        assert!(parse("client 3: no").is_none());
        assert!(parse("3 9 probe").is_none());
    }

    #[test]
    fn concurrent_probes_are_counted() {
        let seen = |client, at, observation| Observed {
            client,
            at,
            observation,
        };
        let (begins, ends) = (Observation::Probe(2), Observation::Probed(2));
        let three = [
            (0, 10, begins),
            (1, 11, begins),
            (2, 12, begins),
            (0, 20, ends),
            (3, 21, begins),
            (1, 30, ends),
        ];
        let of = |all: &[(usize, Micros, Observation)]| {
            let all: Vec<_> = all
                .iter()
                .map(|(client, at, observation)| seen(*client, *at, *observation))
                .collect();
            count_probes(&all)
        };
        assert_eq!(of(&three), (3, 3));
        let four = [&three[..4], &[(3, 19, begins), (1, 30, ends)]].concat();
        assert_eq!(of(&four), (4, 4));
        assert_eq!(of(&three[..2]), (2, 2));
    }
}
