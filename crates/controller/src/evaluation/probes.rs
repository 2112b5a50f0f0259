//! Chooses which clients of a half-open circuit probe first, and how long the circuit stays open
//! after a failed probe.

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, ProbeOrder};
use brama_core::limits::MAX_EXPIRY_MS;

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::OUTLIER;
use crate::verdict::Verdict;

/// Stale connections are suspected while the failed probes that were a client's first failure are
/// at least this many times as frequent as the other failed probes.
const FIRST_FAILURES_PER_LATER: usize = 2;

/// The position of a client in the order of probes. The lowest rank probes first, and earlier
/// fields weigh more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_suspended: bool,
    meets_rule: bool,
    has_never_succeeded: bool,
    failures: u64,
    /// The busiest client wins the race for a permit. If only busy clients are sick, they would
    /// fail one probe after the other. So among equals, much quieter clients go first.
    is_busy: bool,
}

impl Evaluation<'_> {
    /// Says which clients probe first. It waits until the open period almost ends, because calls
    /// that were in flight still fail.
    pub(crate) fn order_probes(&mut self) {
        let Some(starts_at) = self.circuit.half_opens_at else {
            return;
        };
        let mut order = match self
            .met_shortly_before(starts_at)
            .and_then(|()| self.next_order(starts_at))
        {
            Verdict::Met(order) => order,
            Verdict::NotBefore(at) => return self.schedule(at),
            Verdict::NotMet => return,
        };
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

    /// Met if the half-open state that begins at `starts_at` needs a new order of probes.
    fn next_order(&self, starts_at: ClusterTime) -> Verdict<ProbeOrder> {
        let circuit = self.circuit;
        let expiry_ms = circuit.policy.opening_ms(1).unwrap_or(MAX_EXPIRY_MS);
        match (circuit.probe_order, circuit.period_ms) {
            (None, _) => Verdict::Met(self.first_order(expiry_ms)),
            // With the open periods of the policy, the first order stays.
            (Some(_), None) => Verdict::NotMet,
            (Some(last), Some(_)) if last.spare_probes == 0 => self.order_with_spare_probes(last, starts_at),
            (Some(last), Some(period_ms)) if last.spare_probes < self.tuning.spare_probes => {
                // A spare probe has failed, so only the sick clients wait for another period.
                let elapsed_ms = starts_at.ms_until(self.now);
                let next_period_ms = self.grown(period_ms, elapsed_ms).min(expiry_ms);
                Verdict::Met(ProbeOrder {
                    next_period_ms: Some(next_period_ms),
                    default_delay_ms: elapsed_ms + next_period_ms,
                    ..self.healthier_first(last)
                })
            }
            (Some(_), Some(_)) => Verdict::NotMet,
        }
    }

    /// The order with which a half-open state begins.
    fn first_order(&self, expiry_ms: u64) -> ProbeOrder {
        let period_ms = self.circuit.period_ms;
        let mut order = self.delays_by_rank(expiry_ms);
        order.next_period_ms = period_ms.map(|ms| self.grown(ms, 0).min(expiry_ms));
        if period_ms.is_none() && order.delays_ms.values().any(|delay_ms| *delay_ms > 0) {
            order.spare_probes = self.tuning.spare_probes;
        }
        order
    }

    /// The next short open period, after `elapsed_ms` further milliseconds without a success:
    /// `period + (growth - 1) * (period + elapsed)`.
    fn grown(&self, period_ms: u64, elapsed_ms: u64) -> u64 {
        period_ms + ((self.tuning.period_growth - 1.0) * (period_ms + elapsed_ms) as f64) as u64
    }

    /// With short periods: met when the first sick client may probe while healthier clients are
    /// present. The probes of the sick clients are spare from then on.
    fn order_with_spare_probes(&self, last: &ProbeOrder, starts_at: ClusterTime) -> Verdict<ProbeOrder> {
        let sick = self.clients().filter(|(id, client)| self.is_sick(*id, client));
        let delays_ms: Vec<_> = sick.map(|(id, _)| (id, last.delay_ms(id))).collect();
        let first_ms = delays_ms.iter().map(|(_, delay_ms)| *delay_ms).min();
        let Some(first_ms) = first_ms.filter(|_| self.spares_the_sick()) else {
            return Verdict::NotMet;
        };
        self.met_shortly_before(starts_at.plus_ms(first_ms)).map(|()| {
            let mut order = self.healthier_first(last);
            order.delays_ms.extend(delays_ms);
            order
        })
    }

    /// A successor of `last` in which all clients that are not sick may probe at once.
    fn healthier_first(&self, last: &ProbeOrder) -> ProbeOrder {
        let healthier = self.clients().filter(|(id, client)| !self.is_sick(*id, client));
        ProbeOrder {
            delays_ms: healthier.map(|(id, _)| (id, 0)).collect(),
            spare_probes: if self.spares_the_sick() {
                self.tuning.spare_probes
            } else {
                0
            },
            ..*last
        }
    }

    /// Whether the failed probe of a sick client should not count, because a healthier one calls.
    fn spares_the_sick(&self) -> bool {
        // A client without a row has the delay of the sick ones, so its probe would be spare too.
        !self.table.is_partial()
            && self
                .clients()
                .any(|(id, client)| !self.is_sick(id, client) && self.asks_for_permits(client))
    }

    /// The delay of each client. Each rank waits until the better ones are overdue with a call.
    fn delays_by_rank(&self, expiry_ms: u64) -> ProbeOrder {
        let tuning = self.tuning;
        let prefers_retries = self.suspects_stale_connections();
        let failed = self.clients().filter(|(_, client)| client.failures() > 0);
        let least_failed = failed.map(|(_, client)| client.rate()).reduce(f64::min);
        let rank = |id, client: &Client| Rank {
            is_suspended: self.is_suspended(id),
            meets_rule: client.met_rule().is_some(),
            has_never_succeeded: !self.table.has_succeeded(id, client),
            failures: ranked_failures(client, prefers_retries),
            is_busy: OUTLIER * client.rate() >= least_failed.unwrap_or(0.0),
        };
        let mut ranked: Vec<_> = self
            .clients()
            .map(|(id, client)| (rank(id, client), id, client))
            .collect();
        ranked.sort_by_key(|(rank, ..)| *rank);
        let of_period = (self.circuit.period_ms).map_or(0, |ms| ms.min(expiry_ms.saturating_sub(ms)));
        let longest_ms = of_period.max((tuning.head_start * expiry_ms as f64) as u64);
        let assumed_rate = self.table.assumed_rate();
        let mut order = ProbeOrder::default();
        // The calls in a millisecond of all better ranks, and the delay of the current rank.
        let mut rate = 0.0;
        let mut delay_ms = 0;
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

    /// After a restart of the dependency, the first call of each client can fail. So second calls
    /// go first if the last failure was a first one, and less often if such probes have failed too.
    fn suspects_stale_connections(&self) -> bool {
        let last = self.clients().max_by_key(|(_, client)| client.failed_at);
        let runs = self.clients().filter_map(|(_, client)| client.run.as_ref());
        let (first, later): (Vec<_>, Vec<_>) = runs
            .filter(|run| run.probes > 0)
            .partition(|run| run.failures == 1);
        last.is_some_and(|(_, client)| client.failures() == 1)
            && FIRST_FAILURES_PER_LATER * later.len() <= first.len()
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

/// The failures by which a client is ranked. `prefers_retries`: one failure is better than none.
fn ranked_failures(client: &Client, prefers_retries: bool) -> u64 {
    match client.run.as_deref() {
        Some(run) if run.rule.is_some() => run.probes,
        _ if prefers_retries && client.failures() <= 1 => 1 - client.failures(),
        _ => client.failures(),
    }
}
