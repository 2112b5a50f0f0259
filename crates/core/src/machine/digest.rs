//! Feeds the rolling state hash, by which nodes notice that their states differ.
//!
//! The hash covers each command, its answer, its events and the circuits that it changed. Encoding
//! all of that with postcard would take a third of the time to apply a report. So the frequent
//! parts (answers, events, and the circuits of reports) are added as words of fixed width, at the
//! time when they are created. Only rare parts are added in their encoding. The names, policies and
//! metadata of circuits are not added with each circuit, because they come from commands, which are
//! hashed.
//!
//! A change in this file gives the same state another hash, so it needs a new feature level: see
//! [`super::Machine::hash_scheme`].

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::circuit::controls::Controls;
use crate::circuit::fleet::FleetState;
use crate::circuit::rules::rule_state::RuleState;
use crate::circuit::{Circuit, State};
use crate::command::reply::{Answer, BatchReply, ItemReply, Refusal, Reply};
use crate::event::Event;
use crate::feature_level::{self, FeatureLevel};
use crate::report::Totals;
use crate::status::mode::ModeSetting;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The largest buffer that is reused for the next entry.
const MAX_REUSED_BYTES: usize = 4 * 1024 * 1024;

/// Collects the input of the hash.
#[derive(Debug)]
pub(super) struct Digest {
    bytes: Vec<u8>,
    level: FeatureLevel,
}

impl Digest {
    /// An empty input. `level`: the feature level of the cluster.
    pub(super) fn new(level: FeatureLevel) -> Self {
        let bytes = Vec::new();
        Self { bytes, level }
    }

    /// Sets the feature level for everything that is added later.
    pub(super) fn set_level(&mut self, level: FeatureLevel) {
        self.level = level;
    }

    /// Returns the hash of the input, and clears the input.
    pub(super) fn take(&mut self) -> u64 {
        let hash = xxh3_64(&self.bytes);
        if self.bytes.capacity() > MAX_REUSED_BYTES {
            self.bytes = Vec::new();
        }
        self.bytes.clear();
        hash
    }

    pub(super) fn words<const N: usize>(&mut self, words: [u64; N]) {
        self.bytes
            .extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    }

