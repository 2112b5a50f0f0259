//! Reads the body of a request, within its limit and the budget of all requests.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::Status;

use brama_core::limits::MAX_REQUEST_BYTES;
use brama_proto::json::MessageType;
use brama_proto::reason::ErrorReason;
use brama_server::budget::{OverBudget, Reservation};
use brama_server::problem::Problem;
use brama_server::upload::Upload;

use super::failure::Failure;
use crate::errors;

/// Of a body that is refused, the node skips this much, because many clients read the response
/// only after they have sent everything.
const MAX_SKIPPED_BYTES: usize = 8 * MAX_REQUEST_BYTES;

/// The whole body of a request with this type. `skipping` gets a task that outlives a refusal.
pub(super) async fn read(
    mut body: Body,
    input: &MessageType,
    reservation: &mut Reservation,
    skipping: &Mutex<JoinSet<()>>,
) -> Result<Bytes, Failure> {
    let max_bytes = input.max_body_bytes();
    let max_skipped = MAX_SKIPPED_BYTES.max(2 * max_bytes);
    let announced = body.size_hint().exact();
    let announced = announced.map(|length| usize::try_from(length).unwrap_or(usize::MAX));
    let mut upload = Upload::default();
    let collected = match announced {
        Some(length) if length > max_bytes => Ok(false),
        _ => {
            collect(
                &mut body,
                announced.unwrap_or(max_bytes),
                &mut upload,
                reservation,
            )
            .await
        }
    };
    match collected {
        Ok(true) => Ok(upload.take()),
        Ok(false) => {
            drop(upload);
            reservation.end_receiving();
            skip(body, max_skipped).await;
            let advice = input.advice();
            let text = format!("the body is too large, at most {max_bytes} bytes are allowed{advice}");
            Err(errors::limit_reached(ErrorReason::RequestTooLarge, max_bytes as u64, text).into())
        }
        Err(Failure::OverBudget) => {
            // The refusal does not wait for the rest.
            let mut skipping = skipping.lock();
            while skipping.try_join_next().is_some() {}
            skipping.spawn(skip(body, max_skipped));
            Err(Failure::OverBudget)
        }
        Err(failure) => Err(failure),
    }
}

/// Returns whether the body has ended within `max_bytes`.
async fn collect(
    body: &mut Body,
    max_bytes: usize,
    upload: &mut Upload,
    reservation: &mut Reservation,
) -> Result<bool, Failure> {
    loop {
        let next = poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok::<_, OverBudget>(frame)),
            Poll::Pending => upload.poll_give_way(cx, reservation).map(Err),
        });
        let Some(frame) = next.await? else {
            return Ok(true);
        };
        let part = frame.map_err(unreadable)?.into_data().unwrap_or_default();
        if upload.bytes().len() + part.len() > max_bytes {
            return Ok(false);
        }
        upload.append(&part, max_bytes, reservation)?;
    }
}

/// Reads on until the body ends, its time is over, or it has had so many bytes more.
async fn skip(mut body: Body, max_bytes: usize) {
    let mut skipped = 0;
    while skipped <= max_bytes
        && let Some(Ok(frame)) = body.frame().await
    {
        skipped += frame.data_ref().map_or(0, Bytes::len);
    }
}

fn unreadable(error: axum::Error) -> Problem {
    let status = Status::from_error(error.into_inner());
    match status.code() {
        tonic::Code::DeadlineExceeded => {
            Problem::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time")
        }
        _ => Problem::new(StatusCode::BAD_REQUEST, status.message()),
    }
}
