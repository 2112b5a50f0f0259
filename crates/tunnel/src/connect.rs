//! Sends `CONNECT`, and reads the proxy's response.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::forward_proxy::ForwardProxy;

const MAX_HEAD_BYTES: usize = 32 * 1024;
const MAX_HEADERS: usize = 100;

/// Why a proxy opened no tunnel. The message continues a sentence that names the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TunnelError {
    /// The connection ended, or the response is invalid or has a head of over 32 KiB.
    #[error("sent no HTTP response")]
    NoResponse,
    /// The proxy refused the request.
    #[error("answered with the status {0}")]
    Status(u16),
}

impl ForwardProxy {
    /// Turns a new connection to this proxy into a tunnel, for a protocol in which the client
    /// speaks first. The proxy resolves `host`, which must come from a parsed URL and have no
    /// brackets. The caller sets the deadline.
    ///
    /// # Errors
    /// The proxy has not answered with a 2xx status.
    pub async fn tunnel(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        host: &str,
        port: u16,
    ) -> Result<(), TunnelError> {
        let authority = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        let authorization = self.authorization.as_ref();
        let authorization = authorization.map(|value| format!("Proxy-Authorization: {value}\r\n"));
        let request = format!(
            "CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{}\r\n",
            authorization.unwrap_or_default()
        );
        let written = stream.write_all(request.as_bytes()).await;
        written.map_err(|_| TunnelError::NoResponse)?;
        match final_status(stream).await.ok_or(TunnelError::NoResponse)? {
            200..300 => Ok(()),
            status => Err(TunnelError::Status(status)),
        }
    }
}

/// Reads up to the end of the first head that is not an interim response.
async fn final_status(stream: &mut (impl AsyncRead + Unpin)) -> Option<u16> {
    let (mut bytes, mut start) = (Vec::with_capacity(1024), 0);
    loop {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        match (response.parse(&bytes[start..]).ok()?, response.code) {
            (httparse::Status::Complete(length), Some(100..200)) => start += length,
            (httparse::Status::Complete(_), status) => return status,
            (httparse::Status::Partial, _) => {
                if bytes.len() > MAX_HEAD_BYTES || stream.read_buf(&mut bytes).await.ok()? == 0 {
                    return None;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn any_2xx_opens_a_tunnel() {
        let proxy: ForwardProxy = "ann:secret@p:1".parse().unwrap();
        let endless = format!("HTTP/1.1 200 OK\r\nA: {}\r\n\r\n", "a".repeat(1 << 20));
        for (response, expected) in [
            ("HTTP/1.0 200 Connection established\r\n\r\n", Ok(())),
            ("HTTP/1.1 100 Wait\r\n\r\nHTTP/1.1 204\r\nVia: p\r\n\r\n", Ok(())),
            ("HTTP/1.1 302 Found\r\n\r\n", Err(TunnelError::Status(302))),
            ("HTTP/1.1 407 Who\r\n\r\n<p>", Err(TunnelError::Status(407))),
            ("HTTP/1.1 200 OK\r\n", Err(TunnelError::NoResponse)),
            ("SSH-2.0\r\n\r\n", Err(TunnelError::NoResponse)),
            (&endless, Err(TunnelError::NoResponse)),
        ] {
            let mut stream = tokio::io::join(response.as_bytes(), Vec::new());
            assert_eq!(proxy.tunnel(&mut stream, "::1", 443).await, expected);
            assert_eq!(
                str::from_utf8(stream.writer()).unwrap(),
                "CONNECT [::1]:443 HTTP/1.1\r\nHost: [::1]:443\r\n\
                 Proxy-Authorization: Basic YW5uOnNlY3JldA==\r\n\r\n"
            );
        }
    }
}
