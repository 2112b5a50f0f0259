//! The service `brama.v1.Events`.

use std::collections::{HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use brama_core::access::Rights;
use brama_core::command::ClusterId;
use brama_core::command::query::{CircuitStatus, ListQuery};
use brama_core::event::{Event, EventSelector, cursor};
use brama_core::format::snapshot::Frozen;
use brama_core::limits::MAX_REPORT_ITEMS;
use brama_core::mutants::{self, Mutant};
use brama_core::selector::Selector;
use brama_core::{CircuitName, Machine, Refusal};
use brama_proto::encoded::Encoded;
use brama_proto::encoded::events_server::Events;
use brama_proto::reason::ErrorReason;
use brama_proto::{VOCABULARY, convert, v1};
use brama_raft::Replica;

use super::event_message_cache::{self, EventMessageCache};
use super::{RpcResult, open, read_frozen, standing_selector};
use crate::api::Api;
use crate::events::changes_filter::ChangesFilter;
use crate::events::subscriber_limit::{SharedPosition, SubscriberSlot};
use crate::events::subscription::{Delivery, EndReason, EventFilters, Selection, Subscription};
use crate::events::watchers::Interest;
use crate::{access, errors};
use brama_filter::Filter;

/// The number of circuits in one message of a snapshot.
const SNAPSHOT_PAGE: usize = 100;
/// How long a subscription that begins now waits until this node is up to date.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Events for Api {
    type SubscribeStream = BoxStream<Encoded>;

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> RpcResult<Self::SubscribeStream> {
        let (message, deadline) = open(request)?;
        let selection = selection(&message)?;
        selection.names.iter().try_for_each(access::check_circuit)?;
        let slot = self.subscriber_slot()?;
        self.check_joined()?;
        // Before its recovery, a node may be behind the events that it has already sent.
        self.replica.recovered(deadline).await.map_err(errors::read)?;
        if message.from.is_none() && self.replica.is_current() {
            // "Now" is after all acknowledged changes. If the leader does not confirm them, the
            // subscription begins a little earlier.
            let _ = self
                .replica
                .linearize(deadline.min(Instant::now() + CATCH_UP_TIME))
                .await;
        }
        self.check_rights_again()?;
        let cluster = self.cluster_id()?;
        let position = self.position(cluster, message.from, &selection)?;
        let encoder = MessageEncoder {
            has_filter: !message.filter.is_empty(),
            ..self.message_encoder(cluster, message.vocabulary)
        };
        let deliveries = self.subscription(selection, position, slot.position()).stream();
        let messages = deliveries.flat_map(move |delivery| {
            let _held = &slot;
            futures::stream::iter(encoder.encode(delivery))
        });
        Ok(Response::new(Box::pin(messages)))
    }

    type WatchStream = BoxStream<Encoded>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        use v1::watch_response::Message;
        let (message, deadline) = open(request)?;
        let names = circuit_names(&message.names)?;
        names.iter().try_for_each(access::check_circuit)?;
        let selector = standing_selector(message.selector)?;
        let slot = self.subscriber_slot()?;
        self.check_joined()?;
        self.replica.recovered(deadline).await.map_err(errors::read)?;
        self.check_rights_again()?;
        let cluster = self.cluster_id()?;
        // Circuits and revision come from the same state, so the events after the revision continue
        // the snapshot.
        let frozen = self.replica.read(Machine::freeze);
        let revision = if mutants::active(Mutant::WatchInTwoMoments) {
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.replica.read(Machine::revision)
        } else {
            frozen.reader().revision()
        };
        let time = convert::timestamp(self.replica.now());
        let changes = message.changes_only.then(ChangesFilter::default);
        let filters = EventFilters {
            selector: Some(selector.clone()).filter(|selector| *selector != Selector::default()),
            caller: access::limited(),
            ..EventFilters::default()
        };
        let selection = Selection {
            names: sorted(names.clone()),
            filters: filters.is_any().then(|| Box::new(filters)),
            changes_only: changes.clone(),
            policy_changes: true,
        };
        let (end, machine) = (self.end_streams.clone(), frozen.reader());
        let (conditions, now) = (self.monitor.conditions(), self.replica.now());
        let mut circuits = 0;
        let pages = snapshot(frozen, names, selector, access::limited_rights()).map(|page| page.map(Some));
        let snapshot = pages.chain(futures::stream::iter([Ok(None)])).map(move |page| {
            if end.is_cancelled() {
                return Err(errors::resume_elsewhere());
            }
            let (cursor, message) = match page? {
                Some(page) => {
                    circuits += page.len() as u64;
                    if let Some(changes) = &changes {
                        page.iter().for_each(|circuit| changes.add_snapshot(circuit));
                    }
                    let circuits = page
                        .iter()
                        .map(|status| conditions.describe(status, &machine, now))
                        .collect();
                    (String::new(), Message::Snapshot(v1::WatchSnapshot { circuits }))
                }
                None => (
                    cursor::encode(cluster, revision),
                    Message::Synced(v1::WatchSynced {
                        revision,
                        circuits,
                        time: Some(time),
                        cluster_id: cluster.to_string(),
                    }),
                ),
            };
            Ok(Encoded::new(&v1::WatchResponse {
                cursor,
                message: Some(message),
            }))
        });
        let encoder = self.message_encoder(cluster, message.vocabulary);
        let deliveries = self.subscription(selection, revision, slot.position()).stream();
        let events = deliveries.flat_map(move |delivery| futures::stream::iter(encoder.encode(delivery)));
        let events = events.take(if message.snapshot_only { 0 } else { usize::MAX });
        let messages = snapshot.chain(events).scan(false, move |ended, message| {
            let _held = &slot;
            // Nothing is sent after an error.
            let message = (!*ended).then_some(message);
            *ended = matches!(message, Some(Err(_)));
            std::future::ready(message)
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Encodes the messages of one subscriber. Each subscriber has one, so it holds only what it needs.
struct MessageEncoder {
    cluster: ClusterId,
    /// Whether the subscriber was built for 0.14.0.
    is_old_client: bool,
    replica: Replica,
    event_messages: EventMessageCache,
    /// The rights of a subscriber with limited scopes.
    limited: Option<Box<Rights>>,
    /// Whether an expression selects the events.
    has_filter: bool,
}

impl MessageEncoder {
    /// The messages for a delivery.
    fn encode(
        &self,
        delivery: Result<Delivery, EndReason>,
    ) -> impl Iterator<Item = Result<Encoded, Status>> + use<> {
        let (events, other) = match delivery {
            Ok(Delivery::Events(events)) => (events, None),
            Ok(Delivery::Progress { revision, has_quorum }) => {
                (VecDeque::new(), Some(Ok(self.progress(revision, has_quorum))))
            }
            Err(ended) => (VecDeque::new(), Some(Err(end_status(self.cluster, ended)))),
        };
        let (cluster, is_old_client) = (self.cluster, self.is_old_client);
        let event_messages = self.event_messages.clone();
        let hidden = self
            .limited
            .iter()
            .flat_map(|rights| events.iter().filter(|event| self.is_hidden(rights, event)));
        let hidden: Vec<u64> = hidden.map(|event| event.revision).collect();
        let has_filter = self.has_filter;
        let events = events.into_iter().filter_map(move |event| {
            if !hidden.contains(&event.revision) {
                return Some(event_messages.message(cluster, &event, is_old_client));
            }
            // That an expression has matched would reveal the details.
            let message = (!has_filter).then(|| access::without_details(&v1::Event::from(&*event)))?;
            Some(event_message_cache::encode(cluster, event.revision, message))
        });
        events.map(Ok).chain(other)
    }

    /// Whether an event is the change of a profile that these rights hide.
    fn is_hidden(&self, rights: &Rights, event: &Event) -> bool {
        let details = event.details.as_ref().filter(|_| event.name.is_none());
        let profile = details.and_then(|details| details.profile.as_ref());
        profile.is_some_and(|name| access::hides_profile(&self.replica, rights, name))
    }

    fn progress(&self, revision: u64, has_quorum: bool) -> Encoded {
        Encoded::new(&v1::SubscribeResponse {
            cursor: cursor::encode(self.cluster, revision),
            message: Some(v1::subscribe_response::Message::Progress(v1::Progress {
                revision,
                has_quorum,
                time: Some(convert::timestamp(self.replica.now())),
            })),
        })
    }
}

impl Api {
    fn subscription(
        &self,
        selection: Selection,
        position: u64,
        position_for_metrics: SharedPosition,
    ) -> Subscription {
        let interest = match selection.changes_only {
            Some(_) => Interest::DecisionChanges,
            None => Interest::AllEvents,
        };
        Subscription {
            replica: self.replica.clone(),
            watcher: self.notifier.register(selection.names.clone(), interest),
            selection,
            position,
            position_for_metrics,
            progress_interval: self.progress_interval,
            quorum: self.quorum.clone(),
            end: self.end_streams.clone(),
        }
    }

    fn message_encoder(&self, cluster: ClusterId, vocabulary: u32) -> MessageEncoder {
        MessageEncoder {
            cluster,
            is_old_client: (1..VOCABULARY).contains(&vocabulary),
            replica: self.replica.clone(),
            event_messages: self.event_messages.clone(),
            limited: access::limited_rights().map(Box::new),
            has_filter: false,
        }
    }

    /// The revision after which a subscription begins, by the position that the client requests.
    fn position(
        &self,
        cluster: ClusterId,
        from: Option<v1::subscribe_request::From>,
        selection: &Selection,
    ) -> Result<u64, Status> {
        use v1::subscribe_request::From;
        let (newest, oldest) = self.replica.read(|machine| {
            (
                machine.revision(),
                if selection.has_reports() {
                    machine.oldest_revision()
                } else {
                    machine.oldest_change_revision()
                },
            )
        });
        match from {
            None => Ok(newest),
            Some(From::Oldest(true)) => Ok(oldest - 1),
            Some(From::Oldest(false)) => Err(errors::invalid("oldest", "must be true, or left out")),
            Some(From::After(text)) => {
                let after = cursor::decode(cluster, &text).map_err(|error| errors::cursor("after", error))?;
                if after < oldest - 1 {
                    return Err(errors::compacted(cursor::encode(cluster, oldest - 1), oldest));
                }
                // A cursor can be ahead of this node if it comes from another node. The
                // subscription then waits.
                Ok(after)
            }
        }
    }

    /// Takes a subscriber slot; fails if the limit of the token or of the node is reached.
    pub(super) fn subscriber_slot(&self) -> Result<SubscriberSlot, Status> {
        let permit = access::stream_permit()?;
        let slot = self.subscribers.acquire().map(|slot| slot.holding(permit));
        slot.ok_or_else(|| {
            let limit = u64::from(self.subscribers.limit());
            let text = format!("this node has reached its limit of {limit} subscribers: try another node");
            errors::limit_reached(ErrorReason::TooManySubscribers, limit, text)
        })
    }
}

fn selection(message: &v1::SubscribeRequest) -> Result<Selection, Status> {
    let mut events = Vec::new();
    for name in &message.events {
        let event = EventSelector::parse(name).ok_or_else(|| {
            let known: Vec<_> = EventSelector::names().collect();
            let known = known.join(", ");
            errors::invalid(
                "events",
                &format!("has {name:?}, which is no event; available: {known}"),
            )
        })?;
        // Without duplicates, each event is compared with fewer names.
        if !events.contains(&event) {
            events.push(event);
        }
    }
    let scopes = message.scopes.iter().enumerate().map(|(i, scope)| {
        if scope.is_empty() {
            return Ok(None);
        }
        // A scope is validated as a part of a circuit's name.
        let name = v1::CircuitName {
            scope: Some(scope.clone()),
            identifier: "any".to_owned(),
        };
        match convert::circuit_name(Some(&name)) {
            Ok(name) => Ok(name.scope),
            Err(Refusal::InvalidArgument { problem, .. }) => {
                Err(errors::invalid(&format!("scopes[{i}]"), &problem))
            }
            Err(other) => Err(errors::refusal(other)),
        }
    });
    let scopes = scopes.collect::<Result<HashSet<_>, _>>()?;
    let filter = if message.filter.is_empty() {
        None
    } else {
        Some(Filter::compile(&message.filter).map_err(|problem| errors::invalid("filter", &problem))?)
    };
    let selector = message
        .selector
        .clone()
        .map(|selected| standing_selector(Some(selected)));
    let filters = EventFilters {
        scopes,
        events,
        filter,
        selector: selector.transpose()?,
        caller: access::limited(),
    };
    Ok(Selection {
        names: sorted(circuit_names(&message.names)?),
        filters: filters.is_any().then(|| Box::new(filters)),
        changes_only: None,
        policy_changes: false,
    })
}

/// Sorted and without duplicates, for binary search.
fn sorted(mut names: Vec<CircuitName>) -> Arc<[CircuitName]> {
    names.sort_unstable();
    names.dedup();
    names.into()
}

fn circuit_names(names: &[v1::CircuitName]) -> Result<Vec<CircuitName>, Status> {
    if names.len() > MAX_REPORT_ITEMS {
        let problem = format!(
            "has {} entries, at most {MAX_REPORT_ITEMS} are allowed",
            names.len()
        );
        return Err(errors::invalid("names", &problem));
    }
    let checked = names.iter().enumerate().map(|(i, name)| {
        convert::circuit_name(Some(name)).map_err(|refusal| match refusal {
            Refusal::InvalidArgument { field, problem } => {
                let field = field.strip_prefix("name").unwrap_or(&field);
                errors::invalid(&format!("names[{i}]{field}"), &problem)
            }
            other => errors::refusal(other),
        })
    });
    checked.collect()
}

/// The selected circuits of a state in pages, each read when it is sent.
fn snapshot(
    frozen: Frozen,
    names: Vec<CircuitName>,
    selector: Selector,
    rights: Option<Rights>,
) -> impl Stream<Item = Result<Vec<CircuitStatus>, Status>> + Send {
    if !names.is_empty() {
        let machine = frozen.reader();
        let names = futures::stream::iter(names).chunks(SNAPSHOT_PAGE);
        let pages = names.map(move |names| {
            let found = names.iter().filter_map(|name| machine.status(name));
            Ok(found.filter(|circuit| selects(&selector, circuit)).collect())
        });
        return pages.left_stream();
    }
    let query = ListQuery {
        selector,
        rights,
        limit: SNAPSHOT_PAGE,
        ..ListQuery::default()
    };
    let pages = futures::stream::try_unfold(query, move |query| {
        let frozen = frozen.clone();
        async move {
            let list = move |machine: &Machine| (machine.list(&query), query);
            let (page, mut query) = read_frozen(frozen, list).await?;
            query.after = page.last().map(|last| last.name.clone());
            Ok(query.after.is_some().then_some((page, query)))
        }
    });
    pages.right_stream()
}

/// Whether all conditions are met for a circuit.
fn selects(selector: &Selector, circuit: &CircuitStatus) -> bool {
    selector.matches_name(&circuit.name)
        && selector.matches_metadata(&circuit.metadata)
        && selector.matches_state(circuit.state, circuit.mode())
}

fn end_status(cluster: ClusterId, reason: EndReason) -> Status {
    match reason {
        EndReason::Compacted(compacted) => {
            errors::compacted(cursor::encode(cluster, compacted.oldest - 1), compacted.oldest)
        }
        EndReason::TooSlow(slow) => errors::invalid("filter", &slow.to_string()),
        EndReason::Stopping => errors::resume_elsewhere(),
    }
}
