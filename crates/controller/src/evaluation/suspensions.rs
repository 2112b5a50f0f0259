//! Suspends the clients whose own calls fail while others succeed (outlier ejection), and chooses
//! how long each pauses between its probes.

use std::collections::BTreeMap;

use brama_core::controller::decision::{Action, MAX_CLIENTS};
use brama_core::event::DecidingRule;
use brama_core::limits::MAX_EXPIRY_MS;
use brama_core::status::shedding::MAX_PAUSE_MS;
use brama_core::types::text::cut;
use brama_core::{ClusterTime, Machine};

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::{Client, Suspension};
use crate::table::run::Run;
use crate::tuning::{MIN_INCIDENT_CLIENTS, OUTLIER, QUICK_CALL_TIME};

/// With `adaptive`, a pause grows to `suspended_clients * ADAPTIVE_PROBE_MS` milliseconds, so all
/// suspended clients together probe at a fixed rate.
const ADAPTIVE_PROBE_MS: u64 = 150;
/// With `adaptive`, the pause of a client grows to at least this many milliseconds, however few are
/// suspended. Each pause costs a decision.
const MIN_ADAPTIVE_PAUSE_MS: u64 = 1000;
/// The pause of a client that is to probe at once, in milliseconds.
const SHORTEST_PAUSE_MS: u64 = 1;
/// With `adaptive`, each pause of a suspension has a decision during its first `ANNOUNCED_MS`
/// milliseconds. Decisions for all later pauses would fill the event log.
const ANNOUNCED_MS: u64 = 60_000;
/// The number of suspensions for which a circuit stores whole reasons. With all reasons, it would
/// take 4 MiB of memory and of each snapshot.
const WHOLE_REASONS: usize = 256;
/// The bytes of a reason that a circuit stores beyond [`WHOLE_REASONS`] suspensions.
const SHORT_REASON_BYTES: usize = 64;
/// After [`ANNOUNCED_MS`], a suspension needs a decision only if it would end within this many
/// milliseconds: three pauses of a client that decides alone.
const RENEW_AHEAD_MS: u64 = 3 * MAX_PAUSE_MS;
/// The clients of a zone are suspended together, and must not all probe together. So the session of
/// a client shortens its pause by up to `pause / JITTER_DIVISOR`.
const JITTER_DIVISOR: u64 = 4;

/// With `adaptive`: what explains the run of one client.
#[derive(PartialEq)]
enum RunCause {
    /// The run meets its rule only through client errors.
    WrongRequests,
    /// The run is shorter than a call, so successes can still be on their way.
    PendingCalls,
    /// Clients that work have recently had runs of a similar length.
    UsualRuns,
    /// The stray failures of the fleet, or its load, explain the run.
    Chance,
    /// Nothing else explains the run: the client is sick.
    Client,
}

