//! The service `brama.v1.Fleet`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::BoxStream;
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use brama_core::FeatureLevel;
use brama_core::command::reply::Reply;
use brama_core::command::{ClientName, ReportBatch, ReportItem};
use brama_core::layers::deployment::instance_hash;
use brama_core::limits::{MAX_CALLER_BYTES, MAX_REASON_BYTES, MAX_REPORT_ITEMS};
use brama_core::types::text::cut;
use brama_core::{CircuitName, Machine, Refusal};
use brama_proto::json::Repairs;
use brama_proto::reason::ErrorReason;
use brama_proto::v1::fleet_server::Fleet;
use brama_proto::{convert, v1};
use brama_raft::ProposeError;
use brama_sync::{BatchOptions, MemoryFull, StreamOptions, Wanted};

use super::report_stream::error_response;
use super::{MAX_TIMEOUT, RpcResult, open};
use crate::access::Origin;
use crate::api::warnings::session_id;
use crate::api::{Api, MAX_CATCH_UP, unexpected};
use crate::{access, errors};

const MAX_PERMITS: usize = 16;
const DEFAULT_HEARTBEAT_MS: u32 = 1000;

#[derive(Default)]
pub(super) struct Circuits {
    pub(super) wanted: Vec<(Wanted, Option<v1::CircuitRegistration>)>,
    /// Views with errors.
    pub(super) refused: Vec<v1::CircuitView>,
    /// What the node has ignored in registrations.
    pub(super) ignored: Vec<String>,
}

#[tonic::async_trait]
impl Fleet for Api {
    async fn sync(&self, mut request: Request<v1::SyncRequest>) -> RpcResult<v1::SyncResponse> {
        let repairs: Repairs = request.extensions_mut().remove().unwrap_or_default();
        let arrived = Instant::now();
        let (mut request, deadline) = self.open_of_client(request).await?;
        let mut circuits = self.wanted_circuits(&mut request, &repairs);
        // The rare parts are boxed, so that the future of a report is small.
        let mut policy_notes = Vec::new();
        if circuits.wanted.iter().any(|(_, register)| register.is_some()) {
            policy_notes = Box::pin(self.register_wanted(&mut circuits, &request, arrived, deadline)).await?;
        }
        let sessions = self.sessions_of(&request);
        let session = session_id(request.session.as_ref());
        let (results, revision) = self
            .report_items(&mut request, &repairs, !circuits.wanted.is_empty(), deadline)
            .await?;
        let permits = join_all(request.acquire.into_iter().enumerate().map(|(position, wanted)| {
            let wanted = readable(&repairs, "acquire", position)
                .and_then(|()| allowed_name(wanted.name.as_ref(), "acquire", position))
                .map(|name| (name, wanted));
            // A client that has not reported yet waits like any other that the controller lacks.
            let unknown = request.client.as_ref().map(|_| 0);
            self.permit(wanted, sessions.last().copied().or(unknown), deadline)
        }))
        .await;
        let warnings = [
            self.session_warning(revision.and(session)),
            self.policy_warning(&circuits.ignored),
        ];
        // Before the views, so that they are at least as new as this says.
        let has_quorum = self.replica.has_quorum() || self.serves_modes(&circuits.wanted);
        let mut views = circuits.refused;
        views.extend(
            circuits
                .wanted
                .iter_mut()
                .filter_map(|(wanted, _)| self.fleet.view(wanted, &sessions, request.with_status)),
        );
        Ok(Response::new(v1::SyncResponse {
            header: self.header(revision.unwrap_or_else(|| self.replica.read(Machine::revision))),
            has_quorum,
            pace: Some(self.fleet.pace()),
            views,
            results,
            permits,
            policy_notes,
            warning: warnings
                .into_iter()
                .flatten()
                .reduce(|first, second| format!("{first}; {second}")),
            ..Default::default()
        }))
    }

    type WatchStream = BoxStream<'static, Result<v1::SyncResponse, Status>>;

