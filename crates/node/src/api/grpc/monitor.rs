//! The service `brama.v1.Monitor`.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};
use v1::consistency::Level;

use brama_core::access::Rights;
use brama_core::circuit::StateName;
use brama_core::command::Caller;
use brama_core::limits::MAX_TOKEN_SCOPES;
use brama_core::machine::CircuitHealth;
use brama_core::selector::Pattern;
use brama_core::status::condition::Condition;
use brama_core::{CircuitName, Machine};
use brama_proto::v1::monitor_client::MonitorClient;
use brama_proto::v1::monitor_server::Monitor;
use brama_proto::{convert, v1};
use brama_raft::MemberStatus;

use super::{RpcResult, open, read_frozen, selector};
use crate::access::{self, Origin};
use crate::api::Api;
use crate::errors;
use crate::history::part_of;
use crate::monitor::{ClientQuery, Failing, STEP_MS, merge};

/// How long another node may take to answer, and the size of its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: usize = 64 * 1024 * 1024;
/// The size of the longest list in a response. gRPC clients accept 4 MiB by default.
const MAX_LIST_BYTES: usize = 3 * 1024 * 1024;
/// The most services or dependencies in a response.
const MAX_GROUPS: usize = 1000;

/// The part of all calls that failed or were rejected, from 0 to 1.
fn unsuccessful_share(traffic: &v1::CircuitTraffic) -> f64 {
    // Without rejections, equal shares stay exactly equal.
    if traffic.rejected_per_second <= 0.0 {
        return traffic.failed_share;
    }
    let (made, rejected) = (traffic.calls_per_second, traffic.rejected_per_second);
    (made * traffic.failed_share + rejected) / (made + rejected)
}

#[tonic::async_trait]
impl Monitor for Api {
    async fn list_incidents(
        &self,
        request: Request<v1::ListIncidentsRequest>,
    ) -> RpcResult<v1::ListIncidentsResponse> {
        let (message, deadline) = open(request)?;
        self.incidents(message, deadline).await.map(Response::new)
    }

