//! Remembers how this program registers a circuit, and whether the cluster has answered.
//!
//! The cluster counts the calls of a circuit only after a client has *registered* it, with the
//! policy that the program declares. A circuit that the cluster does not have is *missing*. That
//! has two causes, which need opposite answers:
//!
//! - The circuit is new, or the cluster has removed it because it was idle. The next call registers
//!   it. If the cluster refuses, for example because it is full, calls do not try again for 10 s.
//! - Somebody has *unregistered* it. Then it must stay gone until the program registers it
//!   explicitly.
//!
//! An existing circuit usually keeps its policy. If the program lets the policy *follow* the
//! deployment, its first registration replaces the policy that earlier code has declared. The
//! cluster answers with a *note* if a policy does not apply as declared, and the client logs each
//! kind of note once.
//!
//! The program can start while the cluster is unreachable. For example, it registers `payments`
//! with `max_attempts` 3, and the request times out. The client keeps that registration, and sends
//! it later. Until then the client decides alone, with its *offline breaker*, which opens after
//! those 3 failures.
//!
//! A registration by the program starts with [`Registration::begin`]. It ends with
//! [`Registration::confirm`], [`Registration::refuse`] or [`Registration::abandon`]. The macro
//! `#[circuit_breaker]` only *offers* a registration, which the client sends when it needs to.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::command::IfExists;
use brama_core::policy::Policy;

use crate::types::requests::Register;

/// Calls do not repeat a registration for this long after the cluster refused it.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct Registration {
    /// `None`: this program has not registered the circuit, or somebody has unregistered it.
    register: Option<Arc<Register>>,
    /// Whether the program has said how it registers the circuit. `#[circuit_breaker]` says it only
    /// once.
    is_set: bool,
    declared: Declared,
    /// Whether the cluster has answered a registration with the `declared` policy. Only the first
    /// registration follows the deployment, and the first one after the circuit was missing.
    is_declared: bool,
    /// The kinds of notes that the client has logged.
    noted: Vec<String>,
    answer: Answer,
    /// Whether the client has created the circuit after the program's own request got no answer.
    /// The program has not learned that yet.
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
    /// The program has a policy. An existing circuit keeps its own, and the node notes a
    /// difference.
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
    /// The client got no answer, and sends the registration again.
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

    /// The cluster has the circuit. Returns whether the client must now declare its policy.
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

    /// Another cluster answers, or this one has removed the circuit because it was idle.
    pub(super) fn on_removed(&mut self) {
        self.was_registered = false;
        // Follow the deployment again: an older process may register the circuit first, with its
        // old policy.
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

    /// The policy for the offline breaker. `None`: that of the cluster applies.
    ///
    /// `is_known`: the cluster has sent the circuit.
    pub(super) fn local_policy(&self, is_known: bool) -> Option<&Policy> {
        let register = self.register.as_ref()?;
        let replaces = register.if_exists == IfExists::Update && self.answer != Answer::Known;
        // The cluster refuses an invalid policy, too.
        let applies = (replaces || !is_known) && register.policy.validate().is_ok();
        applies.then_some(&register.policy)
    }

    /// Remembers how the program registers the circuit, while it waits for the answer. Returns what
    /// [`Registration::refuse`] restores.
    pub(crate) fn begin(&mut self, register: Arc<Register>, follows: bool) -> Self {
        let before = self.clone();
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

    /// The cluster has accepted what the program waits for. Returns whether the client had created
    /// the circuit before, on behalf of the program.
    pub(crate) fn confirm(&mut self, register: &Arc<Register>) -> bool {
        if self.is_current(register) {
            self.answer = Answer::Known;
        }
        std::mem::take(&mut self.created_unseen)
    }

    /// The cluster has refused what the program waits for: the registration before applies again.
    pub(crate) fn refuse(&mut self, register: &Arc<Register>, before: Self) {
        if self.is_current(register) {
            *self = Self {
                was_registered: self.was_registered,
                ..before
            };
        }
    }

    /// The program has stopped waiting, so the client sends the registration again later.
    pub(crate) fn abandon(&mut self, register: &Arc<Register>) {
        if self.is_current(register) {
            self.answer = Answer::Missing;
        }
    }

    /// Whether the program has neither registered the circuit in another way since, nor
    /// unregistered it.
    fn is_current(&self, register: &Arc<Register>) -> bool {
        self.get().is_some_and(|current| Arc::ptr_eq(current, register))
    }

    /// Whether the program has said how it registers the circuit.
    #[cfg(feature = "macros")]
    pub(crate) fn is_set(&self) -> bool {
        self.is_set
    }

    /// Remembers how this program would register the circuit, unless it has said so before.
    #[cfg(feature = "macros")]
    pub(crate) fn offer(&mut self, policy: Option<Policy>) {
        if !self.is_set {
            let declared = policy.as_ref().map_or(Declared::Nothing, |_| Declared::Policy);
            self.set_offer(policy.unwrap_or_default().into(), declared);
        }
    }

    /// Lets the policy follow the deployment, also if the program has used the circuit without
    /// that choice. Without a policy, that of the earlier use stays.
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
            // That answer is about the registration which this one replaces.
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

    /// The cluster has accepted or refused a registration. `followed`: it had the deployment.
    pub(crate) fn on_declared(&mut self, followed: bool) {
        self.is_declared |= followed || self.declared != Declared::Following;
    }

    /// Returns whether the log needs a note of this kind.
    pub(crate) fn take_note(&mut self, kind: &str) -> bool {
        // The note `kept` says that the circuit has kept another policy. Only the first
        // registration asks to follow, so later ones can get this note without a reason.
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

    /// As [`Registration::get`], if nobody can have unregistered the circuit: this cluster has
    /// never had it, or has removed it because it was idle.
    pub(crate) fn if_new(&self) -> Option<Arc<Register>> {
        self.get().filter(|_| !self.was_registered).cloned()
    }

    /// The registration that got no answer, or that must still declare the policy.
    pub(crate) fn unanswered(&self) -> Option<Arc<Register>> {
        self.get()
            .filter(|_| self.answer == Answer::Missing || self.must_declare())
            .cloned()
    }

    /// Whether the client has created the circuit on behalf of a caller that got no answer.
    pub(crate) fn was_created(&self) -> bool {
        self.created_unseen
    }

    /// The cluster has answered the registration that the client sent again. Returns whether the
    /// client has created the circuit, now or before.
    pub(crate) fn answered_later(&mut self, created: bool) -> bool {
        if self.answer == Answer::Missing {
            self.answer = Answer::Known;
        }
        self.created_unseen |= created && self.register.is_some();
        self.created_unseen
    }

    /// The client has created the circuit, because a call needed it.
    pub(crate) fn created_for_call(&mut self) {
        self.created_unseen |= self.answer != Answer::Known;
        self.answered_later(false);
    }

    /// Whether the cluster refused the circuit a short time ago, e.g. because it has no room.
    pub(super) fn was_refused(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + REFUSED_PAUSE)
    }

    /// The cluster has refused to register the circuit for a call. Returns whether that is news.
    pub(crate) fn on_refused(&mut self, now: Instant) -> bool {
        let is_news = !self.was_refused(now);
        self.refused_at = Some(now);
        is_news
    }
}
