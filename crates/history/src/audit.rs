//! Who changed what: which events the audit has, who may see them, and pages of them.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use brama_core::access::{Rights, Role};
use brama_core::{CircuitName, ClusterTime};
use brama_proto::{convert, v1};

use crate::history::StoredHistory;
use crate::time::{start_of, time_of};
use crate::timeline::{Gap, gaps};

/// Half of what gRPC clients accept by default.
const MAX_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// Which changes to read.
#[derive(Clone, Debug)]
pub struct AuditQuery {
    /// The start of the period.
    pub from: ClusterTime,
    /// The end of the period.
    pub to: ClusterTime,
    /// Only events with a lower revision.
    pub before_revision: u64,
    /// The number of events in the page, at least 1.
    pub max_events: usize,
    /// The rights of the reader.
    pub rights: Rights,
    /// Only events without a circuit.
    pub cluster_only: bool,
    /// Set: the events that end incidents, instead of changes.
    pub incidents: Option<IncidentFilter>,
}

/// The circuits whose incidents are read.
#[derive(Clone, Debug, Default)]
pub struct IncidentFilter {
    /// Empty: circuits without a scope. `None`: any.
    pub scope: Option<String>,
    /// `None`: any.
    pub identifier: Option<String>,
}

impl IncidentFilter {
    /// The only circuit that it selects. `None`: there can be several.
    pub fn only_name(&self) -> Option<CircuitName> {
        let (scope, identifier) = self.scope.as_deref().zip(self.identifier.as_deref())?;
        Some(CircuitName {
            scope: (!scope.is_empty()).then(|| scope.into()),
            identifier: identifier.into(),
        })
    }

    /// Whether a circuit is one of them.
    pub fn selects(&self, name: &CircuitName) -> bool {
        let scope = name.scope.as_deref().unwrap_or_default();
        self.scope.as_deref().is_none_or(|wanted| wanted == scope)
            && self
                .identifier
                .as_deref()
                .is_none_or(|wanted| wanted == name.identifier)
    }
}

/// The newest changes that a query selects.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuditPage {
    events: BTreeMap<u64, v1::Event>,
    bytes: usize,
    next_before_revision: u64,
    /// Minutes that had more events of the cluster than were stored.
    pub overfull_minutes: BTreeSet<u32>,
}

/// The fields of a `brama.v1.Event` that say what kind it is. They decode without an allocation.
#[derive(Clone, Copy, Message)]
struct Kind {
    #[prost(enumeration = "v1::EventType", tag = "4")]
    r#type: i32,
    #[prost(enumeration = "v1::Cause", tag = "8")]
    cause: i32,
    #[prost(bool, tag = "34")]
    by_registration: bool,
    #[prost(message, optional, tag = "35")]
    incident: Option<IncidentEnd>,
    #[prost(message, optional, tag = "37")]
    shedding: Option<()>,
    #[prost(bool, tag = "42")]
    audited: bool,
    #[prost(enumeration = "v1::Condition", optional, tag = "43")]
    condition: Option<i32>,
}

/// The field of a `brama.v1.Incident` that says whether it has ended.
#[derive(Clone, Copy, Message)]
struct IncidentEnd {
    #[prost(message, optional, tag = "3")]
    ended_at: Option<()>,
}

impl Kind {
    fn is_about_calls(self) -> bool {
        self.shedding.is_some() || self.incident.is_some() || self.condition.is_some()
    }

    fn ends_incident(self) -> bool {
        self.incident.is_some_and(|incident| incident.ended_at.is_some())
    }
}

/// The events of circuits that are read by revision. The numbers are part of stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum List {
    /// Those that are [audited](brama_core::event::Event::is_audited).
    Changes = 0,
    /// Those that end an incident.
    IncidentEnds = 1,
}

impl List {
    pub(crate) const ALL: [Self; 2] = [Self::Changes, Self::IncidentEnds];

    /// Whether a stored event of a circuit is one of them.
    pub(crate) fn has(self, event: &[u8]) -> bool {
        match self {
            Self::IncidentEnds => Kind::decode(event).is_ok_and(Kind::ends_incident),
            Self::Changes => match Source::of(event) {
                Source::Service => Kind::decode(event).is_ok_and(|kind| kind.audited),
                source => source == Source::Operator,
            },
        }
    }
}

/// Who causes an event of a circuit. Each has its own limit in a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Transitions by rules and timers, and registrations.
    Traffic,
    /// Registrations that change a policy.
    Service,
    /// Manual commands, modes and `configure`.
    Operator,
    /// Other events that end an incident.
    Recovery,
}

impl Source {
    /// Of a stored event.
    pub(crate) fn of(event: &[u8]) -> Self {
        use v1::EventType::{Configured, EntryChanged, ModeChanged, SettingsChanged, SettingsForgotten};
        let kind = Kind::decode(event).unwrap_or_default();
        match kind.r#type() {
            _ if kind.cause() == v1::Cause::Manual => Self::Operator,
            ModeChanged | EntryChanged | SettingsForgotten | SettingsChanged => Self::Operator,
            Configured if kind.by_registration => Self::Service,
            // Below feature level 15, sheddings and incidents have this type, too.
            Configured if !kind.is_about_calls() => Self::Operator,
            _ if kind.ends_incident() => Self::Recovery,
            _ => Self::Traffic,
        }
    }
}

