//! Compares what the replicas have observed with the circuits of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use brama_client::{Policy, Totals};

use super::Step;
use super::processes::{DeadStream, Exits};
use super::replica::{CALL_TIMEOUT, Calls, Outcomes, Owner, Report};
use crate::toolkit::*;

/// The possible delay on a busy machine, beside the stalls that a replica has measured.
const MACHINE_DELAY: Duration = Duration::from_millis(250);
/// A service reports its outcomes and exits within this time after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The circuits of the service; `None` if one is not registered.
pub(super) type Circuits = BTreeMap<Owner, Option<Registered>>;

/// A circuit as the cluster has it.
#[derive(Clone, Debug)]
pub(super) struct Registered {
    pub(super) totals: Totals,
    /// The options that are set on the circuit itself.
    pub(super) policy: Policy,
}

/// The counts at the end of a step, while no replica made calls.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) step: Step,
    /// By the number of the replica.
    pub(super) reports: BTreeMap<u32, Report>,
    /// `None`: there was no cluster.
    pub(super) circuits: Option<Circuits>,
}

impl Record {
    /// The calls that this circuit guards, and what the clients say about their outcomes. `None` if
    /// a replica has not reported them.
    fn calls(&self, owner: Owner, replicas: u32) -> Option<(Calls, Outcomes)> {
        match owner {
            Owner::Replica(number) => {
                let report = self.reports.get(&number)?;
                Some((report.own, report.outcomes))
            }
            Owner::AllReplicas => {
                let (mut calls, mut outcomes) = (Calls::default(), Outcomes::default());
                for number in 1..=replicas {
                    let report = self.reports.get(&number)?;
                    calls += report.shared;
                    outcomes += report.outcomes;
                }
                Some((calls, outcomes))
            }
        }
    }
}

/// Checks the calls of each replica in each step.
pub(super) fn check_calls(records: &[Record], replicas: u32, findings: &mut Findings) {
    let mut longest = Duration::ZERO;
    for record in records {
        for number in 1..=replicas {
            let at = format!("replica {number}, {}", record.step);
            let Some(Report { recent, .. }) = record.reports.get(&number) else {
                findings.broken("G11", format!("{at}: it does not respond"));
                continue;
            };
            findings.require(recent.undecided == 0, "G11", || {
                format!(
                    "{at}: {} calls were neither made nor rejected; the last one: {}",
                    recent.undecided, recent.last_error
                )
            });
            findings.require_speed(recent.calls.successes > 0, "G11", || {
                format!(
                    "{at}: no call was successful, although the dependency worked for most of the time; {:?}",
                    recent.calls
                )
            });
            longest = longest.max(recent.longest_call);
            let delay = recent.longest_call.saturating_sub(CALL_TIMEOUT);
            let took = || {
                format!(
                    "{at}: a call took {}, its timeout is {}",
                    show_ms(micros(recent.longest_call)),
                    show_ms(micros(CALL_TIMEOUT))
                )
            };
            if delay > MACHINE_DELAY + recent.longest_stall {
                findings.limit("G11", &took(), micros(delay), micros(MACHINE_DELAY));
            } else if delay > MACHINE_DELAY {
                let stall = show_ms(micros(recent.longest_stall));
                findings.missed(format!("{}; the machine was busy for {stall}", took()));
            }
            if record.step.is_without_cluster() && !recent.was_degraded {
                findings.missed(format!("{at}: the client has not noticed it"));
            }
        }
    }
    findings.figure(
        "longest call",
        format!(
            "{}; the timeout is {}",
            show_ms(micros(longest)),
            show_ms(micros(CALL_TIMEOUT))
        ),
    );
    findings.checked("G11", "calls were made or rejected in each step");
}

/// Checks that the cluster has the circuits of the service, with the policies in its code.
pub(super) fn check_policies(records: &[Record], findings: &mut Findings) {
    for record in records {
        for (owner, registered) in record.circuits.iter().flatten() {
            let (at, expected) = (format!("{owner}, {}", record.step), owner.policy());
            match registered {
                None => findings.broken("policy", format!("{at}: the circuit is not registered")),
                Some(Registered { policy, .. }) => findings.require(*policy == expected, "policy", || {
                    format!("{at}: the circuit has {policy:?}, the code sets {expected:?}")
                }),
            }
        }
    }
    findings.checked(
        "policy",
        "each cluster got all circuits with the policies in code, also those that began empty",
    );
}