    async fn list_traffic(
        &self,
        request: Request<v1::ListTrafficRequest>,
    ) -> RpcResult<v1::ListTrafficResponse> {
        let (message, deadline) = open(request)?;
        let limit = limit(message.limit, 100, 1000)?;
        let selector = selector(message.selector)?;
        let wanted = convert::conditions(&message.conditions).map_err(errors::refusal)?;
        let only = optional_name(message.name.as_ref())?;
        self.ensure_consistency(None, Level::Local(true), deadline)
            .await?;
        let rights = access::limited_rights().unwrap_or(Rights::ALL);
        let success_time = only.as_ref().and_then(|name| self.control.success_time(name));
        let (monitor, replica) = (self.monitor.clone(), self.replica.clone());
        let (mut response, shown) = blocking(move || {
            monitor.with_traffic(only.as_ref(), |traffic| {
                let (now, machine) = (replica.now(), replica.read(Machine::freeze).reader());
                let conditions = monitor.conditions();
                let is_wanted = |circuit: CircuitHealth<'_>| {
                    machine.matches_at(circuit, &selector, now)
                        && (wanted.is_empty() || wanted.contains(&conditions.of(circuit, now)))
                };
                let known = traffic.known_until(now);
                let mut found: Vec<_> = traffic
                    .rates(only.as_ref(), known)
                    .filter(|(name, _)| rights.include_scope(name.scope.as_deref()))
                    // The name is at hand, and the circuit takes a search.
                    .filter(|(name, _)| selector.matches_name(name))
                    .filter(|(name, _)| machine.health(name).is_some_and(is_wanted))
                    .collect();
                found.sort_unstable_by(|(a, of_a), (b, of_b)| {
                    unsuccessful_share(of_b)
                        .total_cmp(&unsuccessful_share(of_a))
                        .then(of_b.calls.cmp(&of_a.calls))
                        .then_with(|| a.cmp(b))
                });
                let response = v1::ListTrafficResponse {
                    total: found.len() as u64,
                    incomplete: traffic.is_incomplete(),
                    step_ms: STEP_MS as u32,
                    stalls: super::history::stalls(&machine, traffic.cut_off(), now),
                    ..Default::default()
                };
                let status = |name| Some(conditions.describe(&machine.status(name)?, &machine, now));
                let circuits = found.into_iter().take(limit).filter_map(|(name, rates)| {
                    let circuit = machine.health(name)?;
                    Some(v1::CircuitTraffic {
                        name: Some(name.into()),
                        series: message.with_series.then(|| traffic.series(name, now)).flatten(),
                        status: message.with_status.then(|| status(name)).flatten(),
                        shedding: circuit.shedding().as_ref().map(Into::into),
                        limit: circuit.running_limit().map(Into::into),
                        stopped_clients: machine.suspended_clients(name, known).len() as u32,
                        condition: v1::Condition::from(conditions.of(circuit, now)).into(),
                        admitted_share: conditions.admitted_share(circuit, now),
                        last_cause: traffic.last_cause(name).map(str::to_owned),
                        success_ms: success_time.map(|time| 1000.0 * time.as_secs_f64()),
                        ..rates
                    })
                });
                (response, fitting(circuits, MAX_LIST_BYTES))
            })
        })
        .await?;
        (response.header, response.circuits) = (self.current_header(), shown);
        Ok(Response::new(response))
    }

    async fn list_clients(
        &self,
        request: Request<v1::ListClientsRequest>,
    ) -> RpcResult<v1::ListClientsResponse> {
        let (message, deadline) = open(request)?;
        let limit = limit(message.limit, 1000, 10_000)?;
        let is_of_session = !message.session_id.is_empty();
        let question = v1::NodeClientsRequest {
            service: message.service,
            session_id: message.session_id,
            ..Default::default()
        };
        let (known, coverage) = self.ask_all_nodes(question, deadline).await?;
        let (header, now) = (self.current_header(), self.replica.now());
        let response = blocking(move || {
            let mut clients = merge::clients(known.clients, now);
            clients.sort_unstable_by(|a, b| {
                merge::unsuccessful_share(b.recent)
                    .total_cmp(&merge::unsuccessful_share(a.recent))
                    .then_with(|| (&a.service, &a.host, &a.id).cmp(&(&b.service, &b.host, &b.id)))
            });
            let services = merge::services(&clients, now, |client| merge::recent_failures(client) > 0)
                .take(MAX_GROUPS)
                .collect();
            clients.retain(|client| is_of_session || !client.gone);
            v1::ListClientsResponse {
                header,
                total: clients.len() as u64,
                services,
                clients: fitting(clients.into_iter().take(limit), MAX_LIST_BYTES),
                coverage: Some(coverage),
            }
        });
        response.await.map(Response::new)
    }

    async fn list_callers(
        &self,
        request: Request<v1::ListCallersRequest>,
    ) -> RpcResult<v1::ListCallersResponse> {
        let (message, deadline) = open(request)?;
        let limit = limit(message.limit, 100, 1000)?;
        let name = allowed_name(message.name.as_ref())?;
        let question = v1::NodeClientsRequest {
            name: message.name,
            ..Default::default()
        };
        let (known, coverage) = self.ask_all_nodes(question, deadline).await?;
        let (header, now) = (self.current_header(), self.replica.now());
        let recovered_at = self.monitor.conditions().recovered_at(&name);
        let response = read_frozen(self.replica.read(Machine::freeze), move |machine| {
            let incident = machine.health(&name).and_then(|circuit| circuit.incident());
            let failing = Failing {
                now,
                incident_at: incident.map(|incident| incident.started_at),
                recovered_at,
            };
            let suspects: HashSet<_> = machine.suspects(&name, now).into_iter().collect();
            let stops = machine.suspended_clients(&name, now).into_iter();
            let stops: HashMap<_, _> = stops.map(|stop| (stop.session, stop)).collect();
            let mut clients = merge::clients(known.clients, now);
            for client in &mut clients {
                let ids = client.sessions.iter().filter_map(|id| id[..].try_into().ok());
                let session = ids.map(u128::from_be_bytes).find(|id| suspects.contains(id));
                client.suspect = session.is_some();
                client.stop = session.and_then(|id| stops.get(&id)).map(|stop| v1::ClientStop {
                    rule: Some((&stop.rule).into()),
                    since: Some(convert::timestamp(stop.since)),
                    probe_at: stop.probe_at.map(convert::timestamp),
                });
            }
            let total = clients.iter().filter(|client| !client.gone).count();
            let services = merge::services(&clients, now, |client| failing.includes(client))
                .take(MAX_GROUPS)
                .collect();
            let mut clients = failing.named(clients);
            clients.sort_unstable_by(|a, b| {
                let weight = |client: &v1::Client| {
                    (
                        client.suspect,
                        merge::recent_failures(client),
                        client.total_failures,
                    )
                };
                weight(b)
                    .cmp(&weight(a))
                    .then_with(|| (&a.host, &a.id).cmp(&(&b.host, &b.id)))
            });
            v1::ListCallersResponse {
                header,
                services,
                total_failing: clients.len() as u64,
                failing: fitting(clients.into_iter().take(limit), MAX_LIST_BYTES),
                total: total as u64,
                coverage: Some(coverage),
            }
        });
        response.await.map(Response::new)
    }

    async fn list_dependencies(
        &self,
        request: Request<v1::ListDependenciesRequest>,
    ) -> RpcResult<v1::ListDependenciesResponse> {
        let (message, deadline) = open(request)?;
        let question = v1::NodeClientsRequest {
            service: Some(message.service),
            by_circuit: true,
            ..Default::default()
        };
        let (known, coverage) = self.ask_all_nodes(question, deadline).await?;
        let header = self.current_header();
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let response = read_frozen(self.replica.read(Machine::freeze), move |machine| {
            let mut found = merge::dependencies(known.uses);
            found.sort_by_cached_key(|(name, dependency)| {
                let is_up = machine.health(name).is_none_or(|circuit| {
                    circuit.state() == StateName::Closed && conditions.of(circuit, now) != Condition::Down
                });
                // The bits of floats that are not negative have their order.
                let share = merge::unsuccessful_share(dependency.recent).to_bits();
                (is_up, Reverse(share))
            });
            let total = found.len() as u64;
            let dependencies = found.into_iter().take(MAX_GROUPS).map(|(name, mut dependency)| {
                if let Some(circuit) = machine.health(&name) {
                    dependency.set_state(circuit.state().into());
                    dependency.set_condition(conditions.of(circuit, now).into());
                    dependency.incident = circuit.incident().as_ref().map(Into::into);
                }
                dependency
            });
            v1::ListDependenciesResponse {
                header,
                dependencies: fitting(dependencies, MAX_LIST_BYTES),
                total,
                coverage: Some(coverage),
            }
        });
        response.await.map(Response::new)
    }

    async fn get_identity(
        &self,
        request: Request<v1::GetIdentityRequest>,
    ) -> RpcResult<v1::GetIdentityResponse> {
        open(request)?;
        let rights = access::current().and_then(|caller| caller.rights().cloned());
        let rights = rights.unwrap_or(Rights::ALL);
        Ok(Response::new(v1::GetIdentityResponse {
            header: self.current_header(),
            name: Origin::current().token().to_owned(),
            role: v1::AccessRole::from(rights.role).into(),
            scopes: rights.scopes.iter().map(ToString::to_string).collect(),
        }))
    }

    async fn node_clients(
        &self,
        request: Request<v1::NodeClientsRequest>,
    ) -> RpcResult<v1::NodeClientsResponse> {
        let (message, _) = open(request)?;
        self.own_clients(client_query(&message)?).await.map(Response::new)
    }
}