    async fn watch(&self, mut request: Request<v1::SyncRequest>) -> RpcResult<Self::WatchStream> {
        let repairs: Repairs = request.extensions_mut().remove().unwrap_or_default();
        let slot = self.subscriber_slot()?;
        // A node that is starting lets its callers wait, and thousands come at once.
        let waiting = self
            .fleet
            .reserve(decoded_bytes(request.get_ref()))
            .map_err(no_memory)?;
        let (mut request, _) = self.open_of_client(request).await?;
        drop(waiting);
        if !request.items.is_empty() || !request.acquire.is_empty() {
            return Err(errors::invalid(
                "items",
                "and acquire must be empty: send them with Sync",
            ));
        }
        let Circuits { wanted, refused, .. } = self.wanted_circuits(&mut request, &repairs);
        let sessions = self.sessions_of(&request);
        let client = request.client.unwrap_or_default();
        let [instance, service, host, version] =
            [&client.instance, &client.service, &client.host, &client.version]
                .map(|text| cut(text, MAX_CALLER_BYTES));
        tracing::debug!(
            ?instance,
            ?service,
            ?host,
            ?version,
            circuits = wanted.len(),
            "a client watches circuits"
        );
        let options = StreamOptions {
            heartbeat_ms: match request.heartbeat_ms {
                0 => DEFAULT_HEARTBEAT_MS,
                ms => ms.clamp(50, 10_000),
            },
            with_status: request.with_status,
            refused,
        };
        let wanted = wanted.into_iter().map(|(wanted, _)| wanted).collect();
        let (views, names) = self
            .fleet
            .watch(instance, sessions, wanted, options)
            .map_err(no_memory)?;
        let listed = self
            .monitor
            .clients
            .watch(&Origin::current(), &client, names, self.replica.now());
        let api = self.clone();
        let messages = futures::stream::unfold(views, async |mut views| Some((views.next().await, views)))
            .map(move |next| {
                let _while_streaming = &listed;
                let (mut message, revision) = next.map_err(no_memory)?;
                slot.position().set(revision);
                message.header = api.header(revision);
                Ok(message)
            })
            // A token of its own, because each poll locks it.
            .take_until(self.end_streams.child_token().cancelled_owned())
            .chain(futures::stream::once(async { Err(errors::resume_elsewhere()) }));
        Ok(Response::new(messages.boxed()))
    }
}

impl Api {
    /// Whether the feature level of the cluster has this service.
    fn serves_fleet(&self) -> bool {
        self.replica
            .read(|machine| machine.feature_level().has_fleet_protocol())
    }

    /// Whether the views of these circuits hold although the cluster is stalled, because each has a
    /// mode. So a process that starts during a stall still learns what an operator has decided.
    fn serves_modes(&self, wanted: &[(Wanted, Option<v1::CircuitRegistration>)]) -> bool {
        let now = self.replica.now();
        let has_mode = |(wanted, _): &(Wanted, _)| {
            let mode = self.replica.read(|machine| machine.status(&wanted.name)?.mode);
            mode.is_some_and(|mode| mode.ends_at.is_none_or(|end| now < end))
        };
        !wanted.is_empty() && wanted.iter().all(has_mode) && self.replica.is_current()
    }

    /// Checks a request, and waits until this node can serve it. Returns it with its deadline.
    async fn open_of_client(
        &self,
        request: Request<v1::SyncRequest>,
    ) -> Result<(v1::SyncRequest, Instant), Status> {
        let has_deadline = request.metadata().contains_key("grpc-timeout");
        let (mut request, mut deadline) = open(request)?;
        if request.timeout_ms > 0 {
            let stated = Instant::now() + Duration::from_millis(request.timeout_ms.into()).min(MAX_TIMEOUT);
            deadline = if has_deadline {
                deadline.min(stated)
            } else {
                stated
            };
        }
        for (field, entries, max) in [
            ("circuits", request.circuits.len(), MAX_REPORT_ITEMS),
            ("items", request.items.len(), MAX_REPORT_ITEMS),
            ("acquire", request.acquire.len(), MAX_PERMITS),
        ] {
            if entries > max {
                return Err(errors::invalid(
                    field,
                    &format!("has {entries} entries, at most {max} are allowed"),
                ));
            }
        }
        self.check_joined()?;
        if !self.replica.is_recovered() || !self.serves_fleet() {
            Box::pin(self.replica.linearize(deadline))
                .await
                .map_err(errors::read)?;
            self.check_rights_again()?;
            self.cluster_id()?;
            if !self.serves_fleet() {
                let text = "this client needs feature level 7: run `brama cluster upgrade`";
                return Err(errors::plain(Code::Unimplemented, ErrorReason::Refused, text));
            }
        }
        if !request.cluster_id.is_empty() && request.cluster_id != self.cluster_id_text() {
            request.circuits.iter_mut().for_each(|circuit| circuit.seen = 0);
            request
                .items
                .iter_mut()
                .for_each(|item| item.generation = Some(0));
        }
        Ok((request, deadline))
    }

