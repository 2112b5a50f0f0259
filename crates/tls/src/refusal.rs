//! Refuses connections without TLS, in the protocol that the client speaks.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

const HTTP_1: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Connection: close\r\nContent-Length: 66\r\n\r\n\
    this node accepts only encrypted connections: use https:// and TLS";
pub(crate) const HTTP_2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A frame of HTTP/2 with no settings.
pub(crate) const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
/// The end of the connection, with the code INADEQUATE_SECURITY and a text of 44 bytes.
const GOAWAY: &[u8] = b"\0\0\x34\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0c\
    this node accepts only encrypted connections";
/// The type of the frame with which a request begins.
const HEADERS: u8 = 1;
/// How long a refused client may take to send its request, and then to close its side.
const PATIENCE: Duration = Duration::from_secs(2);

/// Tells the client why, and closes the connection.
pub(crate) async fn refuse(mut stream: TcpStream) {
    let mut begin = [0; 4];
    if stream.read_exact(&mut begin).await.is_err() {
        return;
    }
    let response = if HTTP_2_PREFACE.starts_with(&begin) {
        // Libraries report the reason only to requests that they have sent. A later one learns
        // only that the connection is closed.
        let _ = timeout(PATIENCE, first_request(&mut stream, begin.len())).await;
        GOAWAY
    } else {
        HTTP_1
    };
    // The client may be gone.
    if stream.write_all(response).await.is_ok() {
        close(stream).await;
    }
}

/// Waits until a request of HTTP/2 begins. `read`: the bytes of the preface that were read.
async fn first_request(stream: &mut TcpStream, read: usize) -> io::Result<()> {
    stream.write_all(SETTINGS).await?;
    let mut skipped = (HTTP_2_PREFACE.len() - read) as u64;
    loop {
        copy(&mut (&mut *stream).take(skipped), &mut sink()).await?;
        let mut header = [0; 9];
        stream.read_exact(&mut header).await?;
        if header[3] == HEADERS {
            return Ok(());
        }
        skipped = u32::from_be_bytes([0, header[0], header[1], header[2]]).into();
    }
}

/// Closes a connection after the other side has. Bytes that arrive at a closed socket reset the
/// connection, and the other side then fails before it reads why it is refused.
pub(crate) async fn close(mut stream: TcpStream) {
    if stream.shutdown().await.is_ok() {
        let _ = timeout(PATIENCE, copy(&mut stream, &mut sink())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_responses_have_the_lengths_that_they_state() {
        let text = HTTP_1.windows(4).position(|part| part == b"\r\n\r\n").unwrap() + 4;
        let head = std::str::from_utf8(&HTTP_1[..text]).unwrap();
        let length = format!("Content-Length: {}\r\n", HTTP_1.len() - text);
        assert!(head.contains(&length), "{length}");
        // Frames have a header of 9 bytes.
        assert_eq!(usize::from(GOAWAY[2]), GOAWAY.len() - 9);
    }
}
