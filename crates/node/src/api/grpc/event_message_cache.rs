//! Caches encoded event messages, so that each event is encoded once per node.
//!
//! All subscribers get the same bytes: the event, and the cursor after it. To encode them for each
//! of a thousand subscribers would be most of the cost of delivery.

use std::sync::Arc;

use parking_lot::Mutex;

use brama_core::command::ClusterId;
use brama_core::event::{Event, cursor};
use brama_proto::encoded::Encoded;
use brama_proto::{convert, v1};
use v1::subscribe_response::Message;

/// For each table, the number of cached messages and their largest size in bytes. Each table has at
/// most 4 MiB.
///
/// A subscriber that is further behind encodes events itself, which costs several times as much.
/// With tables an eighth as long, many subscribers that fall behind on a busy circuit do not catch
/// up (`brama-bench run fanout:100x25000`).
const TABLES: [(usize, usize); 2] = [(8 * 1024, 512), (1024, 4 * 1024)];

/// The newest event messages. Cheap to clone.
#[derive(Clone)]
pub(crate) struct EventMessageCache {
    tables: Arc<[Table; TABLES.len()]>,
}

/// Indexed by revision, modulo the number of slots.
type Table = Box<[Mutex<Option<CachedMessage>>]>;

struct CachedMessage {
    revision: u64,
    message: Encoded,
}

impl EventMessageCache {
    pub(crate) fn new() -> Self {
        Self {
            tables: Arc::new(TABLES.map(|(number, _)| (0..number).map(|_| Mutex::new(None)).collect())),
        }
    }

    /// Returns the message for an event. It can be read as `SubscribeResponse` and as
    /// `WatchResponse`. `is_old_client`: the subscriber was built for 0.14.0.
    pub(crate) fn message(&self, cluster: ClusterId, event: &Event, is_old_client: bool) -> Encoded {
        // The Rust client of 0.14.0 would silently skip a type that it does not know. Such events
        // are rare, so their messages are not cached.
        if is_old_client && convert::has_subtype(event.kind) {
            let mut message = v1::Event::from(event);
            message.set_type(v1::EventType::Configured);
            return encode(cluster, event.revision, message);
        }
        // The slots stay locked while the message is encoded: other subscribers wait for it instead
        // of encoding it too.
        let [mut small, mut large] = [None, None];
        for (slot, table) in [&mut small, &mut large].into_iter().zip(&*self.tables) {
            let at = event.revision % table.len() as u64;
            let cached = table[usize::try_from(at).unwrap_or(0)].lock();
            if let Some(same) = cached.as_ref().filter(|cached| cached.revision == event.revision) {
                return same.message.clone();
            }
            *slot = Some(cached);
        }
        let message = encode(cluster, event.revision, event.into());
        let fitting = [small, large].into_iter().zip(TABLES);
        let mut fitting = fitting.filter(|(_, (_, bytes))| message.len() <= *bytes);
        if let Some(mut slot) = fitting.next().and_then(|(slot, _)| slot)
            && slot
                .as_ref()
                .is_none_or(|cached| cached.revision < event.revision)
        {
            *slot = Some(CachedMessage {
                revision: event.revision,
                message: message.clone(),
            });
        }
        message
    }
}

pub(super) fn encode(cluster: ClusterId, revision: u64, event: v1::Event) -> Encoded {
    Encoded::new(&v1::SubscribeResponse {
        cursor: cursor::encode(cluster, revision),
        message: Some(Message::Event(event)),
    })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use brama_core::event::EventKind;
    use brama_core::types::time::ClusterTime;

    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    #[test]
    fn only_a_client_of_0_14_gets_newer_types_as_configured() {
        use v1::EventType::{Configured, ReporterSuspect, SheddingStarted};
        let cache = EventMessageCache::new();
        let sent = |revision, kind, is_old_client| {
            let event = Event {
                revision,
                kind,
                ..Event::default()
            };
            let message = cache.message(CLUSTER, &event, is_old_client);
            let message = v1::SubscribeResponse::decode(message.as_bytes()).unwrap();
            let Some(Message::Event(sent)) = message.message else {
                panic!("no event")
            };
            (sent.r#type(), sent.subtype)
        };
        // A message that is cached for one kind of client must not be sent to the other.
        for (is_old, expected) in [(true, Configured), (false, SheddingStarted), (true, Configured)] {
            let subtype = Some("shedding_started".to_owned());
            assert_eq!(sent(5, EventKind::SheddingStarted, is_old), (expected, subtype));
            assert_eq!(
                sent(6, EventKind::ReporterSuspect, is_old),
                (ReporterSuspect, None)
            );
        }
    }

    fn event(revision: u64, reason: &str) -> Event {
        Event {
            revision,
            time: ClusterTime::from_micros(revision),
            kind: EventKind::Failure,
            failure_count: 3,
            reason: Some(reason.into()),
            generation: 1,
            count: 1,
            ..Event::default()
        }
    }

    #[test]
    fn each_event_gets_its_own_message_whatever_is_cached() {
        let cache = EventMessageCache::new();
        let long = "x".repeat(1000).repeat(5);
        // Increasing revisions, the newest again, and old ones whose slots have newer messages.
        let revisions = (1..20_000).chain(19_900..20_000).chain(1..50);
        for revision in revisions {
            let reason = match revision % 7 {
                0 => &long,
                1 | 2 => &long[..1000],
                _ => "short",
            };
            let event = event(revision, reason);
            let message = cache.message(CLUSTER, &event, false);
            let alone = encode(CLUSTER, revision, (&event).into());
            assert_eq!(message, alone, "revision {revision}");
        }
    }

    #[test]
    fn cached_messages_share_their_bytes() {
        for (number, bytes) in TABLES {
            let cache = EventMessageCache::new();
            let reason = "x".repeat(bytes - 300);
            let newest = number as u64;
            let message = |revision| cache.message(CLUSTER, &event(revision, &reason), false);
            let first: Vec<_> = (1..=newest).map(message).collect();
            for (made, revision) in first.iter().zip(1..) {
                let again = message(revision);
                assert_eq!(again.as_bytes().as_ptr(), made.as_bytes().as_ptr(), "{revision}");
            }
        }
    }

    #[test]
    fn a_message_can_be_read_as_subscribe_response_and_as_watch_response() {
        let message = EventMessageCache::new().message(CLUSTER, &event(12, "why"), false);
        let subscribed = v1::SubscribeResponse::decode(message.as_bytes()).unwrap();
        let watched = v1::WatchResponse::decode(message.as_bytes()).unwrap();
        let Some(Message::Event(event)) = subscribed.message else {
            panic!("{subscribed:?}")
        };
        assert_eq!((event.revision, event.reason.as_deref()), (12, Some("why")));
        assert_eq!(watched.message, Some(v1::watch_response::Message::Event(event)));
        assert_eq!(watched.cursor, subscribed.cursor);
    }
}
