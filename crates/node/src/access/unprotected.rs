//! Records who still calls without encryption or without a token, while `security.mode` is
//! `migrate`. An operator needs that list before the switch to `required`.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use brama_proto::v1;

/// Callers in the list. The counters also include all others.
const MAX_CALLERS: usize = 256;
/// A connection of a proxy has many callers. It counts as open for the newest ones.
const MAX_CALLERS_OF_CONNECTION: usize = 8;
/// How long a caller without a connection stays in the list.
const LISTED_FOR: Duration = Duration::from_secs(600);

/// How somebody calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Usage {
    pub(super) address: IpAddr,
    pub(super) is_encrypted: bool,
    pub(super) token: Option<String>,
    /// The request needs no token.
    pub(super) is_probe: bool,
}

/// Counts open connections: each one holds a clone.
#[derive(Clone, Debug, Default)]
struct Connections(Arc<()>);

impl Connections {
    fn count(&self) -> u64 {
        Arc::strong_count(&self.0) as u64 - 1
    }
}

/// The counts that include a connection, until this is dropped.
#[derive(Debug, Default)]
pub(super) struct ConnectionMarks(Mutex<Marks>);

#[derive(Debug, Default)]
struct Marks {
    plain: Option<Connections>,
    without_token: Option<Connections>,
    callers: VecDeque<Connections>,
}

/// The figures for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) plain_calls: u64,
    pub(crate) plain_probes: u64,
    pub(crate) calls_without_token: u64,
    pub(crate) plain_connections: u64,
    pub(crate) connections_without_token: u64,
}

/// The unprotected callers of a node.
#[derive(Default)]
pub(crate) struct Unprotected {
    seen: Mutex<Seen>,
    plain: Connections,
    without_token: Connections,
}

#[derive(Default)]
struct Seen {
    callers: BTreeMap<Usage, Activity>,
    totals: Totals,
}

struct Activity {
    calls: u64,
    last_call: Instant,
    connections: Connections,
}

impl Unprotected {
    /// Counts a call on a connection.
    pub(super) fn record(&self, usage: Usage, connection: &ConnectionMarks, now: Instant) {
        let Seen { callers, totals } = &mut *self.seen.lock();
        let mut marks = connection.0.lock();
        if !usage.is_encrypted {
            totals.plain_probes += u64::from(usage.is_probe);
            totals.plain_calls += u64::from(!usage.is_probe);
            marks.plain.get_or_insert_with(|| self.plain.clone());
        }
        if usage.token.is_none() && !usage.is_probe {
            totals.calls_without_token += 1;
            marks
                .without_token
                .get_or_insert_with(|| self.without_token.clone());
        }
        if callers.len() >= MAX_CALLERS && !callers.contains_key(&usage) {
            let gone = callers.iter().filter(|(_, seen)| seen.connections.count() == 0);
            let oldest = gone.min_by_key(|(_, seen)| seen.last_call);
            let Some(oldest) = oldest.map(|(usage, _)| usage.clone()) else {
                return;
            };
            callers.remove(&oldest);
        }
        let activity = callers.entry(usage).or_insert_with(|| Activity {
            calls: 0,
            last_call: now,
            connections: Connections::default(),
        });
        activity.calls += 1;
        activity.last_call = now;
        if !marks
            .callers
            .iter()
            .any(|mark| Arc::ptr_eq(&mark.0, &activity.connections.0))
        {
            marks.callers.truncate(MAX_CALLERS_OF_CONNECTION - 1);
            marks.callers.push_front(activity.connections.clone());
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        Totals {
            plain_connections: self.plain.count(),
            connections_without_token: self.without_token.count(),
            ..self.seen.lock().totals
        }
    }

    /// The unprotected callers that are connected or have called recently, sorted by address.
    pub(crate) fn callers(&self, now: Instant) -> Vec<v1::UnprotectedCaller> {
        let seen = self.seen.lock();
        let callers = seen.callers.iter().filter_map(|(usage, activity)| {
            let (idle, open_connections) = (now - activity.last_call, activity.connections.count());
            (open_connections > 0 || idle < LISTED_FOR).then(|| v1::UnprotectedCaller {
                address: usage.address.to_string(),
                encrypted: usage.is_encrypted,
                token: usage.token.clone(),
                probe: usage.is_probe,
                open_connections,
                calls: activity.calls,
                idle_ms: u64::try_from(idle.as_millis()).unwrap_or(u64::MAX),
            })
        });
        callers.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_keeps_those_who_are_connected() {
        let usage = |number: u32| Usage {
            address: IpAddr::V4(number.into()),
            is_encrypted: false,
            token: None,
            is_probe: false,
        };
        let (unprotected, kept, now) = (Unprotected::default(), ConnectionMarks::default(), Instant::now());
        unprotected.record(usage(0), &kept, now);
        for number in 1..1000 {
            unprotected.record(usage(number), &ConnectionMarks::default(), now);
        }
        assert_eq!(unprotected.callers(now).len(), MAX_CALLERS);
        let totals = unprotected.totals();
        assert_eq!((totals.plain_calls, totals.plain_connections), (1000, 1));
        let later = unprotected.callers(now + LISTED_FOR);
        assert_eq!((later.len(), later[0].address.as_str()), (1, "0.0.0.0"));
        drop(kept);
        assert_eq!(unprotected.callers(now + LISTED_FOR), []);
    }
}
