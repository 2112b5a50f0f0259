//! The service `brama.v1.Circuits`.

use futures::stream::BoxStream;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use brama_core::circuit::StateName;
use brama_core::command::query::{Availability, CircuitStatus, ListQuery};
use brama_core::command::reply::{Admission, BatchReply, ItemReply, Reply};
use brama_core::command::{Command, PermitId, Registrant};
use brama_core::layers::deployment::Claim;
use brama_core::layers::{Field, Target};
use brama_core::status::ramp;
use brama_core::{CircuitName, Machine, Refusal};
use brama_proto::v1::circuits_server::Circuits;
use brama_proto::{convert, v1};
use v1::consistency::Level;

use super::monitor::{allowed_name, optional_name};
use super::{RpcResult, open, pagination, read_frozen, report_stream, selector};
use crate::api::warnings::session_id;
use crate::api::{Api, probe_traffic, unexpected};
use crate::{access, errors};

/// The longest time for which a rejection waits to be recorded as a use of its circuit.
const MAX_USE_DELAY: std::time::Duration = std::time::Duration::from_millis(100);

#[tonic::async_trait]
impl Circuits for Api {
    async fn register(&self, request: Request<v1::RegisterRequest>) -> RpcResult<v1::RegisterResponse> {
        let (message, deadline) = open(request)?;
        let level = self.replica.read(|machine| machine.feature_level());
        let mut process = convert::declaring_process(&message, level, self.replica.now());
        let has_policy = message.policy.is_some();
        let mut command = convert::register(message).map_err(errors::refusal)?;
        let mut declared = None;
        if let Command::Register(register) = &mut command {
            register.is_restricted = !access::may_operate();
            // Only a client states an instance. Without access control, it has each role.
            let is_client = level.follows_by_default()
                && process
                    .as_ref()
                    .is_some_and(|process| !process.instance.is_empty());
            if !register.is_restricted && !is_client {
                register.registrant = Registrant::Operator;
            }
            declared = has_policy.then(|| register.policy.clone());
            if let Some(process) = process
                .as_mut()
                .filter(|process| process.claim == Claim::ByDefault)
            {
                // This node may not know yet that the circuit exists.
                self.replica.linearize(deadline).await.map_err(errors::read)?;
                let names = [register.name.clone()].into();
                if !self
                    .called_only_by(&process.service, names, deadline)
                    .await
                    .is_empty()
                {
                    process.claim = Claim::Alone;
                }
            }
        }
        if process.is_some() && !self.has_layers() {
            // This node may not know the level of the cluster yet.
            self.prepare_read(None, deadline).await?;
        }
        let command = convert::declaration(command, process.clone().filter(|_| self.has_layers()));
        match self.apply(Ok(command), deadline).await? {
            (
                Reply::Registered {
                    created,
                    circuit,
                    kept,
                },
                revision,
            ) => {
                let mut similar = self.similar_names.find(&circuit.name, deadline).await;
                similar.retain(access::includes);
                if created && !similar.is_empty() {
                    let others: Vec<_> = similar.iter().map(convert::escaped).collect();
                    tracing::warn!(
                        circuit = convert::escaped(&circuit.name),
                        others = others.join(", "),
                        "the name of a new circuit looks the same as that of another circuit: each counts its own calls"
                    );
                }
                Ok(Response::new(v1::RegisterResponse {
                    header: self.header(revision),
                    circuit: Some(self.described(&circuit)),
                    created,
                    look_alikes: similar.iter().map(Into::into).collect(),
                    kept: kept.as_deref().map(Into::into),
                    note: declared.and_then(|declared| {
                        self.replica.read(|machine| {
                            let is_current = machine.revision() >= revision;
                            is_current.then(|| {
                                convert::policy_note(machine, &circuit.name, &declared, process.as_ref())
                            })?
                        })
                    }),
                }))
            }
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn unregister(&self, request: Request<v1::UnregisterRequest>) -> RpcResult<v1::UnregisterResponse> {
        let (message, deadline) = open(request)?;
        match self.apply(convert::unregister(message), deadline).await? {
            (Reply::Unregistered { existed }, revision) => Ok(Response::new(v1::UnregisterResponse {
                header: self.header(revision),
                existed,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn configure(&self, request: Request<v1::ConfigureRequest>) -> RpcResult<v1::ConfigureResponse> {
        let (message, deadline) = open(request)?;
        let cleared = message.clear.clone();
        let command = convert::configure(message).map_err(errors::refusal)?;
        let (name, set) = match &command {
            Command::Configure(configure) => (configure.name.clone(), configure.set.clone()),
            _ => Default::default(),
        };
        let target = name.map_or(Target::Cluster, Target::Circuit);
        let is_cleared = |field: Field| cleared.iter().any(|option| option == field.name());
        match self.apply(Ok(command), deadline).await? {
            (Reply::Configured { changed, policy }, revision) => Ok(Response::new(v1::ConfigureResponse {
                header: self.header(revision),
                policy: Some((&*policy).into()),
                changed,
                hidden: self.hidden_values(target, set, is_cleared).await,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn get_config(&self, request: Request<v1::GetConfigRequest>) -> RpcResult<v1::GetConfigResponse> {
        let (message, deadline) = open(request)?;
        let name = optional_name(message.name.as_ref())?;
        self.prepare_read(message.consistency, deadline).await?;
        let response = self.replica.read(|machine| {
            Some(v1::GetConfigResponse {
                header: self.header(machine.revision()),
                ..convert::config(machine, name.as_ref())?
            })
        });
        Ok(Response::new(response.ok_or_else(|| not_found(name.as_ref()))?))
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> RpcResult<v1::StatusResponse> {
        let (message, deadline) = open(request)?;
        let name = allowed_name(message.name.as_ref())?;
        self.prepare_read(message.consistency, deadline).await?;
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let found = self.replica.read(|machine| {
            let circuit = conditions.describe(&machine.status(&name)?, machine, now);
            Some((circuit, machine.revision()))
        });
        let (circuit, revision) = found.ok_or_else(|| not_found(Some(&name)))?;
        Ok(Response::new(v1::StatusResponse {
            header: self.header(revision),
            circuit: Some(circuit),
        }))
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::ListResponse> {
        let (message, deadline) = open(request)?;
        let limit = pagination::limit(message.page_size)?;
        let wanted = convert::conditions(&message.conditions).map_err(errors::refusal)?;
        let query = ListQuery {
            scope: message.scope,
            states: convert::states(&message.states).map_err(errors::refusal)?,
            identifier_prefix: message.identifier_prefix,
            after: pagination::decode_token(&message.page_token)?,
            // One more than the page has, to know whether there is a next page.
            limit: limit + 1,
            selector: selector(message.selector)?,
            rights: access::limited_rights(),
        };
        self.prepare_read(message.consistency, deadline).await?;
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let frozen = self
            .replica
            .read(Machine::freeze)
            .for_selector(&query.selector, now);
        let list = move |machine: &Machine| {
            let found = machine.list_where(&query, |circuit| {
                wanted.is_empty() || wanted.contains(&conditions.of(circuit, now))
            });
            let page = found.iter().take(limit);
            let page = pagination::fill(page.map(|status| conditions.describe(status, machine, now)));
            (page, found.len(), machine.revision())
        };
        let (circuits, found, revision) = read_frozen(frozen, list).await?;
        let next_page_token = match circuits.last().and_then(|last| last.name.as_ref()) {
            Some(last) if circuits.len() < found => pagination::encode_token(last),
            _ => String::new(),
        };
        Ok(Response::new(v1::ListResponse {
            header: self.header(revision),
            circuits,
            next_page_token,
        }))
    }

    async fn available(&self, request: Request<v1::AvailableRequest>) -> RpcResult<v1::AvailableResponse> {
        let (message, deadline) = open(request)?;
        let name = allowed_name(message.name.as_ref())?;
        self.ensure_consistency(message.consistency, Level::Local(true), deadline)
            .await?;
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let response = self.replica.read(|machine| {
            let (mut availability, circuit) = machine.available(&name, now).zip(machine.health(&name))?;
            probe_traffic::follow(&mut availability, circuit, now);
            Some(v1::AvailableResponse {
                header: self.header(machine.revision()),
                condition: v1::Condition::from(conditions.of(circuit, now)).into(),
                ..availability.into()
            })
        });
        response.map(Response::new).ok_or_else(|| not_found(Some(&name)))
    }

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> RpcResult<v1::AcquireResponse> {
        let (message, deadline) = open(request)?;
        self.acquire_until(message, None, deadline)
            .await
            .map(Response::new)
    }

    async fn report(&self, request: Request<v1::ReportRequest>) -> RpcResult<v1::ReportResponse> {
        let (message, deadline) = open(request)?;
        let session = session_id(message.session.as_ref());
        match self.apply(convert::report(message), deadline).await? {
            (Reply::Reported(reply), revision) => {
                Ok(Response::new(self.report_response(&reply, session, revision)))
            }
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    type ReportStreamStream = BoxStream<'static, Result<v1::ReportStreamResponse, Status>>;

    async fn report_stream(
        &self,
        request: Request<Streaming<v1::ReportRequest>>,
    ) -> RpcResult<Self::ReportStreamStream> {
        Ok(Response::new(Box::pin(report_stream::answer_reports(
            self.clone(),
            request,
        ))))
    }

    async fn success(&self, request: Request<v1::SuccessRequest>) -> RpcResult<v1::OutcomeResponse> {
        let (message, deadline) = open(request)?;
        let (name, session) = (message.name.clone(), session_id(message.session.as_ref()));
        let outcome = self.apply(convert::success(message), deadline).await?;
        self.outcome_response(name.as_ref(), session, outcome)
    }

    async fn failure(&self, request: Request<v1::FailureRequest>) -> RpcResult<v1::OutcomeResponse> {
        let (message, deadline) = open(request)?;
        let (name, session) = (message.name.clone(), session_id(message.session.as_ref()));
        let outcome = self.apply(convert::failure(message), deadline).await?;
        self.outcome_response(name.as_ref(), session, outcome)
    }

    async fn open_circuit(&self, request: Request<v1::OpenCircuitRequest>) -> RpcResult<v1::ManualResponse> {
        let (message, deadline) = open(request)?;
        let done = self
            .apply_to_watched(convert::open_circuit(message), deadline)
            .await?;
        self.manual_response(done)
    }

    async fn close_circuit(
        &self,
        request: Request<v1::CloseCircuitRequest>,
    ) -> RpcResult<v1::ManualResponse> {
        let (message, deadline) = open(request)?;
        self.manual_response(self.apply(convert::close_circuit(message), deadline).await?)
    }

    async fn reset_circuit(
        &self,
        request: Request<v1::ResetCircuitRequest>,
    ) -> RpcResult<v1::ManualResponse> {
        let (message, deadline) = open(request)?;
        self.manual_response(self.apply(convert::reset_circuit(message), deadline).await?)
    }
}

impl Api {
    /// `session`: that of the deciding client that asks.
    pub(super) async fn acquire_until(
        &self,
        message: v1::AcquireRequest,
        session: Option<u128>,
        deadline: Instant,
    ) -> Result<v1::AcquireResponse, Status> {
        let name = allowed_name(message.name.as_ref())?;
        let permit = convert::permit_id(&message.permit_id).map_err(errors::refusal)?;
        self.prepare_read(None, deadline).await?;
        let (availability, revision) = self.availability(&name)?;
        let needs_permit = availability.state == StateName::HalfOpen;
        let now = self.replica.now();
        let is_use = availability.state == StateName::Open
            && self.replica.read(|machine| machine.needs_use(&name, now));
        if needs_permit || is_use {
            let command = Command::Acquire {
                name: name.clone(),
                permit: permit.unwrap_or_else(|| PermitId(rand::random())),
                session,
            };
            let deadline = if needs_permit {
                deadline
            } else {
                deadline.min(Instant::now() + MAX_USE_DELAY)
            };
            match self.apply(Ok(command), deadline).await {
                Ok((Reply::Admission(admission), revision)) => {
                    return Ok(self.acquire_response(admission, revision));
                }
                Ok((reply, _)) => return Err(unexpected(&reply)),
                Err(status) if needs_permit => return Err(status),
                Err(_) => {}
            }
        }
        // Only half-open circuits give out permits. Other decisions need no log entry.
        let mut admission = Admission::from(availability);
        self.apply_share(&name, &mut admission);
        Ok(self.acquire_response(admission, revision))
    }

    /// Whether a call is allowed now, by the local state and this node's clock.
    fn availability(&self, name: &CircuitName) -> Result<(Availability, u64), Status> {
        let now = self.replica.now();
        self.replica
            .read(|machine| {
                machine
                    .available(name, now)
                    .map(|availability| (availability, machine.revision()))
            })
            .ok_or_else(|| not_found(Some(name)))
    }

    /// Rejects a part of the calls while the circuit sheds calls, and during the ramp after it
    /// closed. Clients that cache the circuit do the same.
    fn apply_share(&self, name: &CircuitName, admission: &mut Admission) {
        let now = self.replica.now();
        let read = |machine: &Machine| Some((machine.status(name)?, machine.health(name)?.rejection(now)));
        let Some((status, rejection)) = self.replica.read(read) else {
            return;
        };
        let shedding = status.obeyed_shedding().zip(rejection);
        let (share, retry_after_ms, reason) = match (shedding, status.ramp_ends_at) {
            (Some((shed, rejection)), _) => (
                shed.share(),
                rejection.retry_after_ms,
                rejection.reason.unwrap_or_else(|| shed.cause.reason().into()),
            ),
            (None, Some(ends_at)) => (
                ramp::share(status.changed_at, ends_at, status.policy.ramp_min, now),
                ramp::retry_after_ms(ends_at, now),
                ramp::REASON.into(),
            ),
            (None, None) => return,
        };
        let takes_due_call = |machine: &Machine| {
            machine
                .health(name)
                .is_some_and(|circuit| self.due_calls.take(circuit, now))
        };
        if rand::random::<f64>() >= share && !self.replica.read(takes_due_call) {
            admission.admitted = false;
            admission.retry_after_ms = Some(retry_after_ms);
            admission.reason = Some(reason);
        }
    }

    /// The message of a status in a reply, with the condition of its circuit.
    pub(in crate::api) fn described(&self, status: &CircuitStatus) -> v1::Circuit {
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        self.replica
            .read(|machine| conditions.describe(status, machine, now))
    }

    pub(super) fn acquire_response(&self, admission: Admission, revision: u64) -> v1::AcquireResponse {
        v1::AcquireResponse {
            header: self.header(revision),
            ..admission.into()
        }
    }

    /// The response to a batch of reports.
    pub(super) fn report_response(
        &self,
        reply: &BatchReply,
        session: Option<u128>,
        revision: u64,
    ) -> v1::ReportResponse {
        v1::ReportResponse {
            header: Some(self.report_header(revision)),
            items: reply.items.iter().map(Into::into).collect(),
            revision: reply.revision,
            warning: self.session_warning(session),
        }
    }

    fn outcome_response(
        &self,
        name: Option<&v1::CircuitName>,
        session: Option<u128>,
        (reply, revision): (Reply, u64),
    ) -> RpcResult<v1::OutcomeResponse> {
        let Reply::Reported(batch) = reply else {
            return Err(unexpected(&reply));
        };
        match batch.items.first() {
            Some(item @ ItemReply::Counted { .. }) => {
                let item = v1::ReportItemResponse::from(item);
                Ok(Response::new(v1::OutcomeResponse {
                    header: Some(self.report_header(revision)),
                    result: item.result,
                    state: item.state,
                    generation: item.generation,
                    failure_count: item.failure_count,
                    revision: batch.revision,
                    warning: self.session_warning(session),
                }))
            }
            _ => Err(not_found(convert::circuit_name(name).ok().as_ref())),
        }
    }

    fn manual_response(&self, (reply, revision): (Reply, u64)) -> RpcResult<v1::ManualResponse> {
        let Reply::Changed { circuit } = reply else {
            return Err(unexpected(&reply));
        };
        Ok(Response::new(v1::ManualResponse {
            header: self.header(revision),
            circuit: Some(self.described(&circuit)),
        }))
    }
}

fn not_found(name: Option<&CircuitName>) -> Status {
    let name = name.map(ToString::to_string).unwrap_or_default();
    errors::refusal(Refusal::CircuitNotFound { name })
}
