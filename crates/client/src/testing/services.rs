//! The gRPC services of the fake cluster.

use std::collections::{HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use brama_core::command::query::ListQuery;
use brama_core::command::reply::{Admission, BatchReply, Reply};
use brama_core::command::{ClusterId, Command, PermitId};
use brama_core::event::{Event, EventSelector, cursor};
use brama_core::layers::deployment::{Claim, Process};
use brama_core::policy::Policy;
use brama_core::selector::Selector;
use brama_core::{CircuitName, Refusal};
use brama_proto::reason::ErrorReason;
use brama_proto::status::{self, refusal};
use brama_proto::v1::circuits_server::Circuits;
use brama_proto::v1::events_server::Events;
use brama_proto::{convert, v1};
use futures::{Stream, StreamExt};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use super::cluster_state::ClusterState;
use crate::admission::Ramp;
use crate::base::random;
use crate::transport::identify::NO_HOLDS_HEADER;

/// The only node of the fake cluster.
#[derive(Clone, Debug)]
pub(super) struct Services {
    pub(super) state: Arc<ClusterState>,
}

pub(super) type RpcResult<T> = Result<Response<T>, Status>;
pub(super) type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Services {
    /// The current state, for a query with this selector.
    pub(super) fn reader_for(&self, selector: &Selector) -> brama_core::Machine {
        let frozen = self.state.read(|machine| machine.freeze());
        frozen.for_selector(selector, self.state.now()).reader()
    }

    pub(super) fn apply(&self, command: Result<Command, Refusal>) -> Result<(Reply, u64), Status> {
        self.check_reachable()?;
        let applied = command.and_then(|command| self.state.apply(command));
        applied.map_err(refusal)
    }

    pub(super) fn check_reachable(&self) -> Result<(), Status> {
        if *self.state.reachable().borrow() {
            return Ok(());
        }
        Err(status::plain(
            Code::Unavailable,
            ErrorReason::NoLeader,
            "the fake cluster is unreachable",
        ))
    }

    fn manual_transition(&self, command: Result<Command, Refusal>) -> RpcResult<v1::ManualResponse> {
        match self.apply(command)? {
            (Reply::Changed { circuit }, _) => Ok(Response::new(v1::ManualResponse {
                header: None,
                circuit: Some((&*circuit).into()),
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    /// During the ramp after the circuit closed, nodes reject a part of the calls.
    fn reject_by_ramp(&self, name: &CircuitName) -> Option<Admission> {
        let circuit = self.state.read(|machine| machine.status(name))?;
        Ramp::of(&circuit)?.reject(random::random(), self.state.now(), circuit.generation)
    }

    fn outcome(&self, command: Result<Command, Refusal>) -> RpcResult<v1::OutcomeResponse> {
        let (Reply::Reported(reply), revision) = self.apply(command)? else {
            return Err(Status::internal("not a report"));
        };
        let item: v1::ReportItemResponse = reply.items.first().map(Into::into).unwrap_or_default();
        if item.result() == v1::ItemResult::NotFound {
            return Err(status::plain(
                Code::NotFound,
                ErrorReason::CircuitNotFound,
                "no such circuit",
            ));
        }
        Ok(Response::new(v1::OutcomeResponse {
            header: None,
            result: item.result,
            state: item.state,
            generation: item.generation,
            failure_count: item.failure_count,
            revision,
            warning: None,
        }))
    }

    /// The selected events of `cluster` after `position`, with progress after each event. The
    /// stream ends when the cluster becomes unreachable or is replaced.
    fn event_stream(
        &self,
        cluster: ClusterId,
        position: u64,
        selects: impl Fn(&Event) -> bool + Send + 'static,
    ) -> Messages<v1::SubscribeResponse> {
        let services = self.clone();
        let revision = self.state.revision();
        let reachable = self.state.reachable();
        // Nodes send the position first.
        let first = VecDeque::from([services.progress(cluster, position)]);
        let begin = (position, first, revision, reachable);
        let stream = futures::stream::unfold(
            begin,
            move |(mut position, mut ready, mut revision, mut reachable)| {
                let services = services.clone();
                let batch = ready.is_empty().then(|| services.state.events_after(position));
                for event in batch.unwrap_or_default() {
                    position = event.revision;
                    if selects(&event) {
                        ready.push_back(event_message(cluster, &event));
                    }
                    ready.push_back(services.progress(cluster, position));
                }
                async move {
                    let mut has_changed = false;
                    loop {
                        let is_replaced = services.state.id() != cluster;
                        if is_replaced || !*reachable.borrow_and_update() {
                            return None;
                        }
                        if let Some(message) = ready.pop_front() {
                            return Some((Ok(message), (position, ready, revision, reachable)));
                        }
                        if has_changed || *revision.borrow_and_update() > position {
                            // The next turn reads the new events. Until then the old position
                            // holds. The clock may have advanced without an event.
                            let message = services.progress(cluster, position);
                            return Some((Ok(message), (position, ready, revision, reachable)));
                        }
                        tokio::select! {
                            changed = revision.changed() => {
                                changed.ok()?;
                                has_changed = true;
                            }
                            changed = reachable.changed() => changed.ok()?,
                        }
                    }
                }
            },
        );
        stream.boxed()
    }

    fn progress(&self, cluster: ClusterId, revision: u64) -> v1::SubscribeResponse {
        v1::SubscribeResponse {
            cursor: cursor::encode(cluster, revision),
            message: Some(v1::subscribe_response::Message::Progress(v1::Progress {
                revision,
                has_quorum: true,
                time: Some(convert::timestamp(self.state.now())),
            })),
        }
    }
}

fn event_message(cluster: ClusterId, event: &Event) -> v1::SubscribeResponse {
    v1::SubscribeResponse {
        cursor: cursor::encode(cluster, event.revision),
        message: Some(v1::subscribe_response::Message::Event(event.into())),
    }
}

#[tonic::async_trait]
impl Circuits for Services {
    async fn register(&self, request: Request<v1::RegisterRequest>) -> RpcResult<v1::RegisterResponse> {
        let request = request.into_inner();
        // The clients share one process, and the clock stands still. So each counts as a new one,
        // and as the only caller.
        let level = self.state.read(|machine| machine.feature_level());
        let now = self.state.now();
        let process = convert::declaring_process(&request, level, now).map(|process| Process {
            instance: Default::default(),
            started_at: now,
            claim: match process.claim {
                Claim::ByDefault => Claim::Alone,
                claim => claim,
            },
            ..process
        });
        let command = convert::register(request);
        let declared = match &command {
            Ok(Command::Register(register)) => register.policy.clone(),
            _ => Policy::default(),
        };
        let command = command.map(|command| convert::declaration(command, process.clone()));
        match self.apply(command)?.0 {
            Reply::Registered {
                created,
                circuit,
                kept,
            } => Ok(Response::new(v1::RegisterResponse {
                header: None,
                circuit: Some((&*circuit).into()),
                created,
                look_alikes: Vec::new(),
                kept: kept.as_deref().map(Into::into),
                note: self.state.read(|machine| {
                    convert::policy_note(machine, &circuit.name, &declared, process.as_ref())
                }),
            })),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn unregister(&self, request: Request<v1::UnregisterRequest>) -> RpcResult<v1::UnregisterResponse> {
        match self.apply(convert::unregister(request.into_inner()))? {
            (Reply::Unregistered { existed }, _) => {
                let header = None;
                Ok(Response::new(v1::UnregisterResponse { header, existed }))
            }
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn configure(&self, request: Request<v1::ConfigureRequest>) -> RpcResult<v1::ConfigureResponse> {
        match self.apply(convert::configure(request.into_inner()))? {
            (Reply::Configured { changed, policy }, _) => Ok(Response::new(v1::ConfigureResponse {
                header: None,
                policy: Some((&*policy).into()),
                changed,
                hidden: Vec::new(),
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn get_config(&self, request: Request<v1::GetConfigRequest>) -> RpcResult<v1::GetConfigResponse> {
        self.check_reachable()?;
        let name = request.into_inner().name;
        let name = name.map(|name| convert::circuit_name(Some(&name)));
        let name = name.transpose().map_err(refusal)?;
        let config = self.state.read(|machine| convert::config(machine, name.as_ref()));
        let response = match (config, name) {
            (None, Some(name)) => return Err(not_found(&name)),
            (config, _) => config.unwrap_or_default(),
        };
        let mut response = Response::new(response);
        response
            .metadata_mut()
            .insert(NO_HOLDS_HEADER, MetadataValue::from_static("1"));
        Ok(response)
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> RpcResult<v1::StatusResponse> {
        self.check_reachable()?;
        let name = convert::circuit_name(request.into_inner().name.as_ref()).map_err(refusal)?;
        let found = self.state.read(|machine| machine.status(&name));
        let circuit = found.ok_or_else(|| not_found(&name))?;
        Ok(Response::new(v1::StatusResponse {
            header: None,
            circuit: Some((&circuit).into()),
        }))
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::ListResponse> {
        self.check_reachable()?;
        let message = request.into_inner();
        let query = ListQuery {
            scope: message.scope,
            states: convert::states(&message.states).map_err(refusal)?,
            identifier_prefix: message.identifier_prefix,
            selector: selector(message.selector)?.unwrap_or_default(),
            rights: None,
            after: None,
            // All circuits are on one page, so there are no page tokens.
            limit: usize::MAX,
        };
        let circuits = self.reader_for(&query.selector).list(&query);
        Ok(Response::new(v1::ListResponse {
            circuits: circuits.iter().map(Into::into).collect(),
            ..Default::default()
        }))
    }

    async fn available(&self, request: Request<v1::AvailableRequest>) -> RpcResult<v1::AvailableResponse> {
        self.check_reachable()?;
        let name = convert::circuit_name(request.into_inner().name.as_ref()).map_err(refusal)?;
        let now = self.state.now();
        let found = self.state.read(|machine| machine.available(&name, now));
        let circuit = found.ok_or_else(|| not_found(&name))?;
        Ok(Response::new(circuit.into()))
    }

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> RpcResult<v1::AcquireResponse> {
        let message = request.into_inner();
        let permit = convert::permit_id(&message.permit_id).map_err(refusal)?;
        let permit = permit.unwrap_or_else(|| PermitId(random::random()));
        let name = convert::circuit_name(message.name.as_ref());
        let command = name.clone().map(|name| Command::Acquire {
            name,
            permit,
            session: None,
        });
        let (Reply::Admission(admission), _) = self.apply(command)? else {
            return Err(Status::internal("not an admission"));
        };
        let rejection = name.ok().and_then(|name| self.reject_by_ramp(&name));
        Ok(Response::new(rejection.unwrap_or(admission).into()))
    }

    async fn report(&self, request: Request<v1::ReportRequest>) -> RpcResult<v1::ReportResponse> {
        match self.apply(convert::report(request.into_inner()))? {
            (Reply::Reported(BatchReply { items, .. }), revision) => Ok(Response::new(v1::ReportResponse {
                header: Some(v1::ResponseHeader {
                    cluster_id: self.state.id().to_string(),
                    revision,
                    ..Default::default()
                }),
                items: items.iter().map(Into::into).collect(),
                revision,
                warning: None,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    type ReportStreamStream = Messages<v1::ReportStreamResponse>;

    async fn report_stream(
        &self,
        _: Request<Streaming<v1::ReportRequest>>,
    ) -> RpcResult<Self::ReportStreamStream> {
        Err(Status::unimplemented(
            "the fake cluster does not support `ReportStream`",
        ))
    }

    async fn success(&self, request: Request<v1::SuccessRequest>) -> RpcResult<v1::OutcomeResponse> {
        self.outcome(convert::success(request.into_inner()))
    }

    async fn failure(&self, request: Request<v1::FailureRequest>) -> RpcResult<v1::OutcomeResponse> {
        self.outcome(convert::failure(request.into_inner()))
    }

    async fn open_circuit(&self, request: Request<v1::OpenCircuitRequest>) -> RpcResult<v1::ManualResponse> {
        self.manual_transition(convert::open_circuit(request.into_inner()))
    }

    async fn close_circuit(
        &self,
        request: Request<v1::CloseCircuitRequest>,
    ) -> RpcResult<v1::ManualResponse> {
        self.manual_transition(convert::close_circuit(request.into_inner()))
    }

    async fn reset_circuit(
        &self,
        request: Request<v1::ResetCircuitRequest>,
    ) -> RpcResult<v1::ManualResponse> {
        self.manual_transition(convert::reset_circuit(request.into_inner()))
    }
}

#[tonic::async_trait]
impl Events for Services {
    type SubscribeStream = Messages<v1::SubscribeResponse>;

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> RpcResult<Self::SubscribeStream> {
        use v1::subscribe_request::From;
        self.check_reachable()?;
        let message = request.into_inner();
        if !message.filter.is_empty() {
            return Err(status::plain(
                Code::Unimplemented,
                ErrorReason::Refused,
                "the fake cluster does not support filter expressions: use `filter_with`",
            ));
        }
        let names = names(&message.names)?;
        let events = message.events.iter().map(|name| {
            let problem = || status::invalid("events", &format!("has the unknown event {name:?}"));
            EventSelector::parse(name).ok_or_else(problem)
        });
        let events: Vec<_> = events.collect::<Result<_, _>>()?;
        let scopes = message.scopes;
        let selector = selector(message.selector)?;
        let cluster = self.state.id();
        let oldest = self.state.read(|machine| machine.oldest_revision());
        let position = match message.from {
            None => *self.state.revision().borrow(),
            Some(From::Oldest(_)) => oldest - 1,
            Some(From::After(text)) => {
                cursor::decode(cluster, &text).map_err(|error| status::cursor("after", error))?
            }
        };
        if position < oldest - 1 {
            return Err(status::compacted(cursor::encode(cluster, oldest - 1), oldest));
        }
        let selects = move |event: &Event| {
            let name = event.name.as_ref();
            let scope = name.and_then(|name| name.scope.as_deref()).unwrap_or_default();
            (names.is_empty() || name.is_some_and(|name| names.contains(name)))
                && (scopes.is_empty() || (name.is_some() && scopes.iter().any(|wanted| wanted == scope)))
                && (events.is_empty() || events.iter().any(|wanted| wanted.selects(event)))
                && selector.as_ref().is_none_or(|selector| selector.selects(event))
        };
        Ok(Response::new(self.event_stream(cluster, position, selects)))
    }

    type WatchStream = Messages<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        use v1::watch_response::Message;
        self.check_reachable()?;
        let message = request.into_inner();
        let names = names(&message.names)?;
        let selector = selector(message.selector)?;
        let (cluster, circuits, revision) = self.state.read(|machine| {
            let circuits = if names.is_empty() {
                machine.list(&ListQuery {
                    selector: selector.clone().unwrap_or_default(),
                    limit: usize::MAX,
                    ..ListQuery::default()
                })
            } else {
                names.iter().filter_map(|name| machine.status(name)).collect()
            };
            let cluster = machine.cluster_id().unwrap_or_default();
            (cluster, circuits, machine.revision())
        });
        let synced = v1::WatchSynced {
            revision,
            circuits: circuits.len() as u64,
            time: Some(convert::timestamp(self.state.now())),
            cluster_id: cluster.to_string(),
        };
        let circuits = circuits.iter().map(Into::into).collect();
        let snapshot = [
            v1::WatchResponse {
                cursor: String::new(),
                message: Some(Message::Snapshot(v1::WatchSnapshot { circuits })),
            },
            v1::WatchResponse {
                cursor: cursor::encode(cluster, revision),
                message: Some(Message::Synced(synced)),
            },
        ];
        let snapshot = futures::stream::iter(snapshot.map(Ok));
        if message.snapshot_only {
            return Ok(Response::new(snapshot.boxed()));
        }
        let selects = move |event: &Event| {
            // An event without a name can change the policy of every circuit.
            let Some(name) = &event.name else { return true };
            (names.is_empty() || names.contains(name))
                && selector.as_ref().is_none_or(|selector| selector.selects(event))
        };
        let events = self.event_stream(cluster, revision, selects).map(|message| {
            let v1::SubscribeResponse { cursor, message } = message?;
            let message = message.map(|message| match message {
                v1::subscribe_response::Message::Event(event) => Message::Event(event),
                v1::subscribe_response::Message::Progress(progress) => Message::Progress(progress),
            });
            Ok(v1::WatchResponse { cursor, message })
        });
        Ok(Response::new(snapshot.chain(events).boxed()))
    }
}

fn names(names: &[v1::CircuitName]) -> Result<HashSet<CircuitName>, Status> {
    let names = names.iter().map(|name| convert::circuit_name(Some(name)));
    names.collect::<Result<_, _>>().map_err(refusal)
}

fn selector(message: Option<v1::Selector>) -> Result<Option<Selector>, Status> {
    message.map(convert::selector).transpose().map_err(refusal)
}

fn not_found(name: &CircuitName) -> Status {
    refusal(Refusal::CircuitNotFound {
        name: name.to_string(),
    })
}

pub(super) fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply: {reply:?}"))
}
