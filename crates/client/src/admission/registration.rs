//! Remembers how this program registers a circuit, and whether the cluster has answered.
//!
//! The cluster counts the calls of a circuit only after a client has *registered* it. A
//! *registration* is the request that creates the circuit, with the policy that the program
//! *declares* in its code. A circuit that the cluster does not have is *missing*. That has two
//! causes, and the client must react to them in opposite ways:
//!
//! - The circuit is new, or the cluster has removed it because it was idle. The next call registers
//!   it. If the cluster refuses, for example because it is full, calls do not try again for 10 s.
//! - Somebody has *unregistered* the circuit, which deletes it on purpose. Then it must stay gone
//!   until the program registers it explicitly.
//!
//! An existing circuit usually keeps its policy. With the option `follow_deployment`, the policy
//! *follows* the deployment instead: the first registration of this process replaces the policy
//! that earlier code has declared. If a declared policy does not apply, the cluster answers with a
//! *note* that says why. The client logs each kind of note once.
//!
//! The program can start while the cluster is unreachable. For example, it registers `payments`
//! with `max_attempts` 3, and the request times out. The client keeps that registration, and sends
//! it later. Until then the client decides alone, with a circuit breaker in its process. That
//! *offline breaker* uses the declared policy, so it opens after 3 failures.
//!
//! An explicit registration by the program starts with [`Registration::begin`]. It ends with
//! [`Registration::confirm`], [`Registration::refuse`] or [`Registration::abandon`]. The macro
//! `#[circuit_breaker]` sends no request itself. It only *offers* a registration, which the client
//! stores. The client sends it when the circuit is missing, or to declare the policy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::command::IfExists;
use brama_core::policy::Policy;

use crate::types::requests::Register;

/// Calls do not repeat a registration for this long after the cluster refused it.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// What the client knows about the registration of one circuit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registration {
    /// The request that registers the circuit. `None`: this program has not registered the circuit,
    /// or somebody has unregistered it.
    register: Option<Arc<Register>>,
    /// Whether the program has made or offered a registration. This stays true after the circuit is
    /// unregistered, so that the macro's next offer does not bring the circuit back.
    is_set: bool,
    declared: Declared,
    /// Whether the cluster has answered a registration with the declared policy. A registration
    /// asks to follow the deployment only while this is false. If the policy follows the
    /// deployment, this becomes false again when the cluster loses the circuit.
    is_declared: bool,
    /// The kinds of notes that the client has logged.
    noted: Vec<String>,
    answer: Answer,
    /// Whether the client has created the circuit after the program's own request got no answer.
    /// The program learns of that with its next confirmed registration.
    created_unseen: bool,
    /// Whether this cluster has had the circuit. If it has not, nobody can have unregistered it.
    was_registered: bool,
    /// When the cluster last refused the registration to a call.
    refused_at: Option<Instant>,
    /// Whether the program has tried to register the circuit with a policy that was refused.
    /// While the circuit is missing, the client then decides about its calls alone.
    pub(crate) has_invalid_policy: bool,
}

/// What the program says about the policy of a circuit that exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Declared {
    /// The program has no policy for the circuit.
    #[default]
    Nothing,
    /// The program has a policy, but an existing circuit keeps its own. The cluster sends a note if
    /// the two differ.
    Policy,
    /// The program's policy replaces the one that earlier code has declared.
    Following,
}

/// Whether the program waits for the answer to its registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Answer {
    /// The client has the answer, or needs none.
    #[default]
    Known,
    /// The client waits for the answer.
    Awaited,
    /// The request got no answer, so the client sends the registration again.
    Missing,
}

impl Registration {
    /// Drops the registration, because the circuit was unregistered and must stay gone.
    pub(crate) fn forget(&mut self) {
        *self = Self {
            is_set: self.is_set,
            noted: std::mem::take(&mut self.noted),
            ..Self::default()
        };
    }

    /// Notes that the cluster has the circuit. Returns whether the client must now send a
    /// registration to declare its policy.
    pub(super) fn on_registered(&mut self) -> bool {
        self.was_registered = true;
        self.must_declare()
    }

