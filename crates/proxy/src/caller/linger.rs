//! Closes a connection whose caller may still be sending.
//!
//! Closing a socket with unread bytes resets it. The caller would then get an error for its upload,
//! and never read the response that says why. So the rest is read and discarded first.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{LINGER, LINGER_PAUSE};

/// Tells the caller that no more bytes follow.
pub(crate) async fn end_output(stream: &mut TcpStream) {
    // This fails only for a connection that is gone.
    let _ = stream.shutdown().await;
}

/// Ends the output, and waits until the caller has ended its own.
pub(crate) async fn close(stream: &mut TcpStream) {
    end_output(stream).await;
    let mut discarded = vec![0; 16 * 1024];
    let rest = async { while let Ok(Ok(1..)) = timeout(LINGER_PAUSE, stream.read(&mut discarded)).await {} };
    let _ = timeout(LINGER, rest).await;
}
