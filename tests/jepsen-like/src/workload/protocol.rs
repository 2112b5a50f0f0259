//! Sends batches and requests for permits through either service. The history has one form for
//! both.

use std::time::Duration;

use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::fleet_client::FleetClient;
use rand::RngExt;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::history::Item;
use crate::rpc::timed;

/// The share of the items of `Fleet.Sync` that have sampled calls.
const WITH_SAMPLES: f64 = 0.3;

/// The service that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `Circuits.Report` and `Circuits.Acquire`.
    Circuits,
    /// `Fleet.Sync`, which needs feature level 7.
    Fleet,
}

impl Protocol {
    /// Adds what only the items of this protocol have.
    pub(super) fn prepare(self, item: &mut Item, rng: &mut impl RngExt) {
        item.details.by_sync = self == Self::Fleet;
        if item.details.by_sync && rng.random_bool(WITH_SAMPLES) {
            let successes = rng.random_range(0..=item.count('S'));
            // Without a sampled success, the last failures count if the run is long. The checkers
            // do not model that, so these are always sampled.
            let last = item.outcomes.rsplit('S').next().filter(|_| successes == 0);
            let least = last.map_or(0, |last| last.matches('F').count() as u32);
            let failures = rng.random_range(least..=item.count('F'));
            item.details.picked = Some((successes as u8, failures as u8));
        }
    }

    pub(super) async fn report(
        self,
        node: Channel,
        request: v1::ReportRequest,
        within: Duration,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        if self == Self::Circuits {
            return CircuitsClient::new(node).report(timed(request, within)).await;
        }
        let request = v1::SyncRequest {
            session: request.session,
            items: request.items,
            ..Default::default()
        };
        let synced = FleetClient::new(node)
            .sync(timed(request, within))
            .await?
            .into_inner();
        let item = |result: v1::SyncItemResult| result.applied.ok_or_else(|| status_of(result.error));
        Ok(Response::new(v1::ReportResponse {
            revision: synced.header.map_or(0, |header| header.revision),
            items: synced.results.into_iter().map(item).collect::<Result<_, _>>()?,
            ..Default::default()
        }))
    }

    pub(super) async fn acquire(
        self,
        node: Channel,
        request: v1::AcquireRequest,
        within: Duration,
    ) -> Result<Response<v1::AcquireResponse>, Status> {
        if self == Self::Circuits {
            return CircuitsClient::new(node).acquire(timed(request, within)).await;
        }
        let request = v1::SyncRequest {
            acquire: vec![request],
            ..Default::default()
        };
        let synced = FleetClient::new(node).sync(timed(request, within)).await?;
        let permit = synced.into_inner().permits.pop().unwrap_or_default();
        permit
            .answer
            .map(Response::new)
            .ok_or_else(|| status_of(permit.error))
    }
}

/// The error of one entry, as the other service returns it.
fn status_of(error: Option<v1::ReportError>) -> Status {
    let Some(error) = error else {
        return Status::internal("an entry has neither an answer nor an error");
    };
    let details = ErrorDetails::with_error_info(error.reason, "brama", [] as [(String, String); 0]);
    Status::with_error_details(error.code.into(), error.message, details)
}
