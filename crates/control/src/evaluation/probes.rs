//! Orders the probes of a half-open circuit, and chooses the open period after them.

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, ProbeOrder};
use brama_core::limits::MAX_EXPIRY_MS;

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::OUTLIER;

impl Evaluation<'_> {
    /// Says which clients probe first. It waits until the open period almost ends, because calls
    /// that were in flight still fail.
    pub(crate) fn order_probes(&mut self) {
        let (circuit, tuning) = (self.circuit, self.tuning);
        let Some(starts_at) = circuit.half_opens_at.filter(|at| self.is_near(*at)) else {
            return;
        };
        let expiry_ms = circuit.policy.opening_ms(1).unwrap_or(MAX_EXPIRY_MS);
        let order = match (circuit.probe_order, circuit.period_ms) {
            (Some(order), Some(_)) => self.spare_the_sick(order, starts_at, expiry_ms),
            (Some(_), None) => None,
            (None, period_ms) => {
                let mut order = self.delays_by_rank(expiry_ms);
                order.next_period_ms = period_ms.map(|ms| self.grown(ms, 0).min(expiry_ms));
                if period_ms.is_none() && order.delays_ms.values().any(|delay_ms| *delay_ms > 0) {
                    order.spare_probes = tuning.spare_probes;
                }
                Some(order)
            }
        };
        let Some(mut order) = order else { return };
        order
            .delays_ms
            .retain(|_, delay_ms| *delay_ms != order.default_delay_ms);
        if order != ProbeOrder::default() {
            let sick = self.clients().filter(|(id, client)| self.is_sick(*id, client));
            let reason = Rule::ProbeOrder.with([
                ("clients", self.table.clients.len() as f64),
                ("sick", sick.count() as f64),
                ("longest_delay", order.default_delay_ms as f64 / 1000.0),
                ("spare_probes", order.spare_probes.into()),
            ]);
            self.act(Action::OrderProbes(order), reason);
        }
    }

    /// The next short open period, after `elapsed_ms` further milliseconds without a success:
    /// `period + (growth - 1) * (period + elapsed)`.
    fn grown(&self, period_ms: u64, elapsed_ms: u64) -> u64 {
        period_ms + ((self.tuning.period_growth - 1.0) * (period_ms + elapsed_ms) as f64) as u64
    }

    /// With short periods: the next order of a half-open state in which the sick get their turn.
    ///
    /// If healthier clients are present, the probes of the sick ones become spare. After such a
    /// probe has failed, only the sick clients wait for another period.
    fn spare_the_sick(
        &mut self,
        last: &ProbeOrder,
        starts_at: ClusterTime,
        expiry_ms: u64,
    ) -> Option<ProbeOrder> {
        let (sick, healthier): (Vec<_>, Vec<_>) =
            self.clients().partition(|(id, client)| self.is_sick(*id, client));
        // A client without a row has the delay of the sick ones, so its probe would be spare too.
        let spares =
            !self.table.is_partial() && healthier.iter().any(|(_, client)| self.asks_for_permits(client));
        let mut order = ProbeOrder {
            delays_ms: healthier.iter().map(|(id, _)| (*id, 0)).collect(),
            spare_probes: if spares { self.tuning.spare_probes } else { 0 },
            ..*last
        };
        if last.spare_probes == 0 {
            let turns = sick.iter().map(|(id, _)| (*id, last.delay_ms(*id)));
            order.delays_ms.extend(turns.clone());
            let first_ms = turns.map(|(_, delay_ms)| delay_ms).min()?;
            (spares && self.is_near(starts_at.plus_ms(first_ms))).then_some(order)
        } else if last.spare_probes < self.tuning.spare_probes {
            let elapsed_ms = starts_at.ms_until(self.now);
            let period_ms = self.grown(self.circuit.period_ms?, elapsed_ms).min(expiry_ms);
            (order.next_period_ms, order.default_delay_ms) = (Some(period_ms), elapsed_ms + period_ms);
            Some(order)
        } else {
            None
        }
    }

    /// The delay of each client. Each rank waits until the better ones are overdue with a call.
    fn delays_by_rank(&self, expiry_ms: u64) -> ProbeOrder {
        let (tuning, retries) = (self.tuning, self.suspects_stale_connections());
        // The busiest client wins the race for a permit. If only busy clients are sick, they would
        // fail one probe after the other. So within a rank, much quieter clients go first.
        let failed = self.clients().filter(|(_, client)| client.failures() > 0);
        let least_failed = failed.map(|(_, client)| client.rate()).reduce(f64::min);
        let is_busy = |client: &Client| OUTLIER * client.rate() >= least_failed.unwrap_or(0.0);
        let mut ranked: Vec<_> = self
            .clients()
            .map(|(id, client)| ((self.rank(id, client, retries), is_busy(client)), id, client))
            .collect();
        ranked.sort_by_key(|(rank, ..)| *rank);
        let of_period = (self.circuit.period_ms).map_or(0, |ms| ms.min(expiry_ms.saturating_sub(ms)));
        let longest_ms = of_period.max((tuning.head_start * expiry_ms as f64) as u64);
        let assumed_rate = self.table.assumed_rate();
        let (mut order, mut rate, mut delay_ms) = (ProbeOrder::default(), 0.0, 0);
        for group in ranked.chunk_by(|a, b| a.0 == b.0) {
            order
                .delays_ms
                .extend(group.iter().map(|(_, id, _)| (*id, delay_ms)));
            for (.., client) in group.iter().filter(|(.., client)| self.asks_for_permits(client)) {
                rate += if client.rate() > 0.0 {
                    client.rate()
                } else {
                    assumed_rate
                };
                // Even a client whose rate is not known yet makes the probes of worse ones spare.
                delay_ms = delay_ms.max(1);
            }
            if rate > 0.0 {
                let gap_ms = (tuning.round_trip_ms).saturating_add((tuning.overdue_gaps / rate) as u64);
                delay_ms = delay_ms.saturating_add(gap_ms).min(longest_ms);
            }
        }
        // A new process can be the next life of a sick one, unless no client is worse than another.
        if order.delays_ms.values().any(|delay_ms| *delay_ms > 0) {
            order.default_delay_ms = delay_ms;
        }
        order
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
            !self.table.has_succeeded(id, client),
            failures,
        )
    }

    /// After a restart of the dependency, the first call of each client can fail. So second calls
    /// go first if the last failure was a first one, and less often if such probes have failed too.
    fn suspects_stale_connections(&self) -> bool {
        let last = self.clients().max_by_key(|(_, client)| client.failed_at);
        let runs = self.clients().filter_map(|(_, client)| client.run.as_ref());
        let (first, later): (Vec<_>, Vec<_>) = runs
            .filter(|run| run.probes > 0)
            .partition(|run| run.failures == 1);
        last.is_some_and(|(_, client)| client.failures() == 1) && 2 * later.len() <= first.len()
    }

    /// Whether the client makes calls during the outage, as far as its reports can show that.
    fn asks_for_permits(&self, client: &Client) -> bool {
        let has_reported = self
            .table
            .outage_since
            .is_some_and(|since| since < client.reported_at);
        self.is_present(client) && (has_reported || self.circuit.period_ms.is_some())
    }
}
