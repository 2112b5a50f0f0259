//! A subscription: a position in the event log.
//!
//! A subscriber has no queue and no task. Its stream reads the next events when the connection
//! accepts more data, so a slow subscriber costs nothing. If the log drops events that it has not
//! read, the stream ends with an error. While it has nothing to read, it waits for
//! [`super::notifier`].

use std::collections::{HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, Sleep};
use tokio_util::sync::CancellationToken;

use brama_core::command::query::Compacted;
use brama_core::event::event_log::KeptEvent;
use brama_core::event::{Event, EventSelector};
use brama_core::mutants::{self, Mutant};
use brama_core::selector::Selector;
use brama_core::{CircuitName, Machine, Name};
use brama_raft::Replica;

use super::changes_filter::ChangesFilter;
use super::notifier::Watcher;
use super::subscriber_limit::SharedPosition;
use super::watchers::RecentEvents;
use crate::access::Caller;
use brama_filter::{Filter, TooSlow};

/// The number of events read from the log at once. The log is locked while they are read.
const PAGE: usize = 256;
/// The longest time to run a filter before other tasks of the thread get their turn.
const MAX_FILTER_TIME: Duration = Duration::from_millis(1);

/// The events that a subscriber selects.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The selected circuits, sorted and without duplicates; all circuits if empty. Shared with the
    /// subscriber's [`Watcher`].
    pub(crate) names: Arc<[CircuitName]>,
    /// Boxed, because few subscribers have filters.
    pub(crate) filters: Option<Box<EventFilters>>,
    /// If set, skips reports that cannot change a decision.
    pub(crate) changes_only: Option<ChangesFilter>,
    /// Selects events that may change the policies of all circuits, whatever else is selected.
    pub(crate) policy_changes: bool,
}

/// Optional filters, in addition to circuit names.
#[derive(Debug, Default)]
pub(crate) struct EventFilters {
    /// The selected scopes; all if empty. `None` selects circuits without a scope.
    pub(crate) scopes: HashSet<Option<Name>>,
    /// The selected event names; all if empty.
    pub(crate) events: Vec<EventSelector>,
    pub(crate) filter: Option<Filter>,
    pub(crate) selector: Option<Selector>,
    /// The subscriber, if it may see only some events.
    pub(crate) caller: Option<Caller>,
}

impl Selection {
    /// Whether reports can be selected. The other events are kept for longer.
    pub(crate) fn has_reports(&self) -> bool {
        let names = self.filters.as_ref().map_or(&[][..], |filters| &filters.events);
        names.is_empty() || names.iter().any(|name| name.selects_reports())
    }

    fn selects(&self, event: &Event) -> Result<bool, TooSlow> {
        if self.policy_changes && event.changes_all_policies() {
            return Ok(true);
        }
        let by_name = self.names.is_empty()
            || event
                .name
                .as_ref()
                .is_some_and(|name| self.names.binary_search(name).is_ok());
        if !by_name
            || self
                .filters
                .as_ref()
                .is_some_and(|filters| !filters.matches(event))
        {
            return Ok(false);
        }
        if let Some(changes) = &self.changes_only
            && !changes.passes(event)
        {
            return Ok(false);
        }
        self.filter().map_or(Ok(true), |filter| filter.passes(event))
    }

    fn filter(&self) -> Option<&Filter> {
        self.filters.as_ref()?.filter.as_ref()
    }
}

impl EventFilters {
    /// Whether any filter is set.
    pub(crate) fn is_any(&self) -> bool {
        !self.scopes.is_empty()
            || !self.events.is_empty()
            || self.filter.is_some()
            || self.selector.is_some()
            || self.caller.is_some()
    }

    /// Whether the circuit and the kind of the event are selected.
    fn matches(&self, event: &Event) -> bool {
        let by_scope = self.scopes.is_empty()
            || event
                .name
                .as_ref()
                .is_some_and(|name| self.scopes.contains(&name.scope));
        by_scope
            && self.caller.as_ref().is_none_or(|caller| caller.sees(event))
            && (self.events.is_empty() || self.events.iter().any(|name| name.selects(event)))
            && self
                .selector
                .as_ref()
                .is_none_or(|selector| selector.selects(event))
    }
}

/// A message for the subscriber.
pub(crate) enum Delivery {
    /// Selected events, in order and without gaps. They are delivered in pages, because to pass a
    /// single event through the layers up to the connection costs more than the event itself.
    Events(VecDeque<KeptEvent>),
    /// All selected events up to this revision were delivered.
    Progress { revision: u64, has_quorum: bool },
}

/// Why a subscription ended.
pub(crate) enum EndReason {
    /// The log no longer has the next events.
    Compacted(Compacted),
    /// The filter takes too long.
    TooSlow(TooSlow),
    /// The node is stopping.
    Stopping,
}

/// A subscriber's position, and what its stream uses.
pub(crate) struct Subscription {
    pub(crate) replica: Replica,
    pub(crate) watcher: Watcher,
    pub(crate) selection: Selection,
    /// All selected events up to this revision were delivered.
    pub(crate) position: u64,
    /// The position that metrics show.
    pub(crate) position_for_metrics: SharedPosition,
    pub(crate) progress_interval: Duration,
    pub(crate) quorum: watch::Receiver<bool>,
    pub(crate) end: CancellationToken,
}

impl Subscription {
    /// An endless stream: first the position, then all selected events in order, and progress
    /// messages while there are no events.
    pub(crate) fn stream(self) -> impl Stream<Item = Result<Delivery, EndReason>> + Send {
        let now = Instant::now();
        self.position_for_metrics.set(self.position);
        // Boxed, because the stream moves it for each message.
        let state = Box::new(StreamState {
            sent_quorum: false,
            subscription: self,
            page: VecDeque::new(),
            page_up_to: 0,
            delivered: None,
            next_progress: now,
            event_sent: false,
            timer: Box::pin(tokio::time::sleep_until(now)),
            ended: false,
        });
        futures::stream::unfold(state, |mut state| async move {
            if state.ended {
                return None;
            }
            let delivery = state.next().await;
            state.ended = delivery.is_err();
            Some((delivery, state))
        })
    }
}

