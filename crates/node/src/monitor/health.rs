//! Health checks.
//!
//! `/livez` and `/readyz` list them, `grpc.health.v1` reports their result, and so does the metric
//! `brama_check_ok`. The checks only read state that the parts of the node maintain, so they never
//! block. To add a check, add a line to [`CHECKS`].

use std::fmt::Write as _;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use brama_raft::Replica;

use crate::access;

/// The node is considered dead if consensus, or the task that applies log entries, has not
/// responded for this long. They are probed twice a second. The value is much longer than any
/// apply, any snapshot and any pause of a busy machine.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// The time between two looks of [`log_lag`].
const LAG_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    /// The name in `?exclude=` and in the metric's label.
    pub(crate) name: &'static str,
    /// Whether only a restart can fix a failure. Such checks are also part of `/livez`.
    pub(crate) liveness: bool,
    /// Returns the problem, or `None` if the check passes.
    pub(crate) problem: fn(&Health) -> Option<String>,
}

/// All checks, in the order of display.
pub(crate) const CHECKS: &[Check] = &[
    Check::liveness("core", Health::core),
    Check::liveness("consensus", Health::consensus),
    Check::new("log", Health::log),
    Check::new("disk", Health::disk),
    Check::new("recovered", Health::recovered),
    Check::new("quorum", Health::quorum),
    Check::new("shutdown", Health::shutdown),
];

impl Check {
    const fn new(name: &'static str, problem: fn(&Health) -> Option<String>) -> Self {
        Self {
            name,
            liveness: false,
            problem,
        }
    }

    const fn liveness(name: &'static str, problem: fn(&Health) -> Option<String>) -> Self {
        Self {
            liveness: true,
            ..Self::new(name, problem)
        }
    }
}

/// What the checks read.
#[derive(Clone)]
pub(crate) struct Health {
    pub(crate) replica: Replica,
    /// Cancelled when the node begins to stop.
    pub(crate) stopping: CancellationToken,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckResult {
    /// Whether all checks pass that are not excluded.
    pub(crate) passed: bool,
    /// One line for each check, and a summary.
    pub(crate) text: String,
}

/// The query excludes a check that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown check {name:?}; available checks: {}", known.join(", "))]
pub(crate) struct UnknownCheck {
    name: String,
    known: Vec<&'static str>,
}

impl Health {
    /// The problems of this node, in the order of the checks. The node is ready if there are none.
    pub(crate) fn problems(&self) -> Vec<String> {
        CHECKS.iter().filter_map(|check| (check.problem)(self)).collect()
    }

    /// Runs the checks of the page `name`, `livez` or `readyz`, without the excluded ones.
    ///
    /// # Errors
    /// If a check to exclude is not part of the page.
    pub(crate) fn page(
        &self,
        name: &str,
        only_liveness: bool,
        excluded: &[String],
    ) -> Result<CheckResult, UnknownCheck> {
        let checks = || CHECKS.iter().filter(|check| check.liveness || !only_liveness);
        if let Some(unknown) = excluded
            .iter()
            .find(|name| checks().all(|check| check.name != **name))
        {
            return Err(UnknownCheck {
                name: unknown.clone(),
                known: checks().map(|check| check.name).collect(),
            });
        }
        let mut text = String::new();
        let mut passed = true;
        for check in checks() {
            let name = check.name;
            // Writing to a string cannot fail.
            let _ = if excluded.iter().any(|excluded| excluded == name) {
                writeln!(text, "[ ]{name} excluded")
            } else if let Some(problem) = (check.problem)(self) {
                passed = false;
                let one_line: Vec<&str> = problem.lines().map(str::trim).collect();
                if access::is_public() {
                    // The problem can name nodes.
                    writeln!(text, "[-]{name} failed")
                } else {
                    writeln!(text, "[-]{name} failed: {}", one_line.join(" "))
                }
            } else {
                writeln!(text, "[+]{name} ok")
            };
        }
        let _ = writeln!(text, "{name} check {}", if passed { "passed" } else { "failed" });
        Ok(CheckResult { passed, text })
    }

