//! An index of subscribers by circuit, with the recent events of each watched circuit.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use tokio::sync::Notify;

use brama_core::CircuitName;
use brama_core::event::event_log::KeptEvent;
use brama_core::event::relevance;

/// The number of recent events cached for one circuit.
const MAX_RECENT_EVENTS: usize = 256;
/// A subscriber with more names than this is not indexed: it is notified of every event and reads
/// the log. To look up each of its circuits would cost more.
const MAX_INDEXED_NAMES: usize = 32;

/// The events after some revision, if they are cached.
#[derive(Debug)]
pub(crate) enum RecentEvents {
    /// All events up to revision `up_to`, in order; there may be none.
    Cached { events: VecDeque<KeptEvent>, up_to: u64 },
    /// The cache does not have all these events. Read the log instead.
    NotCached,
}

/// Subscribers by circuit.
#[derive(Debug, Default)]
pub(super) struct WatcherIndex {
    /// The revision of the newest event added.
    position: u64,
    wakers: HashMap<u64, Arc<Notify>>,
    next_id: u64,
    /// Subscribers that are notified of every event.
    unindexed: HashSet<u64>,
    circuits: HashMap<CircuitName, CircuitWatchers>,
    /// Events that may change the policies of all circuits.
    policy_changes: RecentList,
    /// Whether `policy_changes` has events that the subscribers were not notified of.
    policies_pending: bool,
    /// Circuits with events that their watchers were not notified of.
    pending: Vec<CircuitName>,
    /// Whether any event was added since the last notification.
    any_event: bool,
}

/// Which events of its circuits a subscriber is notified of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    /// All events.
    AllEvents,
    /// Only events that can change a decision ([`relevance::event_matters`]).
    DecisionChanges,
}

#[derive(Debug, Default)]
struct CircuitWatchers {
    all_events: WatcherGroup,
    decision_changes: WatcherGroup,
    /// Whether a success after the newest event can change a decision; `None` before the first
    /// event.
    success_matters: Option<bool>,
}

/// The watchers of one circuit that are interested in the same events.
#[derive(Debug, Default)]
struct WatcherGroup {
    watchers: HashSet<u64>,
    /// Empty if there are no watchers.
    recent: RecentList,
    pending: bool,
}

/// All events of some interest after revision `since`, in order.
#[derive(Debug, Default)]
struct RecentList {
    events: VecDeque<KeptEvent>,
    since: u64,
}

impl RecentList {
    fn push(&mut self, event: KeptEvent) {
        if self.events.len() == MAX_RECENT_EVENTS
            && let Some(oldest) = self.events.pop_front()
        {
            self.since = oldest.revision;
        }
        self.events.push_back(event);
    }

    /// The events after revision `after`, newest first. `None`: the list does not have all of them.
    fn after(&self, after: u64) -> Option<impl Iterator<Item = &KeptEvent>> {
        let newest_first = self.events.iter().rev();
        (self.since <= after).then(|| newest_first.take_while(move |event| event.revision > after))
    }

    /// Begins again after revision `since`.
    fn restart(&mut self, since: u64) {
        self.events.clear();
        self.since = since;
    }
}

impl CircuitWatchers {
    fn group(&self, interest: Interest) -> &WatcherGroup {
        match interest {
            Interest::AllEvents => &self.all_events,
            Interest::DecisionChanges => &self.decision_changes,
        }
    }

    fn group_mut(&mut self, interest: Interest) -> &mut WatcherGroup {
        match interest {
            Interest::AllEvents => &mut self.all_events,
            Interest::DecisionChanges => &mut self.decision_changes,
        }
    }

    fn groups(&mut self) -> [&mut WatcherGroup; 2] {
        [&mut self.all_events, &mut self.decision_changes]
    }

    /// Returns whether the circuit has become pending by this event.
    fn add_event(&mut self, event: &KeptEvent) -> bool {
        let success_matters = relevance::success_matters_after(event);
        let event_matters = self
            .success_matters
            .is_none_or(|success_mattered| relevance::event_matters(event, success_mattered));
        self.success_matters = Some(success_matters);
        // An event of the log shares memory with its neighbours. The cache keeps events longer than
        // the log, so it stores copies.
        let event = &event.detached();
        let is_newly_pending = self.all_events.add_event(event);
        (event_matters && self.decision_changes.add_event(event)) || is_newly_pending
    }
}

impl WatcherGroup {
    fn add_event(&mut self, event: &KeptEvent) -> bool {
        if self.watchers.is_empty() {
            return false;
        }
        self.recent.push(event.clone());
        !std::mem::replace(&mut self.pending, true)
    }

    fn add(&mut self, id: u64, position: u64) {
        if self.watchers.is_empty() {
            self.recent.since = position;
        }
        self.watchers.insert(id);
    }

    fn remove(&mut self, id: u64) {
        self.watchers.remove(&id);
        if self.watchers.is_empty() {
            *self = Self::default();
        }
    }
}

