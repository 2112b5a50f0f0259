//! Measures the CPU time that a workload costs.

use std::time::Duration;

use brama_harness::process_stats::cpu_time;

/// Measures the CPU time of the servers and of the load generator from its start.
pub(crate) struct Meter<'a> {
    pids: &'a [u32],
    begun: Cost,
}

/// CPU time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The sum of all servers.
    pub(crate) servers: Duration,
    /// The time of this process, which shares the machine with the servers.
    pub(crate) generator: Duration,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(pids: &'a [u32]) -> Self {
        let begun = Cost::until_now(pids);
        Self { pids, begun }
    }

    pub(crate) fn read(&self) -> Cost {
        let now = Cost::until_now(self.pids);
        Cost {
            servers: now.servers.saturating_sub(self.begun.servers),
            generator: now.generator.saturating_sub(self.begun.generator),
        }
    }
}

impl Cost {
    fn until_now(pids: &[u32]) -> Self {
        Self {
            servers: cpu_time(pids),
            generator: cpu_time(&[std::process::id()]),
        }
    }
}
