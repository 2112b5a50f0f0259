//! Converts operations to commands, and computes the expected answers with the reference model.

use std::sync::Arc;

use brama_core::Metadata;
use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::reply::{Answer, BatchReply, ItemReply, Refusal, Reply};
use brama_core::command::{CircuitId, Command, Configure, IfExists, Register, ReportItem, SessionStamp};
use brama_core::event::{Cause, EventKind};
use brama_core::policy::{GlobalOptions, Policy, PolicyOption};

use super::{MAX_CIRCUITS, Pair};
use crate::model::operation::{Item, Operation, Registration};
use crate::model::reference_model::{Call, ReferenceModel, Session};
use crate::support::name;

impl Pair {
    /// The command, and its expected answer.
    pub(super) fn plain(&mut self, operation: &Operation) -> (Command, Answer) {
        match operation {
            Operation::Register(registration) => self.register(registration),
            Operation::Unregister(circuit) => {
                let found = self.model.find(&name(circuit));
                if let Some(at) = found {
                    let reason = Some(Arc::from("bye"));
                    self.model
                        .remove(at, EventKind::ConnectionUnregistered, Cause::Manual, reason);
                }
                let command = Command::Unregister {
                    name: name(circuit),
                    reason: Some(Arc::from("bye")),
                    caller: Default::default(),
                };
                let existed = found.is_some();
                (command, Ok(Reply::Unregistered { existed }))
            }
            Operation::Configure {
                circuit,
                set,
                clear,
                global,
                revision,
            } => self.configure(*circuit, set, clear, global, *revision),
            Operation::Acquire(circuit, permit, session) => {
                let command = Command::Acquire {
                    name: name(circuit),
                    permit: *permit,
                    session: *session,
                };
                let expected = match self.model.find(&name(circuit)) {
                    Some(at) => Ok(Reply::Admission(self.model.acquire(at, *permit, *session))),
                    None => Err(unknown(circuit)),
                };
                (command, expected)
            }
            Operation::Open(circuit, expiry, reason) => {
                let reason = reason.map(Arc::from);
                let command = Command::Open {
                    name: name(circuit),
                    expiry: *expiry,
                    reason: reason.clone(),
                    caller: Default::default(),
                };
                let act = |model: &mut ReferenceModel, at| model.open(at, *expiry, reason);
                (command, self.manual(circuit, act))
            }
            Operation::Close(circuit, reason) => {
                let reason = reason.map(Arc::from);
                let command = Command::Close {
                    name: name(circuit),
                    reason: reason.clone(),
                    caller: Default::default(),
                };
                (command, self.manual(circuit, |model, at| model.close(at, reason)))
            }
            Operation::Reset(circuit, reason) => {
                let reason = reason.map(Arc::from);
                let command = Command::Reset {
                    name: name(circuit),
                    reason: reason.clone(),
                    caller: Default::default(),
                };
                (command, self.manual(circuit, |model, at| model.reset(at, reason)))
            }
            Operation::SetEvictionCandidates {
                circuits,
                crowding,
                reserved,
            } => {
                let found = circuits
                    .iter()
                    .filter_map(|circuit| self.model.find(&name(circuit)));
                self.model.candidates = EvictionCandidates {
                    chosen_at: self.model.now,
                    circuits: found.map(|at| CircuitId(self.model.circuits[at].id)).collect(),
                    crowding: vec![(*crowding).into()],
                    reserved: *reserved,
                };
                (
                    Command::SetEvictionCandidates(self.model.candidates.clone().into()),
                    Ok(Reply::Done),
                )
            }
            Operation::Control(control) => self.control(control),
            other => unreachable!("{other:?} is no plain command"),
        }
    }

    fn manual(&mut self, circuit: &str, act: impl FnOnce(&mut ReferenceModel, usize)) -> Answer {
        let name = name(circuit);
        match self.model.find(&name) {
            Some(at) => {
                act(&mut self.model, at);
                let circuit = Box::new(self.model.status(&name).unwrap());
                Ok(Reply::Changed { circuit })
            }
            None => Err(unknown(circuit)),
        }
    }