    fn core(&self) -> Option<String> {
        // A node that waits for free disk space continues by itself. A restart would not help.
        let waits = !self.replica.disk_state().serves();
        let silent = self.replica.time_since_response();
        (silent > MAX_SILENCE && !waits).then(|| {
            format!(
                "consensus, or the task that applies the log, has not responded for {} seconds; restart the node",
                silent.as_secs()
            )
        })
    }

    fn consensus(&self) -> Option<String> {
        self.replica.failure()
    }

    fn log(&self) -> Option<String> {
        match self.replica.log_is_writable() {
            Ok(()) => self.replica.stall().map(|stall| stall.to_string()),
            Err(problem) => Some(format!("the log cannot be written: {problem}")),
        }
    }

    fn disk(&self) -> Option<String> {
        let disk = self.replica.disk_state();
        (!disk.serves()).then(|| format!("the disk of this node has a problem: {disk}"))
    }

    fn recovered(&self) -> Option<String> {
        if !self.replica.is_recovered() {
            let usual = || "this node has not yet recovered the state that it had before its restart".into();
            return Some(self.replica.obstacle().unwrap_or_else(usual));
        }
        // A majority elects a leader, but that waits for the feature levels of all members.
        let has_begun = self.replica.read(|machine| machine.cluster_id()).is_some();
        (!has_begun).then(|| "the new cluster begins when all its members have responded".into())
    }

    fn quorum(&self) -> Option<String> {
        if !self.replica.reaches_majority() {
            return Some("this node cannot reach a majority of the cluster".into());
        }
        let lag = self.replica.lag();
        lag.is_behind.then(|| match lag.age {
            Some(age) => format!("this node is behind the cluster: its state can be {age:.1?} old"),
            None => "this node has not yet caught up with the cluster".into(),
        })
    }

    fn shutdown(&self) -> Option<String> {
        self.stopping
            .is_cancelled()
            .then(|| "this node is stopping".into())
    }
}

/// Logs when the node falls behind, and when it has caught up. Runs until it is dropped.
pub(crate) async fn log_lag(replica: Replica) {
    // Without a majority, no node knows its lag. One that has not caught up yet is starting.
    let is_behind = || {
        let lag = replica.lag();
        lag.is_behind && lag.age.is_some() && replica.reaches_majority()
    };
    loop {
        tokio::time::sleep(LAG_INTERVAL).await;
        if !is_behind() {
            continue;
        }
        // After an election, each node needs a moment to ask the new leader.
        let since = tokio::time::Instant::now();
        tokio::time::sleep(LAG_INTERVAL).await;
        if !is_behind() {
            continue;
        }
        tracing::warn!(
            disk = %replica.disk_state(),
            "this node is behind the cluster, and sends its clients to other nodes: check its disk, its load, \
             and its connection to the leader"
        );
        while replica.lag().is_behind {
            tokio::time::sleep(LAG_INTERVAL).await;
        }
        tracing::info!(after = ?since.elapsed(), "this node has caught up with the cluster");
    }
}

/// Logs the ways out when a member has had no majority for 20 election timeouts, and then every
/// ten minutes. Runs until it is dropped.
pub(crate) async fn advise_without_majority(replica: Replica, election_timeout: Duration) {
    let patience = 20 * election_timeout;
    let mut due = tokio::time::Instant::now() + patience;
    loop {
        tokio::time::sleep(election_timeout).await;
        let now = tokio::time::Instant::now();
        if replica.reaches_majority() || replica.status().members.is_empty() || replica.obstacle().is_some() {
            due = now + patience;
        } else if now >= due {
            due = now + Duration::from_secs(600);
            tracing::warn!(
                "this node still has no majority: start the other nodes with their data. If that data is lost, stop this \
                 node and create a new cluster from its data with `brama recover`, or from a backup with `brama restore` \
                 (docs/operate/backup.md)"
            );
        }
    }
}
