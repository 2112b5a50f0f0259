//! What a reader asks of the history, here or on another node.

use std::time::{Duration, Instant};

use brama_core::access::{Rights, Role};
use brama_core::selector::Pattern;
use brama_core::{CircuitName, ClusterTime};
use brama_history::{
    AuditQuery, History, IncidentFilter, StoreError, StoredHistory, circuit_key, circuit_name,
};
use brama_proto::internal as pb;

/// After this time, a page of the audit begins no further day.
const AUDIT_PAGE_TIME: Duration = Duration::from_millis(1500);

#[derive(Clone, Debug)]
pub(super) enum Question {
    /// A circuit, from the first to the last minute.
    Circuit(CircuitName, u32, u32),
    Audit(AuditQuery),
}

impl Question {
    /// Reads files, so it blocks.
    pub(super) fn answer(&self, history: &History) -> Result<StoredHistory, StoreError> {
        match self {
            Self::Circuit(name, first, last) => history.read(name, *first, *last),
            Self::Audit(query) => history.audit(query, Instant::now() + AUDIT_PAGE_TIME),
        }
    }

    pub(super) fn to_request(&self) -> pb::CircuitHistoryRequest {
        match self {
            Self::Circuit(name, first, last) => pb::CircuitHistoryRequest {
                key: circuit_key(Some(name)),
                first_minute: *first,
                last_minute: *last,
                audit: None,
            },
            Self::Audit(query) => pb::CircuitHistoryRequest {
                audit: Some(pb::AuditQuery {
                    from: query.from.as_micros(),
                    to: query.to.as_micros(),
                    before_revision: query.before_revision,
                    max_events: u32::try_from(query.max_events).unwrap_or(u32::MAX),
                    scopes: query.rights.scopes.iter().map(ToString::to_string).collect(),
                    is_admin: query.rights.role == Role::Admin,
                    cluster_only: query.cluster_only,
                    incidents: query
                        .incidents
                        .clone()
                        .map(|IncidentFilter { scope, identifier }| pb::IncidentFilter { scope, identifier }),
                }),
                ..Default::default()
            },
        }
    }

    /// `None`: the request names no circuit, or its minutes are not in order.
    pub(super) fn from_request(request: pb::CircuitHistoryRequest) -> Option<Self> {
        let Some(query) = request.audit else {
            let (first, last) = (request.first_minute, request.last_minute);
            return (first <= last).then_some(Self::Circuit(circuit_name(&request.key)?, first, last));
        };
        Some(Self::Audit(AuditQuery {
            from: ClusterTime::from_micros(query.from),
            to: ClusterTime::from_micros(query.to),
            before_revision: query.before_revision,
            max_events: query.max_events as usize,
            rights: Rights {
                role: if query.is_admin {
                    Role::Admin
                } else {
                    Role::Observe
                },
                scopes: query.scopes.iter().map(|scope| Pattern::new(scope)).collect(),
                ..Rights::ALL
            },
            cluster_only: query.cluster_only,
            incidents: query
                .incidents
                .map(|pb::IncidentFilter { scope, identifier }| IncidentFilter { scope, identifier }),
        }))
    }
}