    /// Whether the client must send a registration only to declare its policy. The circuit exists
    /// already, so no call would send one.
    fn must_declare(&self) -> bool {
        let is_due = self.declared != Declared::Nothing && !self.is_declared;
        is_due && self.was_registered && self.answer == Answer::Known
    }

    /// Notes that the circuit is gone, although nobody has unregistered it. The cluster has removed
    /// it because it was idle, or the cluster itself was replaced.
    pub(super) fn on_removed(&mut self) {
        self.was_registered = false;
        // Follow the deployment again: an older process may register the circuit first, with its
        // old policy.
        self.is_declared &= self.declared != Declared::Following;
    }

    /// Notes that the cluster had the circuit, and does not have it any more.
    pub(super) fn on_missing(&mut self, was_unregistered: bool) {
        // While the program waits for an answer, it may be registering the circuit again. That
        // registration must not be forgotten.
        if was_unregistered && self.answer != Answer::Awaited {
            self.forget();
        } else if !was_unregistered {
            self.on_removed();
        }
    }

    /// The program's policy, if the offline breaker must use it. `None`: the breaker uses the
    /// policy that the cluster has sent.
    ///
    /// The program's policy applies in two cases. One is that the cluster has not sent the circuit,
    /// so `is_known` is false. The other is that an unanswered registration is going to replace the
    /// circuit's policy.
    pub(super) fn local_policy(&self, is_known: bool) -> Option<&Policy> {
        let register = self.register.as_ref()?;
        // `if_exists` says what a registration does to the policy of an existing circuit: `Update`
        // replaces it, and `Keep` leaves it.
        let replaces = register.if_exists == IfExists::Update && self.answer != Answer::Known;
        // The cluster would refuse an invalid policy, so the offline breaker does not use it
        // either.
        let applies = (replaces || !is_known) && register.policy.validate().is_ok();
        applies.then_some(&register.policy)
    }

