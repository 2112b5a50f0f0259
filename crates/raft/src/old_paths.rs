//! Paths and names that earlier releases offered. Code of this project uses none of them.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use brama_core::command::Due;

use crate::errors::{ProposeError, ReadError};
use crate::replica::Replica;
use crate::stats::{NodeStats, SnapshotStats};

/// Now [`NodeStats`].
pub type Figures = NodeStats;
/// Now [`SnapshotStats`].
pub type SnapshotFigures = SnapshotStats;

#[doc(hidden)]
#[allow(missing_docs, clippy::missing_errors_doc)]
impl Replica {
    #[deprecated(note = "use `stats`")]
    pub fn figures(&self) -> NodeStats {
        self.stats()
    }

    #[deprecated(note = "use `time_since_response`")]
    pub fn silent_for(&self) -> Duration {
        self.time_since_response()
    }

    #[deprecated(note = "use `wait_for_revision`")]
    pub async fn reach(&self, revision: u64, deadline: Instant) -> Result<(), ReadError> {
        self.wait_for_revision(revision, deadline).await
    }

    #[deprecated(note = "use `expire_timers`")]
    pub async fn fire(&self, term: u64, due: Vec<Due>) -> Result<(), ProposeError> {
        self.expire_timers(term, due).await
    }

    #[deprecated(note = "use `supervise`")]
    pub fn needed<T: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        stop: CancellationToken,
        task: T,
    ) -> impl Future<Output = ()> + Send + use<T> {
        self.supervise(name, stop, task)
    }

    #[deprecated(note = "use `supervised_tasks`")]
    pub fn needed_tasks(&self) -> Vec<&'static str> {
        self.supervised_tasks()
    }

    #[deprecated(note = "use `abort_task`")]
    pub fn end_task(&self, name: &str) {
        self.abort_task(name);
    }
}
