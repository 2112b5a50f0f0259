//! Speaks HTTP on an open connection to the upstream.

use std::error::Error;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use http_body::Body;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

use crate::limits::MAX_HEAD_BYTES;
use crate::problem::{Kind, Problem};
use crate::upstream::socket::{Output, Socket};

/// A body that hyper can send from the task of a connection.
pub(crate) trait RequestBody: Body<Data: Send, Error: Into<BoxError>> + Send + 'static {}
impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static> RequestBody for B {}

type BoxError = Box<dyn Error + Send + Sync>;

/// A connection for requests with the body `B`. Dropping it closes the connection.
pub(crate) struct Link<B> {
    pub(super) sender: SendRequest<B>,
    pub(super) output: Arc<Mutex<Output>>,
    /// Without the rest of the link, it ends when the current request is written.
    pub(crate) task: AbortOnDropHandle<()>,
}

pub(super) async fn begin<B: RequestBody>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<Link<B>, Problem> {
    let output = Arc::<Mutex<Output>>::default();
    let socket = Socket {
        stream,
        output: output.clone(),
    };
    let (sender, mut connection) = Builder::new()
        .max_buf_size(MAX_HEAD_BYTES)
        .max_header_size(MAX_HEAD_BYTES)
        .preserve_header_case(true)
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(socket))
        .await
        .map_err(|error| no_connection(&error))?;
    let polled = output.clone();
    let task = AbortOnDropHandle::new(tokio::spawn(poll_fn(move |cx| {
        polled.lock().is_polled = true;
        // The request or its response gets each error of the connection.
        let result = Pin::new(&mut connection).poll(cx).map(drop);
        polled.lock().is_polled = false;
        result
    })));
    Ok(Link { sender, output, task })
}

/// Nothing of a request was used yet, so the error can be shown.
pub(super) fn no_connection(error: &(dyn Error + 'static)) -> Problem {
    let cause = std::iter::successors(Some(error), |error| (*error).source()).last();
    Kind::UpstreamUnreachable.because(format!(
        "cannot connect to the upstream: {}",
        cause.unwrap_or(error)
    ))
}
