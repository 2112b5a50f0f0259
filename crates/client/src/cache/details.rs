//! What is known of a circuit beyond its packed state: for rejections, and for the local breaker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind, EventSubkind};
use brama_core::mode::Mode;
use brama_core::policy::EffectivePolicy;
use brama_core::query::CircuitStatus;

use super::ClusterClock;
use super::closed_limit::Ramp;
use super::known_mode::{KnownMode, UnderlyingState, rejection_reason};

/// A circuit as the cluster last sent it.
#[derive(Clone, Debug)]
pub(crate) struct CircuitDetails {
    /// The state that calls obey. `None`: not registered, or not known yet.
    pub(crate) state: Option<StateName>,
    pub(crate) generation: u64,
    pub(crate) failure_count: u32,
    pub(crate) openings_in_a_row: u32,
    /// Why the circuit is not closed.
    pub(crate) reason: Option<Arc<str>>,
    /// When the current opening began.
    pub(crate) opened_at: Option<ClusterTime>,
    /// When the circuit becomes half-open or the mode ends that keeps it open, by this process's
    /// clock. `None` if it is not open, or stays open until somebody closes it.
    pub(crate) half_opens_at: Option<Instant>,
    /// Set while the circuit is closed and does not allow all calls yet.
    pub(crate) ramp: Option<Ramp>,
    /// `None`: calls obey the state that the circuit has by its policy.
    pub(crate) mode: Option<Box<KnownMode>>,
    pub(crate) policy: Arc<EffectivePolicy>,
    /// The newest event of the circuit that is included.
    pub(crate) revision: u64,
}

impl CircuitDetails {
    /// Before the cluster has sent anything.
    pub(crate) fn unknown() -> Self {
        Self {
            state: None,
            generation: 0,
            failure_count: 0,
            openings_in_a_row: 0,
            reason: None,
            opened_at: None,
            half_opens_at: None,
            ramp: None,
            mode: None,
            policy: Arc::default(),
            revision: 0,
        }
    }

    pub(crate) fn from_status(status: &CircuitStatus, clock: &ClusterClock) -> Self {
        let reason = rejection_reason(status.mode(), status.last_reason.clone());
        Self {
            state: Some(status.state),
            generation: status.generation,
            failure_count: status.failure_count,
            openings_in_a_row: status.openings_in_a_row,
            reason: reason.filter(|_| status.state != StateName::Closed),
            opened_at: status.opened_at,
            half_opens_at: status.expires_at.map(|at| clock.to_instant(at)),
            ramp: status.ramp_ends_at.map(|ends_at| Ramp {
                began_at: status.changed_at,
                ends_at,
            }),
            mode: KnownMode::from_status(status, clock).map(Box::new),
            policy: Arc::new(status.policy.clone()),
            revision: status.revision,
        }
    }

    /// The details after `event`.
    pub(crate) fn after(&self, event: &Event, clock: &ClusterClock) -> Self {
        let mut details = Self {
            state: event.new_state,
            generation: event.generation.max(self.generation),
            failure_count: event.failure_count,
            openings_in_a_row: event.openings_in_a_row,
            revision: event.revision,
            ..self.clone()
        };
        if event.subkind == Some(EventSubkind::ModeChanged) {
            details.change_mode(self, event, clock);
        } else if let Some(mode) = &mut details.mode
            && event.new_state.is_some()
        {
            mode.underlying.update(event, clock);
        } else {
            details.mode = None;
            details.change_state(event, clock);
        }
        details
    }

