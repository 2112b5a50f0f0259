//! A view is the message in which a node tells a client how to treat a circuit: whether to admit
//! calls, when to report them, and how to decide offline.
//!
//! [`View`] is the message as it arrives. [`CachedView`] is the form from which calls are decided,
//! with durations converted to local deadlines. See "Gates and views" in
//! docs/internals/protocol.md.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::Admission;
use brama_core::policy::{EffectivePolicy, class_entry};
use brama_core::status::mode::Mode;
use brama_core::status::ramp;
use brama_core::{ClusterTime, Name};
use brama_proto::v1;

use crate::base::wire::from_proto;
use crate::types::call_error::{Rejection, RejectionCause, SheddingRejectionCause};
use crate::types::error::Error;

/// The reason of a rejection if the operator gave none.
pub(super) const FORCED_OPEN: &str = "the circuit is forced open";

/// Identifies one order of an operator: the mode, the time at which it was set, and its end.
pub(super) type ModeId = (Mode, ClusterTime, Option<ClusterTime>);

/// A view that has just arrived, or that the client has made from a status.
#[derive(Clone, Debug)]
pub struct View {
    /// The message of the view, without its status.
    pub(crate) message: v1::CircuitView,
    /// The status that came with the view. `None`: the circuit is not registered.
    pub(super) status: Option<Arc<CircuitStatus>>,
    /// The cluster time at its arrival.
    pub(super) time: ClusterTime,
}

/// The status of a view, for the offline breaker and for the program's questions.
#[derive(Clone, Debug)]
pub(super) struct KnownStatus {
    pub(super) circuit: Arc<CircuitStatus>,
    /// The cluster time at `arrived_at`.
    time: ClusterTime,
    arrived_at: Instant,
}

/// A ramp, with its times on the cluster's clock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ramp {
    began_at: ClusterTime,
    ends_at: ClusterTime,
    /// The share of the calls that is admitted at the beginning.
    min: f64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CachedView {
    /// The state that calls obey. `None`: not registered, or not known yet.
    pub(super) state: Option<StateName>,
    pub(super) generation: u64,
    /// The view includes all events up to this revision.
    pub(super) revision: u64,
    /// Empty if the client has made the view itself.
    pub(super) tag: String,
    /// Why the circuit is not closed.
    pub(super) reason: Option<Arc<str>>,
    /// When the opening or the mode `forced_open` ends. `None`: not open, or without an end.
    pub(super) retry_at: Option<Instant>,
    /// The ramp, and the time at which its view arrived.
    pub(super) ramp: Option<(v1::ViewRamp, Instant)>,
    /// Why the cluster sheds calls, if it does. `ramp` then has the admitted share.
    pub(super) shedding: Option<Arc<str>>,
    /// What to tell the callers whose calls shedding rejects.
    pub(super) shedding_rejection: Option<SheddingRejection>,
    /// The limit on running calls. If it is set, it decides instead of the share in `ramp`.
    pub(super) limit: Option<v1::RunningLimit>,
    pub(super) has_mode: bool,
    pub(super) rules: Rules,
    pub(super) status: Option<KnownStatus>,
}

/// What the cluster wants the client to tell a caller whose call shedding rejects.
#[derive(Clone, Debug)]
pub(super) struct SheddingRejection {
    /// Whether the cluster takes the dependency for down, so that only very few calls pass.
    pub(super) is_down: bool,
    pub(super) retry_after: Duration,
    /// Each further rejected call is told to retry this much later.
    pub(super) spacing: Duration,
    /// The longest delay to which `spacing` may add up. Beyond it, the delay begins again at 0.
    pub(super) max_backlog: Duration,
    last_failure: Option<Arc<str>>,
    cause: Option<SheddingRejectionCause>,
}

/// The parts of a view that follow from the policy and the mode.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// The failures in a row that begin a hold. 0: there are no holds.
    pub(super) hold_after: u32,
    pub(super) slow_limit: Option<Duration>,
    pub(super) classes: BTreeMap<String, v1::ViewClass>,
    /// The thresholds of a breaker in this process, for the own rate and the shadow breaker.
    pub(super) offline: Option<v1::OfflineRules>,
}

impl View {
    /// Validates a view that a node has sent. `time` is the cluster time now.
    ///
    /// # Errors
    /// [`Error::Protocol`] if the view is invalid, or has no status.
    pub fn received(mut message: v1::CircuitView, time: ClusterTime) -> Result<Self, Error> {
        let status = match (message.admit(), message.status.take()) {
            (v1::Admit::Missing, _) => None,
            (v1::Admit::Unspecified, _) => return Err(Error::protocol("a view has an unknown `admit`")),
            (_, None) => return Err(Error::protocol("a view has no status")),
            (_, Some(status)) => Some(from_proto::circuit(status)?),
        };
        Ok(Self::new(message, status, time))
    }

