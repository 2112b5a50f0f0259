//! Remembers how this program registers a circuit, and whether the cluster has answered.
//!
//! An explicit registration goes from [`Registration::begin`] to `confirm`, `refuse` or `abandon`.
//! `#[circuit_breaker]` sends no request. It only *offers* a registration, which the client sends
//! when the circuit is missing, or to declare the policy.
//!
//! See "Registration" in docs/internals/protocol.md.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use brama_core::command::IfExists;
use brama_core::policy::Policy;

use crate::types::requests::Register;

/// Calls do not repeat a registration for this long after the cluster refused it.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct Registration {
    /// Without one of the program, the first call registers the circuit without a policy.
    register: Option<Arc<Register>>,
    /// Whether somebody has unregistered the circuit. No call and no offer brings it back.
    is_unregistered: bool,
    /// `None`: the program says nothing about the policy of a circuit that exists.
    declared: Option<Follows>,
    /// Whether the cluster has answered a registration with the declared policy.
    is_declared: bool,
    /// The kinds of notes that the client has logged.
    noted: Vec<String>,
    answer: Answer,
    /// Whether the client has created the circuit after the program's own request got no answer.
    created_unseen: bool,
    /// Whether this cluster has had the circuit. If it has not, nobody can have unregistered it.
    was_registered: bool,
    /// When the cluster last refused the registration to a call.
    refused_at: Option<Instant>,
    /// Whether the last answer to a registration was a refusal of the token, or a limit.
    pub(crate) is_refused: bool,
    /// Whether the program's policy was refused. No call then creates the circuit without one.
    pub(crate) has_invalid_policy: bool,
}

/// Whether a registration asks that its policy follows the deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Follows {
    /// An existing circuit keeps its own policy.
    No,
    /// The program has not asked for it, so the cluster decides.
    ByDefault,
    /// The program's policy replaces the one that earlier code has declared.
    Yes,
}

/// Whether the program waits for the answer to its registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Answer {
    /// The client has the answer, or needs none.
    #[default]
    Known,
    Awaited,
    /// The request got no answer, so the client sends the registration again.
    Missing,
}

impl Registration {
    fn follows(&self) -> Follows {
        self.declared.unwrap_or(Follows::No)
    }

    /// The circuit was unregistered, and must stay gone. The offline breaker keeps its policy.
    pub(crate) fn forget(&mut self) {
        *self = Self {
            register: self.register.take(),
            is_unregistered: true,
            noted: std::mem::take(&mut self.noted),
            ..Self::default()
        };
    }

    /// The cluster has the circuit. Returns whether the client must still declare its policy.
    pub(super) fn on_registered(&mut self) -> bool {
        (self.was_registered, self.is_refused) = (true, false);
        self.must_declare()
    }

    /// The circuit exists, so no call would send the registration that declares the policy.
    fn must_declare(&self) -> bool {
        let is_due = self.declared.is_some() && !self.is_declared;
        is_due && self.was_registered && self.answer == Answer::Known
    }

    /// The circuit was removed as idle, or the cluster was replaced.
    pub(super) fn on_removed(&mut self) {
        self.was_registered = false;
        // An older process may register the circuit first, with its old policy.
        self.is_declared &= self.follows() == Follows::No;
    }

    /// Notes that the cluster had the circuit, and does not have it any more.
    pub(super) fn on_missing(&mut self, was_unregistered: bool) {
        // A program that waits for an answer may be registering the circuit again.
        if was_unregistered && self.answer != Answer::Awaited {
            self.forget();
        } else if !was_unregistered {
            self.on_removed();
        }
    }

    /// The program's policy, if the offline breaker must use it: the cluster has not sent the
    /// circuit (`is_known`), or an unanswered registration is going to replace its policy.
    pub(super) fn local_policy(&self, is_known: bool) -> Option<&Policy> {
        let register = self.register.as_ref()?;
        let replaces = register.if_exists == IfExists::Update && self.answer != Answer::Known;
        // The cluster would refuse an invalid policy too.
        let applies = (replaces || !is_known) && register.policy.validate().is_ok();
        applies.then_some(&register.policy)
    }

    /// Stores an explicit registration. Returns the state that [`Registration::refuse`] restores.
    pub(crate) fn begin(&mut self, register: Arc<Register>, follows: Follows) -> Self {
        let before = self.clone();
        // A policy keeps following the deployment, unless this registration replaces it in any
        // case.
        let followed = match register.if_exists {
            IfExists::Keep => before.follows(),
            _ => Follows::No,
        };
        *self = Self {
            register: Some(register),
            is_unregistered: false,
            declared: Some(follows.max(followed)),
            is_declared: followed != Follows::No && follows <= followed && before.is_declared,
            answer: Answer::Awaited,
            refused_at: None,
            has_invalid_policy: false,
            ..before.clone()
        };
        before
    }

    /// The cluster has accepted it. Returns whether the client had created the circuit before.
    pub(crate) fn confirm(&mut self, register: &Arc<Register>) -> bool {
        if self.is_current(register) {
            self.answer = Answer::Known;
        }
        std::mem::take(&mut self.created_unseen)
    }

