//! Threads that get CPU time only when the node does not need it: a busy minute of history
//! or a backup takes a second to write, and reports must not wait for that.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Between that of the node, 0, and the lowest, 19. With the lowest, a busy machine would record
/// no history.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Starts a thread with a low priority.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name("background".into()).spawn(move || {
        // On other systems, this would concern the whole process.
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
            tracing::debug!(%error, "background work has the same priority as the node");
        }
        work()
    })
}

/// Runs work on such a thread, and waits for its result. The work is finished even if nobody waits.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    let thread = spawn(work).map_err(|error| error.to_string())?;
    let joined = tokio::task::spawn_blocking(move || thread.join()).await;
    let joined = joined.map_err(|error| error.to_string())?;
    joined.map_err(|_| "a background thread has panicked".to_owned())
}