    /// Adds bytes after their length, so that different sequences of values never have the same
    /// input.
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.words([bytes.len() as u64]);
        self.bytes.extend_from_slice(bytes);
    }

    /// Adds the encoding of a value. Only for rare values.
    pub(super) fn encoding(&mut self, value: &impl Serialize) {
        let bytes = std::mem::take(&mut self.bytes);
        self.bytes = feature_level::encode(self.level, value, bytes);
    }

    pub(super) fn answer(&mut self, answer: &Answer) {
        let (revision, items) = match answer {
            Ok(Reply::Reported(BatchReply { revision, items })) => (revision, items),
            Err(refusal) if self.level.hashes_refusals_without_text() => {
                self.refusal(refusal);
                return;
            }
            _ => {
                self.words([0]);
                self.encoding(answer);
                return;
            }
        };
        self.words([1, *revision, items.len() as u64]);
        for item in items {
            match item {
                ItemReply::NotFound => self.words([0]),
                ItemReply::Counted {
                    late,
                    state,
                    generation,
                    failure_count,
                } => {
                    let result = packed([1, u8::from(*late), *state as u8, 0]);
                    self.words([result | u64::from(*failure_count) << 32, *generation]);
                }
            }
        }
    }

    /// Adds the kind of the refusal and its numbers. Its texts can differ between builds.
    fn refusal(&mut self, refusal: &Refusal) {
        let halves = |id: u128| [(id >> 64) as u64, id as u64];
        match refusal {
            Refusal::InvalidArgument { field: _, problem: _ } => self.words([2, 0]),
            Refusal::CircuitNotFound { name: _ } => self.words([2, 1]),
            Refusal::AlreadyRegistered { circuit } => self.words([2, 2, circuit.revision]),
            Refusal::TooManyCircuits { limit } => self.words([2, 3, *limit]),
            Refusal::TooManySessions { limit } => self.words([2, 4, *limit]),
            Refusal::SessionExpired { session, sequence } => {
                let [high, low] = halves(*session);
                self.words([2, 5, high, low, *sequence]);
            }
            Refusal::StaleSequence {
                session,
                sequence,
                newest,
            } => {
                let [high, low] = halves(*session);
                self.words([2, 6, high, low, *sequence, *newest]);
            }
            Refusal::PolicyChanged { expected, found } => self.words([2, 7, *expected, *found]),
            Refusal::TooManyBulkCommands { limit } => self.words([2, 8, *limit]),
            Refusal::TooManyProfiles { limit } => self.words([2, 9, *limit]),
            Refusal::TooManyTokens { limit } => self.words([2, 10, *limit]),
            Refusal::TooManyCircuitsForToken { token: _, limit } => self.words([2, 11, *limit]),
        }
    }

    /// Adds the current state of a circuit. `None`: it was removed.
    pub(super) fn circuit(&mut self, id: CircuitId, circuit: Option<&Circuit>) {
        let Some(circuit) = circuit else {
            self.words([id.0, 0]);
            return;
        };
        let Circuit {
            name: _,
            state,
            generation,
            failure_count,
            openings_in_a_row,
            policy_source: _,
            metadata: _,
            totals,
            last_success_at,
            last_failure_at,
            last_reason,
            registered_at,
            changed_at,
            active_at,
            revision,
            rule_state,
            controls,
        } = circuit;
        let Totals {
            successes,
            failures,
            ignored,
            rejected,
        } = *totals;
        let closed = matches!(state, State::Closed);
        let flags = packed([
            1,
            u8::from(closed),
            u8::from(last_success_at.get().is_some()) | u8::from(last_failure_at.get().is_some()) << 1,
            u8::from(last_reason.is_some())
                | u8::from(rule_state.is_some()) << 1
                | u8::from(controls.is_some()) << 2,
        ]);
        self.words([
            id.0,
            flags,
            *generation,
            pair(*failure_count, *openings_in_a_row),
            successes,
            failures,
            ignored,
            rejected,
            micros(last_success_at.get()),
            micros(last_failure_at.get()),
            registered_at.as_micros(),
            changed_at.as_micros(),
            active_at.as_micros(),
            *revision,
        ]);
        if !closed {
            self.encoding(state);
        }
        if let Some(reason) = last_reason {
            self.bytes(reason.as_bytes());
        }
        if let Some(state) = rule_state {
            self.rule_state(state);
        }
        if let Some(controls) = controls {
            self.controls(controls);
        }
    }

    fn controls(&mut self, controls: &Controls) {
        let Controls {
            mode,
            policy_revision,
            configured,
            replaced_modes,
            incident,
            code,
            declarer,
            outages,
            registration,
            configured_classes,
        } = controls;
        if let Some(classes) = configured_classes {
            self.encoding(classes);
        }
        if *registration != Default::default() {
            self.encoding(registration);
        }
        for outage in outages {
            let calm_since = outage.end.as_ref().map(|end| end.time);
            self.words([
                outage.webhook,
                outage.began_at.as_micros(),
                outage.is_sent.into(),
                micros(calm_since),
            ]);
        }
        // The policy and the texts come from commands.
        if code.is_some() {
            self.words([1]);
        }
        if let Some(declarer) = declarer {
            self.words([declarer.process.started_at, declarer.busy_until].map(ClusterTime::as_micros));
            for release in &declarer.releases {
                self.words([
                    release.id,
                    release.instances.len() as u64,
                    u64::from(release.has_unlisted) | u64::from(release.has_lost) << 1,
                ]);
            }
        }
        if let Some(incident) = incident {
            // The hash has had the rest in its event.
            self.words([
                incident.at_start.id,
                incident.failures_before,
                incident.rejected_before,
            ]);
        }
        if self.level.remembers_controls() {
            // The hash has had each replaced mode as the current one.
            self.words([
                configured.map_or(0, |options| options.0 + 1),
                replaced_modes.len() as u64,
            ]);
        }
        match mode.as_deref() {
            None => self.words([*policy_revision, 0]),
            Some(ModeSetting {
                mode,
                set_at,
                ends_at,
                // They come from the command.
                reason: _,
                caller: _,
            }) => self.words([
                *policy_revision,
                *mode as u64,
                set_at.as_micros(),
                micros(*ends_at),
            ]),
        }
    }

    /// Adds only the newest bucket of the window: an item changes no other, and the hash contains
    /// the earlier ones.
    fn rule_state(&mut self, state: &RuleState) {
        let RuleState {
            window,
            reporters,
            ramp,
            classes,
            slow_calls,
            slow_failures,
            results,
            check_at,
            fleet,
            shares,
            wrong_requests,
            client_errors,
        } = state;
        if let Some(totals) = client_errors {
            self.words([micros(totals.served_at.get())]);
            for (status, calls) in totals.counts.iter() {
                self.words([status.into(), calls]);
            }
        }
        if *wrong_requests > 0 {
            self.words([*wrong_requests]);
        }
        let has_others = reporters.is_some() || ramp.is_some() || classes.is_some() || *slow_calls > 0;
        let newest = window.as_ref().map_or(0, |window| window.newest());
        let parts = [window.is_some(), has_others].map(u64::from);
        let [calls, slow] = window.as_ref().map_or([0; 2], |window| window.newest_words());
        self.words([newest << 2 | parts[0] << 1 | parts[1], calls, slow]);
        if has_others {
            self.encoding(&(reporters, ramp, classes, slow_calls));
        }
        if *slow_failures > 0 || results.is_some() || check_at.get().is_some() {
            let [calls, slow] = results.as_ref().map_or([0; 2], |results| results.newest_words());
            self.words([*slow_failures, micros(check_at.get()), calls, slow]);
        }
        match fleet.as_deref() {
            Some(FleetState::Level8(fleet)) => {
                self.words(fleet.digest_words());
                if let Some(adaptive) = &fleet.adaptive {
                    self.words(adaptive.digest_words());
                }
            }
            Some(FleetState::Controlled(fleet)) => {
                self.words(fleet.digest_words());
                if let Some(words) = fleet.adaptive_words() {
                    self.words(words);
                }
            }
            None => {}
        }
        if let Some(shares) = shares {
            self.words([shares.calls.digest_word(), shares.results.digest_word()]);
        }
    }

    pub(super) fn event(&mut self, event: &Event) {
        let Event {
            revision,
            time,
            name,
            kind: _,
            previous_state,
            new_state,
            failure_count,
            cause,
            reason,
            metadata,
            generation,
            count,
            expires_at,
            permit,
            openings_in_a_row,
            details,
            legacy_kind: _,
            subkind: _,
        } = event;
        let kinds = packed([
            event.stored_kind() as u8,
            *cause as u8,
            previous_state.map_or(0, |state| state as u8 + 1),
            new_state.map_or(0, |state| state as u8 + 1),
        ]);
        let is_plain = reason.is_none() && expires_at.is_none() && permit.is_none() && metadata.is_empty();
        let flags = packed([
            u8::from(name.is_some()),
            u8::from(name.as_ref().is_some_and(|name| name.scope.is_some())),
            u8::from(is_plain) | u8::from(details.is_some()) << 1,
            event.stored_subkind().map_or(0, |subkind| subkind + 1),
        ]);
        self.words([
            *revision,
            time.as_micros(),
            kinds | flags << 32,
            pair(*failure_count, *openings_in_a_row),
            *generation,
            *count,
        ]);
        if let Some(name) = name {
            if let Some(scope) = &name.scope {
                self.bytes(scope.as_bytes());
            }
            self.bytes(name.identifier.as_bytes());
        }
        if !is_plain {
            self.encoding(&(reason, expires_at, permit, metadata));
        }
        if let Some(details) = details {
            self.encoding(details);
        }
    }
}

