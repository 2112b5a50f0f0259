//! The thread that reads and writes policy files, one at a time.
//!
//! The parser can need 250 MiB for a file. The allocator keeps freed memory for the thread that has
//! used it, so with a pool of threads, that would add up even if they took turns.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::time::Duration;

use brama_server::overloaded::RETRY_AFTER;
use brama_server::test_timers::lengthened;
use tokio::sync::{Mutex, MutexGuard, oneshot};
use tonic::Status;

use crate::errors;

/// How long a file waits for others. The budget of requests keeps the queue short.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Dotted keys within inline tables nest thousands of tables, which are freed recursively.
const STACK_BYTES: usize = 16 << 20;

type Job = Box<dyn FnOnce() + Send>;

/// `None` until the first file.
static THREAD: Mutex<Option<mpsc::Sender<Job>>> = Mutex::const_new(None);

/// The right to use the thread.
pub(super) struct Turn(MutexGuard<'static, Option<mpsc::Sender<Job>>>);

impl Turn {
    /// Waits until the earlier files are done.
    pub(super) async fn wait() -> Result<Self, Status> {
        let thread = tokio::time::timeout(lengthened(MAX_WAIT), THREAD.lock()).await;
        thread.map(Self).map_err(|_| {
            let text = "this node is busy with other policy files; nothing was changed";
            errors::overloaded(text, RETRY_AFTER)
        })
    }

    /// Runs work on the thread. The turn lasts until it is done, even if nobody waits for it.
    pub(super) async fn run<T: Send + 'static>(
        mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let jobs = match &*self.0 {
            Some(jobs) => jobs.clone(),
            None => self.0.insert(start()?).clone(),
        };
        let (respond, result) = oneshot::channel();
        // If this fails, the job is dropped, and `result` says so.
        let _ = jobs.send(Box::new(move || {
            let _turn = self;
            let _ = respond.send(work());
        }));
        result
            .await
            .map_err(|_| Status::internal("the thread for policy files has panicked"))
    }
}

fn start() -> Result<mpsc::Sender<Job>, Status> {
    let (jobs, queue) = mpsc::channel::<Job>();
    let thread = std::thread::Builder::new().name("policy files".into());
    let started = thread.stack_size(STACK_BYTES).spawn(move || {
        for job in queue {
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    });
    started.map_err(|error| Status::internal(format!("cannot start a thread: {error}")))?;
    Ok(jobs)
}
