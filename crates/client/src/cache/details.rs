//! The view of a circuit, as far as its packed state does not have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::mode::Mode;
use brama_core::policy::EffectivePolicy;
use brama_core::query::CircuitStatus;
use brama_core::reply::Admission;
use brama_core::{ClusterTime, Name};
use brama_proto::v1;

use super::ClusterClock;
use super::closed_limit::Ramp;
use crate::error::Error;
use crate::transport::from_proto;

/// The reason of a rejection if the operator gave none.
pub(crate) const FORCED_OPEN: &str = "the circuit is forced open";

/// A view that has arrived now, or that the client has made for an older node.
#[derive(Debug)]
pub(crate) struct View {
    /// Without its status.
    pub(crate) message: v1::CircuitView,
    /// `None`: the circuit is not registered.
    pub(crate) status: Option<KnownStatus>,
}

/// The status that came with a view. It is for the local breaker, and for what programs are shown.
#[derive(Clone, Debug)]
pub(crate) struct KnownStatus {
    pub(crate) circuit: Arc<CircuitStatus>,
    /// For the times in the status.
    pub(crate) clock: ClusterClock,
}

/// The last view of a circuit.
#[derive(Clone, Debug, Default)]
pub(crate) struct CircuitDetails {
    /// The state that calls obey. `None`: not registered, or not known yet.
    pub(crate) state: Option<StateName>,
    pub(crate) generation: u64,
    /// The view includes all events up to this revision.
    pub(crate) revision: u64,
    /// Empty if no node has made the view.
    pub(crate) tag: String,
    /// Why the circuit is not closed.
    pub(crate) reason: Option<Arc<str>>,
    /// When the circuit becomes half-open or the mode ends that keeps it open. `None` if it is not
    /// open, or stays open until somebody closes it.
    pub(super) retry_at: Option<Instant>,
    /// With the time at which the view arrived.
    ramp: Option<(v1::ViewRamp, Instant)>,
    /// Why the cluster sheds calls. `ramp` then has the share.
    pub(super) shedding: Option<Arc<str>>,
    /// Whether an operator decides about the calls.
    pub(crate) has_mode: bool,
    pub(super) rules: Rules,
    pub(crate) status: Option<KnownStatus>,
}

/// The parts of a view that follow from the policy and the mode.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// See [`super::hold`]. 0: never.
    pub(super) hold_after: u32,
    /// A call that takes longer is slow.
    pub(super) slow_limit: Option<Duration>,
    pub(super) classes: BTreeMap<String, v1::ViewClass>,
    /// See [`super::own_rate`].
    pub(super) offline: Option<v1::OfflineRules>,
}

impl View {
    /// Checks a view of a node.
    pub(crate) fn received(mut message: v1::CircuitView, clock: ClusterClock) -> Result<Self, Error> {
        let status = match (message.admit(), message.status.take()) {
            (v1::Admit::Missing, _) => None,
            (v1::Admit::Unspecified, _) => return Err(Error::protocol("a view has an unknown `admit`")),
            (_, None) => return Err(Error::protocol("a view has no status")),
            (_, Some(status)) => Some(KnownStatus::new(from_proto::circuit(status)?, clock)),
        };
        Ok(Self { message, status })
    }
}

impl KnownStatus {
    pub(crate) fn new(mut status: CircuitStatus, clock: ClusterClock) -> Self {
        // It can be large, and the cache never reads it.
        status.metadata = Default::default();
        Self {
            circuit: Arc::new(status),
            clock,
        }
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
        self.classes.get(class?.as_str()).copied()
    }
}

impl CircuitDetails {
    /// The details of a view that arrives now.
    pub(super) fn of(
        View {
            message: view,
            status,
        }: &View,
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
            retry_at: view.retry_after_ms.and_then(from_now),
            ramp: view.ramp.map(|ramp| (ramp, Instant::now())),
            shedding: view
                .shedding
                .as_ref()
                .map(|shedding| shedding.reason.as_str().into()),
            has_mode: view.mode.is_some(),
            rules: Rules::of(view),
            status: status.clone(),
        }
    }

    /// `None`: the circuit is not registered, or not known yet.
    pub(crate) fn policy(&self) -> Option<&EffectivePolicy> {
        Some(&self.status.as_ref()?.circuit.policy)
    }

    /// When the current opening began.
    pub(crate) fn opened_at(&self) -> Option<ClusterTime> {
        self.status.as_ref()?.circuit.opened_at
    }

    /// Whether a node would send the same [`Rules`] with both.
    pub(super) fn has_rules_of(&self, other: &Self) -> bool {
        self.has_mode == other.has_mode && self.policy() == other.policy()
    }

    /// Whether the outcomes of calls can change the circuit. With a mode, calls also pass while it
    /// is open underneath. Only the status says that.
    pub(super) fn counts_outcomes(&self) -> bool {
        let status = self.status.as_ref().filter(|_| self.has_mode);
        status.is_none_or(|status| status.circuit.underlying_state() != StateName::Open)
    }

    /// When a rejected caller should try again. `None` if the circuit stays open until somebody
    /// closes it.
    pub(crate) fn retry_after(&self, now: Instant) -> Option<Duration> {
        match (self.state, self.retry_at) {
            // The opening may have ended by this clock: the cluster decides when it does.
            (Some(StateName::Open), Some(at)) => {
                Some(at.saturating_duration_since(now).max(Duration::from_millis(1)))
            }
            (Some(StateName::Open), None) => None,
            _ => Some(Duration::from_millis(1)),
        }
    }

    /// The ramp unless it has ended, with the time since it began.
    pub(super) fn running_ramp(&self) -> Option<(Ramp, ClusterTime)> {
        let (ramp, arrived_at) = self.ramp?;
        let age_ms = u64::try_from(arrived_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = ClusterTime::ZERO.plus_ms(ramp.elapsed_ms.saturating_add(age_ms));
        let ramp = Ramp {
            began_at: ClusterTime::ZERO,
            ends_at: ClusterTime::ZERO.plus_ms(ramp.total_ms),
            min: ramp.min,
        };
        (now < ramp.ends_at).then_some((ramp, now))
    }

    /// See [`Ramp::reject`]. Without a ramp, nothing is rejected.
    pub(super) fn reject_by_ramp(&self) -> Option<Admission> {
        let (ramp, now) = self.running_ramp()?;
        let mut rejection = ramp.reject(now, self.generation)?;
        rejection.reason = self.shedding.clone().or(rejection.reason);
        Some(rejection)
    }
}

/// The end of a duration in a view that arrives now.
pub(super) fn from_now(ms: u64) -> Option<Instant> {
    Instant::now().checked_add(Duration::from_millis(ms))
}

/// Why the circuit was last opened, whatever its mode is. With `forced_open`, a node sends the
/// reason of the mode in its place.
pub(crate) fn underlying_reason(status: &CircuitStatus) -> Option<Arc<str>> {
    let forced_open = status.mode.as_ref().filter(|mode| mode.mode == Mode::ForcedOpen);
    let is_of_mode = forced_open.is_some_and(|mode| mode.reason == status.last_reason);
    status.last_reason.clone().filter(|_| !is_of_mode)
}
