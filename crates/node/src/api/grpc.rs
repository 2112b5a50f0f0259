//! The gRPC services, one file a service, and what they share: reading requests and their
//! deadlines.

mod access;
mod backup;
mod circuits;
mod cluster;
mod control;
mod event_message_cache;
mod events;
mod fleet;
pub(super) mod history;
mod incidents;
mod kept;
mod monitor;
mod nodes;
mod pagination;
mod policies;
mod registrations;
mod report_stream;
mod suspensions;
mod takeovers;
mod webhooks;

use std::time::Duration;

use axum::middleware::from_fn_with_state;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::HealthService;

use brama_core::Machine;
use brama_core::format::snapshot::Frozen;
use brama_core::limits::MAX_APPLY_BYTES;
use brama_core::selector::Selector;
use brama_proto::convert::{self, within};
use brama_proto::encoded::events_server::EventsServer;
use brama_proto::v1;
use brama_proto::v1::access_server::AccessServer;
use brama_proto::v1::backups_server::BackupsServer;
use brama_proto::v1::circuits_server::CircuitsServer;
use brama_proto::v1::cluster_server::ClusterServer;
use brama_proto::v1::control_server::ControlServer;
use brama_proto::v1::fleet_server::FleetServer;
use brama_proto::v1::history_server::HistoryServer;
use brama_proto::v1::monitor_server::MonitorServer;
use brama_proto::v1::nodes_server::NodesServer;
use brama_proto::v1::policies_server::PoliciesServer;
use brama_proto::v1::webhooks_server::WebhooksServer;
use brama_server::messages::check_size;
use brama_server::{Services, blocking};

pub(super) use self::event_message_cache::EventMessageCache;
use super::Api;
use super::http::guard::{Guard, check_host_of_http1};
use super::http::json;
use crate::access::PortAccess;
use crate::{DESCRIPTORS, errors};

/// The result of a method of a service.
type RpcResult<T> = Result<tonic::Response<T>, Status>;

/// The timeout of a call whose client sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest timeout of a call; longer ones are shortened.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// A call ends this long before the client's deadline. So the client gets an error such as "no
/// leader, nothing was changed", and not `DEADLINE_EXCEEDED`, which leaves the outcome open.
const RESPONSE_MARGIN: Duration = Duration::from_millis(100);

/// All services of `brama.v1`, also as HTTP/JSON, reflection, and health.
pub(crate) fn services(
    api: Api,
    health: HealthServer<HealthService>,
    guard: Guard,
) -> Result<Services<CircuitsServer<Api>, PortAccess>, tonic_reflection::server::Error> {
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure();
        DESCRIPTORS.into_iter().fold(builder, |builder, set| {
            builder.register_encoded_file_descriptor_set(set)
        })
    };
    let stats = api.stats.clone();
    let access = api.access.clone();
    let circuits = CircuitsServer::new(api.clone());
    let fleet = FleetServer::new(api.clone());
    let replica = api.replica.clone();
    let services = Routes::new(EventsServer::new(api.clone()))
        .add_service(ClusterServer::new(api.clone()))
        .add_service(BackupsServer::new(api.clone()))
        .add_service(ControlServer::new(api.clone()))
        .add_service(PoliciesServer::new(api.clone()).max_decoding_message_size(MAX_APPLY_BYTES))
        .add_service(AccessServer::new(api.clone()))
        .add_service(fleet.clone())
        .add_service(MonitorServer::new(api.clone()))
        .add_service(WebhooksServer::new(api.clone()))
        .add_service(HistoryServer::new(api.clone()))
        .add_service(NodesServer::new(api))
        .add_service(circuits.clone());
    let json = json::router(
        services.clone().prepare().into_axum_router(),
        replica,
        stats.clone(),
        guard.clone(),
        access.clone(),
    );
    let router = services
        .add_service(reflection().build_v1()?)
        .add_service(reflection().build_v1alpha()?)
        .add_service(health)
        .prepare()
        .into_axum_router()
        .layer(from_fn_with_state(guard, check_host_of_http1))
        .merge(json);
    Ok(Services {
        frequent: circuits,
        fleet: Box::new(move |request| fleet.clone().call(request)),
        router,
        stats,
        access: PortAccess(access),
    })
}

/// Returns the message of a request, if it is not too large, and the deadline of the call.
fn open<T: prost::Message>(request: tonic::Request<T>) -> Result<(T, Instant), Status> {
    let deadline = deadline(request.metadata());
    let message = request.into_inner();
    // The port has checked the size of gRPC, but not that of a message that is made from JSON.
    check_size(message.encoded_len())?;
    Ok((message, deadline))
}

/// Converts the selector of a request. Without one, all circuits are selected.
fn selector(message: Option<v1::Selector>) -> Result<Selector, Status> {
    let selector = convert::selector(message.unwrap_or_default());
    selector.map_err(within("selector")).map_err(errors::refusal)
}

/// Converts the selector of a stream of events.
fn standing_selector(message: Option<v1::Selector>) -> Result<Selector, Status> {
    let selector = selector(message)?;
    (selector.validate_standing().map_err(within("selector"))).map_err(errors::refusal)?;
    Ok(selector)
}

/// Reads many circuits, or all of them. `read` runs on a thread for blocking work. The state is
/// frozen, so new log entries are not delayed.
async fn read_frozen<T: Send + 'static>(
    frozen: Frozen,
    read: impl FnOnce(&Machine) -> T + Send + 'static,
) -> Result<T, Status> {
    let reading = blocking::run(move || read(&frozen.reader()));
    reading
        .await
        .map_err(|error| Status::internal(format!("cannot read the circuits: {error}")))
}

fn deadline(metadata: &MetadataMap) -> Instant {
    let timeout = metadata
        .get("grpc-timeout")
        .and_then(|value| value.to_str().ok())
        .and_then(parse_timeout);
    let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT);
    Instant::now() + timeout - (timeout / 10).min(RESPONSE_MARGIN)
}

/// Parses the header `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_before_the_deadline_of_its_client() {
        let time_ms = |timeout: Option<&str>| {
            let mut metadata = MetadataMap::new();
            if let Some(timeout) = timeout {
                metadata.insert("grpc-timeout", timeout.parse().unwrap());
            }
            (deadline(&metadata) - Instant::now()).as_millis()
        };
        assert_eq!(
            [Some("200m"), Some("2S"), Some("1H"), None].map(time_ms),
            [180, 1900, 59_900, 9900]
        );
    }

    #[test]
    fn grpc_timeouts_are_parsed() {
        assert_eq!(parse_timeout("10S"), Some(Duration::from_secs(10)));
        assert_eq!(parse_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(
            parse_timeout("99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        for bad in ["", "S", "10", "-1S", "123456789S", "10X", "é"] {
            assert_eq!(parse_timeout(bad), None, "{bad:?}");
        }
    }
}
