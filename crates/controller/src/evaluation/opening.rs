//! Decides whether a closed circuit opens, and for how long.

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, Waiting};
use brama_core::event::{DecidingRule, RuleKind};

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::verdict::Verdict;

/// With `adaptive`, a higher usual failure rate explains no run: most calls fail anyway, and a
/// wrong stop ends with the next successes. An opening would reject good calls for a whole period.
const MAX_TRUSTED_FAILURE_RATE: f64 = 0.5;

/// What ends the wait of a circuit whose run of failures has reached its limit.
enum RunCase {
    /// The run needs this many failures of unproven clients, and a proven client works.
    NeedsUnproven { unproven: f64 },
    /// No healthy client makes calls, so no success can be expected.
    NoHealthyCaller,
    /// Enough clients have failed to speak for the fleet.
    EnoughClientsFail,
    /// The wait ends without a success.
    WaitOver,
    /// The wait ends right after a stall, and only a few clients have failed. The others can still
    /// be looking for a node.
    FewAfterStall { failing: usize, present: usize },
}

impl Evaluation<'_> {
    /// Opens a closed circuit, dismisses the rule that it waits for, or lets it wait.
    pub(crate) fn evaluate_opening(&mut self) {
        match &self.circuit.waiting {
            Some(waiting) => match waiting.rule.kind {
                RuleKind::MaxAttempts | RuleKind::ClassAttempts => self.evaluate_run(waiting),
                RuleKind::FailureRate | RuleKind::SlowCallRate => self.evaluate_rate(waiting),
                _ => self.open(None, Rule::RuleMet),
            },
            None if self.circuit.policy.adaptive => {}
            None => match self.none_works() {
                Verdict::Met(rule) => self.open(Some(rule), Rule::NoneWorks),
                Verdict::NotBefore(at) => self.schedule(at),
                Verdict::NotMet => {}
            },
        }
    }

    fn evaluate_run(&mut self, waiting: &Waiting) {
        let reason = match self.run_case(waiting) {
            Verdict::NotMet => return,
            Verdict::NotBefore(at) => return self.schedule(at),
            Verdict::Met(RunCase::NoHealthyCaller | RunCase::EnoughClientsFail | RunCase::WaitOver) => {
                return self.open(None, Rule::RuleMet);
            }
            Verdict::Met(RunCase::NeedsUnproven { unproven }) => Rule::UnprovenRun.with([
                ("failures", waiting.rule.figure),
                ("unproven", unproven),
                ("threshold", waiting.rule.threshold),
            ]),
            Verdict::Met(RunCase::FewAfterStall { failing, present }) => {
                Rule::AfterStall.with([("failing", failing as f64), ("clients", present as f64)])
            }
        };
        self.suspend_sick_clients();
        let rule = waiting.rule.kind;
        self.act(Action::Dismiss { rule }, reason);
    }

    fn run_case(&self, waiting: &Waiting) -> Verdict<RunCase> {
        let run = &self.table.run;
        // A job, a new release and a stale connection all fail before their first success.
        let unproven = (run.counted - run.proven) as f64;
        if waiting.rule.figure - unproven < waiting.rule.threshold
            && self
                .healthy()
                .any(|(_, client)| client.is_proven && client.is_steady(self.tuning))
        {
            return Verdict::Met(RunCase::NeedsUnproven { unproven });
        }
        if !self.are_calling(self.healthy()) {
            return Verdict::Met(RunCase::NoHealthyCaller);
        }
        let end_of_wait = || {
            self.met_shortly_before(waiting.ends_at)
                .map(|()| self.case_at_end_of_wait())
        };
        self.enough_clients_fail()
            .map(|()| RunCase::EnoughClientsFail)
            .or_else(end_of_wait)
    }

    fn case_at_end_of_wait(&self) -> RunCase {
        let stall_end = self.circuit.stalls.last_end();
        let is_after_stall = stall_end.is_some_and(|end| self.now < end.plus_ms(self.tuning.min_silence_ms));
        let failing = self.present().filter(|(_, client)| client.failures() > 0).count();
        let present = self.present().count();
        let are_few = (1..self.tuning.min_failing_clients).contains(&failing) && failing <= present - failing;
        match is_after_stall && are_few {
            true => RunCase::FewAfterStall { failing, present },
            false => RunCase::WaitOver,
        }
    }

    /// Met if the run of the fleet is neither chance nor the trouble of a few clients.
    pub(crate) fn enough_clients_fail(&self) -> Verdict {
        let table = self.table;
        let runs = self.clients().filter_map(|(_, client)| client.run.as_ref());
        let failing = runs.filter(|run| run.failed_in_run == Some(table.successes));
        if failing.count() < self.tuning.min_failing_clients || self.run_can_be_chance() {
            return Verdict::NotMet;
        }
        match table.run.began_at() {
            None => Verdict::NotMet,
            Some(_) if table.run.is_sampled => Verdict::Met(()),
            // Without sampling, the node must first ask the clients for a success.
            Some(at) => self.met_from(at.plus_ms(self.tuning.round_trip_ms)),
        }
    }

    /// Whether the usual failure rate explains the run of the fleet.
    fn run_can_be_chance(&self) -> bool {
        let (failures, usual) = (self.table.run.counted, self.table.usual_failures.lasting);
        match self.circuit.policy.adaptive {
            true => usual <= MAX_TRUSTED_FAILURE_RATE && usual.powf(failures as f64) > self.tuning.chance,
            false => !self.is_significant(failures),
        }
    }

    /// Met if no client can still work. The case is the rule of a client that has failed since the
    /// last success.
    pub(crate) fn none_works(&self) -> Verdict<DecidingRule> {
        let run = &self.table.run;
        let Some(began_at) = run.began_at().filter(|_| run.failures > 0) else {
            return Verdict::NotMet;
        };
        let Some(rule) = self.rule_of_sick_client(began_at) else {
            return Verdict::NotMet;
        };
        self.met_from(self.others_are_gone_at(began_at))
            .map(|()| rule.clone())
    }

    /// The rule of a sick client that has failed since `began_at`. `None`: there is no such client,
    /// or fewer than `min_reporters` clients fail.
    fn rule_of_sick_client(&self, began_at: ClusterTime) -> Option<&DecidingRule> {
        let failing = || self.clients().filter(|(_, client)| client.failures() > 0);
        if failing().count() < self.circuit.policy.min_reporters as usize {
            return None;
        }
        let mut recent =
            failing().filter(|(_, client)| client.failed_at >= began_at && self.is_present(client));
        recent.find_map(|(id, client)| match self.circuit.suspended.get(&id) {
            Some(suspended) => Some(&suspended.rule),
            None => client.met_rule().filter(|_| self.table.run.met_at.is_some()),
        })
    }

    /// When the wait for the clients that are not sick ends, in a run that began at `began_at`.
    fn others_are_gone_at(&self, began_at: ClusterTime) -> ClusterTime {
        let tuning = self.tuning;
        let longest_silence_from = |from| self.silence_ends(from, tuning.max_silence_ms);
        // A client that is only idle must not lose a whole expiry.
        let silence_ms = match self.has_short_periods() {
            true => tuning.min_silence_ms,
            false => tuning.max_silence_ms,
        };
        let others = self.clients().filter(|(id, client)| !self.is_sick(*id, client));
        let mut gone_at = match others.map(|(_, client)| self.expected_until(client)).max() {
            Some(expected_until) => expected_until.max(self.silence_ends(began_at, silence_ms)),
            None => began_at,
        };
        // A table that is newer than a suspension can lack the clients that work.
        if let Some(table_began_at) = self.table.began_at
            && self
                .circuit
                .suspended
                .values()
                .any(|own| own.since < table_began_at)
        {
            gone_at = gone_at.max(longest_silence_from(table_began_at));
        }
        match self.table.run.met_at {
            Some(met_at) => gone_at.min(longest_silence_from(met_at)),
            None => gone_at,
        }
    }

    /// Opens the circuit. `rule`: `None` for the rule that the circuit waits for.
    pub(crate) fn open(&mut self, rule: Option<DecidingRule>, by: Rule) {
        let is_by_clients = self
            .clients()
            .any(|(_, client)| client.failures() > 0 || client.recent.has_any_bad());
        let is_short = is_by_clients && self.has_short_periods();
        self.open_for(is_short.then_some(self.tuning.first_period_ms), rule, by);
    }

    /// As [`Evaluation::open`]. `period_ms`: `None` for the open period of the policy.
    pub(super) fn open_for(&mut self, period_ms: Option<u64>, rule: Option<DecidingRule>, by: Rule) {
        let met = rule
            .as_ref()
            .or(self.circuit.waiting.as_ref().map(|waiting| &waiting.rule));
        let figures = met.map(|met| [("figure", met.figure), ("threshold", met.threshold)]);
        let fleet = [
            ("clients", self.table.clients.len() as f64),
            ("healthy", self.healthy().count() as f64),
        ];
        let reason = by.with(figures.into_iter().flatten().chain(fleet));
        self.act(Action::Open { rule, period_ms }, reason);
    }

    fn has_short_periods(&self) -> bool {
        self.circuit.has_built_in_expiry && self.is_established()
    }

    /// Whether several clients have had successes for a while. One process that restarts is no
    /// fleet, so two clients must have succeeded side by side, or many one after the other.
    fn is_established(&self) -> bool {
        let mut spans: Vec<_> = self
            .clients()
            .filter_map(|(_, client)| client.succeeded)
            .collect();
        spans.sort_unstable();
        let is_old = spans
            .iter()
            .any(|span| spans[0].first.plus_ms(self.tuning.steady_ms) <= span.last);
        let are_many = spans.len() >= self.tuning.min_failing_clients;
        let have_overlapped = match spans[..] {
            // If there are only two clients, each needs more than one success.
            [a, b] => a.first < a.last && b.first < b.last && b.first < a.last,
            _ => spans.windows(2).any(|pair| pair[1].first < pair[0].last),
        };
        is_old && (are_many || have_overlapped)
    }
}