    /// Stores an explicit registration, for whose answer the program now waits. `follows` says that
    /// its policy follows the deployment. Returns the earlier state, which [`Registration::refuse`]
    /// restores.
    pub(crate) fn begin(&mut self, register: Arc<Register>, follows: bool) -> Self {
        let before = self.clone();
        // A policy that follows the deployment keeps doing so, unless the new registration asks to
        // replace the existing policy in any case.
        let followed = before.declared == Declared::Following && register.if_exists == IfExists::Keep;
        *self = Self {
            register: Some(register),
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
        before
    }

    /// Notes that the cluster has accepted the program's registration. Returns whether the client
    /// had created the circuit before, on behalf of the program.
    pub(crate) fn confirm(&mut self, register: &Arc<Register>) -> bool {
        if self.is_current(register) {
            self.answer = Answer::Known;
        }
        std::mem::take(&mut self.created_unseen)
    }

    /// Notes that the cluster has refused the program's registration. The state `before` it applies
    /// again.
    pub(crate) fn refuse(&mut self, register: &Arc<Register>, before: Self) {
        if self.is_current(register) {
            *self = Self {
                was_registered: self.was_registered,
                ..before
            };
        }
    }

    /// Notes that the program has stopped waiting for the answer. The client sends the registration
    /// again later.
    pub(crate) fn abandon(&mut self, register: &Arc<Register>) {
        if self.is_current(register) {
            self.answer = Answer::Missing;
        }
    }

    /// Whether `register` is still the stored registration. It is not if the program has since made
    /// another one, or if the circuit was unregistered.
    fn is_current(&self, register: &Arc<Register>) -> bool {
        self.get().is_some_and(|current| Arc::ptr_eq(current, register))
    }

    /// Whether the program has made or offered a registration.
    #[cfg(feature = "macros")]
    pub(crate) fn is_set(&self) -> bool {
        self.is_set
    }

    /// Stores the macro's registration, unless the program has made or offered one before.
    #[cfg(feature = "macros")]
    pub(crate) fn offer(&mut self, policy: Option<Policy>) {
        if !self.is_set {
            let declared = policy.as_ref().map_or(Declared::Nothing, |_| Declared::Policy);
            self.set_offer(policy.unwrap_or_default().into(), declared);
        }
    }

    /// Stores the macro's registration with a policy that follows the deployment. This replaces an
    /// earlier registration that does not follow. If `policy` is `None`, the policy of that earlier
    /// registration stays.
    #[cfg(feature = "macros")]
    pub(crate) fn offer_to_follow(&mut self, policy: Option<Policy>) {
        let is_unregistered = self.is_set && self.register.is_none();
        if is_unregistered || self.declared == Declared::Following {
            return;
        }
        let earlier = self.register.as_deref().cloned().unwrap_or_default();
        let register = Register {
            policy: policy.unwrap_or(earlier.policy),
            metadata: earlier.metadata,
            if_exists: IfExists::Keep,
        };
        if self.answer == Answer::Awaited {
            // The awaited answer is for the earlier registration. The new one must still be sent.
            self.answer = Answer::Missing;
        }
        self.set_offer(register, Declared::Following);
    }

    #[cfg(feature = "macros")]
    fn set_offer(&mut self, register: Register, declared: Declared) {
        self.register = Some(Arc::new(register));
        (self.is_set, self.declared, self.is_declared) = (true, declared, false);
    }

    /// Whether the next registration follows the deployment.
    pub(crate) fn must_follow(&self) -> bool {
        self.declared == Declared::Following && !self.is_declared
    }

    /// Notes that the cluster has accepted or refused a registration. `followed` says whether that
    /// registration asked to follow the deployment.
    pub(crate) fn on_declared(&mut self, followed: bool) {
        // A policy that must follow is declared only by a registration that has asked for that.
        self.is_declared |= followed || self.declared != Declared::Following;
    }

    /// Returns whether the client must log a note of this kind, and remembers that it has.
    pub(crate) fn take_note(&mut self, kind: &str) -> bool {
        // The note `kept` says that the circuit has kept another policy. Only the first
        // registration asks to follow the deployment. A later one can therefore get this note,
        // which would wrongly suggest that the program does not follow.
        let is_void = kind == "kept" && self.declared == Declared::Following;
        let is_new = !is_void && !self.noted.iter().any(|noted| noted == kind);
        if is_new {
            self.noted.push(kind.to_owned());
        }
        is_new
    }

    /// How to register the circuit when the cluster does not have it. `None` if this program has
    /// not registered it, or somebody has unregistered it.
    pub(crate) fn get(&self) -> Option<&Arc<Register>> {
        self.register.as_ref()
    }

    /// The stored registration, but only if nobody can have unregistered the circuit. That is so if
    /// this cluster has never had the circuit, or has removed it because it was idle.
    pub(crate) fn if_new(&self) -> Option<Arc<Register>> {
        self.get().filter(|_| !self.was_registered).cloned()
    }

    /// The registration that the client must send in the background, because it got no answer or
    /// must still declare the policy.
    pub(crate) fn unanswered(&self) -> Option<Arc<Register>> {
        self.get()
            .filter(|_| self.answer == Answer::Missing || self.must_declare())
            .cloned()
    }

    /// Whether the client has created the circuit on behalf of a caller that got no answer.
    pub(crate) fn was_created(&self) -> bool {
        self.created_unseen
    }

    /// Notes that the cluster has answered a registration that the client sent in the background.
    /// Returns whether the client has created the circuit, now or before.
    pub(crate) fn answered_later(&mut self, created: bool) -> bool {
        if self.answer == Answer::Missing {
            self.answer = Answer::Known;
        }
        self.created_unseen |= created && self.register.is_some();
        self.created_unseen
    }

    /// Notes that the client has created the circuit, because a call needed it.
    pub(crate) fn created_for_call(&mut self) {
        self.created_unseen |= self.answer != Answer::Known;
        // The circuit exists now, so an unanswered registration need not be sent again.
        self.answered_later(false);
    }

    /// Whether the cluster refused the circuit a short time ago, e.g. because it has no room.
    pub(super) fn was_refused(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + REFUSED_PAUSE)
    }

    /// Notes that the cluster has refused the registration that a call has sent. Returns false if
    /// it had refused another one in the last 10 s.
    pub(crate) fn on_refused(&mut self, now: Instant) -> bool {
        let is_news = !self.was_refused(now);
        self.refused_at = Some(now);
        is_news
    }
}
