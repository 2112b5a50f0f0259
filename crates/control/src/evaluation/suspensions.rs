//! Suspends sick clients, and chooses their pauses.

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, MAX_CLIENTS};
use brama_core::event::DecidingRule;
use brama_core::limits::MAX_EXPIRY_MS;
use brama_core::status::shedding::MAX_PAUSE_MS;
use brama_core::types::text::cut;

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;

/// With `adaptive`, a pause grows to `suspended_clients * ADAPTIVE_PROBE_MS` milliseconds, so all
/// suspended clients together probe at a fixed rate.
const ADAPTIVE_PROBE_MS: u64 = 150;
/// With `adaptive`, the pause of a client grows to at least this many milliseconds, however few are
/// suspended.
const MIN_ADAPTIVE_PAUSE_MS: u64 = 1000;
/// With `adaptive`, each pause of a suspension has a decision during its first `ANNOUNCED_MS`
/// milliseconds.
const ANNOUNCED_MS: u64 = 60_000;
/// The number of suspensions for which a circuit stores whole reasons. With all reasons, it would
/// take 4 MiB, and a node of 0.9.0 could not write its snapshot.
const WHOLE_REASONS: usize = 256;
/// The bytes of a reason that a circuit stores beyond [`WHOLE_REASONS`] suspensions.
const SHORT_REASON_BYTES: usize = 64;

impl Evaluation<'_> {
    /// Begins or continues the suspension of each sick client. In the grace period, none begins:
    /// the successes are still on their way.
    pub(crate) fn suspend_sick_clients(&mut self, has_grace: bool) {
        let others_call = self.make_calls(self.healthy());
        let is_limited = self
            .circuit
            .shed
            .is_some_and(|(shed, _)| shed.shedding.rejects_calls());
        for (id, client) in self.clients().filter(|(_, client)| client.needs_pause) {
            let current = self
                .circuit
                .suspended
                .get(&id)
                .map(|own| (own.since, own.rule.clone()));
            // The success of an earlier call can end a suspension that the client still obeys.
            let obeyed = || {
                client
                    .suspension
                    .as_deref()
                    .filter(|_| client.is_rejecting && !is_limited)
                    .map(|own| (own.since, own.rule.clone()))
            };
            if let Some((since, rule)) = current.or_else(obeyed) {
                self.suspend(id, client, rule, since);
            } else if !has_grace
                && (others_call || self.others_succeeded(client))
                && (!self.circuit.policy.adaptive || self.fails_alone(client))
                && let Some(rule) = client.met_rule().cloned().or_else(|| self.own_rate(id, client))
            {
                self.suspend(id, client, rule, self.now);
            }
        }
    }

    /// Begins a pause of `now - since + first_pause`, up to the longest pause. So each pause is
    /// about twice as long as the last.
    pub(crate) fn suspend(&mut self, id: u128, client: &Client, rule: DecidingRule, since: ClusterTime) {
        if self.circuit.suspended.len() >= MAX_CLIENTS && !self.is_suspended(id) {
            return;
        }
        let (age_ms, first_ms) = (since.ms_until(self.now), self.tuning.first_pause_ms);
        let longest_ms = self
            .circuit
            .policy
            .opening_ms(u32::MAX)
            .unwrap_or(MAX_EXPIRY_MS)
            .max(1);
        // A breaker of its own would probe at each multiple of the expiry.
        let own_ms = (longest_ms - age_ms % longest_ms).max(first_ms).min(longest_ms);
        let pause_ms = match self.circuit.policy.adaptive {
            true => self
                .adaptive_pause_ms(id, client, since)
                .map(|ms| ms.min(longest_ms)),
            false => Some(own_ms),
        };
        let Some(pause_ms) = pause_ms.map(|ms| ms.min(age_ms + first_ms)) else {
            return;
        };
        let mut reason = client.run.as_ref().and_then(|run| run.reason.clone());
        if self.circuit.suspended.len() + self.actions.len() >= WHOLE_REASONS {
            reason = reason.map(|reason| cut(&reason, SHORT_REASON_BYTES).into());
        }
        let by = if self.is_suspended(id) {
            Rule::NextPause
        } else {
            Rule::SickClient
        };
        let why = by.with([
            ("figure", rule.figure),
            ("threshold", rule.threshold),
            ("failures", client.failures() as f64),
            ("usual_failure_rate", self.table.stray_failures.highest()),
            ("pause", pause_ms as f64 / 1000.0),
        ]);
        self.act(
            Action::Suspend {
                client: id,
                pause_ms,
                rule,
                reason,
            },
            why,
        );
    }

    /// The longest pause with `adaptive`. `None`: the client needs no decision.
    fn adaptive_pause_ms(&self, id: u128, client: &Client, since: ClusterTime) -> Option<u64> {
        let (suspended, now) = (self.circuit.suspended, self.now);
        // Later pauses would fill the event log. The client then probes as without a cluster.
        let is_known = since.ms_until(now) > ANNOUNCED_MS
            && (suspended.get(&id)).is_some_and(|own| own.lasts(now.plus_ms(3 * MAX_PAUSE_MS)));
        if is_known || client.failed_at.plus_ms(MAX_PAUSE_MS) < now {
            return None;
        }
        // A client returns only with a success, so one that fails like all others probes at once.
        if !self.fails_alone(client) || client.run.as_ref().is_some_and(|run| run.ends_invalid) {
            return Some(self.tuning.round_trip_ms);
        }
        let longest_ms = match self.others_succeeded(client) {
            true => (suspended.len() as u64 * ADAPTIVE_PROBE_MS).clamp(MIN_ADAPTIVE_PAUSE_MS, MAX_PAUSE_MS),
            // It can be an outage that the quiet clients have not shown yet.
            false => MAX_PAUSE_MS,
        };
        // The clients of a zone are suspended together, and must not all probe together.
        Some(longest_ms - (id % u128::from(longest_ms / 4)) as u64)
    }

    /// Ends the suspensions of the clients that were only the first to notice the outage.
    pub(crate) fn resume_after_opening(&mut self) {
        let Some(began_at) = self.table.run.began_at() else {
            return;
        };
        for (id, suspended) in self.circuit.suspended {
            let client = self.table.clients.get(id);
            if suspended.since >= began_at && client.is_some_and(|client| !self.others_succeeded(client)) {
                let inputs = [("outage_age", self.now.since(began_at).as_secs_f64())];
                self.act(Action::Resume { client: *id }, Rule::FirstToNotice.with(inputs));
            }
        }
    }

    /// Whether another client has succeeded since the run of `client` began.
    pub(crate) fn others_succeeded(&self, client: &Client) -> bool {
        client
            .run
            .as_ref()
            .is_some_and(|run| run.began_after != self.table.successes)
    }
}
