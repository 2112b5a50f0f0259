//! Stores how many calls an adaptive circuit admits, and decides when its incident ends.
//!
//! [`crate::status::shedding`] explains limits and probe traffic.
//!
//! The controller decides how many calls pass, and the state machine stores that decision as a
//! [`Shed`]. Each decision has a *lease*: it ends after a given time unless the controller renews
//! it. So calls are not rejected for ever if the controller fails.
//!
//! While Brama's client libraries report to an adaptive circuit, failures in a row (`max_attempts`)
//! do not open it. The controller stops the fleet instead.
//!
//! # Silence is no recovery
//!
//! An *incident* is the record of an outage or overload, for which somebody may be paged. Suppose
//! that a dependency dies at 02:00, the fleet stops, and the last job ends at 02:05. The stop then
//! ends for lack of reports, and all calls may pass again. But nothing has shown that the
//! dependency is back. So [`Controlled::outage`] keeps the incident open until a call gets an
//! answer, perhaps at 06:00.
//!
//! A dependency with a rate limit is different, because it states when calls may try again
//! (`retry_after`). The controller can end such an incident after that time, even if nobody calls.
//!
//! An operator's mode, such as `forced_closed`, overrules the shedding for clients. The circuit
//! keeps its shedding *underneath* the mode.

use super::{Controlled, FleetState};
use crate::circuit::rule_input::RuleInput;
use crate::circuit::rules::RuleEffect;
use crate::circuit::{Circuit, Rules};
use crate::controller::decision::Shed;
use crate::event::EventKind;
use crate::limits::{MAX_LEASE_MS, SESSION_IDLE_MS};
use crate::status::condition::Signs;
use crate::status::shedding::{RunningLimit, Shedding, SheddingCause};

/// If a failure with a `retry_after` comes within this time after a success, in milliseconds, the
/// dependency seems to enforce a quota, and is not down.
const QUOTA_MS: u64 = 2000;
/// The event of an overload names the reason of the last failure, unless that failure is older than
/// this, in milliseconds.
const OVERLOAD_REASON_MS: u64 = 5000;

/// A change of the shedding that the cluster records as an event: it has started, changed or ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SheddingChange {
    pub(crate) kind: EventKind,
    pub(crate) shedding: Shedding,
}

impl SheddingChange {
    fn end_of(shedding: Shedding) -> Self {
        Self {
            kind: EventKind::SheddingEnded,
            shedding: shedding.lifted(),
        }
    }
}

impl Circuit {
    /// The controller's decision about what the circuit admits, while its lease lasts.
    pub(crate) fn shed(&self) -> Option<&Shed> {
        self.controlled()?.shed.as_deref().map(|(shed, _)| shed)
    }

    /// The shedding that the status shows, also underneath a mode. If a stop has ended without a
    /// recovery, the result is still `Some`, but it admits all calls.
    pub(crate) fn shedding(&self) -> Option<Shedding> {
        match self.fleet()? {
            FleetState::Controlled(fleet) => match &fleet.shed {
                Some(shed) => Some(shed.0.shedding),
                None => fleet.outage.as_deref().copied(),
            },
            FleetState::Level8(_) => self.shedding_8(),
        }
    }

    /// Whether the circuit has stopped its fleet, also underneath a mode.
    pub(crate) fn has_probe_traffic(&self) -> bool {
        match self.controlled() {
            Some(_) => self.shed().is_some_and(|shed| shed.is_stopped),
            None => self.shedding_8().is_some_and(|shedding| shedding.seems_stopped()),
        }
    }

    /// The facts from which the circuit's condition follows, such as `down` or `limited`. The
    /// caller must add two more: whether calls have failed recently, and whether the circuit is
    /// bringing calls back gradually after an opening.
    pub(crate) fn signs(&self) -> Signs {
        let is_limited = self.shedding().is_some();
        let awaits_success = || self.controlled().is_some_and(|fleet| fleet.outage.is_some());
        Signs {
            mode: self.mode(),
            state: self.shown_name(),
            is_stopped: is_limited && (self.has_probe_traffic() || awaits_success()),
            is_limited,
            is_failing: false,
        }
    }

