//! Sends reports and requests for permits with `Fleet.Sync`, or with the methods of `Circuits` if
//! the cluster lacks it. Sessions and permits are the same for both, so a retry can use the other.

use std::time::Duration;

use brama_proto::reason::ERROR_DOMAIN;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::fleet_client::FleetClient;
use tonic::{Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::channel::Channel;
use super::pool::Pool;

/// One attempt to report. A request without `client` is not that of a deciding client.
pub(crate) async fn report(
    pool: &Pool,
    channel: Channel,
    request: Request<v1::SyncRequest>,
) -> Result<Response<v1::SyncResponse>, Status> {
    if pool.has_fleet_protocol() && request.get_ref().client.is_some() {
        return FleetClient::new(channel).sync(request).await;
    }
    let request = request.map(|sync| v1::ReportRequest {
        session: sync.session,
        items: sync.items,
    });
    let response = CircuitsClient::new(channel).report(request).await?;
    Ok(response.map(|report| v1::SyncResponse {
        header: Some(v1::ResponseHeader {
            revision: report.revision,
            ..report.header.unwrap_or_default()
        }),
        results: report
            .items
            .into_iter()
            .map(|item| v1::SyncItemResult {
                applied: Some(item),
                error: None,
            })
            .collect(),
        ..Default::default()
    }))
}

/// One attempt to get a permit. Also returns the shortest pause after a refusal.
pub(crate) async fn acquire(
    pool: &Pool,
    channel: Channel,
    client: Option<&v1::ClientInfo>,
    request: Request<v1::AcquireRequest>,
) -> Result<Response<(v1::AcquireResponse, Duration)>, Status> {
    if !pool.has_fleet_protocol() || client.is_none() {
        return Ok(CircuitsClient::new(channel)
            .acquire(request)
            .await?
            .map(|answer| (answer, Duration::ZERO)));
    }
    let request = request.map(|acquire| v1::SyncRequest {
        client: client.cloned(),
        acquire: vec![acquire],
        ..Default::default()
    });
    let permit = FleetClient::new(channel)
        .sync(request)
        .await?
        .into_inner()
        .permits
        .pop()
        .unwrap_or_default();
    match permit.answer {
        Some(answer) => Ok(Response::new((
            answer,
            Duration::from_millis(permit.pause_ms.into()),
        ))),
        None => Err(status(permit.error.unwrap_or_default())),
    }
}

/// The error of an entry, as the error of a request.
fn status(error: v1::ReportError) -> Status {
    Status::with_error_details(
        error.code.into(),
        error.message,
        ErrorDetails::with_error_info(error.reason, ERROR_DOMAIN, []),
    )
}