impl Api {
    pub(super) fn current_header(&self) -> Option<v1::ResponseHeader> {
        self.header(self.replica.read(Machine::revision))
    }

    async fn own_clients(&self, query: ClientQuery) -> Result<v1::NodeClientsResponse, Status> {
        let clients = self.monitor.clients.clone();
        let (node_id, now) = (self.replica.node_id(), self.replica.now());
        let frozen = self.replica.read(Machine::freeze);
        let read = move || {
            if let Some((service, names)) = &query.shared {
                return clients.shared(service, names, &query, &frozen.reader(), now);
            }
            let Some(selector) = &query.removed else {
                return clients.read(&query, node_id, now);
            };
            let machine = frozen.reader();
            let is_removed = |name: &CircuitName| {
                machine
                    .restoration(name, selector, &Caller::default(), now)
                    .is_some()
            };
            let uses = clients
                .watched(&query, is_removed)
                .into_iter()
                .map(|name| v1::CircuitUse {
                    name: Some((&*name).into()),
                    ..Default::default()
                });
            v1::NodeClientsResponse {
                uses: uses.collect(),
                ..Default::default()
            }
        };
        let mut response = blocking(read).await?;
        response.header = self.current_header();
        Ok(response)
    }

    /// What all members know of the clients that the caller may see. A client can occur repeatedly.
    pub(crate) async fn ask_all_nodes(
        &self,
        mut question: v1::NodeClientsRequest,
        deadline: Instant,
    ) -> Result<(v1::NodeClientsResponse, v1::Coverage), Status> {
        let query = client_query(&question)?;
        self.ensure_consistency(None, Level::Local(true), deadline)
            .await?;
        let scopes = access::limited_rights()
            .into_iter()
            .flat_map(|rights| rights.scopes);
        question.scopes = scopes.map(|scope| scope.to_string()).collect();
        let mut others = self.replica.status().members;
        others.retain(|member| member.node_id != self.replica.node_id());
        let end = part_of(deadline, ANSWER_TIMEOUT);
        let asked = others
            .iter()
            .map(|member| timeout_at(end, self.clients_of(member, question.clone())));
        let (own, answers) = tokio::join!(self.own_clients(query), join_all(asked));
        let (mut all, mut coverage) = (own?, v1::Coverage::default());
        for (member, answer) in others.iter().zip(answers) {
            match answer.ok().flatten() {
                Some(mut answer) => {
                    all.clients.append(&mut answer.clients);
                    all.uses.append(&mut answer.uses);
                    all.instances.append(&mut answer.instances);
                    all.settled_instances.append(&mut answer.settled_instances);
                    all.incomplete |= answer.incomplete;
                }
                None => coverage.unreachable_nodes.push(member.node_id),
            }
        }
        coverage.incomplete = all.incomplete;
        Ok((all, coverage))
    }