fn packed(bytes: [u8; 4]) -> u64 {
    u64::from(u32::from_le_bytes(bytes))
}

fn pair(low: u32, high: u32) -> u64 {
    u64::from(low) | u64::from(high) << 32
}

/// `None` is 0. The flags of the circuit tell it apart from time 0.
fn micros(at: Option<ClusterTime>) -> u64 {
    at.map_or(0, ClusterTime::as_micros)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::circuit::policy_source::PolicySource;
    use crate::circuit::rules::rule_state::Ramp;
    use crate::circuit::rules::window::{WindowCounts, WindowOptions};
    use crate::circuit::{self};
    use crate::event::{Cause, EventKind};
    use crate::policy::EffectivePolicy;
    use crate::report::Sample;
    use crate::status::mode::Mode;
    use crate::status::state::StateName;
    use crate::types::caller::Caller;
    use crate::types::ids::{CircuitName, PermitId};
    use crate::types::metadata::Metadata;
    use crate::types::shared_metadata::SharedMetadata;

    fn rule_state(circuit: &mut Circuit) -> &mut RuleState {
        circuit.rule_state.get_or_insert_default()
    }

    /// Counts an item in a new window.
    fn count(circuit: &mut Circuit, calls: u64, reported_failures: u64, second: u64) {
        let options = WindowOptions::of(&EffectivePolicy::default());
        let mut window = WindowCounts::new(options);
        let sample = Sample {
            calls,
            ..Sample::default()
        };
        window.add(
            &sample,
            reported_failures,
            ClusterTime::ZERO.plus_ms(1000 * second),
        );
        rule_state(circuit).window = Some(Box::new(window));
    }

    fn set_mode(circuit: &mut Circuit, mode: Mode, set_at: u64, ends_at: Option<u64>) {
        let setting = ModeSetting {
            mode,
            set_at: ClusterTime::from_micros(set_at),
            ends_at: ends_at.map(ClusterTime::from_micros),
            reason: None,
            caller: Caller::default(),
        };
        circuit.set_mode(Some(setting.into()));
    }

    fn assert_all_differ(hashes: &[u64]) {
        for (i, hash) in hashes.iter().enumerate() {
            assert!(!hashes[..i].contains(hash), "hash {i} equals an earlier one");
        }
    }

    /// The hash of `plain`, and the hash of `plain` after each of the changes.
    fn hashes<T: Clone>(plain: &T, add: impl Fn(&mut Digest, &T), changes: &[fn(&mut T)]) -> Vec<u64> {
        let hash = |value: &T| {
            let mut digest = Digest::new(FeatureLevel::NEWEST);
            add(&mut digest, value);
            digest.take()
        };
        let changed = changes.iter().map(|change| {
            let mut value = plain.clone();
            change(&mut value);
            hash(&value)
        });
        std::iter::once(hash(plain)).chain(changed).collect()
    }

    #[test]
    fn the_hash_covers_all_fields_of_an_event() {
        let name = |scope, identifier| CircuitName::new(scope, identifier).ok();
        let plain = Event {
            revision: 1,
            time: ClusterTime::from_micros(2),
            name: name(Some("shop"), "payments"),
            kind: EventKind::Failure,
            previous_state: Some(StateName::Closed),
            new_state: Some(StateName::Closed),
            failure_count: 3,
            cause: Cause::Request,
            reason: None,
            metadata: SharedMetadata::default(),
            generation: 4,
            count: 5,
            expires_at: None,
            permit: None,
            openings_in_a_row: 6,
            details: None,
            legacy_kind: None,
            subkind: None,
        };
        let changes: &[fn(&mut Event)] = &[
            |event| event.revision = 7,
            |event| event.time = ClusterTime::from_micros(7),
            |event| event.name = None,
            |event| event.name = CircuitName::new(None, "payments").ok(),
            |event| event.name = CircuitName::new(Some("shopp"), "ayments").ok(),
            |event| event.kind = EventKind::Success,
            |event| event.previous_state = None,
            |event| event.previous_state = Some(StateName::Open),
            |event| event.new_state = None,
            |event| event.new_state = Some(StateName::Open),
            |event| event.failure_count = 7,
            |event| event.cause = Cause::Threshold,
            |event| event.reason = Some("".into()),
            |event| event.reason = Some("timeout".into()),
            |event| event.metadata = Metadata::from([("team", "pay")]).into(),
            |event| event.generation = 7,
            |event| event.count = 7,
            |event| event.expires_at = Some(ClusterTime::ZERO),
            |event| event.permit = Some(PermitId(0)),
            |event| event.openings_in_a_row = 7,
            |event| event.kind = EventKind::ClusterUpgraded,
            |event| (event.kind, event.legacy_kind) = (EventKind::ClusterUpgraded, Some(event.kind)),
            |event| event.details = Some(Box::default()),
            |event| event.details.get_or_insert_default().late = true,
        ];
        assert_all_differ(&hashes(&plain, Digest::event, changes));
    }

    #[test]
    fn the_hash_covers_the_state_of_a_circuit() {
        let plain = circuit::sample(2);
        let changes: &[fn(&mut Circuit)] = &[
            |circuit| {
                circuit.state = State::Open {
                    opened_at: ClusterTime::ZERO,
                    expires_at: None,
                    reason: None,
                    follows_policy: false,
                    jitter: 0,
                    opened_by: Default::default(),
                }
            },
            |circuit| {
                circuit.state = State::Open {
                    opened_at: ClusterTime::ZERO,
                    expires_at: Some(ClusterTime::ZERO),
                    reason: None,
                    follows_policy: false,
                    jitter: 0,
                    opened_by: Default::default(),
                }
            },
            |circuit| circuit.generation = 8,
            |circuit| circuit.failure_count = 8,
            |circuit| circuit.openings_in_a_row = 8,
            |circuit| circuit.totals.successes = 8,
            |circuit| circuit.totals.failures = 8,
            |circuit| circuit.totals.ignored = 8,
            |circuit| circuit.totals.rejected = 8,
            |circuit| circuit.last_success_at = ClusterTime::ZERO.into(),
            |circuit| circuit.last_failure_at = ClusterTime::ZERO.into(),
            |circuit| circuit.last_reason = Some("".into()),
            |circuit| circuit.registered_at = ClusterTime::from_micros(8),
            |circuit| circuit.changed_at = ClusterTime::from_micros(8),
            |circuit| circuit.active_at = ClusterTime::from_micros(8),
            |circuit| circuit.revision = 8,
            |circuit| rule_state(circuit).slow_calls = 8,
            |circuit| rule_state(circuit).reporters = Some(Box::default()),
            |circuit| rule_state(circuit).classes = Some(Box::default()),
            |circuit| {
                rule_state(circuit).ramp = Some(Box::new(Ramp {
                    ends_at: ClusterTime::ZERO,
                    openings_before: 8,
                    has_timer: false,
                }));
            },
            |circuit| circuit.set_policy_revision(8),
            |circuit| set_mode(circuit, Mode::ForcedOpen, 0, None),
            |circuit| set_mode(circuit, Mode::ForcedClosed, 0, None),
            |circuit| set_mode(circuit, Mode::ForcedOpen, 8, None),
            |circuit| set_mode(circuit, Mode::ForcedOpen, 0, Some(8)),
            |circuit| count(circuit, 0, 0, 0),
            |circuit| count(circuit, 8, 0, 0),
            |circuit| count(circuit, 0, 8, 0),
            |circuit| count(circuit, 0, 0, 8),
        ];
        let add = |digest: &mut Digest, circuit: &Circuit| digest.circuit(CircuitId(1), Some(circuit));
        let mut found = hashes(&plain, add, changes);
        found.extend(hashes(
            &CircuitId(1),
            |digest, id| digest.circuit(*id, None),
            &[|id| id.0 = 2],
        ));
        assert_all_differ(&found);
        // The command that sets the overrides is part of the hash.
        let overrides: &[fn(&mut Circuit)] =
            &[|circuit| circuit.policy_source = Some(PolicySource::default().into())];
        let [before, after] = hashes(&plain, add, overrides)[..] else {
            panic!("two hashes");
        };
        assert_eq!(before, after);
    }

    #[test]
    fn the_hash_covers_all_fields_of_an_answer() {
        let counted = ItemReply::Counted {
            late: false,
            state: StateName::Closed,
            generation: 1,
            failure_count: 2,
        };
        let reported = |revision, items: &[ItemReply]| -> Answer {
            let items = items.to_vec();
            Ok(Reply::Reported(BatchReply { revision, items }))
        };
        let with = |late, state, generation, failure_count| {
            let item = ItemReply::Counted {
                late,
                state,
                generation,
                failure_count,
            };
            reported(1, &[item])
        };
        let answers = [
            reported(1, &[]),
            reported(2, &[]),
            reported(1, &[ItemReply::NotFound]),
            reported(1, &[counted]),
            reported(1, &[counted, counted]),
            reported(1, &[counted, ItemReply::NotFound]),
            reported(1, &[ItemReply::NotFound, counted]),
            with(true, StateName::Closed, 1, 2),
            with(false, StateName::HalfOpen, 1, 2),
            with(false, StateName::Closed, 2, 2),
            with(false, StateName::Closed, 1, 1),
            Ok(Reply::Done),
            Ok(Reply::Unregistered { existed: true }),
            Ok(Reply::Unregistered { existed: false }),
            Err(Refusal::invalid("field", "problem")),
        ];
        let found = answers.map(|answer| hashes(&answer, Digest::answer, &[])[0]);
        assert_all_differ(&found);
    }

    #[test]
    fn the_hash_of_a_refusal_depends_on_its_kind_and_numbers_but_not_on_its_texts() {
        let (name, newest) = (|| String::from("a"), 4);
        let expired = |session, sequence| Refusal::SessionExpired { session, sequence };
        let stale = |session, sequence, newest| Refusal::StaleSequence {
            session,
            sequence,
            newest,
        };
        let refusals = [
            Refusal::invalid("field", "problem"),
            Refusal::CircuitNotFound { name: name() },
            Refusal::TooManyCircuits { limit: 1 },
            Refusal::TooManyCircuits { limit: 2 },
            Refusal::TooManySessions { limit: 1 },
            expired(1, 2),
            expired(1 << 64, 2),
            expired(1, 3),
            stale(1, 2, newest),
            stale(2, 2, newest),
            stale(1, 3, newest),
            stale(1, 2, 5),
        ];
        let hash = |refusal: Refusal| hashes(&Err(refusal), Digest::answer, &[])[0];
        assert_all_differ(&refusals.map(hash));
        assert_eq!(
            hash(Refusal::invalid("policy.expiry", "is too long")),
            hash(Refusal::invalid("expiry", "must be shorter"))
        );
        let name = "b".to_owned();
        assert_eq!(
            hash(Refusal::CircuitNotFound { name }),
            hash(Refusal::CircuitNotFound { name: "`b`".into() })
        );
    }
}
