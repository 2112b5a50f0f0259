//! The response to a call that is refused because the node is overloaded.
//!
//! A node must refuse calls much faster than it can process them, or the refusals use all of its
//! time. So the headers of the response are made once.

use std::sync::LazyLock;
use std::time::Duration;

use http::{HeaderMap, Response};
use tonic::Status;
use tonic::body::Body;

use brama_proto::status;

/// When a client may send a call again that the node could not process.
pub const RETRY_AFTER: Duration = Duration::from_millis(250);

static HEADERS: LazyLock<HeaderMap> =
    LazyLock::new(|| Status::from(Overloaded).into_http::<()>().into_parts().0.headers);

/// A node gets more calls than it can process. Its response has this as an extension, so
/// that it is counted without decoding its headers.
#[derive(Clone, Copy, Debug)]
pub struct Overloaded;

impl From<Overloaded> for Status {
    fn from(_: Overloaded) -> Self {
        let text = "this node gets more calls than it can process; nothing was changed";
        status::overloaded(text, RETRY_AFTER)
    }
}

impl Overloaded {
    pub(crate) fn response(self) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        *response.headers_mut() = HEADERS.clone();
        response.extensions_mut().insert(self);
        response
    }
}
