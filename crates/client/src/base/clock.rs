//! The clock of the client. It is that of timeouts, which a test can pause.

use tokio::time::Instant;

pub(crate) fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// `None`: never.
pub(crate) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