    /// The cluster has refused it, so the state `before` applies again.
    ///
    /// A first policy outlasts the refusal of a token or a limit. The offline breaker uses it, and
    /// a call would otherwise create the circuit without it, once the cluster allows that.
    pub(crate) fn refuse(&mut self, register: &Arc<Register>, before: Self) {
        if self.is_refused && register.if_exists == IfExists::Keep && !before.is_set() {
            self.confirm(register);
        } else if self.is_current(register) {
            *self = Self {
                was_registered: self.was_registered,
                is_refused: self.is_refused,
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

    /// False after another registration, or after an unregistration.
    fn is_current(&self, register: &Arc<Register>) -> bool {
        self.get().is_some_and(|current| Arc::ptr_eq(current, register))
    }

    /// Whether the program has made or offered a registration, or the circuit must stay gone.
    pub(crate) fn is_set(&self) -> bool {
        self.register.is_some() || self.is_unregistered
    }

    /// Stores the macro's registration, unless the program has made or offered one before.
    #[cfg(feature = "macros")]
    pub(crate) fn offer(&mut self, policy: Option<Policy>) {
        if !self.is_set() {
            let declared = policy.as_ref().map(|_| Follows::No);
            self.set_offer(policy.unwrap_or_default().into(), declared);
        }
    }

    /// Replaces a registration that does not follow the deployment. Without `policy`, its policy
    /// stays.
    #[cfg(feature = "macros")]
    pub(crate) fn offer_to_follow(&mut self, policy: Option<Policy>, follows: Follows) {
        let is_outranked = follows == Follows::ByDefault && self.declared.is_some();
        if self.is_unregistered || is_outranked || self.follows() == Follows::Yes {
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
        self.set_offer(register, Some(follows));
    }

    #[cfg(feature = "macros")]
    fn set_offer(&mut self, register: Register, declared: Option<Follows>) {
        self.register = Some(Arc::new(register));
        (self.declared, self.is_declared) = (declared, false);
    }

    /// What the next registration asks for.
    pub(crate) fn must_follow(&self) -> Follows {
        match self.is_declared {
            true => Follows::No,
            false => self.follows(),
        }
    }

    /// The cluster has answered. `followed`: what the registration asked for.
    pub(crate) fn on_declared(&mut self, followed: Follows) {
        // A policy that must follow is declared only by a registration that has asked for that.
        self.is_declared |= followed >= self.follows();
    }

    /// Returns whether the client must log a note of this kind, and remembers that it has.
    pub(crate) fn take_note(&mut self, kind: &str) -> bool {
        // Only the first registration asks to follow. A later one can get the note `kept`, which
        // would wrongly suggest that the program does not follow.
        let is_void = kind == "kept" && self.follows() == Follows::Yes;
        let is_new = !is_void && !self.noted.iter().any(|noted| noted == kind);
        if is_new {
            self.noted.push(kind.to_owned());
        }
        is_new
    }

    /// How a call registers the missing circuit. `None`: it must stay gone, or the program's only
    /// policy is invalid.
    pub(crate) fn get(&self) -> Option<&Arc<Register>> {
        static WITHOUT_POLICY: LazyLock<Arc<Register>> = LazyLock::new(|| Arc::new(Policy::new().into()));
        let at_first_use = || (!self.has_invalid_policy).then(|| &*WITHOUT_POLICY);
        (self.register.as_ref().or_else(at_first_use)).filter(|_| !self.is_unregistered)
    }

    /// The stored registration, if nobody can have unregistered the circuit.
    pub(crate) fn if_new(&self) -> Option<Arc<Register>> {
        self.get().filter(|_| !self.was_registered).cloned()
    }

    /// The registration for the background: it got no answer, or must still declare the policy.
    pub(crate) fn unanswered(&self) -> Option<Arc<Register>> {
        self.get()
            .filter(|_| self.answer == Answer::Missing || self.must_declare())
            .cloned()
    }

    /// Whether the client has created the circuit on behalf of a caller that got no answer.
    pub(crate) fn was_created(&self) -> bool {
        self.created_unseen
    }

    /// Handles an answer in the background. Returns whether the client has created the circuit.
    pub(crate) fn answered_later(&mut self, created: bool) -> bool {
        if self.answer == Answer::Missing {
            self.answer = Answer::Known;
        }
        self.created_unseen |= created && self.register.is_some();
        self.created_unseen
    }

    pub(crate) fn created_for_call(&mut self) {
        self.created_unseen |= self.answer != Answer::Known;
        // The circuit exists now, so an unanswered registration need not be sent again.
        self.answered_later(false);
    }

    pub(super) fn was_refused(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + REFUSED_PAUSE)
    }

    /// The cluster has refused a call's registration. Returns whether that is news.
    pub(crate) fn on_refused(&mut self, now: Instant) -> bool {
        let is_news = !self.was_refused(now);
        self.refused_at = Some(now);
        is_news
    }
}
