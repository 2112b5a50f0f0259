//! Clients for functions behind `#[circuit_breaker]` in tests that run at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use tokio::runtime::{Handle, Id};

use crate::global::Installed;

/// Runtimes whose client is kept. More do not run at the same time.
const MAX_RUNTIMES: usize = 1024;

tokio::task_local! {
    static CLIENT: Arc<Installed>;
}

/// The clients that were installed in a runtime, the newest last.
static OF_RUNTIMES: RwLock<Vec<(Id, Arc<Installed>)>> = RwLock::new(Vec::new());

/// Whether not all functions use the same client. So programs without such tests need one read.
static DIFFER: AtomicBool = AtomicBool::new(false);

/// Runs `work` with a client of its own: functions behind `#[circuit_breaker]` that `work` calls
/// use this one instead of the [installed](crate::install) one, unless they name a client.
///
/// This does not apply to tasks and threads that `work` starts. Where a test needs that, let it
/// [`install`](crate::install) its client instead: each runtime keeps its own.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use brama_client::testing::{FakeCluster, with_client};
/// use brama_client::{NotMade, circuit_breaker};
///
/// #[circuit_breaker("bank")]
/// async fn balance() -> Result<u32, NotMade> {
///     Ok(7)
/// }
///
/// let cluster = FakeCluster::start().await?;
/// let balance = with_client(cluster.client()?, balance()).await;
/// assert_eq!(balance?, 7);
/// # Ok(()) }
/// ```
pub async fn with_client<T>(client: impl Into<Installed>, work: impl Future<Output = T>) -> T {
    DIFFER.store(true, Ordering::Relaxed);
    CLIENT.scope(Arc::new(client.into()), work).await
}

/// As [`with_client`], for code that is not async.
pub fn with_client_blocking<T>(client: impl Into<Installed>, work: impl FnOnce() -> T) -> T {
    DIFFER.store(true, Ordering::Relaxed);
    CLIENT.sync_scope(Arc::new(client.into()), work)
}

pub(crate) fn install(installed: &Arc<Installed>) {
    let Ok(runtime) = Handle::try_current() else {
        return;
    };
    // Dropped after the lock, because that may take a while.
    let _replaced;
    let mut of_runtimes = OF_RUNTIMES.write();
    let same = of_runtimes.iter().position(|(id, _)| *id == runtime.id());
    let oldest = (of_runtimes.len() >= MAX_RUNTIMES).then_some(0);
    _replaced = same.or(oldest).map(|index| of_runtimes.remove(index));
    of_runtimes.push((runtime.id(), installed.clone()));
    if of_runtimes.len() > 1 {
        DIFFER.store(true, Ordering::Relaxed);
    }
}

/// The client of the current task or runtime. `None`: the one of the process.
pub(crate) fn current() -> Option<Arc<Installed>> {
    if DIFFER.load(Ordering::Relaxed) {
        find()
    } else {
        None
    }
}

#[cold]
fn find() -> Option<Arc<Installed>> {
    if let Ok(installed) = CLIENT.try_with(Arc::clone) {
        return Some(installed);
    }
    let runtime = Handle::try_current().ok()?.id();
    let of_runtimes = OF_RUNTIMES.read();
    let found = of_runtimes.iter().rfind(|(id, _)| *id == runtime);
    found.map(|(_, installed)| installed.clone())
}