    /// How many calls each client may run at a time, also underneath a mode.
    pub(crate) fn running_limit(&self) -> Option<RunningLimit> {
        self.shed()?.limit
    }

    /// Returns the rules with [`Rules::adapts`] set if the controller stops the fleet in place of
    /// an opening by `max_attempts`. That needs an adaptive policy, and a recent report of a client
    /// that can shed calls.
    pub(in crate::circuit) fn adapted<'a>(&self, rules: Rules<'a>) -> Rules<'a> {
        let reported_at = self.controlled().and_then(|fleet| fleet.adaptive_at);
        let is_used = reported_at.is_some_and(|at| rules.now < at.plus_ms(SESSION_IDLE_MS));
        Rules {
            adapts: rules.policy.adaptive && is_used,
            ..rules
        }
    }

    /// Notes one report for this circuit, if its policy is adaptive. `is_late` says that the calls
    /// began before the last stop or change of state, so they show no recovery.
    ///
    /// Returns the end of the shedding in two cases: the policy is no longer adaptive, or the stop
    /// is over already and this report has the first answer of the dependency.
    pub(in crate::circuit) fn follow_adaptive(
        &mut self,
        input: &RuleInput<'_>,
        is_late: bool,
        rules: Rules<'_>,
    ) -> Option<SheddingChange> {
        let Some(fleet) = self.controlled_mut() else {
            return self.count_demand(input, rules);
        };
        if !rules.policy.adaptive {
            fleet.adaptive_at = None;
            return self.take_shed();
        }
        // The sender is a client library, which admits calls by itself and so can shed them.
        if input.reporter.decides {
            fleet.adaptive_at = Some(rules.now);
        }
        // `spared` counts the errors that blame the request, such as a 404. They too show that the
        // dependency answers. They are not enough if the controller has set `needs_success`, which
        // it does for a circuit that had regular successes before the stop. A returned 4xx is such
        // an answer too.
        let has_wrong_request = input.spared(rules) > 0 || input.wrong_responses.is_some();
        let has_answer = input.served() > 0 || (has_wrong_request && !fleet.needs_success);
        (has_answer && !is_late).then(|| self.end_outage())?
    }

    /// Notes that the outage is over. Returns the end of the shedding, unless a limit or a stop
    /// still applies.
    pub(in crate::circuit) fn end_outage(&mut self) -> Option<SheddingChange> {
        let fleet = self.controlled_mut()?;
        let outage = fleet.outage.take()?;
        fleet.shed.is_none().then(|| SheddingChange::end_of(*outage))
    }

    /// Whether a `retry_after` seems to come from a quota, because the circuit has a fleet and
    /// calls still succeed. It then does not open the circuit, and the controller can set a limit
    /// instead.
    pub(in crate::circuit) fn has_quota(&self, input: &RuleInput<'_>, rules: Rules<'_>) -> bool {
        rules.adapts
            && self
                .controlled()
                .is_some_and(|fleet| fleet.has_others(input.reporter, rules.now))
            && self
                .last_success_at
                .get()
                .is_some_and(|at| rules.now < at.plus_ms(QUOTA_MS))
    }

    /// Applies [`Action::Shed`](crate::controller::decision::Action::Shed), which sets how many
    /// calls pass for the next `lease_ms`. Only the start of the shedding, a new stop and a new
    /// cause have an event.
    pub(in crate::circuit) fn set_shed(
        &mut self,
        shed: Shed,
        lease_ms: u64,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let was_stopped = self.shed().is_some_and(|before| before.is_stopped);
        let (before, mut shed) = (self.shedding(), shed.bounded());
        let Some(fleet) = self.controlled_mut().filter(|_| rules.policy.adaptive) else {
            return self.end_shedding(rules, effect);
        };
        if !rules.level.has_shed_details() {
            // An older feature level cannot store these two details of a limit.
            (shed.client_rate, shed.wait) = (0.0, None);
        }
        shed.shedding.since = before.map_or(rules.now, |before| before.since);
        fleet.shed = Some(Box::new((
            shed.clone(),
            rules.now.plus_ms(lease_ms.min(MAX_LEASE_MS)),
        )));
        if !shed.is_stopped {
            // This field names the clients that are exempt from a stop, and there is no stop.
            fleet.probe_order = None;
        }
        let stops = shed.is_stopped && !was_stopped;
        let was_overload = before.is_some_and(|before| before.cause == SheddingCause::Overload);
        // `outage` keeps the incident open after a stop, until the dependency answers. An
        // overloaded dependency answers already, so it needs none.
        let has_new_cause = match &fleet.outage {
            Some(last) => last.cause != shed.shedding.cause,
            // The stop has begun as an overload. Any other one has had its answer.
            None => was_overload && shed.is_stopped && rules.level.names_later_outages(),
        };
        if shed.shedding.cause == SheddingCause::Overload {
            fleet.outage = None;
        } else if (stops || has_new_cause) && rules.level.outages_await_success() {
            fleet.needs_success = shed.needs_success || (fleet.needs_success && fleet.outage.is_some());
            fleet.outage = Some(Box::new(shed.shedding.lifted()));
        }
        // A stop replaces the suspensions of single clients. It also raises the generation, the
        // number by which a report says in which state its calls began. The calls that are still
        // running then count as late, so their successes do not count as a recovery.
        if stops {
            fleet.suspended.clear();
            self.generation += 1;
        }
        let kind = match before {
            None => EventKind::SheddingStarted,
            Some(before) if stops || before.cause != shed.shedding.cause => EventKind::SheddingChanged,
            Some(_) => return,
        };
        let effect = effect.get_or_insert_default();
        effect.shedding = Some(SheddingChange {
            kind,
            shedding: shed.shedding,
        });
        let failed_at = self.last_failure_at.get();
        let is_outdated = rules.level.describes_incidents()
            && shed.shedding.cause == SheddingCause::Overload
            && failed_at.is_none_or(|at| at.plus_ms(OVERLOAD_REASON_MS) < rules.now);
        effect.reason = self.last_reason.clone().filter(|_| !is_outdated);
    }

    /// Applies [`Action::EndShedding`](crate::controller::decision::Action::EndShedding), which
    /// lets all calls pass again. If the dependency has not answered since a stop, the incident
    /// stays open.
    pub(in crate::circuit) fn end_shedding(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let awaits_success = |fleet: &&mut Controlled| fleet.outage.is_some() && rules.policy.adaptive;
        if let Some(fleet) = self.controlled_mut().filter(awaits_success) {
            (fleet.shed, fleet.probe_order) = (None, None);
        } else if let Some(ended) = self.take_shed() {
            effect.get_or_insert_default().shedding = Some(ended);
        }
    }

    /// Ends the shedding and its incident, without waiting for an answer of the dependency.
    fn take_shed(&mut self) -> Option<SheddingChange> {
        let fleet = self.controlled_mut()?;
        let (shed, outage) = (fleet.shed.take(), fleet.outage.take());
        let ended = shed
            .map(|shed| shed.0.shedding)
            .or(outage.map(|outage| *outage))?;
        fleet.probe_order = None;
        Some(SheddingChange::end_of(ended))
    }

    /// Ends a shedding that no decision has renewed.
    pub(in crate::circuit) fn end_lease(&mut self, rules: Rules<'_>, effect: &mut Option<Box<RuleEffect>>) {
        let shed = self.controlled().and_then(|fleet| fleet.shed.as_deref());
        if shed.is_some_and(|(_, ends_at)| *ends_at <= rules.now) {
            self.end_shedding(rules, effect);
        }
    }
}