    fn register(&mut self, registration: &Registration) -> (Command, Answer) {
        let Registration {
            circuit,
            policy,
            metadata,
            if_exists,
            knows_added_options,
        } = registration;
        let (name, metadata) = (name(circuit), metadata_of(*metadata));
        let command = Command::Register(Box::new(Register {
            policy: policy.clone(),
            metadata: metadata.clone(),
            if_exists: *if_exists,
            knows_added_options: *knows_added_options,
            ..Register::new(name.clone())
        }));
        let badly_set =
            matches!((policy.initial_expiry_ms, policy.max_expiry_ms), (Some(i), Some(m)) if i > m);
        let found = self.model.find(&name);
        let is_full = self.model.circuits.len() as u64 >= MAX_CIRCUITS;
        let displaced = self.model.longest_idle().filter(|_| is_full);
        let created = found.is_none();
        let needs_eviction = created && is_full && displaced.is_none();
        let candidate = needs_eviction.then(|| self.model.first_candidate()).flatten();
        let expected = if badly_set {
            Err(beyond_max())
        } else if let Some(at) = found {
            let existing = Box::new(self.model.status(&name).unwrap());
            // The options that the client does not know stay as they are.
            let updated = |old: &Policy| match knows_added_options {
                true => policy.clone(),
                false => merged(old, policy, &PolicyOption::ALL[..9]),
            };
            if self.model.register_again(at, updated, &metadata, *if_exists) {
                Ok(())
            } else if *if_exists == IfExists::Refuse {
                Err(Refusal::AlreadyRegistered { circuit: existing })
            } else {
                Err(beyond_max())
            }
        } else if needs_eviction && candidate.is_none() {
            Err(Refusal::TooManyCircuits { limit: MAX_CIRCUITS })
        } else if !self.model.fits(
            &self.model.profiles_for(&name, &metadata),
            &Policy::default(),
            policy,
        ) {
            Err(beyond_max())
        } else {
            if let Some(at) = displaced {
                self.model
                    .remove(at, EventKind::ConnectionRemoved, Cause::Cleanup, None);
            } else if let Some(at) = candidate {
                self.model.evict(at);
            }
            self.model.add(name.clone(), policy.clone(), metadata);
            Ok(())
        };
        let expected = expected.map(|()| Reply::Registered {
            created,
            circuit: Box::new(self.model.status(&name).unwrap()),
            kept: None,
        });
        (command, expected)
    }

    fn configure(
        &mut self,
        circuit: Option<&'static str>,
        set: &Policy,
        clear: &[PolicyOption],
        global: &GlobalOptions,
        revision: Option<u64>,
    ) -> (Command, Answer) {
        let set_here = set.options();
        let clear: Vec<_> = clear
            .iter()
            .copied()
            .filter(|option| !set_here.contains(option))
            .filter(|option| {
                circuit.is_none() && global.inactive_threshold_ms.is_none() || !option.is_global()
            })
            .collect();
        let global = if circuit.is_some() {
            GlobalOptions::default()
        } else {
            *global
        };
        let at = circuit.and_then(|circuit| self.model.find(&name(circuit)));
        let current = at.map_or(self.model.global_revision, |at| {
            self.model.circuits[at].policy_revision
        });
        let if_revision = revision.map(|more| current + more);
        let command = Command::Configure(Box::new(Configure {
            name: circuit.map(name),
            set: set.clone(),
            clear: clear.clone(),
            global,
            if_revision,
            ..Configure::default()
        }));
        let badly_set = matches!((set.initial_expiry_ms, set.max_expiry_ms), (Some(i), Some(m)) if i > m);
        let expected = if badly_set {
            Err(beyond_max())
        } else if let (Some(circuit), None) = (circuit, at) {
            Err(unknown(circuit))
        } else if let Some(expected) = if_revision.filter(|expected| *expected != current) {
            Err(Refusal::PolicyChanged {
                expected,
                found: current,
            })
        } else if let Some(at) = at {
            let changed = self.configure_one(at, set, &clear, None);
            match changed.inspect(|_| self.model.set_active(at)) {
                Some(changed) => Ok(Reply::Configured {
                    changed,
                    policy: Box::new(self.model.policy_at(at)),
                }),
                None => Err(beyond_max()),
            }
        } else {
            self.configure_all(set, &clear, &global)
        };
        (command, expected)
    }

