//! Finds out whether a server is a node, before the first request is sent to it.
//!
//! A wrong port often has a server too: the peer port of a node, or any other program. Without this
//! check, such a server would refuse requests that another node could serve.

use std::sync::Arc;
use std::time::Duration;

use brama_proto::reason::ERROR_DOMAIN;
use brama_proto::transport::{needs_encryption, was_cut};
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use super::tls::Channel;
use crate::outcome::class::TONIC_TIMEOUT;
use crate::outcome::reason;

/// A node that is still recovering its state waits for this long, and then says so.
const NODE_TIMEOUT: Duration = Duration::from_millis(300);

/// A header of the fake cluster in the response to `GetConfig`: its views have no holds. So the
/// view that the client makes from the response to `Register` has none either.
pub(crate) const NO_HOLDS_HEADER: &str = "brama-no-holds";

#[derive(Clone, Debug)]
pub(super) struct ConnectError {
    pub(super) message: Arc<str>,
    /// Whether another kind of server answered. A node that is only unreachable may come back soon.
    pub(super) is_other_server: bool,
    /// Whether nothing answered in time. The node may only be slow.
    pub(super) is_timeout: bool,
}

impl ConnectError {
    pub(super) fn unreachable(message: impl Into<Arc<str>>) -> Self {
        Self {
            message: message.into(),
            is_other_server: false,
            is_timeout: false,
        }
    }

    pub(super) fn timeout(message: String) -> Self {
        Self {
            is_timeout: true,
            ..Self::unreachable(message)
        }
    }
}

/// Reads the cluster's default policy, which changes nothing. Returns whether the node's views have
/// holds. `None`: it is a node, but it cannot serve requests now.
pub(super) async fn identify(channel: Channel, extra_time: Duration) -> Result<Option<bool>, ConnectError> {
    let mut request = Request::new(v1::GetConfigRequest {
        name: None,
        consistency: Some(v1::Consistency {
            level: Some(v1::consistency::Level::Local(true)),
        }),
    });
    request.set_timeout(NODE_TIMEOUT + extra_time);
    match CircuitsClient::new(channel).get_config(request).await {
        Ok(response) => Ok(Some(!response.metadata().contains_key(NO_HOLDS_HEADER))),
        Err(status) if is_from_node(&status) => Ok(None),
        Err(status) => Err(ConnectError {
            message: describe(&status).into(),
            is_other_server: is_from_other_server(&status),
            is_timeout: status.code() == Code::DeadlineExceeded || status.message() == TONIC_TIMEOUT,
        }),
    }
}

/// Nodes give a reason for each error.
pub(super) fn is_from_node(status: &Status) -> bool {
    let info = status.get_details_error_info();
    info.is_some_and(|info| info.domain == ERROR_DOMAIN)
}

fn is_from_other_server(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    if cause.is_none() {
        // A response. Proxies send these codes for a node that they cannot reach.
        return !was_cut(status)
            && !matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::ResourceExhausted
            );
    }
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<h2::Error>() {
            // What the server sent is not HTTP/2.
            return error.is_library() && error.reason() != Some(h2::Reason::NO_ERROR);
        }
        cause = error.source();
    }
    false
}

fn describe(status: &Status) -> String {
    match std::error::Error::source(status) {
        // A node that accepts only encrypted connections gives this answer.
        Some(_) if needs_encryption(status) => {
            "it accepts only encrypted connections: enable the feature `tls`, and set `ClientBuilder::ca_file`"
                .to_owned()
        }
        // tonic's own text is only `transport error`.
Some(cause) => reason::of_error(cause),
        None if status.message().is_empty() => format!("it answered {:?}", status.code()),
        None => format!("it answered {:?}: {}", status.code(), status.message()),
    }
}
