//! How the reference model treats a fleet from level 9 on: the wait, suspensions and decisions.
//!
//! The defaults of the tests set an expiry, so the open period of a decision must never apply.

use std::collections::BTreeSet;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::decision::Action;
use brama_core::report::Outcome::{self, Failure, Success};

use super::counting::open_period;
use super::fleet::{Fleet, THIRTY_DAYS, last_failures};
use super::rules::{Found, uses_window};
use super::{Call, ReferenceModel, TEN_MINUTES};

impl Fleet {
    /// Whether two other clients have succeeded recently, or one has twice. The machine forgets a
    /// success when three further clients have had one.
    pub(super) fn has_others(&self, call: &Call, now: ClusterTime) -> bool {
        let recent_ms = if call.decides { TEN_MINUTES } else { 1500 };
        let others: BTreeSet<_> = (self.successes.iter())
            .filter(|(client, time)| *client != call.reporter && now < time.plus_ms(recent_ms))
            .map(|(client, _)| *client)
            .collect();
        let has_repeated = |other: &u128| {
            let gaps: Vec<_> = self.successes.rsplit(|(client, _)| client == other).collect();
            let between: BTreeSet<_> = gaps[1].iter().map(|(client, _)| client).collect();
            gaps.len() > 2 && between.len() < 3
        };
        others.len() > 1 || others.iter().any(has_repeated)
    }

    pub(super) fn waits_for_decisions(&self, call: &Call, now: ClusterTime) -> bool {
        self.is_controlled && (self.wait.is_some() || self.grace.is_some() || self.has_others(call, now))
    }

    pub(super) fn checks_window(&self) -> bool {
        self.grace.is_none() && self.window_rule.is_none()
    }
}

impl ReferenceModel {
    pub(super) fn follow_successes(&mut self, at: usize, call: &Call, is_late: bool) {
        let (now, circuit) = (self.now, &mut self.circuits[at]);
        let (is_closed, fleet) = (circuit.status.state == StateName::Closed, &mut circuit.fleet);
        if is_closed {
            fleet.forget_absent(now);
        }
        if !call.outcomes.contains(&Success) {
            return;
        }
        if call.decides {
            fleet.successes.push((call.reporter, now));
        }
        self.reached.push(match fleet.stops.get(&call.reporter) {
            None => return,
            Some(own) if own.pause_is_over(now) => "a success after a pause ends a suspension",
            Some(own) if is_late && own.probe_at > Some(own.since.plus_ms(own.pause_ms)) => {
                "a probe in a later pause ends a suspension"
            }
            Some(_) if !is_closed && !is_late => "a success in an outage ends a suspension",
            Some(_) => return self.reached.push("a success in a pause ends no suspension"),
        });
        fleet.stops.remove(&call.reporter);
    }

    /// The outcomes that count for the runs.
    pub(super) fn count_for_wait(
        &mut self,
        at: usize,
        all: &[Outcome],
        counted: &[Outcome],
        has_samples: bool,
    ) -> Vec<Outcome> {
        let fleet = &mut self.circuits[at].fleet;
        if let Some(grace) = &mut fleet.grace {
            grace.has_success |= all.contains(&Success);
        }
        if fleet.wait.is_some() && !has_samples && counted.last() == Some(&Failure) {
            return vec![Failure; last_failures(counted)];
        }
        if counted.contains(&Success) && fleet.window_rule.is_none() && fleet.wait.take().is_some() {
            self.reached.push("a success ends a wait");
        }
        counted.to_vec()
    }

    pub(super) fn wait_for_decision(&mut self, at: usize, window_rule: Option<Found>, call: &Call) {
        let (now, fleet) = (self.now, &mut self.circuits[at].fleet);
        self.reached.push(match (&window_rule, &fleet.grace) {
            (Some(_), _) => "a rule of the window waits for a decision",
            (None, Some(_)) => "a run waits for the grace period",
            (None, None) => "a run waits for a decision",
        });
        if fleet.wait.is_none() {
            let end = now.plus_ms(if fleet.has_others(call, now) { 450 } else { 0 });
            fleet.wait = Some((now, end.max(fleet.deadline().unwrap_or(now))));
        }
        if fleet.window_rule.is_none() {
            fleet.window_rule = window_rule;
        }
    }

