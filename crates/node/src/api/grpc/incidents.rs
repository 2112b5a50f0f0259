//! Lists incidents: those that last from the state, the others from the history.

use std::cmp::Reverse;

use tokio::time::Instant;
use tonic::Status;

use brama_core::Machine;
use brama_core::access::Rights;
use brama_history::{AuditQuery, IncidentFilter};
use brama_proto::{convert, v1};

use super::history::gaps;
use super::monitor::{allowed_name, fitting, limit};
use super::read_frozen;
use crate::access;
use crate::api::Api;
use crate::history::ReadProblem;

/// With a page of the history, a response stays below the default limit of gRPC clients.
const MAX_ONGOING_BYTES: usize = 1536 * 1024;

impl Api {
    pub(super) async fn incidents(
        &self,
        request: v1::ListIncidentsRequest,
        deadline: Instant,
    ) -> Result<v1::ListIncidentsResponse, Status> {
        let limit = limit(request.limit, 1000, 10_000)?;
        let filter = match request.name {
            Some(name) => {
                allowed_name(Some(&name))?;
                IncidentFilter {
                    scope: Some(name.scope.unwrap_or_default()),
                    identifier: Some(name.identifier),
                }
            }
            None => IncidentFilter {
                scope: request.only_scope,
                identifier: None,
            },
        };
        let period = self.period(request.since_ms, 0, deadline).await?;
        let rights = access::limited_rights().unwrap_or(Rights::ALL);
        // An incident that ends after this moment is listed as one that lasts.
        let (frozen, revision) = self
            .replica
            .read(|machine| (machine.freeze(), machine.revision()));
        let to = period.to.max(frozen.reader().time());
        let query = AuditQuery {
            from: period.from,
            to,
            before_revision: match request.before_revision {
                0 => revision + 1,
                before => before,
            },
            max_events: limit,
            rights: rights.clone(),
            cluster_only: false,
            incidents: Some(filter.clone()),
        };
        let (mut incidents, ongoing) =
            read_frozen(frozen, move |machine| ongoing(machine, &rights, &filter, limit)).await?;
        if request.before_revision != 0 {
            incidents.clear();
        }
        let [from, to] = [period.from, to].map(|time| Some(convert::timestamp(time)));
        let (page, gaps) = match self.history.audit(&query, deadline).await {
            Ok((page, missing)) => (page, gaps(&missing)),
            Err(ReadProblem::Off) => (Default::default(), vec![v1::HistoryGap { from, to }]),
            Err(problem) => return Err(problem.into()),
        };
        let next_before_revision = page.next_before_revision();
        let first_ended = incidents.len();
        incidents.extend(page.into_events().map(|event| v1::CircuitIncident {
            name: event.name,
            incident: event.incident.map(|incident| *incident),
        }));
        incidents[first_ended..].reverse();
        Ok(v1::ListIncidentsResponse {
            header: self.header(revision),
            from,
            to,
            incidents,
            next_before_revision,
            gaps,
            ongoing,
        })
    }
}

/// The newest incidents that last, and the number of all.
fn ongoing(
    machine: &Machine,
    rights: &Rights,
    filter: &IncidentFilter,
    limit: usize,
) -> (Vec<v1::CircuitIncident>, u64) {
    let only = filter.only_name();
    let all = only.is_none().then(|| machine.health_of_all());
    let mut found: Vec<_> = (all.into_iter().flatten())
        .chain(only.and_then(|name| machine.health(&name)))
        .filter_map(|circuit| Some((circuit.incident()?.id, circuit)))
        .filter(|(_, circuit)| {
            rights.include_scope(circuit.name().scope.as_deref()) && filter.selects(circuit.name())
        })
        .collect();
    found.sort_unstable_by_key(|(id, _)| Reverse(*id));
    let messages = found.iter().take(limit).map(|(_, circuit)| v1::CircuitIncident {
        name: Some(circuit.name().into()),
        incident: circuit.incident().as_ref().map(Into::into),
    });
    (fitting(messages, MAX_ONGOING_BYTES), found.len() as u64)
}