    /// Makes a view from a message and its converted status.
    pub fn new(message: v1::CircuitView, status: Option<CircuitStatus>, time: ClusterTime) -> Self {
        let status = status.map(|mut status| {
            // The metadata can be large, and nothing here reads it.
            status.metadata = Default::default();
            Arc::new(status)
        });
        Self {
            message,
            status,
            time,
        }
    }
}

impl KnownStatus {
    /// Identifies the circuit's mode. `None`: the circuit has no mode.
    pub(super) fn mode_id(&self) -> Option<ModeId> {
        let mode = self.circuit.mode.as_ref()?;
        Some((mode.mode, mode.set_at, mode.ends_at))
    }

    /// Converts a cluster time into a time of this process's clock.
    pub(super) fn instant(&self, time: ClusterTime) -> Instant {
        let at = self.arrived_at.checked_add(time.since(self.time));
        at.and_then(|at| at.checked_sub(self.time.since(time)))
            .unwrap_or(self.arrived_at)
    }
}

impl Ramp {
    pub(crate) fn of(status: &CircuitStatus) -> Option<Self> {
        Some(Self {
            began_at: status.changed_at,
            ends_at: status.ramp_ends_at?,
            min: status.policy.ramp_min,
        })
    }

    /// The rejection, unless `draw` (from 0 to less than 1) is below the ramp's share at `now`.
    pub(crate) fn reject(self, draw: f64, now: ClusterTime, generation: u64) -> Option<Admission> {
        (draw >= ramp::share(self.began_at, self.ends_at, self.min, now)).then(|| Admission {
            admitted: false,
            state: StateName::Closed,
            generation,
            permit: None,
            retry_after_ms: Some(ramp::retry_after_ms(self.ends_at, now)),
            reason: Some(ramp::REASON.into()),
            opened_at: None,
        })
    }
}

impl Rules {
    fn of(view: &v1::CircuitView) -> Self {
        Self {
            hold_after: view.hold_after,
            slow_limit: (view.slow_ms > 0).then(|| Duration::from_millis(view.slow_ms)),
            classes: view.classes.clone(),
            offline: view.offline,
        }
    }

    /// The rule of a class of failures, if it has one of its own.
    pub(super) fn class(&self, class: Option<&Name>) -> Option<v1::ViewClass> {
        // With `true`, a status such as 503 also finds the rule of its range, `5xx`.
        class_entry(&self.classes, class?, true).map(|(_, rule)| *rule)
    }

    /// Whether this class must not open the offline breaker: the cluster marks the client errors
    /// of an adaptive circuit as `implied`. With a failure rate, no class is spared.
    pub(super) fn spares(&self, class: Option<&Name>) -> bool {
        self.class(class).is_some_and(|rule| rule.implied)
            && self.offline.is_none_or(|rules| rules.rate == 0.0)
    }

    /// The name of the rule for a class. Statuses can share that of their range, such as `5xx`.
    pub(super) fn rule_name(&self, class: Option<&Name>) -> Option<Name> {
        let class = class?;
        let (name, _) = class_entry(&self.classes, class, true)?;
        Some(if name == class.as_str() {
            class.clone()
        } else {
            Name::new(name)
        })
    }
}

impl CachedView {
    pub(super) fn of(received: &View, now: Instant) -> Self {
        let view = &received.message;
        let state = match view.admit() {
            v1::Admit::All => Some(StateName::Closed),
            v1::Admit::None => Some(StateName::Open),
            v1::Admit::Ask => Some(StateName::HalfOpen),
            _ => None,
        };
        let is_forced_open = view.mode.is_some() && state == Some(StateName::Open);
        let reason = view.reason.as_deref().or(is_forced_open.then_some(FORCED_OPEN));
        Self {
            state,
            generation: view.generation,
            revision: view.revision,
            tag: view.tag.clone(),
            reason: reason.map(Arc::from),
            retry_at: after_ms(view.retry_after_ms, now),
            ramp: view.ramp.map(|ramp| (ramp, now)),
            limit: view.limit,
            shedding: view
                .shedding
                .as_ref()
                .map(|shedding| shedding.reason.as_str().into()),
            shedding_rejection: view.rejection.as_ref().map(|rejection| SheddingRejection {
                is_down: rejection.down,
                retry_after: Duration::from_millis(rejection.retry_after_ms),
                spacing: Duration::from_millis(rejection.spacing_ms),
                max_backlog: Duration::from_millis(rejection.max_backlog_ms),
                last_failure: rejection.reason.as_deref().map(Arc::from),
                cause: (SheddingRejectionCause::ALL.into_iter())
                    .find(|cause| cause.name() == rejection.cause),
            }),
            has_mode: view.mode.is_some(),
            rules: Rules::of(view),
            status: received.status.clone().map(|circuit| KnownStatus {
                circuit,
                time: received.time,
                arrived_at: now,
            }),
        }
    }

    pub(super) fn policy(&self) -> Option<&EffectivePolicy> {
        Some(&self.status.as_ref()?.circuit.policy)
    }