    fn opening_run(&self, at: usize) -> Option<Found> {
        let policy = self.adapted_policy(at);
        let mut runs = self.circuits[at].full_runs(&policy).into_iter();
        runs.find(|run| run.opens(&policy))
    }

    /// Ends the wait. Returns whether the circuit opens.
    pub(super) fn open_after_wait(&mut self, at: usize) -> bool {
        let (run, policy) = (self.opening_run(at), self.policy_at(at));
        let circuit = &mut self.circuits[at];
        let (reason, metadata) = (
            circuit.status.last_reason.clone(),
            circuit.status.metadata.clone(),
        );
        match (circuit.fleet.wait.take(), run, circuit.fleet.window_rule.take()) {
            (Some(_), Some(run), _) => self.open_by_run(run, at, None, reason, &metadata),
            (Some(_), None, Some(found)) if uses_window(&policy) => {
                circuit.end_runs(circuit.longest_run());
                let is_recent = circuit.in_window(None).iter().any(|item| item.has_last_reason);
                self.open_by(found, at, None, reason.filter(|_| is_recent), &metadata);
            }
            _ => return false,
        }
        true
    }

    /// Follows a failed probe. Returns whether it does not count.
    pub(super) fn is_spare_probe(&mut self, at: usize, client: u128) -> bool {
        let policy = self.policy_at(at);
        let circuit = &mut self.circuits[at];
        let Some(order) = &mut circuit.fleet.order else {
            return false;
        };
        if order.spare_probes == 0 || order.delay_ms(client) == 0 {
            return false;
        }
        let period = open_period(&policy, circuit.status.openings_in_a_row).unwrap_or(THIRTY_DAYS);
        order.spare_probes -= 1;
        order
            .delays_ms
            .insert(client, circuit.status.changed_at.ms_until(self.now) + period);
        self.reached.push("a spare probe does not count");
        true
    }

    /// Applies a decision of this term and generation. Its rule is that of a run.
    pub(crate) fn decide(&mut self, at: usize, action: &Action) {
        let (now, run, policy) = (self.now, self.opening_run(at), self.policy_at(at));
        let circuit = &mut self.circuits[at];
        let (is_closed, fleet) = (circuit.status.state == StateName::Closed, &mut circuit.fleet);
        match action.clone() {
            _ if !fleet.is_followed => {}
            Action::FollowRelease(_)
            | Action::BeginSuspensionIncident(_)
            | Action::EndSuspensionIncident
            | Action::BeginIncident { .. }
            | Action::EndIncident(_)
            | Action::ConfirmRecovery
            | Action::Remember(_)
            | Action::EndThrottling
            | Action::NoteUnanswered(_)
            | Action::Measure(_) => {}
            Action::Resume { client } => drop(fleet.stops.remove(&client)),
            Action::OrderProbes(order) => fleet.order = (!is_closed).then_some(order),
            _ if !is_closed => {}
            Action::Suspend {
                client,
                pause_ms,
                rule,
                reason,
                ..
            } => {
                fleet.stop(client, rule.clone(), Some(pause_ms), now);
                fleet.new_pause = Some((Found::new(rule, vec![client]), Some(now.plus_ms(pause_ms))));
                self.record_pause(at, &reason);
            }
            Action::Dismiss { rule } => {
                let waiting = fleet.window_rule.clone().or(run);
                if waiting.is_none_or(|found| found.rule.kind != rule) || fleet.wait.take().is_none() {
                    return;
                }
                if fleet.window_rule.take().is_some() {
                    circuit.begin_window(&policy);
                    self.reached.push("a rule of the window is dismissed");
                } else {
                    self.reached.push("a run is dismissed");
                }
            }
            Action::Shed { shed, lease_ms } if policy.adaptive => self.shed(at, shed, lease_ms),
            Action::Shed { .. } | Action::EndShedding => {
                let ended = self.end_shed(at);
                self.reached
                    .extend(ended.as_ref().map(|_| "a decision ends a shedding"));
                self.record_end_of_shedding(at, ended);
            }
            Action::Open { rule: None, .. } => {
                if self.open_after_wait(at) {
                    self.reached.push("a decision opens a waiting circuit");
                }
            }
            Action::Open { rule: Some(rule), .. } => {
                let status = circuit.status.clone();
                self.open_by_run(
                    Found::new(rule, Vec::new()),
                    at,
                    None,
                    status.last_reason,
                    &status.metadata,
                );
            }
        }
    }
}
