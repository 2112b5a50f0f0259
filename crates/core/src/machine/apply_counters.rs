//! Counters of what a machine has applied, for metrics.
//!
//! Each node has its own counters. They are not part of the replicated state, of snapshots or of
//! hashes: a node that installed a snapshot did not apply the entries before it.

use crate::circuit::rules::classes::without_failures;
use crate::command::Command;
use crate::command::reply::{Answer, ItemReply};
use crate::event::{Cause, Event, EventKind, RuleKind};
use crate::report::{Summary, Totals};

/// Counts since the machine was created.
#[derive(Clone, Debug, Default)]
pub struct ApplyCounters {
    events: ByKind<u64>,
    /// By [`Event::counts_as`], so that a change of the mode counts as a transition.
    causes: ByKind<[u64; Cause::ALL.len()]>,
    /// In the order of [`RuleKind::ALL`].
    openings: [u64; RuleKind::ALL.len()],
    commands: [[u64; 2]; COMMANDS.len()],
    outcomes: Totals,
    slow_calls: u64,
    items: [u64; ITEM_RESULTS.len()],
    repeated: u64,
    session_overflows: u64,
}

/// A value for each kind of event. An array of this length has no `Default` of its own.
#[derive(Clone, Debug)]
struct ByKind<T>([T; EventKind::ALL.len()]);

impl<T: Copy + Default> Default for ByKind<T> {
    fn default() -> Self {
        Self([T::default(); _])
    }
}

/// Defines `COMMANDS`, the names in metrics, and `command_index`, the position among them.
macro_rules! commands {
    ($($variant:ident = $name:literal,)*) => {
        const COMMANDS: [&str; [$($name),*].len()] = [$($name),*];

        fn command_index(command: &Command) -> usize {
            enum Index { $($variant),* }
            match command {
                $(Command::$variant { .. } => Index::$variant as usize,)*
            }
        }
    };
}

commands! {
    Bootstrap = "bootstrap",
    Register = "register",
    Unregister = "unregister",
    Configure = "configure",
    Report = "report",
    Acquire = "acquire",
    Open = "open",
    Close = "close",
    Reset = "reset",
    Fire = "fire",
    RaiseFeatureLevel = "raise_feature_level",
    SetMode = "set_mode",
    Bulk = "bulk",
    PutProfile = "put_profile",
    RemoveProfile = "remove_profile",
    CreateToken = "create_token",
    RevokeToken = "revoke_token",
    RecordAction = "record_action",
    Webhook = "webhook",
    SetLimits = "set_limits",
    Declare = "declare",
    Apply = "apply",
    Decide = "decide",
    Resume = "resume",
    SetEvictionCandidates = "offer",
}

const ITEM_RESULTS: [&str; 3] = ["counted", "late", "not_found"];

/// Events that are state transitions. Each raises the circuit's generation, except when a mode was
/// set or has ended.
const TRANSITIONS: [EventKind; 4] = [
    EventKind::CircuitOpened,
    EventKind::CircuitHalfOpened,
    EventKind::CircuitClosed,
    EventKind::CircuitReset,
];

impl ApplyCounters {
    /// Events by kind.
    pub fn events(&self) -> impl Iterator<Item = (EventKind, u64)> {
        EventKind::ALL.into_iter().zip(self.events.0)
    }

    /// Transitions that clients obey, by kind and cause, including those with a count of 0.
    pub fn transitions(&self) -> impl Iterator<Item = (EventKind, Cause, u64)> {
        TRANSITIONS.into_iter().flat_map(move |kind| {
            let count = move |cause: Cause| (kind, cause, self.causes.0[kind as usize][cause as usize]);
            Cause::ALL.into_iter().map(count)
        })
    }

    /// Circuits that a rule of their policy opened, by rule.
    pub fn openings(&self) -> impl Iterator<Item = (RuleKind, u64)> {
        RuleKind::ALL.into_iter().zip(self.openings)
    }

    /// Commands by name: how many succeeded, and how many were refused when they were applied.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let counts = COMMANDS.into_iter().zip(self.commands);
        counts.map(|(name, [succeeded, refused])| (name, succeeded, refused))
    }

    /// Commands that have fired timers.
    pub fn timer_commands(&self) -> u64 {
        let fire = self.commands().find(|(name, ..)| *name == "fire");
        fire.map_or(0, |(_, succeeded, _)| succeeded)
    }

    /// Outcomes of calls, from all report items that named a registered circuit.
    pub fn outcomes(&self) -> Totals {
        self.outcomes
    }

    /// Slow calls, from the same items.
    pub fn slow_calls(&self) -> u64 {
        self.slow_calls
    }

    /// Report items by result: `counted`, `late` (added to the totals only), `not_found`.
    pub fn items(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ITEM_RESULTS.into_iter().zip(self.items)
    }

    /// Batches that a session sent again. They changed nothing and got the first answer again. The
    /// successful `report` commands include them.
    pub fn repeated(&self) -> u64 {
        self.repeated
    }

    /// Batches that were applied without storing their session, because the table was full.
    pub fn session_overflows(&self) -> u64 {
        self.session_overflows
    }

    pub(crate) fn count_event(&mut self, event: &Event) {
        self.events.0[event.kind as usize] += 1;
        self.causes.0[event.counts_as() as usize][event.cause as usize] += 1;
        if (event.kind, event.cause) == (EventKind::CircuitOpened, Cause::Threshold) {
            let rule = event.details.as_ref().and_then(|details| details.rule.as_ref());
            // Below the third feature level, there is no other rule.
            let kind = rule.map_or(RuleKind::MaxAttempts, |rule| rule.kind);
            if let Some(at) = RuleKind::ALL.iter().position(|each| *each == kind) {
                self.openings[at] += 1;
            }
        }
    }

    pub(crate) fn count_command(&mut self, command: &Command, answer: &Answer) {
        self.commands[command_index(command)][usize::from(answer.is_err())] += 1;
    }

    /// `ignores_failures`: the failures count as ignored outcomes.
    pub(crate) fn count_item(&mut self, outcomes: &Summary, ignores_failures: bool, reply: &ItemReply) {
        let result = match reply {
            ItemReply::Counted { late: false, .. } => 0,
            ItemReply::Counted { late: true, .. } => 1,
            ItemReply::NotFound => 2,
        };
        self.items[result] += 1;
        if result < 2 {
            self.slow_calls = self.slow_calls.saturating_add(outcomes.slow);
            match ignores_failures {
                true => self.outcomes.add(&without_failures(outcomes)),
                false => self.outcomes.add(outcomes),
            }
        }
    }

    pub(crate) fn count_repeated(&mut self) {
        self.repeated += 1;
    }

    pub(crate) fn count_session_overflow(&mut self) {
        self.session_overflows += 1;
    }
}