    async fn clients_of(
        &self,
        member: &MemberStatus,
        question: v1::NodeClientsRequest,
    ) -> Option<v1::NodeClientsResponse> {
        let (channel, _permit) = self
            .security
            .connect(member.node_id, &member.client_address)
            .await
            .ok()?;
        let mut node = MonitorClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
        let answer = node.node_clients(question).await.ok()?.into_inner();
        // Another node can have taken the address.
        let header = answer.header.as_ref()?;
        (header.node_id == member.node_id && header.cluster_id == self.cluster_id_text()).then_some(answer)
    }
}

/// Checks a question, and limits it to the scopes of the caller.
fn client_query(question: &v1::NodeClientsRequest) -> Result<ClientQuery, Status> {
    if question.scopes.len() > MAX_TOKEN_SCOPES {
        return Err(errors::invalid(
            "scopes",
            &format!("can have at most {MAX_TOKEN_SCOPES} entries"),
        ));
    }
    let scopes: Vec<_> = question.scopes.iter().map(|scope| Pattern::new(scope)).collect();
    scopes
        .iter()
        .try_for_each(|scope| scope.validate("scopes"))
        .map_err(errors::refusal)?;
    let stated = (!scopes.is_empty()).then_some(Rights {
        scopes,
        ..Rights::ALL
    });
    let session = match <[u8; 16]>::try_from(question.session_id.as_slice()) {
        Ok(id) => Some(u128::from_be_bytes(id)),
        Err(_) if question.session_id.is_empty() => None,
        Err(_) => return Err(errors::invalid("session_id", "must have 16 bytes")),
    };
    Ok(ClientQuery {
        rights: stated.into_iter().chain(access::limited_rights()).collect(),
        service: question.service.clone(),
        session,
        name: optional_name(question.name.as_ref())?,
        by_circuit: question.by_circuit,
        by_instance: question.by_instance,
        removed: (question.removed.clone())
            .map(|removed| selector(Some(removed)))
            .transpose()?,
        shared: match &question.shared {
            Some(shared) => {
                let names = shared.names.iter().map(|name| convert::circuit_name(Some(name)));
                let names = names.collect::<Result<_, _>>().map_err(errors::refusal)?;
                Some((shared.service.clone(), names))
            }
            None => None,
        },
    })
}

pub(super) fn allowed_name(name: Option<&v1::CircuitName>) -> Result<CircuitName, Status> {
    let name = convert::circuit_name(name).map_err(errors::refusal)?;
    access::check_circuit(&name)?;
    Ok(name)
}

pub(super) fn optional_name(name: Option<&v1::CircuitName>) -> Result<Option<CircuitName>, Status> {
    name.map(|name| allowed_name(Some(name))).transpose()
}

/// The field `limit` of a request. 0 means `default`.
pub(super) fn limit(stated: u32, default: usize, max: usize) -> Result<usize, Status> {
    match stated as usize {
        0 => Ok(default),
        limit if limit <= max => Ok(limit),
        limit => Err(errors::invalid(
            "limit",
            &format!("is {limit}, at most {max} are allowed"),
        )),
    }
}

/// The first entries, as far as they fit into `max_bytes`.
pub(super) fn fitting<T: prost::Message>(entries: impl Iterator<Item = T>, max_bytes: usize) -> Vec<T> {
    let mut bytes = 0;
    let fits = |entry: &T| {
        bytes += entry.encoded_len();
        bytes <= max_bytes
    };
    entries.take_while(fits).collect()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal(format!("cannot read the traffic or the clients: {error}")))
}
