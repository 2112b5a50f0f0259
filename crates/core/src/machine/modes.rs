//! Sets and ends the modes with which an operator overrules the state of a circuit.
//!
//! When a mode with a duration ends, the mode that it replaced returns, unless that has expired
//! too.

use std::sync::Arc;

use super::Machine;
use crate::command::reply::{Answer, Reply};
use crate::command::{Caller, SetMode};
use crate::event::{Cause, Event, EventDetails, EventKind, ModeChange};
use crate::status::mode::{Mode, ModeSetting};
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

impl Machine {
    pub(super) fn set_mode(&mut self, command: &SetMode) -> Answer {
        let id = self.require_or_restore(&command.name, &command.caller)?;
        let now = self.state.time;
        let (mode, duration_ms) = (command.mode, command.duration_ms);
        let SetMode { reason, caller, .. } = command;
        let setting = mode_setting(mode, [now, now], duration_ms, reason, caller);
        self.change(id, |circuit, _| circuit.active_at = now);
        if self.would_change_mode(id, mode, duration_ms, reason) {
            self.change_mode(id, setting, Cause::Manual, reason.clone(), caller);
        }
        Ok(Reply::Changed {
            circuit: Box::new(self.status_of(id)?),
        })
    }

    /// Whether a command sets another mode than the circuit has. A mode with an end always does:
    /// its end is counted from the command on.
    pub(super) fn would_change_mode(
        &self,
        id: CircuitId,
        mode: Mode,
        duration_ms: Option<u64>,
        reason: &Option<Arc<str>>,
    ) -> bool {
        let setting = self.circuits.get(id).map(|circuit| circuit.mode_setting());
        match setting {
            None => false,
            Some(None) => mode != Mode::Normal,
            Some(Some(setting)) => {
                setting.mode != mode
                    || setting.ends_at.is_some()
                    || duration_ms.is_some()
                    || setting.reason != *reason
            }
        }
    }

    /// Ends the mode of a circuit if its time is over. The mode that it replaced returns.
    pub(super) fn end_mode(&mut self, id: CircuitId) {
        let setting = self.circuits.get(id).and_then(|circuit| circuit.mode_setting());
        let ends_at = setting.and_then(|setting| setting.ends_at);
        let Some(ends_at) = ends_at.filter(|ends_at| *ends_at <= self.state.time) else {
            return;
        };
        self.expired_deadlines.push(ends_at);
        let (circuit, now) = (self.circuits.get(id), self.state.time);
        let returning = circuit.and_then(|circuit| circuit.replaced_modes().find(|mode| mode.holds_at(now)));
        let returning = returning.cloned();
        let reason = returning.as_ref().and_then(|mode| mode.reason.clone());
        self.change_mode(id, returning, Cause::Expiry, reason, &Caller::default());
    }

    /// Sets or ends the mode of a circuit, and records the event.
    ///
    /// The kind of the event says what a client must do that does not know modes: such a client
    /// obeys the event like that of a transition.
    pub(super) fn change_mode(
        &mut self,
        id: CircuitId,
        setting: Option<Arc<ModeSetting>>,
        cause: Cause,
        reason: Option<Arc<str>>,
        caller: &Caller,
    ) {
        let now = self.state.time;
        let modes_return = self.state.feature_level.remembers_controls();
        let details = self.details_of(caller);
        self.change(id, |circuit, events| {
            let (previous_state, previous) = (circuit.shown_name(), circuit.mode());
            if modes_return {
                circuit.keep_longer_modes(setting.as_deref());
            }
            circuit.set_mode(setting);
            // The end of a mode counts, too: the circuit had no reports while it was forced open.
            circuit.active_at = now;
            let shown = circuit.shown_state();
            let details = EventDetails {
                mode: Some(ModeChange {
                    previous,
                    mode: circuit.mode(),
                    ends_at: circuit.mode_setting().and_then(|setting| setting.ends_at),
                }),
                ramp_ends_at: circuit.ramp_ends_at(now),
                ..details
            };
            let event = Event {
                previous_state: Some(previous_state),
                reason: reason.or(shown.reason),
                expires_at: shown.expires_at,
                details: details.boxed(),
                ..circuit.event(EventKind::ModeChanged, cause)
            };
            events.record_change(event, circuit, 0);
        });
    }
}

/// A mode that lasts for `duration_ms` from `from` on. `None`: [`Mode::Normal`].
pub(super) fn mode_setting(
    mode: Mode,
    [from, set_at]: [ClusterTime; 2],
    duration_ms: Option<u64>,
    reason: &Option<Arc<str>>,
    caller: &Caller,
) -> Option<Arc<ModeSetting>> {
    let setting = || {
        Arc::new(ModeSetting {
            mode,
            set_at,
            ends_at: duration_ms.map(|ms| from.plus_ms(ms)),
            reason: reason.clone(),
            caller: caller.clone(),
        })
    };
    (mode != Mode::Normal).then(setting)
}
