//! Remembers how this program registers a circuit, and whether the cluster has answered.
//!
//! The program can start while the cluster is unreachable. So the client keeps a registration that
//! has no answer yet, and [`crate::registration`] sends it later. Until then, the local breaker
//! uses its policy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::command::IfExists;
use brama_core::policy::Policy;
use brama_proto::convert::escaped;

use super::{CachedCircuit, LockedState};
use crate::error::Error;
use crate::requests::Register;

/// Calls do not repeat a registration for this long after the cluster refused it.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct Registration {
    /// `None`: this program has not registered the circuit, or somebody has unregistered it.
    register: Option<Arc<Register>>,
    /// Whether the program has said how it registers the circuit. `#[circuit_breaker]` says it only
    /// once.
    is_set: bool,
    declared: Declared,
    /// Whether the cluster has answered what is `declared`. Only the first registration follows the
    /// deployment, and the first one after the circuit was missing.
    is_declared: bool,
    /// The kinds of the notes about the policy that the log has.
    noted: Vec<String>,
    answer: Answer,
    /// The client has created the circuit for a caller that does not know it: its own request got
    /// no answer.
    created_unseen: bool,
    /// Whether this cluster has had the circuit. If it has not, nobody can have unregistered it.
    was_registered: bool,
    /// When the cluster last refused the registration to a call.
    refused_at: Option<Instant>,
    /// Whether the program has tried to register the circuit with a policy that was refused.
    has_invalid_policy: bool,
}

/// What the program says about the policy of a circuit that exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Declared {
    /// It has no policy for the circuit.
    #[default]
    Nothing,
    /// The circuit keeps its own, and the node compares them.
    Policy,
    /// The policy follows the deployment.
    Following,
}

/// Whether the program waits for the answer to its registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Answer {
    /// It has the answer, or needs none.
    #[default]
    Known,
    /// It is waiting.
    Awaited,
    /// It got none: the client sends the registration again.
    Missing,
}

/// A registration that the program waits for. Without an answer, also if the caller gives up, the
/// client sends it again later.
#[derive(Debug)]
pub(crate) struct PendingRegistration<'a> {
    circuit: &'a CachedCircuit,
    register: Arc<Register>,
    before: Option<Registration>,
}

impl Registration {
    pub(super) fn forget(&mut self) {
        *self = Self {
            is_set: self.is_set,
            noted: std::mem::take(&mut self.noted),
            ..Self::default()
        };
    }

    /// The cluster has the circuit. Returns whether the client must now declare its policy.
    pub(super) fn on_registered(&mut self) -> bool {
        self.was_registered = true;
        self.must_declare()
    }

    /// Whether the circuit exists without a registration of this process. Then no call sends one.
    fn must_declare(&self) -> bool {
        let is_due = self.declared != Declared::Nothing && !self.is_declared;
        is_due && self.was_registered && self.answer == Answer::Known
    }

    /// Another cluster answers, or this one has removed the circuit because it was idle.
    pub(super) fn on_removed(&mut self) {
        self.was_registered = false;
        // The process that restores the circuit can be older than this one.
        self.is_declared &= self.declared != Declared::Following;
    }

    /// The cluster had the circuit, and does not have it any more.
    pub(super) fn on_missing(&mut self, was_unregistered: bool) {
        // The program may be registering it again.
        if was_unregistered && self.answer != Answer::Awaited {
            self.forget();
        } else if !was_unregistered {
            self.on_removed();
        }
    }

    /// The policy for the local breaker. `None`: that of the cluster applies.
    ///
    /// `is_known`: the cluster has sent the circuit.
    pub(super) fn local_policy(&self, is_known: bool) -> Option<&Policy> {
        let register = self.register.as_ref()?;
        let replaces = register.if_exists == IfExists::Update && self.answer != Answer::Known;
        // The cluster refuses an invalid policy, too.
        let applies = (replaces || !is_known) && register.policy.validate().is_ok();
        applies.then_some(&register.policy)
    }
}

