//! Decides whether a closed circuit opens, and for how long.

use brama_core::controller::decision::{Action, Waiting};
use brama_core::event::{DecidingRule, RuleKind};

use crate::Rule;
use crate::evaluation::Evaluation;

impl Evaluation<'_> {
    /// Opens a closed circuit, dismisses the rule that it waits for, or lets it wait.
    pub(crate) fn evaluate_opening(&mut self) {
        let Some(waiting) = &self.circuit.waiting else {
            if !self.circuit.policy.adaptive
                && let Some(rule) = self.rule_if_none_works()
            {
                self.open(Some(rule), Rule::NoneWorks);
            }
            return;
        };
        match waiting.rule.kind {
            RuleKind::MaxAttempts | RuleKind::ClassAttempts => self.evaluate_run(waiting),
            RuleKind::FailureRate | RuleKind::SlowCallRate => self.evaluate_rate(waiting),
            _ => self.open(None, Rule::RuleMet),
        }
    }

    fn evaluate_run(&mut self, waiting: &Waiting) {
        let run = &self.table.run;
        // A job, a new release and a stale connection all fail before their first success.
        let unproven = (run.counted - run.proven) as f64;
        if waiting.rule.figure - unproven < waiting.rule.threshold
            && self
                .healthy()
                .any(|(_, client)| client.is_proven && client.is_steady(self.tuning))
        {
            self.suspend_sick_clients(false);
            let inputs = [
                ("failures", waiting.rule.figure),
                ("unproven", unproven),
                ("threshold", waiting.rule.threshold),
            ];
            self.act(
                Action::Dismiss {
                    rule: waiting.rule.kind,
                },
                Rule::UnprovenRun.with(inputs),
            );
        } else if !self.make_calls(self.healthy()) || self.has_witnesses() {
            self.open(None, Rule::RuleMet);
        } else if self.is_near(waiting.ends_at) {
            self.end_wait(waiting);
        }
    }

    /// Ends the wait for a success that has not come. Right after a stall, most clients can still
    /// be looking for a node, so the failures of the others open nothing.
    fn end_wait(&mut self, waiting: &Waiting) {
        let has_stalled = (self.circuit.stalls.last_end())
            .is_some_and(|end| self.now < end.plus_ms(self.tuning.min_silence_ms));
        let failing = self.present().filter(|(_, client)| client.failures() > 0).count();
        let present = self.present().count();
        if !has_stalled || !(1..self.tuning.witnesses).contains(&failing) || 2 * failing > present {
            return self.open(None, Rule::RuleMet);
        }
        self.suspend_sick_clients(false);
        let inputs = [("failing", failing as f64), ("clients", present as f64)];
        let rule = waiting.rule.kind;
        self.act(Action::Dismiss { rule }, Rule::AfterStall.with(inputs));
    }

    /// Whether the run is neither chance nor the trouble of a few clients.
    pub(crate) fn has_witnesses(&mut self) -> bool {
        let (table, tuning) = (self.table, self.tuning);
        let runs = self.clients().filter_map(|(_, client)| client.run.as_ref());
        let witnesses = runs.filter(|run| run.witness_of == Some(table.successes));
        // If most calls fail, the few successes can be those of slow calls from before the outage.
        // That doubt is worth the whole wait only if a wrong opening costs a whole expiry.
        let is_costly = !self.circuit.has_built_in_expiry && !self.circuit.policy.adaptive;
        let usual = table.usual_failures.lasting;
        let is_chance = match is_costly {
            true => !self.is_no_chance(table.run.counted),
            false => usual <= 0.5 && usual.powf(table.run.counted as f64) > tuning.chance,
        };
        witnesses.count() >= tuning.witnesses
            && !is_chance
            && table
                .run
                .began_at()
                .is_some_and(|at| table.run.is_sampled || self.has_come(at.plus_ms(tuning.round_trip_ms)))
    }

    /// The rule of a client that has failed since the last success, if no other can still work.
    pub(crate) fn rule_if_none_works(&mut self) -> Option<DecidingRule> {
        let (run, tuning) = (&self.table.run, self.tuning);
        let began_at = run.began_at().filter(|_| run.failures > 0)?;
        let failing = || self.clients().filter(|(_, client)| client.failures() > 0);
        if failing().count() < self.circuit.policy.min_reporters as usize {
            return None;
        }
        let mut sick =
            failing().filter(|(_, client)| client.failed_at >= began_at && self.is_present(client));
        let rule = sick.find_map(|(id, client)| match self.circuit.suspended.get(&id) {
            Some(suspended) => Some(&suspended.rule),
            None => client.met_rule().filter(|_| run.met_at.is_some()),
        })?;
        let others = self.clients().filter(|(id, client)| !self.is_sick(*id, client));
        let gone_at = others.map(|(_, client)| self.expected_until(client)).max();
        // A client that is only idle must not lose a whole expiry.
        let silence_ms = if self.has_short_periods() {
            tuning.min_silence_ms
        } else {
            tuning.max_silence_ms
        };
        let gone_at = gone_at.map_or(began_at, |at| at.max(self.silence_ends(began_at, silence_ms)));
        // A table that is newer than a suspension can lack the clients that work.
        let is_restarted = |at: &_| self.circuit.suspended.values().any(|own| own.since < *at);
        let restarted_at = self.table.began_at.filter(is_restarted);
        let longest = |from| self.silence_ends(from, tuning.max_silence_ms);
        let gone_at = restarted_at.map_or(gone_at, |at| gone_at.max(longest(at)));
        let latest = run.met_at.map_or(gone_at, longest);
        self.has_come(gone_at.min(latest)).then(|| rule.clone())
    }

    /// Opens the circuit. `rule`: `None` for the rule that the circuit waits for.
    pub(crate) fn open(&mut self, rule: Option<DecidingRule>, by: Rule) {
        let is_by_clients = self
            .clients()
            .any(|(_, client)| client.failures() > 0 || client.recent.has_any_bad());
        let is_short = is_by_clients && self.has_short_periods();
        let period_ms = is_short.then_some(self.tuning.first_period_ms);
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
        let mut times: Vec<_> = self
            .clients()
            .filter_map(|(_, client)| client.succeeded)
            .collect();
        times.sort_unstable();
        let is_old = times
            .iter()
            .any(|span| times[0].first.plus_ms(self.tuning.steady_ms) <= span.last);
        let are_many = times.len() >= self.tuning.witnesses;
        if times.len() == 2 {
            times.retain(|span| span.first < span.last);
        }
        is_old && (are_many || times.windows(2).any(|pair| pair[1].first < pair[0].last))
    }
}