    /// The sessions of the client of a request, the newest at the end. A request without items need
    /// not state its session.
    fn sessions_of(&self, request: &v1::SyncRequest) -> Vec<u128> {
        let of_client = |client| self.monitor.clients.sessions(&Origin::current(), client);
        let mut sessions = request.client.as_ref().map_or_else(Vec::new, of_client);
        if let Some(stated) = session_id(request.session.as_ref()) {
            sessions.retain(|session| *session != stated);
            sessions.push(stated);
        }
        sessions
    }

    fn wanted_circuits(&self, request: &mut v1::SyncRequest, repairs: &Repairs) -> Circuits {
        let mut circuits = Circuits::default();
        let unknown = repairs.unknown_options.iter();
        circuits
            .ignored
            .extend(unknown.map(|option| format!("{option} is an unknown option")));
        for (position, mut circuit) in request.circuits.drain(..).enumerate() {
            let name = allowed_name(circuit.name.as_ref(), "circuits", position);
            let name = match repairs.error("circuits", position) {
                // The client needs the view of an existing circuit more than an error.
                Some(error)
                    if error.field.contains("].register")
                        && name.as_ref().is_ok_and(|name| self.has_circuit(name)) =>
                {
                    circuit.register = None;
                    if circuits.ignored.is_empty() {
                        circuits
                            .ignored
                            .push(cut(&error.to_string(), MAX_REASON_BYTES).to_owned());
                    }
                    name
                }
                _ => readable(repairs, "circuits", position).and(name),
            };
            match name {
                Ok(name) => circuits
                    .wanted
                    .push((Wanted::new(name, &circuit.tag, circuit.seen), circuit.register)),
                Err(status) => circuits.refused.push(self.refused_view(circuit.name, &status)),
            }
        }
        circuits
    }

    pub(super) fn has_circuit(&self, name: &CircuitName) -> bool {
        self.replica
            .read(|machine| machine.available(name, machine.time()).is_some())
    }

    pub(super) fn refused_view(&self, name: Option<v1::CircuitName>, status: &Status) -> v1::CircuitView {
        v1::CircuitView {
            name,
            revision: self.replica.read(Machine::revision),
            admit: v1::Admit::Missing.into(),
            error: Some(error_response(self, status)),
            ..Default::default()
        }
    }

    /// Returns a result for each item, and the revision after them. `reads_views`: this node then
    /// has applied them.
    async fn report_items(
        &self,
        request: &mut v1::SyncRequest,
        repairs: &Repairs,
        reads_views: bool,
        deadline: Instant,
    ) -> Result<(Vec<v1::SyncItemResult>, Option<u64>), Status> {
        let options = BatchOptions {
            can_wait: request.can_wait,
            bytes: request.encoded_len(),
            token: access::token(),
            deadline,
        };
        let mut items = Vec::with_capacity(request.items.len());
        let check = |(position, item)| v1::SyncItemResult {
            applied: None,
            error: readable(repairs, "items", position)
                .and_then(|()| allowed_item(item, position))
                .map(|item| items.push(item))
                .err()
                .map(|status| error_response(self, &status)),
        };
        let mut results: Vec<_> = request.items.drain(..).enumerate().map(check).collect();
        let (origin, info, now) = (Origin::current(), request.client.as_ref(), self.replica.now());
        if items.is_empty() {
            self.monitor.clients.record(&origin, info, None, now);
            return Ok((results, None));
        }
        let count = items.len();
        let instance = request.client.as_ref().map_or("", |client| &client.instance);
        let session = convert::session(request.session.take()).map_err(errors::refusal)?;
        // The controller counts the successes of each service too, so it needs each name once.
        let is_unnamed = |machine: &Machine| {
            machine.feature_level().has_incidents_while_closed()
                && session.is_some_and(|session| machine.service_of(session.id).is_none())
        };
        let client =
            info.filter(|_| items.iter().any(ReportItem::has_failures) || self.replica.read(is_unnamed));
        let batch = ReportBatch {
            session,
            items,
            is_deciding: info.is_some() || reads_views,
            client: client.map(|info| {
                Arc::new(client_name(
                    info,
                    &origin,
                    self.replica.read(Machine::feature_level),
                ))
            }),
        };
        self.monitor.clients.record(&origin, info, Some(&batch), now);
        let settles = session.filter(|_| reads_views && !request.can_wait);
        let failing = settles.map_or_else(Vec::new, |_| self.control.failing_circuits(&batch));
        let (reply, applied) = self
            .fleet
            .report(instance, batch, options)
            .await
            .map_err(errors::propose)?;
        let Reply::Reported(reply) = reply else {
            return Err(unexpected(&reply));
        };
        let accepted = results.iter_mut().filter(|result| result.error.is_none());
        if reply.items.len() == count {
            accepted
                .zip(&reply.items)
                .for_each(|(result, item)| result.applied = Some(item.into()));
        } else {
            let cause = "this sequence was applied before, with other items or other rights".to_owned();
            let error = error_response(self, &errors::propose(ProposeError::Unknown { cause }));
            accepted.for_each(|result| result.error = Some(error.clone()));
        }
        if reads_views {
            self.replica
                .catch_up(
                    applied,
                    MAX_CATCH_UP.min(deadline.saturating_duration_since(Instant::now())),
                )
                .await;
            if let Some(session) = settles.filter(|_| !failing.is_empty()) {
                Box::pin(self.control.settle(failing, session.id, deadline)).await;
            }
        }
        Ok((results, Some(applied.revision)))
    }

