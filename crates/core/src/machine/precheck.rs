//! Refuses commands that cannot succeed, so that they cost no write to the log.
//!
//! A refusal for invalid values is final. A refusal for the feature level or a limit depends on
//! this node's state, and a newer state may accept the command.

use super::Machine;
use crate::command::Command;
use crate::command::reply::Refusal;
use crate::types::idempotency_key;
use crate::types::time::ClusterTime;
use crate::validation::validate;

impl Command {
    /// Checks the values of a command. The result is the same for every state.
    pub fn check_values(&self) -> Result<(), Refusal> {
        validate(self)
    }
}

impl Machine {
    /// Checks the values of a command, the feature level that it needs, and the current limits of
    /// circuits and sessions.
    ///
    /// # Errors
    /// A [`Refusal`] that applying the command would return too. Unless [`Command::check_values`]
    /// returns it, it depends on this state, and a newer state may accept the command.
    pub fn precheck(&self, command: &Command) -> Result<(), Refusal> {
        self.precheck_at(command, self.state.time)
    }

    /// As [`Machine::precheck`], for a command that is applied at `now`. By then, a full table can
    /// have an idle circuit to give up.
    pub fn precheck_at(&self, command: &Command, now: ClusterTime) -> Result<(), Refusal> {
        let now = now.max(self.state.time);
        command.check_values()?;
        // The level of a new cluster is not known before its first command is proposed.
        if !matches!(command, Command::Bootstrap(_)) {
            command.check_level(self.state.feature_level)?;
        }
        match command {
            Command::Register(register) if self.circuits.id(&register.name).is_none() => {
                self.check_token_limit(&register.caller)?;
                self.check_room(&register.caller, now).map(drop)
            }
            Command::Declare(declare) if self.circuits.id(&declare.register.name).is_none() => {
                self.check_token_limit(&declare.register.caller)?;
                self.check_room(&declare.register.caller, now).map(drop)
            }
            Command::Report(batch) => match &batch.session {
                Some(stamp) if stamp.sequence == 1 && !self.state.sessions.contains_key(&stamp.id) => {
                    self.check_session_limit(stamp.id)
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Whether batches of this session are applied without being stored, because the table is full.
    /// A repeated batch then counts again. O(1) while the table has room.
    pub fn overflows_sessions(&self, id: u128) -> bool {
        self.state.feature_level.accepts_session_overflow()
            && self.reached_session_limit(id).is_some()
            && !self.state.sessions.contains_key(&id)
    }

    /// Checks whether another session with this id can begin.
    pub(super) fn check_session_limit(&self, id: u128) -> Result<(), Refusal> {
        match self.reached_session_limit(id) {
            Some(limit) if !self.state.feature_level.accepts_session_overflow() => {
                Err(Refusal::TooManySessions { limit })
            }
            _ => Ok(()),
        }
    }

    /// The limit for sessions of the kind of `id`. `None`: there is room.
    fn reached_session_limit(&self, id: u128) -> Option<u64> {
        let (sessions, max_sessions) = (&self.state.sessions, self.state.limits().max_sessions);
        let (in_use, limit) = if self.state.feature_level < idempotency_key::NEEDED_LEVEL {
            (sessions.len() as u64, max_sessions)
        } else if idempotency_key::is_key(id) {
            (sessions.keys_in_use(), idempotency_key::limit(max_sessions))
        } else {
            (sessions.clients(), max_sessions)
        };
        (in_use >= limit).then_some(limit)
    }
}