impl Evaluation<'_> {
    /// Begins or continues the suspension of each sick client.
    pub(crate) fn suspend_sick_clients(&mut self) {
        self.end_outdated_pauses();
        let others_are_calling = self.are_calling(self.healthy());
        for (id, client) in self.clients().filter(|(_, client)| client.needs_pause) {
            if let Some(status) = self.status_of_all(client) {
                // It was suspended before the others had got their first such response.
                if self.is_suspended(id) {
                    let inputs = [("status", status.into())];
                    self.act(Action::Resume { client: id }, Rule::SameStatus.with(inputs));
                }
            } else if let Some(Suspension { since, rule }) = self.current_suspension(id, client) {
                self.suspend(id, client, rule, since);
            } else if (others_are_calling || self.others_succeeded(client))
                && let Some(rule) = self.rule_for_suspension(id, client)
            {
                self.suspend(id, client, rule, self.now);
            }
        }
    }

    /// The 4xx with which a client fails, if the successes of all healthy ones are that status too.
    /// Its library then raises an error where theirs return the response, and it is not sick.
    fn status_of_all(&self, client: &Client) -> Option<u16> {
        let status = client.run.as_ref()?.status?;
        let succeeding = self.healthy().filter(|(_, other)| other.run.is_none());
        let mut statuses = succeeding.map(|(_, other)| other.success_status).peekable();
        (statuses.peek().is_some() && statuses.all(|other| other == Some(status))).then_some(status)
    }

    /// Lets the clients probe at once that were suspended together with one that has returned.
    fn end_outdated_pauses(&mut self) {
        for (id, own) in self.circuit.suspended {
            // A client that needs a pause gets this one from `adaptive_pause_ms`.
            let is_outdated = self.table.clients.get(id).is_some_and(|client| {
                self.table.returns.outdates(own, client) && !client.needs_pause && self.is_present(client)
            });
            if is_outdated {
                let action = Action::Suspend {
                    client: *id,
                    pause_ms: SHORTEST_PAUSE_MS,
                    rule: own.rule.clone(),
                    reason: None,
                    with_service: false,
                };
                let age = self.now.since(own.since).as_secs_f64();
                self.act(action, Rule::OtherReturned.with([("suspended_for", age)]));
            }
        }
    }

    /// Continues the suspensions, and begins none. In the grace period, the successes of the
    /// clients are still on their way.
    pub(crate) fn continue_suspensions(&mut self) {
        for (id, client) in self.clients().filter(|(_, client)| client.needs_pause) {
            if let Some(Suspension { since, rule }) = self.current_suspension(id, client) {
                self.suspend(id, client, rule, since);
            }
        }
    }

    /// The suspension that a client has in the replicated state, or that it still obeys.
    fn current_suspension(&self, id: u128, client: &Client) -> Option<Suspension> {
        if let Some(own) = self.circuit.suspended.get(&id) {
            return Some(Suspension {
                since: own.since,
                rule: own.rule.clone(),
            });
        }
        // The success of an earlier call can end a suspension that the client still obeys. Under a
        // limit, its rejections do not show that.
        let is_limited = self
            .circuit
            .shed
            .is_some_and(|(shed, _)| shed.shedding.rejects_calls());
        let obeyed = client
            .suspension
            .as_deref()
            .filter(|_| client.is_rejecting && !is_limited);
        obeyed.cloned()
    }

    /// The rule by which a client is sick. `None`: it meets none, or the client is not the cause.
    fn rule_for_suspension(&self, id: u128, client: &Client) -> Option<DecidingRule> {
        if self.circuit.policy.adaptive && self.cause_of_run(client) != RunCause::Client {
            return None;
        }
        client.met_rule().cloned().or_else(|| self.own_rate(id, client))
    }

    /// With `adaptive`: the first explanation of a client's run that applies.
    fn cause_of_run(&self, client: &Client) -> RunCause {
        let Some(run) = &client.run else {
            return RunCause::Client;
        };
        let failures = client.failures() as f64;
        let latency = self.latency_of(client);
        let lasted = client.failed_at.since(run.began_at).as_secs_f64();
        if run.rule.as_ref().is_some_and(|rule| failures < rule.threshold) {
            RunCause::WrongRequests
        } else if latency >= QUICK_CALL_TIME && lasted < latency {
            // A probe would take as long as the calls that still run.
            RunCause::PendingCalls
        } else if !self.table.stray_failures.is_unusual(failures) {
            RunCause::UsualRuns
        } else if self.explained_failure_rate(run, latency).powf(failures) > self.tuning.chance {
            RunCause::Chance
        } else {
            RunCause::Client
        }
    }

    /// The seconds that a success of this client takes. The fleet bounds that time, or one wrong
    /// time would keep a sick client calling.
    fn latency_of(&self, client: &Client) -> f64 {
        match client.load.latency > 0.0 {
            true => client
                .load
                .latency
                .min((OUTLIER * self.latency).max(QUICK_CALL_TIME)),
            false => self.latency,
        }
    }

    /// The failure rate that a client which works can have had during this run.
    fn explained_failure_rate(&self, run: &Run, latency: f64) -> f64 {
        // When all clients begin to fail often, the usual rate is outdated. But if nobody succeeds,
        // a suspension spares the dependency, and with quick calls a wrong one ends soon.
        let is_quick = latency < QUICK_CALL_TIME && !run.has_timeouts;
        let during_run = match is_quick && self.table.run.length() >= run.failures {
            true => 0.0,
            false => self.table.stray_calls.failure_rate_since(run.stray_calls),
        };
        self.table
            .stray_failures
            .highest()
            .max(during_run)
            .max(self.failures_of_load)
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
                with_service: false,
            },
            why,
        );
    }

    /// The longest pause with `adaptive`. `None`: the client needs no decision.
    fn adaptive_pause_ms(&self, id: u128, client: &Client, since: ClusterTime) -> Option<u64> {
        let (suspended, now) = (self.circuit.suspended, self.now);
        // Without a decision, the client probes as it would without a cluster. The shortest pause
        // must not stay, because it makes the client report often.
        let is_known = since.ms_until(now) > ANNOUNCED_MS
            && (suspended.get(&id)).is_some_and(|own| {
                own.pause_ms > SHORTEST_PAUSE_MS && own.lasts(now.plus_ms(RENEW_AHEAD_MS))
            });
        if is_known || client.failed_at.plus_ms(MAX_PAUSE_MS) < now {
            return None;
        }
        if (suspended.get(&id)).is_some_and(|own| self.table.returns.outdates(own, client)) {
            return Some(SHORTEST_PAUSE_MS);
        }
        // A client returns only with a success, so one that fails like all others probes at once.
        if self.cause_of_run(client) != RunCause::Client || client.ends_with_wrong_requests() {
            return Some(self.tuning.round_trip_ms);
        }
        let longest_ms = match self.others_succeeded(client) {
            true => (suspended.len() as u64 * ADAPTIVE_PROBE_MS).clamp(MIN_ADAPTIVE_PAUSE_MS, MAX_PAUSE_MS),
            // The cause can be an outage that the quiet clients have not shown yet.
            false => MAX_PAUSE_MS,
        };
        let jitter_ms = (id % u128::from(longest_ms / JITTER_DIVISOR)) as u64;
        Some(longest_ms - jitter_ms)
    }

    /// Marks the proposed suspensions of each service whose clients all fail while another service
    /// succeeds. Their rejections and the status then name the service, and blame no host.
    pub(crate) fn name_failing_services(&mut self, machine: &Machine) {
        if !(self.actions.iter()).any(|(action, _)| matches!(action, Action::Suspend { .. })) {
            return;
        }
        // The numbers of failing and of working clients of each service.
        let mut services = BTreeMap::<_, (usize, usize)>::new();
        for (id, client) in self.clients() {
            let is_paused = self
                .circuit
                .suspended
                .get(&id)
                .is_some_and(|own| own.lasts(self.now));
            if is_paused || self.is_present(client) {
                let (failing, working) = services.entry(machine.service_of(id)).or_default();
                *failing += usize::from(client.failures() > 0);
                *working += usize::from(client.failures() == 0 && client.successes > 0);
            }
        }
        let any_works = services.values().any(|(_, working)| *working > 0);
        for (action, _) in &mut self.actions {
            if let Action::Suspend {
                client, with_service, ..
            } = action
                && let Some(service) = machine.service_of(*client).filter(|name| !name.is_empty())
                && let Some((failing, 0)) = services.get(&Some(service))
            {
                *with_service = any_works && *failing >= MIN_INCIDENT_CLIENTS;
            }
        }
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
