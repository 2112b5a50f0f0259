//! Orders the probes of a half-open circuit, and chooses the open period after them.

use brama_core::ClusterTime;
use brama_core::decision::{Action, ProbeOrder};
use brama_core::limits::MAX_EXPIRY_MS;

use crate::client::Client;
use crate::judge::Judge;

impl Judge<'_> {
    /// Waits until the open period almost ends, because calls that were in flight still fail.
    pub(crate) fn order_probes(&mut self) {
        let (circuit, tuning) = (self.circuit, self.tuning);
        let Some(starts_at) = circuit
            .half_opens_at
            .filter(|at| !circuit.has_probe_order && self.is_near(*at))
        else {
            return;
        };
        let expiry_ms = circuit.policy.opening_ms(1).unwrap_or(MAX_EXPIRY_MS);
        let mut order = ProbeOrder {
            next_period_ms: (circuit.period_ms)
                .map(|ms| ((ms as f64 * tuning.period_growth) as u64).min(expiry_ms)),
            ..ProbeOrder::default()
        };
        let retries = self.suspects_stale_connections();
        let mut ranked: Vec<_> = self
            .clients()
            .map(|(id, client)| (self.rank(id, client, retries), id, client))
            .collect();
        ranked.sort_by_key(|(rank, ..)| *rank);
        let of_period = circuit
            .period_ms
            .map_or(0, |ms| ms.min(expiry_ms.saturating_sub(ms)));
        let longest_ms = of_period.max((tuning.head_start * expiry_ms as f64) as u64);
        // Each rank waits until the better ones are overdue with a call.
        let (mut rate, mut delay_ms) = (0.0, 0);
        for group in ranked.chunk_by(|a, b| a.0 == b.0) {
            for (_, id, client) in group {
                let own_ms = self
                    .own_probe_at(*id, client, expiry_ms)
                    .map_or(0, |at| starts_at.ms_until(at));
                order.delays_ms.insert(*id, own_ms.max(delay_ms));
                if own_ms == 0 && self.asks_for_permits(client) {
                    rate += client.rate();
                }
            }
            // Even a client whose rate is not known yet makes the probes of worse ones spare.
            delay_ms = delay_ms.max(u64::from(
                group.iter().any(|(.., client)| self.asks_for_permits(client)),
            ));
            if rate > 0.0 {
                let gap_ms = tuning
                    .round_trip_ms
                    .saturating_add((tuning.overdue_gaps / rate) as u64);
                delay_ms = delay_ms.saturating_add(gap_ms).min(longest_ms);
            }
        }
        // A new process can be the next life of a sick one, unless no client is worse than another.
        let has_ranks = order.delays_ms.values().any(|delay_ms| *delay_ms > 0);
        order.default_delay_ms = if has_ranks { delay_ms } else { 0 };
        order
            .delays_ms
            .retain(|_, delay_ms| *delay_ms != order.default_delay_ms);
        if circuit.period_ms.is_none() && has_ranks {
            order.spare_probes = tuning.spare_probes;
        }
        if order != ProbeOrder::default() {
            self.actions.push(Action::OrderProbes(order));
        }
    }

    /// Clients with a lower rank probe first. `retries`: one failure is better than none.
    fn rank(&self, id: u128, client: &Client, retries: bool) -> (bool, bool, bool, u64) {
        let failures = match client.run.as_deref() {
            Some(run) if run.rule.is_some() => run.probes,
            _ if retries && client.failures() <= 1 => 1 - client.failures(),
            _ => client.failures(),
        };
        (
            self.is_suspended(id),
            client.met_rule().is_some(),
            client.successes == 0,
            failures,
        )
    }

    /// After a restart of the dependency, the first call of each client can fail. So second calls
    /// go first if the last failure was a first one, until such a probe has failed too.
    fn suspects_stale_connections(&self) -> bool {
        let last = self.clients().max_by_key(|(_, client)| client.failed_at);
        let mut runs = self.clients().filter_map(|(_, client)| client.run.as_ref());
        last.is_some_and(|(_, client)| client.failures() == 1)
            && !runs.any(|run| run.probes > 0 && run.failures > 1)
    }

    /// Whether the client makes calls during the outage, as far as its reports can show that.
    fn asks_for_permits(&self, client: &Client) -> bool {
        let has_reported = self
            .table
            .outage_since
            .is_some_and(|since| since < client.reported_at);
        self.is_present(client) && (has_reported || self.circuit.period_ms.is_some())
    }

    /// With short open periods: when a breaker of its own would let a sick client probe.
    fn own_probe_at(&self, id: u128, client: &Client, expiry_ms: u64) -> Option<ClusterTime> {
        let since = self
            .table
            .outage_since
            .filter(|_| self.circuit.period_ms.is_some() && self.is_sick(id, client))?;
        let periods = since.ms_until(client.failed_at) / expiry_ms + 1;
        Some(since.min(client.failed_at).plus_ms(periods * expiry_ms))
    }
}
