//! Applies reports, which bring the outcomes of calls to their circuits.
//!
//! A batch of a session counts exactly once. If the session has sent the batch before, the machine
//! returns the stored reply and changes nothing. Otherwise it applies each item to its circuit, and
//! records the events.

use std::cmp::Ordering;
use std::sync::Arc;

use super::circuit_view::CircuitView;
use super::report_events::{record_outcomes, record_report};
use super::shared_reports::{SharedReport, can_share};
use super::{EventRecorder, Machine, PolicyResolver, prefetch};
use crate::circuit::Reporter;
use crate::circuit::rules::jitter::Draw;
use crate::circuit::rules::reporters::WITHOUT_SESSION;
use crate::command::reply::{Answer, BatchReply, ItemReply, Refusal, Reply};
use crate::command::{ClientName, ReportBatch, ReportItem, SessionStamp};
use crate::mutants::{self, Mutant};
use crate::tables::session::Session;
use crate::types::idempotency_key::{NEEDED_LEVEL, is_key};
use crate::types::ids::CircuitId;

impl Machine {
    /// `likely_ids`: see [`Machine::apply_command`].
    pub(super) fn report(&mut self, batch: &ReportBatch, likely_ids: &[Option<CircuitId>]) -> Answer {
        // A client that overflows the table keeps its id and its sequence. With a new session for
        // each batch, one sick client would look like many.
        let stored = batch.session.filter(|stamp| !self.overflows_sessions(stamp.id));
        if batch.session.is_some() && stored.is_none() {
            self.counters.count_session_overflow();
        }
        if let Some(stamp) = &stored
            && let Some(reply) = self.repeated_reply(stamp)?
        {
            self.counters.count_repeated();
            return Ok(Reply::Reported(reply));
        }
        let has_keys = self.state.feature_level >= NEEDED_LEVEL;
        let client = batch.session.filter(|stamp| !has_keys || !is_key(stamp.id));
        let id = client.map_or(WITHOUT_SESSION, |stamp| stamp.id);
        let reporter = Reporter {
            id,
            decides: batch.is_deciding && id != WITHOUT_SESSION && self.state.feature_level.has_fleet_rules(),
        };
        let mut replies = Vec::with_capacity(batch.items.len());
        let mut apply = |machine: &mut Self, items: &[ReportItem], likely_ids: &[Option<CircuitId>]| {
            for (i, item) in items.iter().enumerate() {
                if let Some(calls) = item
                    .details
                    .as_ref()
                    .and_then(|details| details.offline.as_deref())
                {
                    machine.count_offline_calls(item, *calls);
                }
                replies.push(machine.report_item(item, reporter, likely_ids.get(i).copied().flatten()));
            }
        };
        if prefetch::is_large(batch) {
            for items in batch.items.chunks(prefetch::MAX_ITEMS) {
                let mut prefetched = self.prefetch_items(items);
                apply(self, items, prefetched.next(items.len()));
            }
        } else {
            apply(self, &batch.items, likely_ids);
        }
        let reply = BatchReply {
            revision: self.state.events.revision(),
            items: replies,
        };
        if let Some(stamp) = &stored {
            self.store_reply(stamp, &reply, batch.client.as_ref());
        }
        Ok(Reply::Reported(reply))
    }

    /// Below feature level 8, a node does this before it proposes the items. From then on, applying
    /// them does: see [`ReportItem::in_certain_run`].
    pub fn extend_certain_runs(&self, items: &mut [ReportItem]) {
        for item in items {
            let run = self
                .circuit(&item.name)
                .map_or(0, |circuit| circuit.longest_run());
            if let Some(extended) = item.in_certain_run(run) {
                *item = *extended;
            }
        }
    }

    /// The stored reply, if the session sent this batch before. `None`: the batch is new.
    fn repeated_reply(&mut self, stamp: &SessionStamp) -> Result<Option<BatchReply>, Refusal> {
        if mutants::active(Mutant::NoSessionDedup) {
            return Ok(None);
        }
        let now = self.state.time;
        let session = self.state.sessions.get_mut(stamp.id);
        let Some(session) = session.filter(|session| !session.has_ended(now)) else {
            if stamp.sequence != 1 {
                return Err(Refusal::SessionExpired {
                    session: stamp.id,
                    sequence: stamp.sequence,
                });
            }
            if !self.state.sessions.contains_key(&stamp.id) {
                self.check_session_limit(stamp.id)?;
            }
            return Ok(None);
        };
        match stamp.sequence.cmp(&session.newest) {
            Ordering::Greater => Ok(None),
            Ordering::Equal => {
                Arc::make_mut(session).used_at = now;
                Ok(Some(session.reply()))
            }
            Ordering::Less => Err(Refusal::StaleSequence {
                session: stamp.id,
                sequence: stamp.sequence,
                newest: session.newest,
            }),
        }
    }