impl CachedCircuit {
    /// Remembers how the program registers the circuit, while it waits for the answer.
    pub(crate) fn begin_registration(&self, register: Register, follows: bool) -> PendingRegistration<'_> {
        let register = Arc::new(register);
        let mut locked = self.locked.lock();
        let before = locked.registration.clone();
        let followed = before.declared == Declared::Following && register.if_exists == IfExists::Keep;
        locked.registration = Registration {
            register: Some(register.clone()),
            is_set: true,
            declared: if follows || followed {
                Declared::Following
            } else {
                Declared::Policy
            },
            is_declared: followed && before.is_declared,
            answer: Answer::Awaited,
            refused_at: None,
            has_invalid_policy: false,
            ..before.clone()
        };
        self.update_local_policy(&mut locked);
        PendingRegistration {
            circuit: self,
            register,
            before: Some(before),
        }
    }

    /// Remembers how this program would register the circuit, unless it has said so before.
    #[cfg(feature = "macros")]
    pub(crate) fn offer_registration(&self, policy: impl FnOnce() -> Option<Policy>) {
        let mut locked = self.locked.lock();
        if !locked.registration.is_set {
            let policy = policy();
            let declared = policy.as_ref().map_or(Declared::Nothing, |_| Declared::Policy);
            self.set_offer(&mut locked, policy.unwrap_or_default().into(), declared);
        }
    }

    /// Whether [`CachedCircuit::offer_to_follow`] was called.
    #[cfg(feature = "macros")]
    #[inline]
    pub(crate) fn has_offer_to_follow(&self) -> bool {
        self.has_offer_to_follow
            .load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Lets the policy follow the deployment, also if the program has used the circuit without
    /// that choice. Without a policy, that of the earlier use stays.
    #[cfg(feature = "macros")]
    pub(crate) fn offer_to_follow(&self, policy: Option<Policy>) {
        let mut locked = self.locked.lock();
        self.has_offer_to_follow
            .store(true, std::sync::atomic::Ordering::Relaxed);
        let registration = &mut locked.registration;
        let is_unregistered = registration.is_set && registration.register.is_none();
        if is_unregistered || registration.declared == Declared::Following {
            return;
        }
        let earlier = registration.register.as_deref().cloned().unwrap_or_default();
        let register = Register {
            policy: policy.unwrap_or(earlier.policy),
            metadata: earlier.metadata,
            if_exists: IfExists::Keep,
        };
        if registration.answer == Answer::Awaited {
            // That answer is about the registration which this one replaces.
            registration.answer = Answer::Missing;
            self.client.registration_unanswered.notify_one();
        }
        self.set_offer(&mut locked, register, Declared::Following);
    }

    #[cfg(feature = "macros")]
    fn set_offer(&self, locked: &mut LockedState, register: Register, declared: Declared) {
        let registration = &mut locked.registration;
        registration.register = Some(Arc::new(register));
        (
            registration.is_set,
            registration.declared,
            registration.is_declared,
        ) = (true, declared, false);
        if registration.must_declare() {
            self.client.registration_unanswered.notify_one();
        }
        self.update_local_policy(locked);
    }

    /// Whether the next registration follows the deployment.
    pub(crate) fn must_follow(&self) -> bool {
        let registration = &self.locked.lock().registration;
        registration.declared == Declared::Following && !registration.is_declared
    }

    /// The cluster has accepted or refused a registration. `followed`: it had the deployment.
    pub(crate) fn on_declared(&self, followed: bool) {
        let registration = &mut self.locked.lock().registration;
        registration.is_declared |= followed || registration.declared != Declared::Following;
    }

    /// Returns whether the log needs a note of this kind.
    pub(crate) fn take_note(&self, kind: &str) -> bool {
        let Registration { noted, declared, .. } = &mut self.locked.lock().registration;
        // Later registrations of a policy that follows do not say so, so `kept` means nothing.
        let is_void = kind == "kept" && *declared == Declared::Following;
        let is_new = !is_void && !noted.iter().any(|noted| noted == kind);
        if is_new {
            noted.push(kind.to_owned());
        }
        is_new
    }

    /// How to register the circuit when the cluster does not have it. `None` if this program has
    /// not registered it, or somebody has unregistered it.
    pub(crate) fn registration(&self) -> Option<Arc<Register>> {
        self.locked.lock().registration.register.clone()
    }

    /// As [`CachedCircuit::registration`], if nobody can have unregistered the circuit: this
    /// cluster has never had it, or has removed it because it was idle.
    pub(crate) fn registration_if_new(&self) -> Option<Arc<Register>> {
        let locked = self.locked.lock();
        let registration = &locked.registration;
        registration
            .register
            .clone()
            .filter(|_| !registration.was_registered)
    }

    /// The registration that got no answer, or that must still declare the policy.
    pub(crate) fn unanswered_registration(&self) -> Option<Arc<Register>> {
        let locked = self.locked.lock();
        let registration = &locked.registration;
        registration
            .register
            .clone()
            .filter(|_| registration.answer == Answer::Missing || registration.must_declare())
    }

    /// The cluster has answered the registration that the client sent again. Returns whether the
    /// client has created the circuit, now or before.
    pub(crate) fn answered_later(&self, created: bool) -> bool {
        let mut locked = self.locked.lock();
        let registration = &mut locked.registration;
        if registration.answer == Answer::Missing {
            registration.answer = Answer::Known;
        }
        registration.created_unseen |= created && registration.register.is_some();
        registration.created_unseen
    }

    /// The client has created the circuit, because a call needed it.
    pub(crate) fn created_for_call(&self) {
        let mut locked = self.locked.lock();
        let registration = &mut locked.registration;
        registration.created_unseen |= registration.answer != Answer::Known;
        if registration.answer == Answer::Missing {
            registration.answer = Answer::Known;
        }
    }

    /// Whether the cluster refused the circuit a short time ago, e.g. because it has no room.
    pub(crate) fn was_refused(&self) -> bool {
        let refused_at = self.locked.lock().registration.refused_at;
        refused_at.is_some_and(|at| at.elapsed() < REFUSED_PAUSE)
    }

    /// The cluster refused to register the circuit for a call.
    pub(crate) fn on_refused(&self, error: &Error) {
        let refused_at = self.locked.lock().registration.refused_at.replace(Instant::now());
        if refused_at.is_none_or(|at| at.elapsed() >= REFUSED_PAUSE) {
            tracing::warn!(
                %error,
                circuit = escaped(&self.name),
                "the cluster refused to register a circuit; this client decides about its calls alone"
            );
        }
    }

    /// The policy of a registration was refused. While the circuit is missing, the client decides
    /// about its calls alone.
    pub(crate) fn on_invalid_policy(&self) {
        self.locked.lock().registration.has_invalid_policy = true;
    }

    /// See [`CachedCircuit::on_invalid_policy`].
    pub(crate) fn has_invalid_policy(&self) -> bool {
        self.locked.lock().registration.has_invalid_policy
    }

    /// The program does not want the circuit to exist.
    pub(crate) fn forget_registration(&self) {
        self.locked.lock().registration.forget();
    }

    /// Whether a snapshot at `revision` without the circuit means that it was removed, perhaps by
    /// somebody who does not want this program to register it again.
    pub(crate) fn is_missing_at(&self, revision: u64) -> bool {
        let details = self.details.load();
        let is_removed = details.state.is_some() && revision >= details.revision;
        is_removed && self.locked.lock().registration.register.is_some()
    }

    fn update_local_policy(&self, locked: &mut LockedState) {
        let is_known = self.details.load().state.is_some();
        if let Some(breaker) = locked.offline.breaker()
            && let Some(policy) = locked.registration.local_policy(is_known)
        {
            breaker.set_policy(policy);
            let slow_limit = breaker.slow_call_duration();
            self.set_slow_limit(&mut locked.outcomes, slow_limit);
        }
    }
}