    /// Whether the options have changed. `None`: they do not fit the others of the circuit.
    pub(super) fn configure_one(
        &mut self,
        at: usize,
        set: &Policy,
        clear: &[PolicyOption],
        reason: Option<Arc<str>>,
    ) -> Option<bool> {
        let model = &mut self.model;
        if model.has_level_8 {
            let cleared = |policy: &Policy| merged(policy, &Policy::default(), clear);
            return model.configure_by_hand(at, set, cleared, reason);
        }
        let circuit = &model.circuits[at];
        let own = merged(&circuit.own, set, clear);
        let profiles = model.profiles_for(&circuit.status.name, &circuit.status.metadata);
        let fits = model.fits(&profiles, &circuit.own, &own);
        fits.then(|| model.configure(at, set, own, reason, None))
    }

    fn configure_all(&mut self, set: &Policy, clear: &[PolicyOption], global: &GlobalOptions) -> Answer {
        let before = (self.model.global.clone(), self.model.global_options);
        self.model.global = merged(&before.0, set, clear);
        let changed = std::mem::take(&mut self.model.global);
        let fits = self.model.fits(&[], &before.0, &changed);
        self.model.global = changed;
        if !fits {
            self.model.global = before.0;
            return Err(beyond_max());
        }
        let options = &mut self.model.global_options;
        if clear.contains(&PolicyOption::InactiveThreshold) {
            options.inactive_threshold_ms = None;
        }
        if global.inactive_threshold_ms.is_some() {
            options.inactive_threshold_ms = global.inactive_threshold_ms;
        }
        let changed = before != (self.model.global.clone(), self.model.global_options);
        if changed {
            self.model.record_configured(&before);
            self.model.global_revision = self.model.events.len() as u64;
            for at in 0..self.model.circuits.len() {
                self.model.update_expiry(at);
            }
        }
        let policy = Box::new(self.model.cluster_policy());
        Ok(Reply::Configured { changed, policy })
    }

    pub(super) fn reported(
        &mut self,
        stamp: Option<SessionStamp>,
        is_deciding: bool,
        items: &[(ReportItem, &Item)],
    ) -> Answer {
        if let Some(SessionStamp { id, sequence }) = stamp {
            let now = self.model.now;
            match self.model.session(id) {
                Some(session) if sequence == session.newest => {
                    session.used_at = now;
                    let (revision, items) = session.reply.clone();
                    return Ok(Reply::Reported(BatchReply { revision, items }));
                }
                Some(session) if sequence < session.newest => {
                    let newest = session.newest;
                    return Err(Refusal::StaleSequence {
                        session: id,
                        sequence,
                        newest,
                    });
                }
                None if sequence > 1 => {
                    return Err(Refusal::SessionExpired {
                        session: id,
                        sequence,
                    });
                }
                _ => {}
            }
        }
        let mut replies = Vec::new();
        for (report, item) in items {
            replies.push(match self.model.find(&report.name) {
                None => ItemReply::NotFound,
                Some(at) => self.model.report(
                    at,
                    &Call {
                        generation: report.generation,
                        permit: report.permit,
                        outcomes: &item.outcomes,
                        sampled: item.sampled(),
                        slow: item.slow,
                        rejected: item.rejected,
                        classes: item.class_of_each_failure(),
                        retry_after_ms: item.retry_after_ms,
                        sample: item.sample,
                        reporter: stamp.map_or(0, |stamp| stamp.id),
                        decides: is_deciding && stamp.is_some() && self.model.has_level_8,
                        reason: report.reason.clone(),
                        metadata: report.metadata.clone(),
                        summary: report.summary,
                        details: report.details.clone(),
                    },
                ),
            });
            self.model.tell_conditions();
        }
        let reply = (self.model.events.len() as u64, replies);
        if let Some(SessionStamp { id, sequence }) = stamp {
            self.model.sessions.retain(|session| session.id != id);
            self.model.sessions.push(Session {
                id,
                newest: sequence,
                reply: reply.clone(),
                used_at: self.model.now,
            });
        }
        let (revision, items) = reply;
        Ok(Reply::Reported(BatchReply { revision, items }))
    }
}