    fn change_state(&mut self, event: &Event, clock: &ClusterClock) {
        match event.kind {
            EventKind::CircuitOpened => {
                self.reason = event.reason.clone();
                self.opened_at = Some(event.time);
                self.half_opens_at = event.expires_at.map(|at| clock.to_instant(at));
            }
            EventKind::CircuitHalfOpened => self.half_opens_at = None,
            _ if event.subkind == Some(EventSubkind::ExpiryChanged) => {
                self.half_opens_at = event.expires_at.map(|at| clock.to_instant(at));
            }
            _ if event.new_state == Some(StateName::Open) => {}
            _ if event.new_state == Some(StateName::HalfOpen) => {}
            _ => (self.reason, self.opened_at, self.half_opens_at) = (None, None, None),
        }
        if let Some(ends_at) = ramp_end(event) {
            let began_at = event.time;
            self.ramp = Some(Ramp { began_at, ends_at });
        } else if matches!(event.kind, EventKind::CircuitClosed | EventKind::CircuitReset)
            || event.new_state != Some(StateName::Closed)
        {
            self.ramp = None;
        }
    }

    /// Calls obey another mode, or again the state underneath. `before`: the details before the
    /// event.
    fn change_mode(&mut self, before: &Self, event: &Event, clock: &ClusterClock) {
        let change = event.details.as_ref().and_then(|details| details.mode);
        let mode = change.map_or(Mode::Normal, |change| change.mode);
        let underlying = before.underlying_state();
        (self.reason, self.opened_at) = match mode {
            // The event may have the reason of the command that ended the mode.
            Mode::Normal => (
                underlying.reason.clone().or_else(|| event.reason.clone()),
                underlying.opened_at.or(Some(event.time)),
            ),
            _ => (rejection_reason(mode, event.reason.clone()), Some(event.time)),
        };
        self.half_opens_at = event.expires_at.map(|at| clock.to_instant(at));
        if event.new_state == Some(StateName::Closed) {
            (self.reason, self.opened_at, self.half_opens_at) = (None, None, None);
        }
        self.ramp = ramp_end(event).map(|ends_at| Ramp {
            began_at: underlying.began_at.unwrap_or(event.time),
            ends_at,
        });
        self.mode = (mode != Mode::Normal).then(|| {
            let ends_at = change.and_then(|change| change.ends_at);
            Box::new(KnownMode {
                mode,
                ends_at: ends_at.map(|at| clock.to_instant(at)),
                reason: event.reason.clone(),
                underlying,
                replaced: Vec::new(),
            })
        });
    }

    /// The state that the circuit has by its policy.
    fn underlying_state(&self) -> UnderlyingState {
        match &self.mode {
            Some(mode) => mode.underlying.clone(),
            None => UnderlyingState {
                state: self.state.unwrap_or(StateName::Closed),
                began_at: self.ramp.map(|ramp| ramp.began_at),
                reason: self.reason.clone(),
                opened_at: self.opened_at,
                half_opens_at: self.half_opens_at,
            },
        }
    }

    /// The circuit as if it had no mode.
    pub(super) fn without_mode(&self) -> Self {
        let mut details = self.clone();
        if details.mode.is_some() {
            let underlying = self.underlying_state();
            details.state = Some(underlying.state);
            details.reason = underlying.reason;
            details.opened_at = underlying.opened_at;
            details.half_opens_at = underlying.half_opens_at;
            details.mode = None;
        }
        details
    }

    /// Whether the outcomes of calls can change the circuit. With a mode, calls also pass while it
    /// is open underneath.
    pub(super) fn counts_outcomes(&self) -> bool {
        let mode = self.mode.as_ref();
        mode.is_none_or(|mode| mode.underlying.state != StateName::Open)
    }

    /// When a rejected caller should try again. `None` if the circuit stays open until somebody
    /// closes it.
    pub(crate) fn retry_after(&self, now: Instant) -> Option<Duration> {
        match (self.state, self.half_opens_at) {
            // The opening may have ended by this clock: the cluster decides when it does.
            (Some(StateName::Open), Some(at)) => {
                Some(at.saturating_duration_since(now).max(Duration::from_millis(1)))
            }
            (Some(StateName::Open), None) => None,
            _ => Some(Duration::from_millis(1)),
        }
    }
}

/// When the ramp ends that the event begins.
fn ramp_end(event: &Event) -> Option<ClusterTime> {
    event.details.as_ref()?.ramp_ends_at
}
