//! Suspends sick clients, and chooses their pauses.

use brama_core::ClusterTime;
use brama_core::decision::{Action, MAX_CLIENTS};
use brama_core::event::DecidingRule;
use brama_core::limits::MAX_EXPIRY_MS;

use crate::client::Client;
use crate::judge::Judge;

impl Judge<'_> {
    /// In the grace period, no new suspension begins: the successes are still on their way.
    pub(crate) fn suspend_sick_clients(&mut self, has_grace: bool) {
        let others_call = self.make_calls(self.healthy());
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
                    .filter(|_| client.is_rejecting)
                    .cloned()
            };
            if let Some((since, rule)) = current.or_else(obeyed) {
                self.suspend(id, client, rule, since);
            } else if !has_grace
                && (others_call || self.others_succeeded(client))
                && let Some(rule) = client.met_rule().cloned().or_else(|| self.own_rate(id, client))
            {
                self.suspend(id, client, rule, self.now);
            }
        }
    }

    /// Begins a pause that is as long as all pauses `since` together, and one first pause.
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
        self.actions.push(Action::Suspend {
            client: id,
            pause_ms: own_ms.min(age_ms + first_ms),
            rule,
            reason: client.run.as_ref().and_then(|run| run.reason.clone()),
        });
    }

    /// Ends the suspensions of the clients that were only the first to notice the outage.
    pub(crate) fn resume_after_opening(&mut self) {
        for (id, client) in self.clients() {
            let suspended = self.circuit.suspended.get(&id).zip(self.table.run.began_at);
            if suspended.is_some_and(|(own, began_at)| own.since >= began_at)
                && !self.others_succeeded(client)
            {
                self.actions.push(Action::Resume { client: id });
            }
        }
    }

    /// Whether another client has succeeded since the run of this one began.
    pub(crate) fn others_succeeded(&self, client: &Client) -> bool {
        client
            .run
            .as_ref()
            .is_some_and(|run| run.began_after != self.table.successes)
    }
}