/// Checks that the clusters have counted each call once, unless the client says that it has dropped
/// the outcome. `first` are the final totals of the cluster that was replaced.
pub(super) fn check_outcomes(records: &[Record], first: &Circuits, replicas: u32, findings: &mut Findings) {
    let (mut all_calls, mut all_outcomes) = (Calls::default(), Outcomes::default());
    let mut reported = BTreeSet::new();
    for record in records {
        for (owner, registered) in record.circuits.iter().flatten() {
            let Some((calls, outcomes)) = record.calls(*owner, replicas) else {
                continue;
            };
            if record.step == Step::Terminated {
                all_calls += calls;
                if *owner == Owner::AllReplicas {
                    all_outcomes = outcomes;
                }
            }
            let totals = |registered: Option<&Registered>| {
                let totals = registered.map(|registered| registered.totals);
                totals.unwrap_or_default()
            };
            let current = totals(registered.as_ref());
            let (mut earlier, mut lost) = (Totals::default(), outcomes.dropped);
            if record.step.is_second_cluster() {
                earlier = totals(first.get(owner).and_then(Option::as_ref));
                // The first cluster may have counted a batch, and died before it acknowledged it.
                lost += outcomes.unknown;
            }
            let failures = calls.failures - calls.ignored;
            for (kind, made, current, earlier) in [
                ("failures", failures, current.failures, earlier.failures),
                ("successes", calls.successes, current.successes, earlier.successes),
            ] {
                let counted = current + earlier;
                let is_complete = counted <= made && made - counted <= lost;
                // Later steps have the same difference.
                if !is_complete && reported.insert((*owner, kind)) {
                    findings.broken(
                        "G3",
                        format!(
                            "{owner}, {}: {made} {kind}, but the cluster has counted {current} and the one \
                             before it {earlier}; {outcomes:?}",
                            record.step
                        ),
                    );
                }
            }
        }
    }
    if all_calls.failures == 0 || all_calls.rejected == 0 {
        findings.inconclusive(format!("no circuit has opened: {all_calls:?}"));
    }
    findings.figure(
        "calls",
        format!(
            "{} successes, {} failures ({} ignored), {} rejected; {} outcomes dropped by the clients, {} unknown",
            all_calls.successes,
            all_calls.failures,
            all_calls.ignored,
            all_calls.rejected,
            all_outcomes.dropped,
            all_outcomes.unknown
        ),
    );
    findings.checked(
        "G3",
        format!(
            "each of {} failures was counted once, or reported as dropped",
            all_calls.failures
        ),
    );
}

pub(super) fn check_streams(step: Step, dead: &[DeadStream], within: Duration, findings: &mut Findings) {
    for DeadStream {
        replica,
        stream,
        error,
    } in dead
    {
        let state = match error {
            Some(error) => format!("it has ended: {error}"),
            None => "it has not ended".to_owned(),
        };
        findings.broken(
            "G7",
            format!(
                "replica {replica}, {step}: its {stream} did not deliver an event within {within:?}; {state}"
            ),
        );
    }
}

