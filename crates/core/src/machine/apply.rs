//! Applies log entries, and the commands that change the cluster.

use std::sync::Arc;

use super::{Machine, prefetch};
use crate::command::reply::{Answer, Reply};
use crate::command::{Batch, Bootstrap, Command};
use crate::event::{Cause, Event, EventKind};
use crate::feature_level::FeatureLevel;
use crate::format::codec::{self, CodecError};
use crate::types::ids::{CircuitId, ClusterId};
use crate::validation::validate;

impl Machine {
    /// Applies a log entry of `term`, and returns an answer for each command, in order. Advances
    /// the cluster time to that of the batch, unless it is later already.
    pub fn apply(&mut self, term: u64, batch: &Batch) -> Vec<Answer> {
        let entry = codec::encode_batch(self.state.feature_level, batch);
        self.apply_decoded(term, batch, &entry)
    }

    /// Applies a log entry in its encoding. See [`Machine::apply`].
    ///
    /// # Errors
    /// [`CodecError`] if this version cannot read the entry. Then nothing has changed.
    pub fn apply_entry(&mut self, term: u64, entry: &[u8]) -> Result<Vec<Answer>, CodecError> {
        let batch = codec::decode_batch(entry)?;
        Ok(self.apply_decoded(term, &batch, entry))
    }

    fn apply_decoded(&mut self, term: u64, batch: &Batch, entry: &[u8]) -> Vec<Answer> {
        self.state.time = self.state.time.max(batch.time);
        self.random = if !self.state.feature_level.has_jitter() {
            0
        } else {
            batch.random
        };
        self.expired_deadlines.clear();
        let mut answers = Vec::with_capacity(batch.commands.len());
        for commands in batch.commands.chunks(prefetch::MAX_ITEMS) {
            let mut prefetched = self.prefetch_commands(commands);
            for command in commands {
                let likely_ids = match command {
                    Command::Report(batch) if !prefetch::is_large(batch) => {
                        prefetched.next(batch.items.len())
                    }
                    _ => &[],
                };
                if !matches!(command, Command::Report(_)) {
                    self.record_shared_reports();
                }
                let answer = self.apply_command(term, command, likely_ids);
                self.counters.count_command(command, &answer);
                self.digest.answer(&answer);
                answers.push(answer);
            }
        }
        self.record_shared_reports();
        self.update_hash(term, entry);
        answers
    }

    /// `likely_ids`: from [`Machine::prefetch_commands`], for the items of a small report.
    fn apply_command(&mut self, term: u64, command: &Command, likely_ids: &[Option<CircuitId>]) -> Answer {
        validate(command)?;
        if self.state.feature_level < FeatureLevel::NEWEST {
            command.check_level(self.state.feature_level)?;
        }
        match command {
            Command::Bootstrap(first) => Ok(self.bootstrap(first)),
            Command::Register(register) => self.register(register),
            Command::Unregister { name, reason, caller } => Ok(self.unregister(name, reason.clone(), caller)),
            Command::Configure(configure) => self.configure(configure),
            Command::Report(batch) => self.report(batch, likely_ids),
            Command::Acquire {
                name,
                permit,
                session,
            } => self.acquire(name, *permit, *session),
            Command::Open {
                name,
                expiry,
                reason,
                caller,
            } => {
                self.require_or_restore(name, caller)?;
                self.manual_command(name, reason, caller, |circuit, rules| {
                    circuit.open(*expiry, reason.clone(), Cause::Manual, rules)
                })
            }
            Command::Close { name, reason, caller } => {
                self.manual_command(name, reason, caller, |circuit, rules| {
                    circuit.close_manually(rules.now)
                })
            }
            Command::Reset { name, reason, caller } => {
                self.manual_command(name, reason, caller, |circuit, rules| circuit.reset(rules))
            }
            Command::Fire {
                term: proposed_in,
                due,
            } => {
                if *proposed_in == term {
                    self.expire_timers(due);
                }
                Ok(Reply::Done)
            }
            Command::Decide {
                term: proposed_in,
                decisions,
            } => {
                if *proposed_in == term {
                    decisions.iter().for_each(|decision| self.decide(decision));
                }
                Ok(Reply::Done)
            }
            Command::RaiseFeatureLevel { level } => {
                self.raise_feature_level(*level);
                Ok(Reply::Done)
            }
            Command::Resume { since } => {
                self.resume(*since);
                Ok(Reply::Done)
            }
            Command::SetEvictionCandidates(candidates) => {
                self.state.candidates = Arc::new((**candidates).clone());
                Ok(Reply::Done)
            }
            Command::SetMode(set_mode) => self.set_mode(set_mode),
            Command::Bulk(bulk) => self.start_bulk(bulk),
            Command::PutProfile(put) => self.put_profile(put),
            Command::RemoveProfile(remove) => self.remove_profile(remove),
            Command::CreateToken(create) => self.create_token(create),
            Command::RevokeToken(revoke) => self.revoke_token(revoke),
            Command::RecordAction(action) => {
                self.record_action(action);
                Ok(Reply::Done)
            }
            Command::Webhook(webhook) => self.change_webhook(webhook),
            Command::SetLimits(set) => self.set_limits(set),
            Command::Declare(declare) => self.declare(declare),
            Command::Apply(apply) => self.apply_entries(apply).map(Reply::Applied),
        }
    }

