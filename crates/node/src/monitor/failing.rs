//! Chooses the replicas that fail now, among all that have called a circuit.

use std::cmp::Reverse;
use std::collections::HashSet;

use brama_core::ClusterTime;
use brama_proto::v1;

use super::merge::time_of;
use super::traffic::RECENT_MS;

/// Outside an incident, how long a replica fails after a failure that no success has followed.
const UNANSWERED_MS: u64 = 5 * 60_000;
/// A failure belongs to an incident that begins within this time.
const BEFORE_INCIDENT_MS: u64 = 60_000;
/// A replica has recovered when it has had only successes for this long.
const RECOVERED_MS: u64 = 10_000;

/// The times of a circuit by which its replicas are judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failing {
    pub(crate) now: ClusterTime,
    /// The start of the incident that lasts.
    pub(crate) incident_at: Option<ClusterTime>,
    /// The end of the last one.
    pub(crate) recovered_at: Option<ClusterTime>,
}

impl Failing {
    /// Whether a replica fails or has slow calls, or did so until it left.
    pub(crate) fn includes(self, client: &v1::Client) -> bool {
        if client.last_slow_at.is_some() && time_of(client.last_slow_at).ms_until(self.now) < RECENT_MS {
            return true;
        }
        if client.suspect || client.last_failure_at.is_none() {
            return client.suspect;
        }
        let (failed_at, succeeded_at) = (time_of(client.last_failure_at), time_of(client.last_success_at));
        let age_ms = failed_at.ms_until(self.now);
        if succeeded_at > failed_at {
            return age_ms < RECENT_MS
                && failed_at.ms_until(succeeded_at) < RECOVERED_MS
                && self.recovered_at.is_none_or(|at| at < failed_at);
        }
        match self.incident_at {
            Some(at) => failed_at.plus_ms(BEFORE_INCIDENT_MS) >= at || age_ms < UNANSWERED_MS,
            None if succeeded_at == failed_at => age_ms < RECENT_MS,
            None => age_ms < UNANSWERED_MS,
        }
    }

    /// The replicas to name. Short jobs have ended before anybody asks, so the newest one stands
    /// for its host: while its failure is recent, or if nobody else explains an incident.
    pub(crate) fn named(self, mut clients: Vec<v1::Client>) -> Vec<v1::Client> {
        clients.retain(|client| self.includes(client));
        clients.sort_unstable_by_key(|client| (client.gone, Reverse(time_of(client.last_failure_at))));
        let is_unexplained = self.incident_at.is_some() && clients.iter().all(|client| client.gone);
        let mut hosts = HashSet::new();
        clients.retain(|client| {
            let is_first = hosts.insert((client.service.clone(), client.host.clone()));
            let is_recent = time_of(client.last_failure_at).ms_until(self.now) < RECENT_MS;
            !client.gone || (is_first && (is_recent || is_unexplained))
        });
        clients
    }
}

#[cfg(test)]
mod tests {
    use brama_proto::convert::timestamp;

    use super::*;

    fn ago(seconds: u64) -> ClusterTime {
        ClusterTime::ZERO.plus_ms((10_000 - seconds) * 1000)
    }

    fn client(failed: u64, succeeded: u64, gone: bool) -> v1::Client {
        v1::Client {
            last_failure_at: Some(timestamp(ago(failed))),
            last_success_at: Some(timestamp(ago(succeeded))),
            gone,
            ..Default::default()
        }
    }

    fn circuit(incident: Option<u64>, recovered: Option<u64>) -> Failing {
        Failing {
            now: ago(0),
            incident_at: incident.map(ago),
            recovered_at: recovered.map(ago),
        }
    }

    #[test]
    fn a_replica_fails_until_its_successes_show_otherwise() {
        for (case, failed, succeeded, circuit, fails) in [
            ("some calls fail", 3, 0, circuit(None, None), true),
            ("it has recovered", 15, 0, circuit(None, None), false),
            ("only others still fail", 15, 0, circuit(Some(20), None), false),
            ("that incident has ended", 3, 0, circuit(None, Some(2)), false),
            ("it fails again", 1, 0, circuit(None, Some(2)), true),
            ("a rare caller", 200, 900, circuit(None, None), true),
            ("long ago", 800, 900, circuit(None, None), false),
            ("it may not call", 800, 800, circuit(Some(799), None), true),
        ] {
            assert_eq!(
                circuit.includes(&client(failed, succeeded, false)),
                fails,
                "{case}"
            );
        }
    }

    #[test]
    fn the_newest_job_stands_for_those_that_have_ended() {
        let job = |failed| client(failed, 900, true);
        let (calm, running) = (circuit(None, None), client(9, 900, false));
        assert_eq!(calm.named(vec![job(3), job(1), job(2)]), [job(1)]);
        assert_eq!(calm.named(vec![job(1), running.clone()]), [running]);
        assert_eq!(calm.named(vec![job(40)]), []);
        assert_eq!(circuit(Some(40), None).named(vec![job(40)]), [job(40)]);
    }
}
