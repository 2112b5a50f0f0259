//! The view of a circuit: what the cluster tells a client to do.
//!
//! The rules of a policy run in the cluster. A client gets only their result, the *view*. Its field
//! `admit` says what to do with a call. `all` admits the call, and `none` rejects it. With `ask`,
//! the circuit is half-open, and the call needs a *permit*: the cluster's permission to test the
//! dependency. `missing` means that the circuit is not registered. The view also says when to
//! report outcomes, and how to decide if the cluster becomes unreachable.
//!
//! A view states durations instead of points in time, because the clocks of machines differ. For
//! example, it says `none` with a `retry_after_ms` of 40,000. The client turns that into a time of
//! its own clock, 40 s after the view's arrival.
//!
//! [`View`] is the message as it arrives, and [`CachedView`] is the form from which calls are
//! decided. With each view, the Rust client also gets the circuit's *status*. That is the full
//! description of the circuit, with its policy.
//!
//! Terms:
//!
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *revision* is a position in the cluster's log of events. The view with the higher one is
//!   newer.
//! - The *cluster time* is the cluster's own clock, which can differ from that of this process.
//! - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//! - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
//!   them, or limits how many run at a time.
//! - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for
//!   a class, which ignores its failures or counts them separately.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.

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
use crate::types::call_error::{Rejection, RejectionCause};
use crate::types::error::Error;

/// The reason of a rejection if the operator gave none.
pub(super) const FORCED_OPEN: &str = "the circuit is forced open";

/// Identifies one order of an operator: the mode, the time at which it was set, and its end.
pub(super) type ModeId = (Mode, ClusterTime, Option<ClusterTime>);

/// A view that has just arrived. For an older node that sends no views, the client makes them from
/// that node's other messages.
#[derive(Clone, Debug)]
pub struct View {
    /// The message of the view, without its status.
    pub(crate) message: v1::CircuitView,
    /// The status that came with the view. `None`: the circuit is not registered.
    pub(super) status: Option<Arc<CircuitStatus>>,
    /// The cluster time at its arrival.
    pub(super) time: ClusterTime,
}

/// The status that came with a view. The client uses it to start the offline breaker, and to answer
/// the program's questions about the circuit.
#[derive(Clone, Debug)]
pub(super) struct KnownStatus {
    pub(super) circuit: Arc<CircuitStatus>,
    /// The cluster time at `arrived_at`.
    time: ClusterTime,
    arrived_at: Instant,
}

/// The time after a circuit closed in which clients allow a rising share of the calls. So the fleet
/// does not overload a dependency that has just recovered.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ramp {
    began_at: ClusterTime,
    ends_at: ClusterTime,
    /// The share of the calls that is admitted at the beginning.
    min: f64,
}

/// The last view of a circuit.
#[derive(Clone, Debug, Default)]
pub(super) struct CachedView {
    /// The state that calls obey. `None`: not registered, or not known yet.
    pub(super) state: Option<StateName>,
    pub(super) generation: u64,
    /// The view includes all events up to this revision.
    pub(super) revision: u64,
    /// A fingerprint of the view's content. The client sends it back, so that a node need not
    /// repeat an unchanged view. Empty if the client has made the view itself.
    pub(super) tag: String,
    /// Why the circuit is not closed.
    pub(super) reason: Option<Arc<str>>,
    /// When the circuit stops being open: it becomes half-open, or the mode `forced_open` ends.
    /// `None` if the circuit is not open, or stays open until somebody closes it.
    pub(super) retry_at: Option<Instant>,
    /// The ramp, and the time at which its view arrived.
    pub(super) ramp: Option<(v1::ViewRamp, Instant)>,
    /// Why the cluster sheds calls. `None`: it does not. During shedding, the field `ramp` has the
    /// share of the calls that is admitted, because nodes also state that share as a ramp.
    pub(super) shedding: Option<Arc<str>>,
    /// What to tell the callers whose calls shedding rejects.
    pub(super) shedding_rejection: Option<SheddingRejection>,
    /// The limit on running calls. If it is set, it decides instead of the share in `ramp`.
    pub(super) limit: Option<v1::RunningLimit>,
    /// Whether the circuit has a mode.
    pub(super) has_mode: bool,
    pub(super) rules: Rules,
    pub(super) status: Option<KnownStatus>,
}

/// What the cluster wants the client to tell a caller whose call shedding rejects.
#[derive(Clone, Debug)]
pub(super) struct SheddingRejection {
    /// Whether the cluster takes the dependency for down, so that only very few calls pass.
    pub(super) is_down: bool,
    /// The base time after which the caller should retry.
    pub(super) retry_after: Duration,
    /// Each further rejected call is told to retry this much later, so that the calls do not all
    /// return together.
    pub(super) spacing: Duration,
    /// The longest delay to which `spacing` may add up. Beyond it, the delay begins again at 0.
    pub(super) max_backlog: Duration,
    /// The reason of the last failure. It becomes the reason of the rejection.
    last_failure: Option<Arc<str>>,
}