    /// Updates the rolling hash with the entry, its answers and events, and each circuit that it
    /// changed. The digest already contains the answers, the events and the circuits of reports:
    /// they were added while they were in the processor's caches.
    fn update_hash(&mut self, term: u64, entry: &[u8]) {
        self.changed.sort_unstable();
        self.changed.dedup();
        for id in self.changed.drain(..) {
            let circuit = self.circuits.get(id);
            self.digest.circuit(id, circuit.map(|circuit| &**circuit));
        }
        let state = &mut self.state;
        if let Some(pending) = state.bulk.pending.first() {
            self.digest.encoding(&(&pending.position, pending.status));
        }
        self.digest.words([state.hash, term, state.events.revision()]);
        self.digest.encoding(&(state.time, state.sweeps));
        self.digest.bytes(entry);
        state.hash = self.digest.take();
    }

    fn bootstrap(&mut self, first: &Bootstrap) -> Reply {
        if self.state.bootstrap.is_none() {
            // Never lower it: existing data may need the current level.
            self.set_feature_level(first.feature_level.max(self.state.feature_level));
            let level = self.state.feature_level;
            self.state.bootstrap = Some(Arc::new(Bootstrap {
                defaults: first.defaults.stored(level, []).into_owned(),
                ..first.clone()
            }));
            self.state.lineage = level.has_lineage().then_some(first.cluster_id);
            if let Some(hash) = first.first_token {
                self.create_first_token(hash);
            }
        }
        Reply::Done
    }

    /// The id with which the state began. A restore keeps it, so it tells two clusters apart, but
    /// not a cluster from its successor. `None`: the state began below feature level 14.
    pub fn lineage(&self) -> Option<ClusterId> {
        self.state.lineage
    }

    /// Does nothing if the cluster has this level or a higher one: two commands can raise it at the
    /// same time.
    fn raise_feature_level(&mut self, level: FeatureLevel) {
        if level <= self.state.feature_level {
            return;
        }
        let before = self.state.feature_level;
        let begins = |feature: fn(FeatureLevel) -> bool| feature(level) && !feature(before);
        self.set_feature_level(level);
        let event = Event {
            kind: EventKind::ClusterUpgraded,
            count: level.number().into(),
            ..Event::default()
        };
        self.events().record(event, None);
        if begins(FeatureLevel::has_outages) {
            self.begin_outages();
        }
        if begins(FeatureLevel::records_all_conditions) {
            self.time_ramps();
        }
        if begins(FeatureLevel::removes_unused_circuits) {
            self.state.sweeps.unused_from = self.state.time;
        }
    }

    fn set_feature_level(&mut self, level: FeatureLevel) {
        self.state.feature_level = level;
        self.resolver = None;
        self.digest.set_level(level);
        self.state.events.keeps_changes = level.keeps_older_changes();
    }
}