    fn store_reply(&mut self, stamp: &SessionStamp, reply: &BatchReply, client: Option<&Arc<ClientName>>) {
        let (now, level) = (self.state.time, self.state.feature_level);
        if self.state.sessions.is_empty() {
            self.state.sweeps.oldest_session_activity = now;
        }
        let mut session = Session::new(level, stamp.sequence, reply, now);
        let known = || self.state.sessions.get(&stamp.id)?.client.as_ref();
        session.client = client.filter(|_| level.has_controller()).or_else(known).cloned();
        self.state.sessions.insert(stamp.id, Arc::new(session));
    }

    /// Applies one report item. The speed of this function limits the throughput of a node, so it
    /// looks up each map once.
    fn report_item(
        &mut self,
        item: &ReportItem,
        reporter: Reporter,
        likely_id: Option<CircuitId>,
    ) -> ItemReply {
        let (level, now, random) = (self.state.feature_level, self.state.time, self.random);
        let resolver = PolicyResolver::of(&mut self.resolver, &self.state);
        let (policies, shared) = (&mut self.policies, &mut self.shared_reports);
        let mut events = EventRecorder::new(&mut self.state, &mut self.counters, &mut self.digest);
        let (mut outcomes, mut ignores_failures) = (item.summary, false);
        let reply = self.circuits.change_named(&item.name, likely_id, |id, circuit| {
            resolver.update_source(circuit, policies);
            let resolved = resolver.resolve(circuit.policy_source.as_ref());
            let rules = resolved.rules(level, now, Draw { random, circuit: id });
            let before = CircuitView::of(circuit);
            events.begin(circuit);
            let extended = level
                .has_fleet_rules()
                .then(|| item.in_certain_run(before.failure_count));
            let item = extended.as_ref().and_then(Option::as_deref).unwrap_or(item);
            let effect = circuit.report(item, reporter, rules, &mut self.observations);
            ignores_failures = effect.ignores_failures();
            let counted = item.for_totals(level);
            let item = &*counted;
            outcomes = item.summary;
            let after = CircuitView::of(circuit);
            let condition = circuit.replicated_condition();
            let shares =
                can_share(item, &effect) && level.has_fleet_protocol() && !events.is_untold(condition);
            if !shares
                || !shared
                    .get_mut(&id)
                    .is_some_and(|earlier| earlier.join(item, after, effect.late))
            {
                if let Some(earlier) = shared.remove(&id) {
                    record_outcomes(&earlier.item, &earlier.counted, circuit, level, &mut events);
                }
                if shares {
                    shared.insert(id, SharedReport::new(item, after, effect.late));
                } else {
                    record_report(item, circuit, rules, [&before, &after], &effect, &mut events);
                }
            }
            events.finish(circuit, condition);
            events.digest.circuit(id, Some(circuit));
            ItemReply::Counted {
                late: effect.late,
                state: after.state,
                generation: after.generation,
                failure_count: after.relevant_failure_count(),
            }
        });
        let reply = reply.unwrap_or(ItemReply::NotFound);
        self.counters.count_item(&outcomes, ignores_failures, &reply);
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Batch, Caller, Command, IfExists, Register};
    use crate::policy::Policy;
    use crate::report::{Outcome, Summary};
    use crate::types::ids::CircuitName;
    use crate::types::metadata::Metadata;
    use crate::types::time::ClusterTime;

    /// For items in one batch, in several batches of an entry, and in entries of their own.
    #[test]
    fn reports_find_their_circuits_when_names_have_the_same_hash() {
        let names: Vec<_> = (0..1000)
            .map(|n| CircuitName::new(None, &format!("c{n}")).expect("a name"))
            .collect();
        let mut machine = Machine::new();
        let apply = |machine: &mut Machine, commands| {
            let batch = Batch {
                time: ClusterTime::from_micros(1),
                random: 0,
                commands,
            };
            let answers = machine.apply(1, &batch);
            assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        };
        let register = |name: &CircuitName| {
            Command::Register(Box::new(Register {
                name: name.clone(),
                policy: Policy::default(),
                metadata: Metadata::new(),
                if_exists: IfExists::Refuse,
                knows_added_options: true,
                caller: Caller::default(),
                is_restricted: false,
                registrant: Default::default(),
            }))
        };
        apply(&mut machine, names.iter().map(register).collect());
        machine.circuits.collide_names();
        let item = |name: &CircuitName| ReportItem {
            name: name.clone(),
            generation: None,
            permit: None,
            summary: Summary::of(Outcome::Failure),
            reason: None,
            metadata: Metadata::new(),
            details: None,
        };
        let report = |names: &[CircuitName]| {
            Command::Report(ReportBatch {
                session: None,
                items: names.iter().map(item).collect(),
                is_deciding: false,
                client: None,
            })
        };
        apply(&mut machine, vec![report(&names)]);
        apply(&mut machine, names.chunks(3).map(report).collect());
        for name in &names[..10] {
            apply(&mut machine, vec![report(std::slice::from_ref(name))]);
        }
        for (n, name) in names.iter().enumerate() {
            let expected = if n < 10 { 3 } else { 2 };
            let circuit = machine.circuit(name).expect("registered");
            assert_eq!(circuit.failure_count, expected, "{name}");
        }
    }
}
