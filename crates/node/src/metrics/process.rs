//! Metrics of the process and its async runtime.

use std::fmt;

use brama_raft::Replica;
use tokio::runtime::Handle;

use super::encoder::Encoder;
use crate::config::Config;

pub(super) struct Process {
    node_id: String,
    cluster: String,
    replica: Replica,
    runtime: Handle,
}

impl Process {
    pub(super) fn new(config: &Config, replica: Replica) -> Self {
        Self {
            node_id: config.node.id.to_string(),
            cluster: config.cluster.name.clone(),
            replica,
            runtime: Handle::current(),
        }
    }

    pub(super) fn write(&self, encoder: &mut Encoder<'_>) -> fmt::Result {
        encoder.gauges(
            "brama_build_info",
            "1, with the version of this node",
            ["version"],
            [([env!("CARGO_PKG_VERSION")], 1_u64)],
        )?;
        let cluster_id = self.replica.cluster_id().map(|id| id.to_string());
        let cluster_id = cluster_id.unwrap_or_default();
        let labels = [self.node_id.as_str(), self.cluster.as_str(), cluster_id.as_str()];
        encoder.gauges(
            "brama_node_info",
            "1, with the identity of this node; cluster_id is empty until it belongs to a cluster",
            ["node_id", "cluster", "cluster_id"],
            [(labels, 1_u64)],
        )?;
        if let Some(stats) = system::read() {
            stats.write(encoder)?;
        }
        let runtime = self.runtime.metrics();
        encoder.gauge(
            "brama_runtime_tasks",
            "Live tasks of the async runtime",
            runtime.num_alive_tasks(),
        )?;
        encoder.gauge(
            "brama_runtime_workers",
            "Worker threads of the async runtime",
            runtime.num_workers(),
        )?;
        encoder.gauge(
            "brama_runtime_queued_tasks",
            "Tasks in the global queue of the async runtime",
            runtime.global_queue_depth(),
        )
    }
}

/// Process statistics under the names that all Prometheus exporters use. All nodes of `brama dev`
/// run in one process.
#[derive(Debug)]
struct ProcessStats {
    cpu_seconds: f64,
    start_seconds: Option<f64>,
    resident_bytes: u64,
    virtual_bytes: u64,
    threads: u64,
    open_fds: Option<u64>,
    max_fds: Option<u64>,
}

impl ProcessStats {
    fn write(&self, encoder: &mut Encoder<'_>) -> fmt::Result {
        encoder.counter(
            "process_cpu_seconds_total",
            "User and system CPU time of the process",
            self.cpu_seconds,
        )?;
        encoder.gauge(
            "process_resident_memory_bytes",
            "Resident memory",
            self.resident_bytes,
        )?;
        encoder.gauge(
            "process_virtual_memory_bytes",
            "Virtual memory",
            self.virtual_bytes,
        )?;
        encoder.gauge("process_threads", "Threads", self.threads)?;
        if let Some(seconds) = self.start_seconds {
            let help = "Start time of the process since the Unix epoch";
            encoder.gauge("process_start_time_seconds", help, seconds)?;
        }
        if let Some(open) = self.open_fds {
            encoder.gauge("process_open_fds", "Open file descriptors", open)?;
        }
        if let Some(max) = self.max_fds {
            encoder.gauge("process_max_fds", "Limit of open file descriptors", max)?;
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod system {
    use procfs::process::{LimitValue, Process};
    use procfs::{boot_time_secs, page_size, ticks_per_second};

    use super::ProcessStats;

    /// `None` if `/proc` cannot be read. These metrics are missing then.
    pub(super) fn read() -> Option<ProcessStats> {
        let me = Process::myself().ok()?;
        let stat = me.stat().ok()?;
        let ticks = ticks_per_second() as f64;
        let limit = me.limits().ok().and_then(|limits| {
            let LimitValue::Value(limit) = limits.max_open_files.soft_limit else {
                return None;
            };
            Some(limit)
        });
        Some(ProcessStats {
            cpu_seconds: (stat.utime + stat.stime) as f64 / ticks,
            start_seconds: boot_time_secs()
                .ok()
                .map(|boot| boot as f64 + stat.starttime as f64 / ticks),
            resident_bytes: stat.rss * page_size(),
            virtual_bytes: stat.vsize,
            threads: u64::try_from(stat.num_threads).unwrap_or(0),
            open_fds: me.fd_count().ok().map(|count| count as u64),
            max_fds: limit,
        })
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    /// These statistics are available on Linux only.
    pub(super) fn read() -> Option<super::ProcessStats> {
        None
    }
}
