//! Estimates whether a client is still connected, since clients do not announce that they exit.

use brama_core::ClusterTime;
use brama_proto::{convert, v1};

/// The longest time for which a client without a stream counts as connected after a request.
pub(super) const CONNECTED_MS: u64 = 60_000;
/// The shortest such time.
const BRIEFLY_MS: u64 = 5000;
/// A process that ends can send its last reports this long after the end of its stream.
const LAST_REPORTS_MS: u64 = 2000;

/// The signs of life of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Presence {
    pub(super) is_watching: bool,
    /// Whether it states a process id. Other clients can be scripts that run again and again.
    pub(super) is_process: bool,
    pub(super) first_contact_at: ClusterTime,
    pub(super) contact_at: ClusterTime,
    pub(super) stream_ended_at: Option<ClusterTime>,
}

impl Presence {
    pub(super) fn of(client: &v1::Client) -> Self {
        let time = |at: Option<prost_types::Timestamp>| at.as_ref().map(convert::cluster_time);
        Self {
            is_watching: client.watching,
            is_process: client.pid.is_some(),
            first_contact_at: time(client.first_contact_at).unwrap_or_default(),
            contact_at: time(client.last_contact_at).unwrap_or_default(),
            stream_ended_at: time(client.stream_ended_at),
        }
    }

    /// A client leaves with its last stream, unless it goes on without one. A process without a
    /// stream may be silent for twice as long as it was heard, so short jobs do not pile up.
    pub(super) fn is_connected(self, now: ClusterTime) -> bool {
        let has_left = self
            .stream_ended_at
            .is_some_and(|at| self.contact_at <= at.plus_ms(LAST_REPORTS_MS));
        let heard_ms = self.first_contact_at.ms_until(self.contact_at);
        let silence_ms = match self.is_process {
            true => heard_ms.saturating_mul(2).clamp(BRIEFLY_MS, CONNECTED_MS),
            false => CONNECTED_MS,
        };
        self.is_watching || (!has_left && self.contact_at.ms_until(now) < silence_ms)
    }

    /// Whether it was connected in the last minute, so that its calls still count for its service.
    pub(super) fn is_recent(self, now: ClusterTime) -> bool {
        let last = self.contact_at.max(self.stream_ended_at.unwrap_or_default());
        self.is_watching || last.ms_until(now) < CONNECTED_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_gone_after_its_stream_or_a_silence() {
        let at = |second: u64| ClusterTime::ZERO.plus_ms(second * 1000);
        for (case, is_process, contact, stream_end, gone) in [
            ("a script", false, 0, None, 60),
            ("a short job", true, 0, None, 5),
            ("a service without a stream", true, 100, None, 160),
            ("a last report after the stream", false, 101, Some(100), 101),
            ("it goes on without its stream", true, 110, Some(100), 170),
        ] {
            let mut presence = Presence {
                is_watching: false,
                is_process,
                first_contact_at: at(0),
                contact_at: at(contact),
                stream_ended_at: stream_end.map(at),
            };
            let found = (contact..1000).find(|second| !presence.is_connected(at(*second)));
            assert_eq!(found, Some(gone), "{case}");
            presence.is_watching = true;
            assert!(presence.is_connected(at(1000)), "{case}");
        }
    }
}
