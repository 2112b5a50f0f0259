//! Intended faults, to prove that the fault tests notice them.
//!
//! Each mutant breaks one guarantee, in one place, behind [`active`]. They exist only in builds
//! with the cargo feature `mutants`. In all other builds [`active`] is the constant `false`, and
//! the compiler removes the faults. `scripts/faults --mutants` runs the tests with each mutant, and
//! a node reads the name of its mutant from the variable `MUTANT`.
//!
//! The process chooses its mutant once, before the node starts. So a state machine still gets the
//! same result from the same log entries.

#[cfg(feature = "mutants")]
use std::sync::OnceLock;

use crate::types::named_enum::named_enum;

named_enum! {
    /// An intended fault.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutant {
        /// The log confirms entries before they are on disk.
        AckBeforeFlush = "ack-before-flush",
        /// The log is written but never synced.
        NoFdatasync = "no-fdatasync",
        /// A node votes before its vote is on disk.
        VoteNotSynced = "vote-not-synced",
        /// A report of an earlier generation counts for the current one.
        NoGenerationCheck = "no-generation-check",
        /// A batch that a session sends again is applied again.
        NoSessionDedup = "no-session-dedup",
        /// Snapshots do not contain the sessions.
        SessionsNotInSnapshot = "sessions-not-in-snapshot",
        /// Installing a snapshot loses an event.
        EventLostAtInstall = "event-lost-at-install",
        /// The limit of probes applies to each node instead of the cluster.
        PermitsPerNode = "permits-per-node",
        /// The cluster time is the leader's wall clock.
        WallClockTimers = "wall-clock-timers",
        /// Every node removes a timer when it is due, instead of when its effect is applied.
        TimerForgottenWhenDue = "timer-forgotten-when-due",
        /// A follower answers linearizable reads from its own state.
        FollowerReads = "follower-reads",
        /// A leader answers linearizable reads without confirming its leadership with a majority.
        LeaderReads = "leader-reads",
        /// A restarted node answers reads before it has applied all that it had applied before.
        ReadsBeforeRecovery = "reads-before-recovery",
        /// Progress messages contain the position of the node instead of the subscriber's.
        ProgressAhead = "progress-ahead",
        /// The events of a watch do not start at the revision of its snapshot.
        WatchInTwoMoments = "watch-in-two-moments",
        /// A request that is not idempotent is retried although its result is unknown.
        RetryOfUnknown = "retry-of-unknown",
        /// Only the node that receives a request checks its token, and the leader does not.
        NoLeaderTokenCheck = "no-leader-token-check",
        /// A node claims a quorum although nothing is committed.
        StallUnnoticed = "stall-unnoticed",
        /// A new client waits for a silent node, and asks no other.
        SilentNodeAwaited = "silent-node-awaited",
        /// A change of the condition that no event tells is not recorded.
        ConditionUntold = "condition-untold",
    }
}

impl Mutant {
    /// The mutant with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mutant| mutant.name() == name)
    }
}

/// Whether this process has the fault.
#[cfg(not(feature = "mutants"))]
#[inline]
pub const fn active(_: Mutant) -> bool {
    false
}

/// Whether this process has the fault.
#[cfg(feature = "mutants")]
pub fn active(mutant: Mutant) -> bool {
    chosen() == Some(mutant)
}

/// The fault of this process, if it has one.
#[cfg(feature = "mutants")]
pub fn chosen() -> Option<Mutant> {
    CHOSEN.get().copied()
}

/// Gives this process a fault until it ends. Later calls have no effect.
#[cfg(feature = "mutants")]
pub fn choose(mutant: Mutant) {
    // Fails only if a mutant is set already.
    let _ = CHOSEN.set(mutant);
}

#[cfg(feature = "mutants")]
static CHOSEN: OnceLock<Mutant> = OnceLock::new();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_found() {
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::named(mutant.name()), Some(mutant));
        }
        assert_eq!(Mutant::named("none"), None);
    }

    #[test]
    fn no_mutant_is_active_by_default() {
        for mutant in Mutant::ALL {
            assert!(!active(mutant));
        }
    }
}