impl PendingRegistration<'_> {
    /// The cluster has registered the circuit. Returns whether the client had created it before, on
    /// behalf of this caller.
    pub(crate) fn confirm(mut self) -> bool {
        self.before = None;
        let mut locked = self.circuit.locked.lock();
        if self.is_current(&locked) {
            locked.registration.answer = Answer::Known;
        }
        std::mem::take(&mut locked.registration.created_unseen)
    }

    /// Whether the client has created the circuit on behalf of this caller.
    pub(crate) fn was_created(&self) -> bool {
        self.circuit.locked.lock().registration.created_unseen
    }

    /// The cluster refused the registration: the one before it applies again.
    pub(crate) fn refuse(mut self) {
        let before = self.before.take();
        let mut locked = self.circuit.locked.lock();
        if self.is_current(&locked)
            && let Some(before) = before
        {
            let was_registered = locked.registration.was_registered;
            locked.registration = Registration {
                was_registered,
                ..before
            };
            self.circuit.update_local_policy(&mut locked);
            // The client may have stopped to send it.
            self.circuit.client.registration_unanswered.notify_one();
        }
    }

    /// Whether the program has neither registered the circuit in another way since, nor
    /// unregistered it.
    fn is_current(&self, locked: &LockedState) -> bool {
        let current = locked.registration.register.as_ref();
        current.is_some_and(|current| Arc::ptr_eq(current, &self.register))
    }
}

impl Drop for PendingRegistration<'_> {
    fn drop(&mut self) {
        if self.before.is_none() {
            return;
        }
        let mut locked = self.circuit.locked.lock();
        if self.is_current(&locked) {
            locked.registration.answer = Answer::Missing;
            drop(locked);
            self.circuit.client.registration_unanswered.notify_one();
        }
    }
}
