//! A fleet: the replicas of a service, an upstream of their own, and the calls that they have made.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use tokio::sync::mpsc;

use crate::messages::{Call, Listening, Micros, ReplicaMessage};
use crate::processes::WorkerProcess;
use crate::updates::{Update, forward};
use crate::upstream_client::UpstreamClient;

/// What guards the calls of a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Guard<'a> {
    /// The circuit that the nodes at these endpoints keep.
    Shared(&'a [String]),
    /// A breaker in its own process.
    OwnBreaker,
}

/// The size and the traffic of a fleet. Fleets with equal plans have their requests at equal times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) replicas: usize,
    /// The mean number of requests of each replica in a second.
    pub(crate) rate: u32,
    /// The time from which the random times of the requests are drawn. It is also their seed.
    pub(crate) origin: Micros,
    /// The calls on which the upstream works at a time.
    pub(crate) workers: usize,
    /// How long a worker of the healthy upstream needs for a call.
    pub(crate) work: Duration,
}

/// Replicas are numbered from 0 here, and from 1 in the output.
pub(crate) struct Fleet {
    pub(crate) upstream: UpstreamClient,
    /// The ended requests of each replica, in the order of their ends.
    pub(crate) calls: Vec<Vec<Call>>,
    /// The reports that the cluster will never acknowledge, of the replicas that have stopped.
    pub(crate) lost_reports: u64,
    running: usize,
    replicas: Vec<WorkerProcess>,
    upstream_process: WorkerProcess,
}

impl Fleet {
    /// Starts the upstream and the replicas. `index` identifies the fleet in updates.
    pub(crate) async fn start(
        index: usize,
        plan: Plan,
        guard: Guard<'_>,
        directory: &Path,
        updates: &mpsc::Sender<Update>,
    ) -> anyhow::Result<Self> {
        let prefix = match guard {
            Guard::Shared(_) => "",
            Guard::OwnBreaker => "breaker-",
        };
        let name = format!("{prefix}upstream");
        let args = [
            "upstream".to_owned(),
            format!("--workers={}", plan.workers),
            format!("--work-ms={}", plan.work.as_millis()),
        ];
        let (upstream_process, mut messages) = WorkerProcess::start(&name, &args, directory)?;
        let listening = messages.next::<Listening>().await?;
        let Listening { address } =
            listening.with_context(|| format!("the upstream did not start; see {name}.log"))?;

        let mut replicas = Vec::new();
        for replica in 0..plan.replicas {
            let mut args = vec![
                "replica".to_owned(),
                format!("--number={replica}"),
                format!("--upstream={address}"),
                format!("--rate={}", plan.rate),
                format!("--origin={}", plan.origin),
            ];
            if let Guard::Shared(endpoints) = guard {
                let mut endpoints = endpoints.to_vec();
                let preferred = node_of(replica, plan.replicas, endpoints.len());
                endpoints.rotate_left(preferred);
                args.push(format!("--endpoints={}", endpoints.join(",")));
            }
            let name = format!("{prefix}replica{}", replica + 1);
            let (process, messages) = WorkerProcess::start(&name, &args, directory)?;
            let to_update = move |message| Update::Replica {
                fleet: index,
                replica,
                message,
            };
            tokio::spawn(forward(messages, updates.clone(), to_update));
            replicas.push(process);
        }
        Ok(Self {
            upstream: UpstreamClient::new(address),
            calls: vec![Vec::new(); plan.replicas],
            lost_reports: 0,
            running: plan.replicas,
            replicas,
            upstream_process,
        })
    }

    pub(crate) fn record(&mut self, replica: usize, message: ReplicaMessage) {
        match message {
            ReplicaMessage::Ended(call) => self.calls[replica].push(call),
            ReplicaMessage::Stopped { lost_reports } => {
                self.lost_reports += lost_reports;
                self.running -= 1;
            }
        }
    }

    /// The ended requests of all replicas.
    pub(crate) fn all_calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().flatten()
    }

    /// Asks all replicas to stop, without waiting for them.
    pub(crate) fn request_stop(&mut self) {
        self.replicas.iter_mut().for_each(WorkerProcess::request_stop);
    }

    /// Whether all replicas have sent their last message.
    pub(crate) fn has_stopped(&self) -> bool {
        self.running == 0
    }

    /// Returns an error if a replica or the upstream has exited with an error.
    pub(crate) fn check_processes(&mut self) -> anyhow::Result<()> {
        self.upstream_process.check()?;
        self.replicas.iter_mut().try_for_each(WorkerProcess::check)
    }
}

/// The node that a replica prefers. Each node gets an equal part of the fleet.
pub(crate) fn node_of(replica: usize, replicas: usize, nodes: usize) -> usize {
    replica * nodes / replicas
}
