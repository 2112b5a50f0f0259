//! Sends reports and requests for permits with `Fleet.Sync`. A request without `client` is not that
//! of a deciding client, and uses the methods of `Circuits`.

use brama_proto::reason::ERROR_DOMAIN;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::fleet_client::FleetClient;
use tonic::{Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::tls::Channel;

/// The views of 1,000 circuits with the longest texts are larger than tonic's default of 4 MiB.
const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

pub(crate) fn client(channel: Channel) -> FleetClient<Channel> {
    FleetClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

pub(crate) async fn report(
    channel: Channel,
    request: Request<v1::SyncRequest>,
) -> Result<Response<v1::SyncResponse>, Status> {
    if request.get_ref().client.is_some() {
        let items = request.get_ref().items.len();
        let response = client(channel).sync(request).await?;
        let is_complete = response.get_ref().results.len() >= items;
        return is_complete.then_some(response).ok_or_else(incomplete);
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
        results: results_of(report.items),
        warning: report.warning,
        ..Default::default()
    }))
}

/// The replies of `Report`, as `Sync` has them.
pub(crate) fn results_of(items: Vec<v1::ReportItemResponse>) -> Vec<v1::SyncItemResult> {
    let result = |applied| v1::SyncItemResult { applied, error: None };
    items.into_iter().map(Some).map(result).collect()
}

/// One attempt to get a permit, for the only entry of `acquire`. Also returns the response, for its
/// views and the pause after a refusal.
pub(crate) async fn acquire(
    channel: Channel,
    request: Request<v1::SyncRequest>,
) -> Result<Response<(v1::AcquireResponse, v1::SyncResponse)>, Status> {
    if request.get_ref().client.is_none() {
        let request = request.map(|mut sync| sync.acquire.pop().unwrap_or_default());
        let response = CircuitsClient::new(channel).acquire(request).await?;
        return Ok(response.map(|answer| (answer, v1::SyncResponse::default())));
    }
    let response = client(channel).sync(request).await?.into_inner();
    let permit = response.permits.first().cloned().unwrap_or_default();
    match permit.answer {
        Some(answer) => Ok(Response::new((answer, response))),
        None => Err(permit.error.map_or_else(incomplete, status)),
    }
}

/// Such an answer counts as a broken connection: the request is sent again.
fn incomplete() -> Status {
    Status::unavailable("the answer lacks results")
}

/// The error of an entry, as the error of a request.
fn status(error: v1::ReportError) -> Status {
    Status::with_error_details(
        error.code.into(),
        error.message,
        ErrorDetails::with_error_info(error.reason, ERROR_DOMAIN, []),
    )
}
