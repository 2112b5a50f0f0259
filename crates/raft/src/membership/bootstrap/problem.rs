//! Why a node belongs to no cluster yet, and how often that is logged.

use std::time::Duration;

use tokio::time::Instant;

use brama_proto::internal as pb;

/// Least time between two log lines.
const LOG_EVERY: Duration = Duration::from_secs(5);
/// Least time until the same line is repeated.
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// Why a node does not belong to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Problem {
    /// Another node is not ready. This ends by itself.
    Waiting(String),
    /// An operator has to correct something.
    Rejected(String),
    /// An operator has to choose between a backup and an empty cluster.
    Undecided(String),
}

impl Problem {
    /// What an objection means for the node `me`.
    pub(super) fn of(objection: &pb::Objection, me: u64) -> Self {
        let pb::Objection { node_id, advice, .. } = objection;
        if objection.is_restoring {
            Self::Waiting(format!(
                "waiting for node {node_id} to create the cluster from its restored state"
            ))
        } else if *node_id == me {
            Self::Undecided(advice.clone())
        } else {
            Self::Undecided(format!("node {node_id} reports: {advice}"))
        }
    }

    pub(super) fn is_rejection(&self) -> bool {
        self.obstacle().is_some()
    }

    /// The text, if the problem lasts until an operator acts.
    pub(super) fn obstacle(&self) -> Option<&str> {
        match self {
            Self::Waiting(_) => None,
            Self::Rejected(text) | Self::Undecided(text) => Some(text),
        }
    }
}

/// Logs problems at a limited rate.
#[derive(Default)]
pub(super) struct ProblemLog {
    newest: Option<(Problem, Instant)>,
}

impl ProblemLog {
    pub(super) fn log(&mut self, problem: &Problem) {
        if !self.is_due(problem) {
            return;
        }
        match problem {
            Problem::Waiting(text) => tracing::info!("not part of a cluster yet: {text}"),
            Problem::Rejected(text) => {
                tracing::error!("this node cannot become part of a cluster: {text}");
            }
            Problem::Undecided(text) => tracing::error!("waiting for a decision: {text}"),
        }
        self.newest = Some((problem.clone(), Instant::now()));
    }

    fn is_due(&self, problem: &Problem) -> bool {
        self.newest.as_ref().is_none_or(|(logged, at)| {
            let pause = match (logged, problem) {
                (logged, problem) if logged == problem => REPEAT_EVERY,
                (Problem::Waiting(_), Problem::Rejected(_) | Problem::Undecided(_)) => Duration::ZERO,
                _ => LOG_EVERY,
            };
            at.elapsed() >= pause
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_same_problem_is_logged_once_a_minute() {
        let mut log = ProblemLog::default();
        let (waiting, rejected) = (Problem::Waiting("a".into()), Problem::Rejected("b".into()));
        assert!(log.is_due(&waiting));
        log.log(&waiting);
        assert!(!log.is_due(&waiting) && !log.is_due(&Problem::Waiting("c".into())));
        assert!(log.is_due(&rejected), "a rejection is logged at once");
        log.log(&rejected);
        tokio::time::advance(LOG_EVERY).await;
        assert!(log.is_due(&waiting) && !log.is_due(&rejected));
        tokio::time::advance(REPEAT_EVERY).await;
        assert!(log.is_due(&rejected));
    }
}
