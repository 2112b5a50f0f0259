//! Waits for optional deadlines.

use tokio::time::Instant;

/// `None`: never.
pub(crate) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
