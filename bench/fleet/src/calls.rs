//! Measures one row of `bench/calls/run`, which explains the arguments and the output.

use std::future::ready;
use std::hint::black_box;
use std::time::Duration;

use brama_client::{CallError, Circuit, Client, Policy};
use clap::{Args, ValueEnum};
use failsafe::backoff;
use failsafe::failure_policy::{ConsecutiveFailures, consecutive_failures};
use nix::time::{ClockId, clock_gettime};

const BATCH: u32 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_secs(3600);

type Peer = failsafe::StateMachine<ConsecutiveFailures<backoff::Constant>, ()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    Success,
    Adaptive,
    Timeout,
    Failure,
    Rejection,
}

/// What the row measures.
#[derive(Args)]
pub(crate) struct Row {
    case: Case,
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    circuits: u16,
    seconds: f64,
    rounds: u32,
}

impl Row {
    #[tokio::main]
    pub(crate) async fn measure(&self) -> anyhow::Result<()> {
        let endpoints = std::env::var("BRAMA_ENDPOINTS")?;
        let builder = Client::builder().endpoints(endpoints.split(','));
        let client = builder.timeout(Duration::from_secs(60)).connect().await?;
        let attempts = match self.case {
            Case::Success | Case::Adaptive | Case::Timeout => 5,
            Case::Failure => u32::MAX - 1,
            Case::Rejection => 1,
        };
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for number in 0..self.circuits {
            let circuit = client.circuit(format!("c{number}"));
            let policy = match self.case {
                Case::Adaptive | Case::Timeout => Policy::new().adaptive(true),
                _ => Policy::new().max_attempts(attempts).expiry(HOUR),
            };
            circuit.register(policy).await?;
            self.call(&circuit).await;
            ours.push(circuit);
            let policy = consecutive_failures(attempts, backoff::constant(HOUR));
            let peer = failsafe::Config::new().failure_policy(policy).build();
            self.call_peer(&peer).await;
            theirs.push(peer);
        }
        // New circuits get their stream.
        tokio::time::sleep(Duration::from_secs(3)).await;
        for _ in 0..self.rounds {
            let began = processor_seconds()?;
            let made = self
                .repeat(&ours, async |circuit| self.call(circuit).await)
                .await?;
            client.flush().await?;
            let between = processor_seconds()?;
            let made_by_peer = self
                .repeat(&theirs, async |peer| self.call_peer(peer).await)
                .await?;
            let peer = (processor_seconds()? - between) / made_by_peer;
            println!("{} {}", (between - began) / made * 1e9, peer * 1e9);
        }
        Ok(())
    }

    fn work(&self) -> Result<(), &'static str> {
        black_box(match self.case {
            Case::Success | Case::Adaptive | Case::Timeout => Ok(()),
            Case::Failure | Case::Rejection => Err("connection to db-7.internal:5432 was refused"),
        })
    }

    /// Returns whether the call was admitted.
    async fn call(&self, circuit: &Circuit) -> bool {
        let work = ready(self.work());
        if self.case == Case::Timeout {
            circuit.call_within(TIMEOUT, work).await.is_ok()
        } else {
            matches!(circuit.call(work).await, Ok(()) | Err(CallError::Inner(_)))
        }
    }

    /// Returns whether the call was admitted.
    async fn call_peer(&self, peer: &Peer) -> bool {
        if self.case == Case::Timeout {
            // These are the steps of failsafe's `call` for futures.
            let is_admitted = peer.is_call_permitted();
            match tokio::time::timeout(TIMEOUT, ready(self.work())).await {
                Ok(Ok(())) => peer.on_success(),
                _ => peer.on_error(),
            }
            return is_admitted;
        }
        let result = failsafe::CircuitBreaker::call(peer, || self.work());
        !matches!(result, Err(failsafe::Error::Rejected))
    }

    /// Calls the breakers in turn for the time of a round. Returns the number of calls.
    async fn repeat<B>(&self, breakers: &[B], call: impl AsyncFn(&B) -> bool) -> anyhow::Result<f64> {
        let (end, mut made) = (processor_seconds()? + self.seconds, 0.0);
        while processor_seconds()? < end {
            for (_, breaker) in (0..BATCH).zip(breakers.iter().cycle()) {
                let is_expected = call(breaker).await != (self.case == Case::Rejection);
                anyhow::ensure!(is_expected, "a call has not ended as {:?}", self.case);
            }
            made += f64::from(BATCH);
        }
        Ok(made)
    }
}

/// The time of all threads, which include the client's tasks.
fn processor_seconds() -> nix::Result<f64> {
    Ok(Duration::from(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID)?).as_secs_f64())
}
