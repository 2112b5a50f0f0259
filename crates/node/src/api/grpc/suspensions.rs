//! Lists the suspensions of a circuit: those that last from the state, the others from the history.

use std::collections::{BTreeMap, HashMap};

use tokio::time::Instant;
use tonic::Status;

use brama_core::{CircuitName, ClusterTime};
use brama_history::{MINUTE_MS, Suspension, Timeline};
use brama_proto::{convert, v1};

use super::history::Period;
use crate::api::Api;

/// How far around a period the history is read for suspensions that reach into it.
pub(super) const MARGIN_MS: u64 = 15 * MINUTE_MS;
/// The same, if one of them seems to go on beyond that margin.
const WIDE_MARGIN_MS: u64 = 24 * 60 * MINUTE_MS;
const MAX_SUSPENSIONS: usize = 1000;

impl Api {
    /// The newest suspensions that overlap a period, by their start. `timeline` has [`MARGIN_MS`].
    pub(super) async fn suspensions(
        &self,
        name: &CircuitName,
        period: Period,
        timeline: &Timeline,
        deadline: Instant,
    ) -> Result<Vec<v1::ClientSuspension>, Status> {
        let now = self.monitor.known_until();
        let lasting = self.replica.read(|machine| machine.suspended_clients(name, now));
        let lasting: BTreeMap<_, _> = (lasting.into_iter())
            .map(|client| (client.session.to_be_bytes().to_vec(), client.since))
            .collect();
        let lasts = |each: &Suspension| {
            lasting
                .get(&each.client.session)
                .is_some_and(|since| each.to > *since)
        };
        let overlaps = |from: ClusterTime, to: ClusterTime| from <= period.to && to >= period.from;
        let mut recorded = timeline.suspensions(now);
        let near = period.widened(MARGIN_MS / 2, now);
        let is_long = |each: &Suspension| each.from < near.from || each.to > near.to;
        if (recorded.iter()).any(|each| overlaps(each.from, each.to) && is_long(each) && !lasts(each)) {
            let Period { from, to } = period.widened(WIDE_MARGIN_MS, now);
            recorded = self
                .history
                .timeline(name, from, to, deadline)
                .await?
                .suspensions(now);
        }
        let mut named: HashMap<_, _> = (recorded.iter())
            .map(|each| (each.client.session.clone(), each.client.clone()))
            .collect();
        let current = lasting.iter().map(|(session, since)| {
            let client = named.remove(session).unwrap_or_else(|| v1::SuspectClient {
                session: session.clone(),
                ..Default::default()
            });
            (client, *since, now.max(*since), true)
        });
        let ended = recorded.into_iter().filter(|each| !lasts(each));
        let mut all: Vec<_> = (ended.map(|each| (each.client, each.from, each.to, false)))
            .chain(current)
            .filter(|(_, from, to, _)| overlaps(*from, *to))
            .collect();
        all.sort_by_key(|(_, from, ..)| *from);
        let newest = all.drain(all.len().saturating_sub(MAX_SUSPENSIONS)..);
        let message = |(client, from, to, lasts)| v1::ClientSuspension {
            client: Some(client),
            from: Some(convert::timestamp(from)),
            to: Some(convert::timestamp(to)),
            lasts,
        };
        Ok(newest.map(message).collect())
    }
}