struct StreamState {
    subscription: Subscription,
    /// Events that were read, but not filtered yet.
    page: VecDeque<KeptEvent>,
    /// The page has all events of the watched circuits up to this revision.
    page_up_to: u64,
    /// The revision of the newest event in the last message. The subscriber may not have received
    /// all of that message yet.
    delivered: Option<u64>,
    /// When to send the next progress message, if no event is sent before.
    next_progress: Instant,
    /// Whether an event was sent since `next_progress` was set.
    event_sent: bool,
    /// Fires at `next_progress` or earlier. It is reset only after it has fired, not for each
    /// event.
    timer: Pin<Box<Sleep>>,
    sent_quorum: bool,
    ended: bool,
}

impl StreamState {
    async fn next(&mut self) -> Result<Delivery, EndReason> {
        // The connection asks for the next message after it has sent the last one.
        if let Some(delivered) = self.delivered.take() {
            self.subscription.position_for_metrics.set(delivered);
        }
        loop {
            if self.subscription.end.is_cancelled() {
                return Err(EndReason::Stopping);
            }
            // Checked once a page: events move the cursor anyway, and reading the clock is a large
            // part of the cost of an event.
            if self.page.is_empty() && self.is_progress_due() {
                // The subscriber was not notified of events that it does not select. Its cursor
                // moves past them here.
                self.read_page()?;
                return Ok(self.progress());
            }
            let selected = self.next_selected()?;
            if let Some(newest) = selected.back() {
                self.delivered = Some(newest.revision);
                self.event_sent = true;
                return Ok(Delivery::Events(selected));
            }
            if !self.page.is_empty() {
                // Skipping many events must not block other tasks.
                tokio::task::yield_now().await;
            } else if !self.read_page()? {
                self.wait_for_work().await;
            }
        }
    }

    fn is_progress_due(&mut self) -> bool {
        let now = Instant::now();
        if std::mem::take(&mut self.event_sent) {
            self.next_progress = now + self.subscription.progress_interval;
        }
        now >= self.next_progress || *self.subscription.quorum.borrow() != self.sent_quorum
    }

    /// Filters the page. Returns the selected events, at the latest after [`MAX_FILTER_TIME`].
    fn next_selected(&mut self) -> Result<VecDeque<KeptEvent>, EndReason> {
        // Only filters are slow enough to be timed.
        let started = self.subscription.selection.filter().map(|_| Instant::now());
        let mut selected = VecDeque::new();
        while let Some(event) = self.page.pop_front() {
            assert!(
                event.revision > self.subscription.position,
                "events come in order, once"
            );
            match self.subscription.selection.selects(&event) {
                Ok(is_selected) => {
                    self.subscription.position = event.revision;
                    if is_selected {
                        selected.push_back(event);
                    }
                }
                Err(slow) if selected.is_empty() => return Err(EndReason::TooSlow(slow)),
                // Deliver the events selected so far first. The next call reports the error.
                Err(_) => {
                    self.page.push_front(event);
                    return Ok(selected);
                }
            }
            if started.is_some_and(|started| started.elapsed() >= MAX_FILTER_TIME) {
                return Ok(selected);
            }
        }
        self.subscription.position = self.subscription.position.max(self.page_up_to);
        Ok(selected)
    }

    /// Reads the next page. Returns false if there are no new events.
    fn read_page(&mut self) -> Result<bool, EndReason> {
        match self
            .subscription
            .watcher
            .recent_events(self.subscription.position)
        {
            RecentEvents::Cached { events, up_to } => {
                self.page = events;
                self.page_up_to = up_to;
            }
            RecentEvents::NotCached => {
                let position = self.subscription.position;
                let has_reports = self.subscription.selection.has_reports();
                let read = if has_reports {
                    Machine::events_after
                } else {
                    Machine::changes_after
                };
                let page = self
                    .subscription
                    .replica
                    .read(|machine| read(machine, position, PAGE));
                self.page = page.map_err(EndReason::Compacted)?.into();
                let mut numbered = self.page.iter().zip(position + 1..);
                let gapless = numbered.all(|(event, revision)| event.revision == revision);
                assert!(gapless || !has_reports, "the log of events has no gap");
            }
        }
        let has_events = !self.page.is_empty();
        if !has_events {
            self.subscription.position = self.subscription.position.max(self.page_up_to);
        }
        Ok(has_events)
    }

    /// Waits for a notification, or until a progress message is due.
    async fn wait_for_work(&mut self) {
        tokio::select! {
            () = self.subscription.watcher.notified() => {}
            () = &mut self.timer => {
                let now = Instant::now();
                let due = now >= self.next_progress;
                let next = if due { now + self.subscription.progress_interval } else { self.next_progress };
                self.timer.as_mut().reset(next);
            }
        }
    }

    fn progress(&mut self) -> Delivery {
        self.subscription
            .position_for_metrics
            .set(self.subscription.position);
        self.next_progress = Instant::now() + self.subscription.progress_interval;
        self.event_sent = false;
        self.sent_quorum = *self.subscription.quorum.borrow();
        let mut revision = self.subscription.position;
        if mutants::active(Mutant::ProgressAhead) {
            revision = self.subscription.replica.read(Machine::revision);
        }
        Delivery::Progress {
            revision,
            has_quorum: self.sent_quorum,
        }
    }
}