    /// Whether the cluster takes the dependency for down.
    pub(super) fn is_down(&self) -> bool {
        (self.shedding_rejection.as_ref()).is_some_and(|shedding| shedding.is_down)
    }

    /// How many requests for a permit may be in progress.
    pub(super) fn max_probes(&self) -> u32 {
        self.policy().map_or(1, |policy| policy.half_open_max_probes)
    }

    /// Whether a node sends the same [`Rules`] with both views.
    pub(super) fn has_rules_of(&self, other: &Self) -> bool {
        self.has_mode == other.has_mode && self.policy() == other.policy()
    }

    /// False while the circuit is open underneath a mode. `admit` shows only the mode's effect.
    pub(super) fn counts_outcomes(&self) -> bool {
        let status = self.status.as_ref().filter(|_| self.has_mode);
        status.is_none_or(|status| status.circuit.underlying_state() != StateName::Open)
    }

    pub(super) fn rejection(&self, state: StateName, now: Instant) -> Rejection {
        const SOON: Duration = Duration::from_millis(1);
        Rejection {
            state,
            reason: self.reason.clone(),
            retry_after: match self.state {
                // Only the cluster ends an opening, so the time to retry is never 0.
                Some(StateName::Open) => self
                    .retry_at
                    .map(|at| at.saturating_duration_since(now).max(SOON)),
                _ => Some(SOON),
            },
            opened_at: self.status.as_ref().and_then(|status| status.circuit.opened_at),
            generation: self.generation,
            cause: match state {
                StateName::HalfOpen => RejectionCause::HalfOpen,
                _ if self.has_mode => RejectionCause::Forced,
                _ => RejectionCause::Open,
            },
            shedding_cause: None,
            message: None,
        }
    }

    /// Returns the ramp and the time since it began. `None`: there is no ramp, or it has ended.
    pub(super) fn running_ramp(&self, now: Instant) -> Option<(Ramp, ClusterTime)> {
        let (ramp, arrived_at) = self.ramp?;
        let age_ms = u64::try_from(now.saturating_duration_since(arrived_at).as_millis()).unwrap_or(u64::MAX);
        // The view has only durations. So the times here count from the ramp's start.
        let now = ClusterTime::ZERO.plus_ms(ramp.elapsed_ms.saturating_add(age_ms));
        let ramp = Ramp {
            began_at: ClusterTime::ZERO,
            ends_at: ClusterTime::ZERO.plus_ms(ramp.total_ms),
            min: ramp.min,
        };
        (now < ramp.ends_at).then_some((ramp, now))
    }

    pub(super) fn end_ramp(&mut self, now: Instant) {
        self.ramp = self.ramp.filter(|_| self.running_ramp(now).is_some());
    }

    /// The rejection, if a ramp or shedding does not admit the call; see [`Ramp::reject`].
    pub(super) fn reject_by_ramp(&self, draw: f64, now: Instant) -> Option<Rejection> {
        let (ramp, now) = self.running_ramp(now)?;
        let mut rejection = Rejection::from(ramp.reject(draw, now, self.generation)?);
        if self.shedding.is_some() {
            (rejection.cause, rejection.reason) = (RejectionCause::Shedding, self.shedding.clone());
            rejection.message.clone_from(&self.shedding);
            if let Some(shedding) = &self.shedding_rejection {
                (rejection.retry_after, rejection.shedding_cause) =
                    (Some(shedding.retry_after), shedding.cause);
                rejection.reason = shedding.last_failure.clone().or(rejection.reason);
            }
        }
        Some(rejection)
    }
}

/// The end of a duration in a view that arrives now. `None`: it has none.
pub(super) fn after_ms(ms: Option<u64>, now: Instant) -> Option<Instant> {
    now.checked_add(Duration::from_millis(ms?))
}

/// Why the policy last opened the circuit. During `forced_open`, the status can have the operator's
/// reason in the same field.
pub(super) fn underlying_reason(status: &CircuitStatus) -> Option<Arc<str>> {
    let forced_open = status.mode.as_ref().filter(|mode| mode.mode == Mode::ForcedOpen);
    let is_of_mode = forced_open.is_some_and(|mode| mode.reason == status.last_reason);
    status.last_reason.clone().filter(|_| !is_of_mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowed_share_rises_until_the_ramp_ends() {
        let at = |ms| ClusterTime::from_micros(1_000_000).plus_ms(ms);
        let ramp = Ramp {
            began_at: at(0),
            ends_at: at(1000),
            min: 0.1,
        };
        // A time, and how many of 1,000 calls are then admitted.
        for (ms, expected) in [(0, 100), (250, 250), (700, 700), (999, 999), (1000, 1000)] {
            let draws = (0..1000).map(|n| (f64::from(n) + 0.5) / 1000.0);
            assert_eq!(
                draws
                    .filter(|draw| ramp.reject(*draw, at(ms), 1).is_none())
                    .count(),
                expected
            );
        }
    }
}