pub(super) fn check_exits(exits: &Exits, findings: &mut Findings) {
    for (number, status) in &exits.statuses {
        let is_success = status.is_some_and(|status| status.success());
        findings.require(is_success, "G11", || match status {
            Some(status) => format!("replica {number}, {}: it exited with {status}", Step::Terminated),
            None => format!("replica {number}, {}: it did not exit", Step::Terminated),
        });
    }
    let (took, limit) = (micros(exits.took), micros(EXIT_TIMEOUT));
    findings.limit("G11", "time from SIGTERM to the last exit", took, limit);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::lifecycle::replica::Recent;

    const REPLICAS: u32 = 2;

    /// A correct run. In each step, each replica makes 40 successful and 10 failed calls of each
    /// circuit.
    fn run() -> (Vec<Record>, Circuits) {
        let calls = |steps| Calls {
            successes: 40 * steps,
            failures: 10 * steps,
            ignored: 0,
            rejected: steps,
        };
        let report = |steps| Report {
            shared: calls(steps),
            own: calls(steps),
            recent: Recent {
                calls: calls(2),
                longest_call: CALL_TIMEOUT,
                was_degraded: true,
                ..Recent::default()
            },
            ..Report::default()
        };
        let circuits = |steps: u64| -> Circuits {
            let owners = [Owner::AllReplicas, Owner::Replica(1), Owner::Replica(2)];
            let registered = |owner: Owner| {
                let replicas = if owner == Owner::AllReplicas { 2 } else { 1 };
                Some(Registered {
                    totals: Totals {
                        successes: 40 * steps * replicas,
                        failures: 10 * steps * replicas,
                        ..Totals::default()
                    },
                    policy: owner.policy(),
                })
            };
            owners.map(|owner| (owner, registered(owner))).into()
        };
        let record = |step, steps, counted: Option<u64>| Record {
            step,
            reports: [(1, report(steps)), (2, report(steps))].into(),
            circuits: counted.map(circuits),
        };
        let records = vec![
            record(Step::WithoutCluster, 1, None),
            record(Step::LeaderKilled, 2, Some(2)),
            // The first cluster has counted one more step before it was replaced.
            record(Step::Replaced, 4, Some(1)),
            record(Step::Terminated, 5, Some(2)),
        ];
        (records, circuits(3))
    }

    /// The verdict and the text after this change of the correct run.
    fn judged(change: impl FnOnce(&mut [Record])) -> (Verdict, String) {
        let (mut records, first) = run();
        change(&mut records);
        let mut findings = Findings::default();
        check_calls(&records, REPLICAS, &mut findings);
        check_policies(&records, &mut findings);
        check_outcomes(&records, &first, REPLICAS, &mut findings);
        (findings.verdict(), findings.to_string())
    }

    fn report(record: &mut Record, number: u32) -> &mut Report {
        record.reports.get_mut(&number).unwrap()
    }

    fn registered(record: &mut Record, owner: Owner) -> &mut Option<Registered> {
        record.circuits.as_mut().unwrap().get_mut(&owner).unwrap()
    }

    #[track_caller]
    fn is_broken(change: impl FnOnce(&mut [Record]), finding: &str) {
        let (verdict, text) = judged(change);
        assert_eq!(verdict, Verdict::Broken, "{text}");
        assert!(text.contains(finding), "{text}");
    }

    #[test]
    fn a_correct_run_passes() {
        let (verdict, text) = judged(|_| {});
        assert_eq!(verdict, Verdict::Holds, "{text}");
    }

    #[test]
    fn a_lost_or_doubled_failure_is_found_in_its_step() {
        // From the second step on, the client has lost a failure.
        let lose = |records: &mut [Record]| {
            for record in &mut records[1..] {
                report(record, 2).own.failures += 1;
            }
        };
        is_broken(
            lose,
            "G3   replica 2, after the death of the leader: 21 failures, but the cluster has counted 20",
        );
        let (_, text) = judged(lose);
        assert_eq!(text.matches("BROKEN  G3").count(), 1, "{text}");
        is_broken(
            |records| report(&mut records[3], 1).shared.failures += 1,
            "all replicas together, after SIGTERM: 101 failures, but the cluster has counted 40 and the one before it 60",
        );
        is_broken(
            |records| report(&mut records[2], 1).own.successes -= 1,
            "159 successes",
        );
    }

    #[test]
    fn a_failure_may_be_missing_if_the_client_says_so() {
        let lose = |records: &mut [Record], step: usize, outcomes| {
            let report = report(&mut records[step], 1);
            report.own.failures += 1;
            report.outcomes = outcomes;
        };
        let dropped = Outcomes {
            dropped: 1,
            ..Outcomes::default()
        };
        assert_eq!(judged(|records| lose(records, 1, dropped)).0, Verdict::Holds);
        let unknown = Outcomes {
            unknown: 1,
            ..Outcomes::default()
        };
        assert_eq!(judged(|records| lose(records, 2, unknown)).0, Verdict::Holds);
        // Nothing can be unknown while the same cluster answers.
        is_broken(|records| lose(records, 1, unknown), "unknown: 1");
        let not_found = Outcomes {
            not_found: 1,
            ..Outcomes::default()
        };
        is_broken(|records| lose(records, 2, not_found), "not_found: 1");
    }

    #[test]
    fn a_timeout_may_count_as_ignored() {
        let ignore = |records: &mut [Record]| {
            let calls = &mut report(&mut records[1], 2).own;
            (calls.failures, calls.ignored) = (calls.failures + 1, 1);
        };
        assert_eq!(judged(ignore).0, Verdict::Holds);
    }

    #[test]
    fn a_missing_circuit_and_another_policy_are_found() {
        is_broken(
            |records| *registered(&mut records[2], Owner::Replica(1)) = None,
            "replica 1, after an empty cluster replaced the first one: the circuit is not registered",
        );
        let inherit = |records: &mut [Record]| {
            let circuit = registered(&mut records[3], Owner::Replica(2)).as_mut();
            circuit.unwrap().policy.max_attempts = None;
        };
        is_broken(
            inherit,
            "replica 2, after SIGTERM: the circuit has Policy { max_attempts: None",
        );
    }

    #[test]
    fn late_undecided_and_missing_calls_are_found() {
        let delay = |records: &mut [Record], stall| {
            let recent = &mut report(&mut records[0], 2).recent;
            recent.longest_call = CALL_TIMEOUT + Duration::from_secs(1);
            recent.longest_stall = stall;
        };
        is_broken(
            |records| delay(records, Duration::from_millis(20)),
            "replica 2, without a cluster: a call took 1300 ms, its timeout is 300 ms",
        );
        let busy = judged(|records| delay(records, Duration::from_secs(1)));
        assert_eq!(busy.0, Verdict::Unknown, "{}", busy.1);
        is_broken(
            |records| report(&mut records[1], 1).recent.undecided = 3,
            "replica 1, after the death of the leader: 3 calls were neither made nor rejected",
        );
        is_broken(
            |records| report(&mut records[1], 1).recent.calls.successes = 0,
            "no call was successful",
        );
        let silence = |records: &mut [Record]| {
            records[3].reports.remove(&2);
        };
        is_broken(silence, "replica 2, after SIGTERM: it does not respond");
    }
}
