//! What a kind of breaker needs besides the replicas.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use brama_harness::ports::Port;
use brama_harness::processes::{self, Cluster, Options};
use brama_harness::spec::ElectionTimeout;
use serde_json::Value;

use crate::Load;
use crate::breaker::{Kind, REDIS_FUNCTIONS, circuit_name};

/// A process that ends when this is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(crate) enum Servers {
    None,
    /// Three voters, and the learners.
    Brama(Cluster),
    /// One server, without a replica and without a disk.
    Redis(Process, Port),
}

impl Servers {
    pub(crate) fn start(kind: Kind, load: &Load) -> anyhow::Result<Self> {
        match kind {
            Kind::Failsafe => Ok(Self::None),
            Kind::Brama | Kind::Adaptive => start_brama(kind, load),
            Kind::Redis => start_redis(load),
        }
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        match self {
            Self::None => Vec::new(),
            Self::Brama(cluster) => cluster.endpoints(),
            Self::Redis(_, port) => vec![port.address().to_string()],
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::None => Vec::new(),
            Self::Brama(cluster) => (0..cluster.endpoints().len())
                .filter_map(|i| cluster.node(i).pid())
                .collect(),
            Self::Redis(process, _) => vec![process.0.id()],
        }
    }
}

fn start_brama(kind: Kind, load: &Load) -> anyhow::Result<Servers> {
    let options = Options {
        binary: processes::find_binary()?,
        nodes: 3,
        election_timeout: ElectionTimeout::Production,
        file: String::new(),
        join: Vec::new(),
    };
    let mut cluster = Cluster::start(&options);
    for _ in 0..load.learners {
        cluster.add_learner(&options);
    }
    let expiry = format!("--expiry={}s", load.expiry);
    brama(
        &cluster,
        ["configure", &expiry]
            .into_iter()
            .chain((kind == Kind::Adaptive).then_some("--adaptive"))
            .chain(load.policy.iter().map(String::as_str)),
    )?;
    for dependency in 0..load.circuits {
        brama(&cluster, ["register", &circuit_name(dependency.into())])?;
    }
    Ok(Servers::Brama(cluster))
}

/// Runs a command of `brama`, and returns its first JSON value.
pub(crate) fn brama<'a>(
    cluster: &Cluster,
    words: impl IntoIterator<Item = &'a str>,
) -> anyhow::Result<Value> {
    let mut command = processes::command(&processes::find_binary()?);
    let output = command
        .args(words)
        .args([
            "--json",
            "--timeout=30s",
            "--endpoints",
            &cluster.endpoints().join(","),
        ])
        .output()?;
    ensure!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .next()
        .context("brama printed nothing")??)
}

fn start_redis(load: &Load) -> anyhow::Result<Servers> {
    let reserved = Port::reserve()?;
    let (host, port) = (
        reserved.address().ip().to_string(),
        reserved.address().port().to_string(),
    );
    let server = Command::new("redis-server")
        .args([
            "--bind",
            &host,
            "--port",
            &port,
            "--save",
            "",
            "--maxclients",
            &(load.replicas + 10).to_string(),
        ])
        .stdout(Stdio::null())
        .spawn();
    let server = Process(server.context("cannot start redis-server: install Redis 7 or later")?);
    for _ in (0..100).take_while(|_| TcpStream::connect(reserved.address()).is_err()) {
        std::thread::sleep(Duration::from_millis(100));
    }
    let loaded = Command::new("redis-cli")
        .args([
            "-e",
            "-h",
            &host,
            "-p",
            &port,
            "FUNCTION",
            "LOAD",
            REDIS_FUNCTIONS,
        ])
        .output()?;
    ensure!(
        loaded.status.success(),
        "Redis: {}",
        String::from_utf8_lossy(&loaded.stderr)
    );
    Ok(Servers::Redis(server, reserved))
}
