//! Waits for conditions, answers and tasks.

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::rpc::Failure;
use crate::workload::is_retryable;

/// What must happen does so within this time, also on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The deadline of one request.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10 * SLOWDOWN);

/// `call!(client, method, request)`: the future of one request with a deadline.
macro_rules! call {
    ($client:expr, $method:ident, $request:expr) => {
        call!($client, $method, $request, CALL_TIMEOUT)
    };
    ($client:expr, $method:ident, $request:expr, $within:expr) => {{
        let (mut client, request) = ($client, $crate::rpc::timed($request, $within));
        async move { $crate::rpc::answer($within, client.$method(request)).await }
    }};
}
pub(crate) use call;

/// Repeats a call as a client does while the cluster has no leader, at most for [`TIMEOUT`].
pub(crate) async fn retry<T, Call>(mut attempt: impl FnMut() -> Call) -> Result<T, Failure>
where
    Call: Future<Output = Result<T, Failure>>,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Err(failure) if failure.refusal().is_none_or(is_retryable) && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls until there is a value, at most for [`TIMEOUT`].
pub(crate) async fn wait_for<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = look().await {
            return Ok(value);
        }
        ensure!(Instant::now() < deadline, "{what}: not within {TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls until the condition holds, at most for [`TIMEOUT`].
pub(crate) async fn wait(what: &str, mut holds: impl AsyncFnMut() -> bool) -> Result<()> {
    wait_for(what, async || holds().await.then_some(())).await
}

/// Tasks that work in the background. Dropping this aborts them.
#[derive(Default)]
pub(crate) struct Tasks {
    stop: CancellationToken,
    running: Mutex<JoinSet<()>>,
}

impl Tasks {
    /// Starts a task that ends by itself when its token is cancelled.
    pub(crate) fn spawn<Task>(&self, task: impl FnOnce(CancellationToken) -> Task)
    where
        Task: Future<Output = ()> + Send + 'static,
    {
        self.running.lock().spawn(task(self.stop.clone()));
    }

    /// Starts a task that can be ended at any point.
    pub(crate) fn spawn_endless(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(async |stop| stop.run_until_cancelled(task).await.unwrap_or(()));
    }

    /// Ends all tasks, and passes on their panics.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        let running = std::mem::take(&mut *self.running.lock());
        running.join_all().await;
    }
}
