//! Limits the threads that requests use for blocking work. Each has a stack of 2 MiB, and builds a
//! response that can be larger still.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinError;

const MAX_THREADS: usize = 4;
/// After this time, work gets a further thread. It can follow a change, so it cannot be refused.
const MAX_WAIT: Duration = Duration::from_secs(60);

static THREADS: Semaphore = Semaphore::const_new(MAX_THREADS);

/// Runs work that only computes, when a thread is free.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let permit = tokio::time::timeout(MAX_WAIT, THREADS.acquire()).await;
    // The permit goes with the work, which continues if its client disconnects, and then with the
    // result, so that results do not pile up.
    let (result, _permit) = tokio::task::spawn_blocking(move || (work(), permit)).await?;
    Ok(result)
}
