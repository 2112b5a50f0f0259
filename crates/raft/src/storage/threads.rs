//! The threads on which storage does the work that blocks.

use std::io;
use std::thread::JoinHandle;

use tokio::sync::oneshot;

use super::log_store::LogWriter;

/// The part of an [environment](crate::environment::Environment) that storage needs.
pub(crate) trait Threads: Send + Sync + 'static {
    /// Does work that may block, on another thread. If the process ends, it may never be done.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Runs the writer of a log. Returns its thread, if that has to be joined at the end.
    fn spawn_log_writer(&self, writer: LogWriter) -> io::Result<Option<JoinHandle<()>>>;
}

/// The threads of the operating system.
pub(crate) struct SystemThreads;

impl Threads for SystemThreads {
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        // The work itself reports its result.
        drop(tokio::task::spawn_blocking(work));
    }

    fn spawn_log_writer(&self, writer: LogWriter) -> io::Result<Option<JoinHandle<()>>> {
        let thread = std::thread::Builder::new().name("log-writer".into());
        thread.spawn(|| writer.run()).map(Some)
    }
}

impl dyn Threads {
    /// Starts work that may block. The future returns its result.
    pub(crate) fn blocking<T, W>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T, Unfinished>> + Send + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (done, outcome) = oneshot::channel();
        self.spawn_blocking(Box::new(move || {
            // The caller may have given up.
            let _ = done.send(work());
        }));
        async move { outcome.await.map_err(|_| Unfinished) }
    }
}

/// The work panicked, or the process is ending.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("work on another thread has panicked, or the process is ending")]
pub(crate) struct Unfinished;