impl WatcherIndex {
    pub(super) fn new() -> Self {
        Self::default()
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Adds a subscriber of these circuits, or of all circuits if there are no names. Returns its
    /// id.
    pub(super) fn add(&mut self, names: &[CircuitName], interest: Interest, waker: Arc<Notify>) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.wakers.insert(id, waker);
        if !is_indexed(names) {
            self.unindexed.insert(id);
            return id;
        }
        for name in names {
            let circuit = self.circuits.entry(name.clone()).or_default();
            circuit.group_mut(interest).add(id, self.position);
        }
        id
    }

    pub(super) fn remove(&mut self, id: u64, names: &[CircuitName], interest: Interest) {
        self.wakers.remove(&id);
        if !is_indexed(names) {
            self.unindexed.remove(&id);
            return;
        }
        for name in names {
            if let Some(circuit) = self.circuits.get_mut(name) {
                circuit.group_mut(interest).remove(id);
                if circuit.groups().iter().all(|group| group.watchers.is_empty()) {
                    self.circuits.remove(name);
                }
            }
        }
    }

    /// Adds the next events of the log.
    pub(super) fn add_events(&mut self, events: &[KeptEvent]) {
        for event in events {
            assert_eq!(event.revision, self.position + 1, "the log of events has no gap");
            self.position = event.revision;
            self.any_event = true;
            if event.changes_all_policies() {
                self.policy_changes.push(event.detached());
                self.policies_pending = true;
            }
            let circuit = event.name.as_ref().and_then(|name| self.circuits.get_mut(name));
            if circuit.is_some_and(|circuit| circuit.add_event(event)) {
                self.pending.extend(event.name.clone());
            }
        }
    }

    /// Without subscribers, nobody needs the events up to `position`. Returns whether that is so.
    pub(super) fn skip_if_unwatched(&mut self, position: u64) -> bool {
        if self.wakers.is_empty() {
            self.skip_to(position);
        }
        self.wakers.is_empty()
    }

    /// Continues at another position of the log. The events in between are not cached.
    pub(super) fn skip_to(&mut self, position: u64) {
        self.position = position;
        self.any_event = true;
        self.policy_changes.restart(position);
        for circuit in self.circuits.values_mut() {
            circuit.success_matters = None;
            for group in circuit.groups() {
                group.recent.restart(position);
            }
        }
        self.notify_all();
    }

    /// Notifies the subscribers of the events added since the last call. Returns the number of
    /// notifications.
    pub(super) fn notify_pending(&mut self) -> u32 {
        let mut notified = 0;
        if std::mem::take(&mut self.any_event) {
            notified += self.unindexed.len();
            self.unindexed.iter().for_each(|id| wake(&self.wakers, *id));
        }
        if std::mem::take(&mut self.policies_pending) {
            notified = self.wakers.len();
            self.notify_all();
        }
        for name in self.pending.drain(..) {
            // All its watchers may have been removed.
            let Some(circuit) = self.circuits.get_mut(&name) else {
                continue;
            };
            for group in circuit.groups() {
                if std::mem::take(&mut group.pending) {
                    notified += group.watchers.len();
                    group.watchers.iter().for_each(|id| wake(&self.wakers, *id));
                }
            }
        }
        u32::try_from(notified).unwrap_or(u32::MAX)
    }

    pub(super) fn notify_all(&self) {
        self.wakers.values().for_each(|waker| waker.notify_one());
    }

    /// The events of these circuits after revision `after`, and those that may change the policies
    /// of all circuits. `names` and `interest` are those of a registered subscriber.
    pub(super) fn recent_events(
        &self,
        names: &[CircuitName],
        interest: Interest,
        after: u64,
    ) -> RecentEvents {
        if !is_indexed(names) {
            return RecentEvents::NotCached;
        }
        let mut events = VecDeque::new();
        let of_circuits = names
            .iter()
            .map(|name| Some(&self.circuits.get(name)?.group(interest).recent));
        for recent in of_circuits.chain([Some(&self.policy_changes)]) {
            let Some(new_events) = recent.and_then(|recent| recent.after(after)) else {
                return RecentEvents::NotCached;
            };
            new_events.for_each(|event| events.push_front(event.clone()));
        }
        if !events.iter().is_sorted_by_key(|event| event.revision) {
            events
                .make_contiguous()
                .sort_unstable_by_key(|event| event.revision);
        }
        RecentEvents::Cached {
            events,
            up_to: self.position.max(after),
        }
    }
}

fn is_indexed(names: &[CircuitName]) -> bool {
    !names.is_empty() && names.len() <= MAX_INDEXED_NAMES
}

fn wake(wakers: &HashMap<u64, Arc<Notify>>, id: u64) {
    if let Some(waker) = wakers.get(&id) {
        waker.notify_one();
    }
}

#[cfg(test)]
mod tests;
