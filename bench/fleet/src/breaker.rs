//! The breakers. All but the adaptive one open after five consecutive failures.

use std::time::Duration;

use anyhow::Context;
use brama_client::{CallError, Circuit, Client};
use clap::ValueEnum;
use failsafe::backoff::{self, Constant};
use failsafe::failure_policy::{ConsecutiveFailures, consecutive_failures};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Load;

/// The breaker on Redis. `before` returns 0 to reject, 1 to admit, and 2 for the one probe.
pub(crate) const REDIS_FUNCTIONS: &str = "#!lua name=breaker
redis.register_function('before', function(keys)
  if tonumber(redis.call('GET', keys[1]) or 0) < 5 then return 1 end
  return redis.call('SET', keys[2], 1, 'NX', 'EX', 30) and 2 or 0
end)
redis.register_function('after', function(keys, args)
  local is_probe, has_failed, expiry = args[1] == '2', args[2] == 'true', args[3]
  local failures = tonumber(redis.call('GET', keys[1]) or 0)
  if failures >= 5 and not is_probe then return 0 end
  if has_failed then
    if redis.call('INCR', keys[1]) >= 5 then redis.call('SET', keys[2], 1, 'EX', expiry) end
  elseif failures > 0 then
    redis.call('DEL', keys[1], keys[2])
  end
  return 0
end)";
const REDIS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Brama with the built-in policy
    Brama,
    /// Brama with the adaptive policy
    Adaptive,
    Failsafe,
    Redis,
}

impl Kind {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Brama => "Brama built-in",
            Self::Adaptive => "Brama adaptive",
            Self::Failsafe => "failsafe in each process",
            Self::Redis => "shared on Redis",
        }
    }

    pub(crate) fn is_brama(self) -> bool {
        matches!(self, Self::Brama | Self::Adaptive)
    }
}

/// The breakers of one replica.
pub(crate) enum Breaker {
    Brama(Client, Vec<Circuit>),
    Failsafe(Vec<failsafe::StateMachine<ConsecutiveFailures<Constant>, ()>>),
    /// With the expiry in seconds.
    Redis(BufReader<TcpStream>, u64),
}

pub(crate) fn circuit_name(dependency: usize) -> String {
    format!("dependency-{dependency}")
}

impl Breaker {
    pub(crate) async fn connect(kind: Kind, endpoints: &[String], load: &Load) -> anyhow::Result<Self> {
        let dependencies = 0..usize::from(load.circuits);
        Ok(match kind {
            Kind::Brama | Kind::Adaptive => {
                let client = Client::builder().endpoints(endpoints).connect().await?;
                let circuits = dependencies.map(|n| client.circuit(circuit_name(n))).collect();
                Self::Brama(client, circuits)
            }
            Kind::Failsafe => {
                let policy = || consecutive_failures(5, backoff::constant(Duration::from_secs(load.expiry)));
                Self::Failsafe(
                    dependencies
                        .map(|_| failsafe::Config::new().failure_policy(policy()).build())
                        .collect(),
                )
            }
            Kind::Redis => {
                let stream = TcpStream::connect(&endpoints[0]).await?;
                stream.set_nodelay(true)?;
                Self::Redis(BufReader::new(stream), load.expiry)
            }
        })
    }

    /// Makes a guarded call, which returns whether it has failed. Returns whether it was admitted.
    pub(crate) async fn call(
        &mut self,
        dependency: usize,
        call: impl FnOnce() -> bool,
    ) -> anyhow::Result<bool> {
        match self {
            Self::Brama(_, circuits) => {
                let call = async {
                    if call() {
                        Err(std::io::Error::other("connection reset"))
                    } else {
                        Ok(())
                    }
                };
                match circuits[dependency].call(call).await {
                    Err(CallError::Cluster(error)) => Err(error.into()),
                    result => Ok(!matches!(result, Err(CallError::Rejected { .. }))),
                }
            }
            Self::Failsafe(breakers) => {
                let breaker = &breakers[dependency];
                let is_admitted = breaker.is_call_permitted();
                match is_admitted.then(call) {
                    Some(true) => breaker.on_error(),
                    Some(false) => breaker.on_success(),
                    None => {}
                }
                Ok(is_admitted)
            }
            Self::Redis(stream, expiry) => {
                let keys = format!("2 failures:{dependency} open:{dependency}");
                let admission = ask(stream, format!("FCALL before {keys}\r\n")).await?;
                if admission > 0 {
                    ask(
                        stream,
                        format!("FCALL after {keys} {admission} {} {expiry}\r\n", call()),
                    )
                    .await?;
                }
                Ok(admission > 0)
            }
        }
    }
}

/// Sends a command that returns a number. No client library is faster than this.
async fn ask(stream: &mut BufReader<TcpStream>, command: String) -> anyhow::Result<u8> {
    let mut line = String::new();
    stream.write_all(command.as_bytes()).await?;
    tokio::time::timeout(REDIS_TIMEOUT, stream.read_line(&mut line)).await??;
    line.trim_end()
        .strip_prefix(':')
        .and_then(|number| number.parse().ok())
        .with_context(|| format!("Redis answered {line:?}"))
}
