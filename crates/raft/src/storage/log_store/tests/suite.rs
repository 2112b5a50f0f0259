//! openraft's test suite for log stores and state machines.

use std::time::Duration;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::{SMALL, TestLog};
use crate::cluster_clock::{ClusterClock, TimeSource};
use crate::storage::log_store::{LogStore, Sizes};
use crate::storage::state_store::StateStore;
use crate::storage::state_store::state_hash::StateHashes;
use crate::storage::threads::SystemThreads;
use crate::types::TypeConfig;

struct Builder(Sizes);

impl StoreBuilder<TypeConfig, LogStore, StateStore, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateStore), StorageError<TypeConfig>> {
        let TestLog { store, dir, .. } = TestLog::new(self.0);
        let snapshots = dir.path().join("snapshots");
        std::fs::create_dir(&snapshots).unwrap();
        let clock = ClusterClock::new(std::sync::Arc::new(Stopped));
        let state = StateStore::open(
            snapshots,
            clock,
            StateHashes::new(Duration::MAX),
            CancellationToken::new(),
            std::sync::Arc::new(SystemThreads),
        )
        .unwrap();
        Ok((dir, store, state))
    }
}

struct Stopped;

impl TimeSource for Stopped {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn wall(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openrafts_test_suite_passes_with_small_files() {
    let sizes = Sizes {
        file_bytes: 512,
        ..SMALL
    };
    Suite::test_all(Builder(sizes)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn openrafts_test_suite_passes_with_the_normal_sizes() {
    Suite::test_all(Builder(Sizes::default())).await.unwrap();
}