pub(crate) fn is_about_tokens(event: &v1::Event) -> bool {
    matches!(
        event.r#type(),
        v1::EventType::TokenCreated | v1::EventType::TokenRevoked
    )
}

pub(crate) fn has_ended_incident(event: &v1::Event) -> bool {
    (event.incident.as_ref()).is_some_and(|incident| incident.ended_at.is_some())
}

impl AuditQuery {
    /// Which events of circuits it reads.
    pub(crate) fn list(&self) -> List {
        match self.incidents {
            Some(_) => List::IncidentEnds,
            None => List::Changes,
        }
    }

    /// See [`IncidentFilter::only_name`].
    pub(crate) fn only_name(&self) -> Option<CircuitName> {
        self.incidents.as_ref()?.only_name()
    }

    pub(crate) fn selects_cluster(&self) -> bool {
        self.rights.scopes.is_empty() && self.incidents.is_none()
    }

    pub(crate) fn selects_circuit(&self, name: &CircuitName) -> bool {
        self.selects_scope(name.scope.as_deref())
            && self.incidents.as_ref().is_none_or(|filter| filter.selects(name))
    }

    pub(crate) fn selects_scope(&self, scope: Option<&str>) -> bool {
        !self.cluster_only && self.rights.include_scope(scope)
    }

    fn selects(&self, event: &v1::Event) -> bool {
        let is_visible = match &event.name {
            Some(name) if self.incidents.is_some() => {
                has_ended_incident(event)
                    && convert::circuit_name(Some(name)).is_ok_and(|name| self.selects_circuit(&name))
            }
            Some(name) => self.selects_scope(name.scope.as_deref()),
            None => self.selects_cluster() && (self.rights.role == Role::Admin || !is_about_tokens(event)),
        };
        is_visible && (self.from..=self.to).contains(&time_of(event))
    }
}

impl AuditPage {
    /// Adds an event if the query selects it. Events can come in any order, and repeatedly.
    pub fn add(&mut self, query: &AuditQuery, event: v1::Event) {
        if !self.lacks(query, event.revision) || !query.selects(&event) {
            return;
        }
        self.bytes += event.encoded_len();
        self.events.insert(event.revision, event);
        while (self.events.len() > query.max_events || self.bytes > MAX_PAGE_BYTES)
            && let Some(&second) = self.events.keys().nth(1)
        {
            self.begin_at(second);
        }
    }

    /// As [`AuditPage::add`], for an event as minutes have it. It is decoded only if it is needed.
    pub(crate) fn add_stored(
        &mut self,
        query: &AuditQuery,
        name: Option<&CircuitName>,
        revision: u64,
        event: &[u8],
    ) {
        let is_selected = |name: &CircuitName| query.selects_circuit(name) && query.list().has(event);
        if self.lacks(query, revision)
            && name.map_or(query.selects_cluster(), is_selected)
            && let Ok(event) = v1::Event::decode(event)
        {
            let name = name.map(Into::into);
            self.add(query, v1::Event { name, ..event });
        }
    }

    /// Whether an event with this revision belongs into the page, if the query selects it.
    fn lacks(&self, query: &AuditQuery, revision: u64) -> bool {
        (self.next_before_revision..query.before_revision).contains(&revision)
            && !self.events.contains_key(&revision)
    }

    /// Leaves the events before this revision to the next page.
    pub fn begin_at(&mut self, revision: u64) {
        self.next_before_revision = self.next_before_revision.max(revision);
        while let Some(oldest) = self
            .events
            .first_entry()
            .filter(|oldest| *oldest.key() < revision)
        {
            self.bytes -= oldest.remove().encoded_len();
        }
    }

    /// Adds the answer of another node to the same query.
    pub fn merge(&mut self, query: &AuditQuery, mut other: Self) {
        self.begin_at(other.next_before_revision);
        self.overfull_minutes.append(&mut other.overfull_minutes);
        other.into_events().for_each(|event| self.add(query, event));
    }

    /// [`AuditQuery::before_revision`] for the next page. 0: this is the last one.
    pub fn next_before_revision(&self) -> u64 {
        self.next_before_revision
    }

    /// The events in their order.
    pub fn into_events(self) -> impl Iterator<Item = v1::Event> {
        self.events.into_values()
    }
}

impl StoredHistory {
    /// The times in which changes may be missing. `newest` is the revision of the cluster.
    pub fn audit_gaps(&self, query: &AuditQuery, newest: u64) -> Vec<Gap> {
        let mut gaps = gaps(self, (query.from, query.to), newest);
        gaps.extend(self.audit.overfull_minutes.iter().map(|minute| Gap {
            from: start_of(*minute).max(query.from),
            to: start_of(minute.saturating_add(1)).min(query.to),
        }));
        gaps.sort_by_key(|gap| gap.from);
        gaps
    }
}