fn merged(own: &Policy, set: &Policy, clear: &[PolicyOption]) -> Policy {
    let mut own = own.clone();
    for option in clear {
        match option {
            PolicyOption::MaxAttempts => own.max_attempts = None,
            PolicyOption::Expiry => own.expiry = None,
            PolicyOption::ExpiryStrategy => own.expiry_strategy = None,
            PolicyOption::InitialExpiry => own.initial_expiry_ms = None,
            PolicyOption::MaxExpiry => own.max_expiry_ms = None,
            PolicyOption::BackoffFactor => own.backoff_factor = None,
            PolicyOption::HalfOpenMaxProbes => own.half_open_max_probes = None,
            PolicyOption::HalfOpenSuccesses => own.half_open_successes = None,
            PolicyOption::ProbeTimeout => own.probe_timeout_ms = None,
            PolicyOption::InactiveThreshold | PolicyOption::CleanupInterval => {}
            PolicyOption::Window => own.window = None,
            PolicyOption::MinimumCalls => own.minimum_calls = None,
            PolicyOption::FailureRateThreshold => own.failure_rate_threshold = None,
            PolicyOption::FailureCountThreshold => own.failure_count_threshold = None,
            PolicyOption::SlowCallDuration => own.slow_call_duration_ms = None,
            PolicyOption::SlowCallRateThreshold => own.slow_call_rate_threshold = None,
            PolicyOption::SlowAsFailure => own.slow_as_failure = None,
            PolicyOption::MinReporters => own.min_reporters = None,
            PolicyOption::Classes => own.classes = None,
            PolicyOption::HalfOpenFailures => own.half_open_failures = None,
            PolicyOption::HalfOpenTimeout => own.half_open_timeout_ms = None,
            PolicyOption::HalfOpenTimeoutTo => own.half_open_timeout_to = None,
            PolicyOption::RampDuration => own.ramp_duration_ms = None,
            PolicyOption::RampMin => own.ramp_min = None,
            PolicyOption::ExpiryJitter => own.expiry_jitter = None,
            PolicyOption::HonorRetryAfter => own.honor_retry_after = None,
            other => unreachable!("the model does not know {other:?}"),
        }
    }
    macro_rules! set {
        ($($option:ident)*) => {
            $(if set.$option.is_some() { own.$option = set.$option.clone(); })*
        };
    }
    set!(max_attempts expiry expiry_strategy initial_expiry_ms max_expiry_ms backoff_factor);
    set!(half_open_max_probes half_open_successes probe_timeout_ms);
    set!(window minimum_calls failure_rate_threshold failure_count_threshold slow_call_duration_ms);
    set!(slow_call_rate_threshold slow_as_failure min_reporters classes half_open_failures);
    set!(half_open_timeout_ms half_open_timeout_to ramp_duration_ms ramp_min expiry_jitter);
    set!(honor_retry_after);
    own
}

pub(super) fn metadata_of(text: Option<&str>) -> Metadata {
    text.map(|text| ("key", text)).into_iter().collect()
}

pub(super) fn unknown(circuit: &str) -> Refusal {
    Refusal::CircuitNotFound {
        name: name(circuit).to_string(),
    }
}

pub(super) fn beyond_max() -> Refusal {
    Refusal::invalid("policy.initial_expiry_ms", "")
}