/// The parts of a view that follow from the policy and the mode.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// After this many failures in a row of this client, its new calls wait until the cluster has
    /// answered the report of those failures. 0: calls never wait for that.
    pub(super) hold_after: u32,
    /// A call that takes longer is slow.
    pub(super) slow_limit: Option<Duration>,
    /// The rules for single classes of failures, by the name of the class.
    pub(super) classes: BTreeMap<String, v1::ViewClass>,
    /// The thresholds that open a breaker in this process, and how long it stays open. The client
    /// uses them to notice that its own calls have reached the failure rate, and to time the probes
    /// of the offline breaker.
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

    /// Makes a view from a message, and from a status that is already converted to the types of
    /// `brama_core`.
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
    /// The ramp that a status describes. `None`: the circuit has no ramp.
    pub(crate) fn of(status: &CircuitStatus) -> Option<Self> {
        Some(Self {
            began_at: status.changed_at,
            ends_at: status.ramp_ends_at?,
            min: status.policy.ramp_min,
        })
    }

    /// Returns the rejection if the ramp does not admit a call at `now`. `draw` is a random number
    /// from 0 to less than 1. The call is admitted if `draw` is below the ramp's current share.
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
    /// Copies the rules from a view. A `slow_ms` of 0 means that no call is slow.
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

    /// Whether failures of this class must not open the offline breaker. That is so for the wrong
    /// requests of an adaptive circuit, such as a 404. The cluster marks their rules as `implied`,
    /// because no user has set them. If the policy opens the circuit at a failure rate, no class is
    /// spared.
    pub(super) fn spares(&self, class: Option<&Name>) -> bool {
        self.class(class).is_some_and(|rule| rule.implied)
            && self.offline.is_none_or(|rules| rules.rate == 0.0)
    }

    /// The name of the rule for a class. HTTP statuses such as 502 and 503 can share the rule of
    /// their range, `5xx`, and are then counted together.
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
    /// Reads a view that arrives now.
    pub(super) fn of(
        View {
            message: view,
            status,
            time,
        }: &View,
        now: Instant,
    ) -> Self {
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
            }),
            has_mode: view.mode.is_some(),
            rules: Rules::of(view),
            status: status.clone().map(|circuit| KnownStatus {
                circuit,
                time: *time,
                arrived_at: now,
            }),
        }
    }

    /// The circuit's policy. `None`: the circuit is not registered, or not known yet.
    pub(super) fn policy(&self) -> Option<&EffectivePolicy> {
        Some(&self.status.as_ref()?.circuit.policy)
    }

    /// How many requests for a permit may be in progress.
    pub(super) fn max_probes(&self) -> u32 {
        self.policy().map_or(1, |policy| policy.half_open_max_probes)
    }

    /// Whether both views have the same policy, and either both or neither have a mode. A node then
    /// sends the same [`Rules`] with both.
    pub(super) fn has_rules_of(&self, other: &Self) -> bool {
        self.has_mode == other.has_mode && self.policy() == other.policy()
    }

    /// Whether the outcomes of calls can change the circuit. They cannot while the policy has
    /// opened the circuit underneath a mode. The view's `admit` shows only the effect of the mode,
    /// so this method reads the status.
    pub(super) fn counts_outcomes(&self) -> bool {
        let status = self.status.as_ref().filter(|_| self.has_mode);
        status.is_none_or(|status| status.circuit.underlying_state() != StateName::Open)
    }

    /// The rejection of a call by a circuit in this state.
    pub(super) fn rejection(&self, state: StateName, now: Instant) -> Rejection {
        const SOON: Duration = Duration::from_millis(1);
        Rejection {
            state,
            reason: self.reason.clone(),
            retry_after: match self.state {
                // By this process's clock, the time to stay open may be over. But only the cluster
                // ends it, so the time to retry is never 0.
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
            shedding_reason: None,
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

    /// Forgets the ramp if it has ended.
    pub(super) fn end_ramp(&mut self, now: Instant) {
        self.ramp = self.ramp.filter(|_| self.running_ramp(now).is_some());
    }

    /// Returns the rejection if a ramp or shedding does not admit the call. `draw` is a random
    /// number. The call is admitted if `draw` is below the admitted share.
    pub(super) fn reject_by_ramp(&self, draw: f64, now: Instant) -> Option<Rejection> {
        let (ramp, now) = self.running_ramp(now)?;
        let mut rejection = Rejection::from(ramp.reject(draw, now, self.generation)?);
        if self.shedding.is_some() {
            (rejection.cause, rejection.reason) = (RejectionCause::Shedding, self.shedding.clone());
            rejection.shedding_reason.clone_from(&self.shedding);
            if let Some(advice) = &self.shedding_rejection {
                rejection.retry_after = Some(advice.retry_after);
                rejection.reason = advice.last_failure.clone().or(rejection.reason);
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
/// reason in the same field. That reason is not returned.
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
        // The share is the part of the ramp's time that has passed, but at least `min`. Each pair
        // has a time, and how many of 1,000 calls are then admitted.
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
