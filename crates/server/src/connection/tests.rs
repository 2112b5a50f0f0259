//! Counts the writes that the responses of HTTP/2 need.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::builder;
use crate::connection_limit::ConnectionLimit;

/// A connection that counts its writes.
struct Counted(Connection, Arc<AtomicUsize>);

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write_vectored(cx, bytes));
        self.1.fetch_add(1, Relaxed);
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The writes for the responses to calls that arrive together. Each response has this many bytes.
/// The client sends its first bytes after `delay`.
async fn writes_for(calls: usize, bytes: usize, delay: Duration) -> usize {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.set_nodelay(true).unwrap();
    let (stream, from) = listener.accept().await.unwrap();
    let mut connection = Connection::new(
        brama_tls::Plain(stream),
        Arc::new(ConnectionLimit::new(10, 4, false)).accept().unwrap(),
        &CancellationToken::new(),
        from.ip(),
        None,
    );
    connection.close_when_idle(Duration::from_secs(60));
    let writes = Arc::<AtomicUsize>::default();
    let counted = TokioIo::new(Counted(connection, writes.clone()));
    let service = service_fn(move |_| {
        std::future::ready(Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(
            vec![7; bytes],
        )))))
    });
    tokio::spawn(builder().serve_connection(counted, service).into_owned());
    if !delay.is_zero() {
        sleep(delay).await;
    }

    let (mut sender, client) = h2::client::handshake(client).await.unwrap();
    tokio::spawn(client);
    let mut call = async |calls: usize| {
        let request = || Request::get("http://node/").body(()).unwrap();
        let responses: Vec<_> = (0..calls)
            .map(|_| sender.send_request(request(), true).unwrap().0)
            .collect();
        for response in responses {
            let mut body = response.await.unwrap().into_body();
            let mut received = Vec::new();
            while let Some(data) = body.data().await {
                received.extend(data.unwrap());
            }
            assert_eq!(received, vec![7; bytes]);
        }
    };
    // The handshake has writes of its own.
    call(1).await;
    writes.store(0, Relaxed);
    call(calls).await;
    writes.load(Relaxed)
}

#[tokio::test]
async fn responses_of_the_size_of_a_status_share_a_write() {
    for delay in [Duration::ZERO, Duration::from_millis(20)] {
        assert_eq!(writes_for(10, 600, delay).await, 1, "{delay:?}");
    }
}

#[tokio::test]
async fn a_large_response_needs_only_one_write() {
    assert_eq!(writes_for(1, 10_000, Duration::ZERO).await, 1);
}