    async fn permit(
        &self,
        request: Result<(CircuitName, v1::AcquireRequest), Status>,
        session: Option<u128>,
        deadline: Instant,
    ) -> v1::SyncPermit {
        let answer = async {
            let (name, request) = request?;
            let permit = convert::permit_id(&request.permit_id).map_err(errors::refusal)?;
            if let Some((refusal, revision)) = self.fleet.refusal(&name, permit, session) {
                return Ok(self.acquire_response(refusal, revision));
            }
            self.acquire_until(request, session, deadline).await
        };
        let answer = answer.await;
        v1::SyncPermit {
            pause_ms: self.fleet.permit_pause_ms(),
            error: answer.as_ref().err().map(|status| error_response(self, status)),
            answer: answer.ok(),
        }
    }
}

fn client_name(info: &v1::ClientInfo, origin: &Origin, level: FeatureLevel) -> ClientName {
    let host = match origin.address.filter(|_| info.host.is_empty()) {
        Some(address) => address.to_string().into(),
        None => cut(&info.host, MAX_CALLER_BYTES).into(),
    };
    ClientName {
        service: cut(&info.service, MAX_CALLER_BYTES).into(),
        host,
        instance: instance_hash(cut(&info.instance, MAX_CALLER_BYTES)).filter(|_| level.stores_memory()),
    }
}

/// About the memory of a request for a stream.
fn decoded_bytes(request: &v1::SyncRequest) -> usize {
    request.encoded_len() + request.circuits.capacity() * size_of::<v1::WantedCircuit>()
}

fn no_memory(full: MemoryFull) -> Status {
    errors::limit_reached(ErrorReason::TooManySubscribers, full.limit, full.to_string())
}

/// Fails if the entry was JSON with a field that cannot be read.
fn readable(repairs: &Repairs, list: &str, position: usize) -> Result<(), Status> {
    match repairs.error(list, position) {
        Some(error) => Err(errors::invalid(
            cut(&error.field, MAX_CALLER_BYTES),
            &error.problem,
        )),
        None => Ok(()),
    }
}

fn allowed_name(name: Option<&v1::CircuitName>, list: &str, position: usize) -> Result<CircuitName, Status> {
    let name = convert::circuit_name(name).map_err(|refusal| of_entry(refusal, list, position))?;
    access::check_circuit(&name)?;
    Ok(name)
}

fn allowed_item(item: v1::ReportItem, position: usize) -> Result<ReportItem, Status> {
    allowed_name(item.name.as_ref(), "items", position)?;
    convert::report_item(item).map_err(|refusal| of_entry(refusal, "items", position))
}

/// Puts the entry before the field of an error.
fn of_entry(refusal: Refusal, list: &str, position: usize) -> Status {
    errors::refusal(convert::within(&format!("{list}[{position}]"))(refusal))
}
