//! Counts the response to a read in the [budget](super::budget), because a small request can ask
//! for megabytes. A read changes nothing, so it can still be refused when its size is known.

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;

use crate::budget::Part;
use crate::request_body::BODY_TIMEOUT;

/// A response up to this size does not count.
const FREE_BYTES: usize = 64 * 1024;
/// The message, and its JSON.
const COPIES: usize = 4;

/// A message that counts until it is dropped.
struct Counted {
    message: Bytes,
    _holder: AbortOnDropHandle<()>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

/// The response to a read that is no stream, or a refusal if it does not fit.
pub(crate) async fn within_budget(response: Response<Body>, part: &Part) -> Response<Body> {
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return response;
    }
    let (head, body) = response.into_parts();
    let collected = match body.collect().await {
        Ok(collected) => collected,
        Err(status) => return status.into_http(),
    };
    let trailers = collected.trailers().cloned().map(Ok::<_, Status>);
    let mut message = collected.to_bytes();
    if message.len() > FREE_BYTES {
        let mut reservation = part.reservation();
        if let Err(refusal) = reservation.process(COPIES * message.len()) {
            return Status::from(refusal).into_http();
        }
        // A client that does not read must not hold the budget for ever.
        let holder = tokio::spawn(async move {
            tokio::time::sleep(BODY_TIMEOUT).await;
            drop(reservation);
        });
        message = Bytes::from_owner(Counted {
            message,
            _holder: AbortOnDropHandle::new(holder),
        });
    }
    let body = Full::new(message).map_err(|never| -> Status { match never {} });
    Response::from_parts(head, Body::new(body.with_trailers(std::future::ready(trailers))))
}
