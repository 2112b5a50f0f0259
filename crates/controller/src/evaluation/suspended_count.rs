//! Counts the suspended clients. At feature level 11, it is an incident if most stay suspended.
//! Later levels measure the [lost calls](crate::incidents).

use brama_core::controller::decision::Action;
use brama_core::event::incident::{SuspendedFleet, Trigger};

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::{INCIDENT_AFTER_MS, INCIDENT_CHECK_MS, MIN_INCIDENT_CLIENTS};
use crate::verdict::Verdict;

/// A client makes calls if it is present, or has reported within this many milliseconds. So quiet
/// clients that work count against the incident.
const CALLING_MS: u64 = 30_000;
/// The incident begins when more than one in this many calling clients stays suspended.
const BEGINS_ABOVE_ONE_IN: usize = 2;
/// The incident ends when at most one in this many calling clients is suspended. That is fewer than
/// at its start, so that clients that come and go do not make it flap.
const ENDS_AT_ONE_IN: usize = 3;

/// Numbers of clients that make calls.
struct Counts {
    calling: usize,
    suspended: usize,
    /// The present clients that have been suspended for [`INCIDENT_AFTER_MS`].
    lasting: usize,
}

impl Evaluation<'_> {
    /// Begins or ends the incident of a fleet whose clients are mostly suspended.
    pub(crate) fn evaluate_suspended_count(&mut self) {
        let has_incident = (self.circuit.incident)
            .is_some_and(|incident| matches!(incident.trigger, Trigger::Suspension(_)));
        match Verdict::when(has_incident).or_else(|| self.may_begin_incident()) {
            // A client that leaves causes no report.
            Verdict::Met(()) => self.schedule(self.now.plus_ms(INCIDENT_CHECK_MS)),
            Verdict::NotBefore(at) => return self.schedule(at),
            Verdict::NotMet => return,
        }
        let Counts {
            calling,
            suspended,
            lasting,
        } = self.count_clients();
        let inputs = [("suspended", suspended as f64), ("calling", calling as f64)];
        if has_incident {
            if suspended < MIN_INCIDENT_CLIENTS || ENDS_AT_ONE_IN * suspended <= calling {
                self.act(Action::EndSuspensionIncident, Rule::FewSuspended.with(inputs));
            }
        } else if lasting >= MIN_INCIDENT_CLIENTS && BEGINS_ABOVE_ONE_IN * lasting > calling {
            let fleet = SuspendedFleet {
                suspended: lasting as u32,
                calling: calling as u32,
            };
            self.act(
                Action::BeginSuspensionIncident(fleet),
                Rule::MostSuspended.with(inputs),
            );
        }
    }

    fn count_clients(&self) -> Counts {
        let now = self.now;
        let is_calling =
            |client: &Client| self.is_present(client) || now < client.reported_at.plus_ms(CALLING_MS);
        let (mut suspended, mut lasting) = (0, 0);
        for (id, own) in self.circuit.suspended {
            let (calls, is_present) = match self.table.clients.get(id) {
                Some(client) => (is_calling(client), self.is_present(client)),
                None => (own.lasts(now), own.lasts(now) && self.table.is_partial()),
            };
            suspended += usize::from(calls);
            lasting += usize::from(is_present && own.since.plus_ms(INCIDENT_AFTER_MS) <= now);
        }
        let others = self
            .clients()
            .filter(|(id, client)| !self.is_suspended(*id) && is_calling(client));
        Counts {
            calling: suspended + (others.count() as f64 * self.table.clients_per_row()) as usize,
            suspended,
            lasting,
        }
    }

    /// The present clients for which `is_member` holds, and how many of them are suspended.
    pub(crate) fn suspended_fleet(&self, is_member: impl Fn(u128) -> bool) -> SuspendedFleet {
        let is_present = |id| match self.table.clients.get(&id) {
            Some(client) => self.is_present(client),
            None => self.table.is_partial(),
        };
        let suspended = self
            .circuit
            .suspended
            .keys()
            .filter(|id| is_member(**id) && is_present(**id));
        let suspended = suspended.count().max(MIN_INCIDENT_CLIENTS) as u32;
        let others = self
            .present()
            .filter(|(id, _)| is_member(*id) && !self.is_suspended(*id));
        SuspendedFleet {
            suspended,
            calling: suspended + (others.count() as f64 * self.table.clients_per_row()) as u32,
        }
    }

    /// Met if the circuit can get an incident, and enough clients can have been suspended for long
    /// enough.
    fn may_begin_incident(&self) -> Verdict {
        let circuit = self.circuit;
        let is_free = circuit.level.describes_incidents() && circuit.incident.is_none() && !circuit.has_mode;
        if !is_free || circuit.suspended.len() < MIN_INCIDENT_CLIENTS {
            return Verdict::NotMet;
        }
        let first_since = circuit.suspended.values().map(|own| own.since).min();
        let Some((first_since, table_began_at)) = first_since.zip(self.table.began_at) else {
            return Verdict::NotMet;
        };
        // A new table does not know the quiet clients yet.
        let knows_fleet_at = table_began_at.plus_ms(CALLING_MS);
        self.met_from(first_since.plus_ms(INCIDENT_AFTER_MS).max(knows_fleet_at))
    }
}
