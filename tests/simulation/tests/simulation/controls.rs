//! A client that sets modes, sends bulk commands and changes a profile.

use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::{PutProfile, RemoveProfile, SetMode};
use brama_core::layers::profile::Profile;
use brama_core::policy::{Expiry, Policy};
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode::Mode;
use brama_core::{Command, Refusal, Reply};
use brama_raft::ProposeError;
use brama_simulation::{Broken, ProfileChange};

use crate::clients::{COUNTED_CIRCUITS, Clients, INHERITING_CIRCUIT, name};

/// The only profile.
const PROFILE: &str = "simulated";
/// Selects [`COUNTED_CIRCUITS`].
const COUNTED_PATTERN: &str = "ledger-*";

/// A change of the profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewProfile {
    /// Creates or changes it.
    With {
        expiry_ms: Option<u64>,
    },
    Removed,
}

impl Clients {
    /// Sets modes, sends bulk commands, and changes the profile. Removes it at the end.
    pub(crate) async fn controller(self) {
        let mut number = 0;
        while !self.is_over() {
            self.pause(40, 500).await;
            number += 1;
            match self.sim.draw(0..=9) {
                0..=4 => self.set_mode(number).await,
                5..=7 => self.change_many(number).await,
                _ => {
                    let expiry_ms = self.sim.chance(90).then(|| self.sim.draw(30..=900));
                    let last = self.sim.history.lock().profile.last().map(|last| last.expiry_ms);
                    // The same profile again would have no event.
                    if last != Some(expiry_ms) {
                        self.change_profile(NewProfile::With { expiry_ms }).await;
                    }
                }
            }
        }
        self.change_profile(NewProfile::Removed).await;
    }

    /// A mode, and how long it lasts.
    fn draw_mode(&self) -> (Mode, Option<u64>) {
        let mode = *self.sim.pick(&Mode::ALL);
        let ends = mode != Mode::Normal && self.sim.chance(85);
        (mode, ends.then(|| self.sim.draw(20..=900)))
    }

    async fn set_mode(&self, number: u64) {
        let reason = format!("mode-{number}");
        let circuit = *self.sim.pick(&COUNTED_CIRCUITS);
        let (mode, duration_ms) = self.draw_mode();
        let invoked = self.sim.now();
        let at = {
            let mut history = self.sim.history.lock();
            history.modes.push(brama_simulation::SetMode {
                reason: reason.clone(),
                circuit: circuit.into(),
                mode,
                duration_ms,
                invoked,
                done: None,
                refused: false,
            });
            history.modes.len() - 1
        };
        let command = SetMode {
            name: name(circuit),
            mode,
            duration_ms,
            reason: Some(Arc::from(reason.as_str())),
            caller: Default::default(),
        };
        // Sent only once, because a retry could take effect a second time.
        match self
            .propose(self.some_node(), Command::SetMode(Box::new(command)))
            .await
        {
            Some(Ok((_, applied))) => {
                self.sim.history.lock().modes[at].done = Some(applied.revision);
                self.acknowledged(invoked, applied, format!("{} {circuit} {reason}", mode.name()));
            }
            Some(Err(ProposeError::Unknown { .. })) | None => {}
            Some(Err(_)) => self.sim.history.lock().modes[at].refused = true,
        }
    }

    /// Sends a bulk command until it is answered.
    async fn change_many(&self, number: u64) {
        let reason = format!("bulk-{number}");
        let states = [StateName::Closed, StateName::Open, StateName::HalfOpen];
        let states = self.sim.chance(40).then(|| *self.sim.pick(&states));
        let modes = self.sim.chance(30).then(|| *self.sim.pick(&Mode::ALL));
        let action = match self.sim.draw(0..=5) {
            0 | 1 => BulkAction::Open {
                expiry: Some(Expiry::Ms(self.sim.draw(20..=800))),
            },
            2 => BulkAction::Close,
            _ => {
                let (mode, duration_ms) = self.draw_mode();
                BulkAction::SetMode { mode, duration_ms }
            }
        };
        let bulk = Bulk {
            id: self.sim.draw_id(),
            selector: Selector {
                identifier: Some(Pattern::new(COUNTED_PATTERN)),
                states: states.into_iter().collect(),
                modes: modes.into_iter().collect(),
                ..Selector::default()
            },
            action,
            reason: Some(Arc::from(reason.as_str())),
            caller: Default::default(),
            manual_only: false,
        };
        let invoked = self.sim.now();
        let at = {
            let mut history = self.sim.history.lock();
            history.bulk.push(brama_simulation::Bulk {
                reason: reason.clone(),
                circuits: COUNTED_CIRCUITS.map(str::to_owned).into(),
                states: bulk.selector.states.clone(),
                modes: bulk.selector.modes.clone(),
                action: bulk.action.clone(),
                invoked,
                done: None,
            });
            history.bulk.len() - 1
        };
        loop {
            let command = Command::Bulk(Box::new(bulk.clone()));
            match self.propose(self.some_node(), command).await {
                Some(Ok((Reply::Bulk(status), applied))) => {
                    self.sim.history.lock().bulk[at].done = Some(status);
                    return self.acknowledged(invoked, applied, format!("{reason} {status:?}"));
                }
                Some(Ok((reply, _))) => return self.fails("G14", &reason, &reply),
                Some(Err(ProposeError::Refused(refusal))) => return self.fails("G14", &reason, &refusal),
                _ => self.pause(10, 150).await,
            }
        }
    }

    /// Changes the profile, with retries.
    ///
    /// The command names the revision of the last change. So a delayed attempt has no effect after
    /// a later change.
    pub(crate) async fn change_profile(&self, new: NewProfile) {
        let expiry_ms = match new {
            NewProfile::With { expiry_ms } => expiry_ms,
            NewProfile::Removed => None,
        };
        let (last, at) = {
            let mut history = self.sim.history.lock();
            let last = history.profile.last().and_then(|last| last.revision);
            history.profile.push(ProfileChange {
                expiry_ms,
                revision: None,
            });
            (last, history.profile.len() - 1)
        };
        let if_revision = Some(last.unwrap_or(0));
        let command = match new {
            NewProfile::With { expiry_ms } => Command::PutProfile(Box::new(PutProfile {
                name: PROFILE.into(),
                profile: profile(expiry_ms),
                if_revision,
                caller: Default::default(),
            })),
            NewProfile::Removed => Command::RemoveProfile(Box::new(RemoveProfile {
                name: PROFILE.into(),
                if_revision,
                caller: Default::default(),
            })),
        };
        let what = format!("{new:?} after revision {last:?}");
        let invoked = self.sim.now();
        let mut is_retry = false;
        let revision = loop {
            match self.propose(self.some_node(), command.clone()).await {
                Some(Ok((reply, applied))) => {
                    self.acknowledged(invoked, applied, what);
                    break match reply {
                        Reply::ProfilePut { revision, .. } => Some(revision),
                        _ => None,
                    };
                }
                // An earlier attempt was applied. No other client changes the profile.
                Some(Err(ProposeError::Refused(Refusal::PolicyChanged { found, .. }))) if is_retry => {
                    break (found > 0).then_some(found);
                }
                Some(Err(ProposeError::Refused(refusal))) => return self.fails("G2", &what, &refusal),
                _ => self.pause(10, 150).await,
            }
            is_retry = true;
        };
        self.sim.history.lock().profile[at].revision = revision;
    }

    fn fails(&self, guarantee: &'static str, what: &str, answer: &dyn std::fmt::Debug) {
        let broken = Broken::new(guarantee, format!("{what}: {answer:?}"));
        self.sim.record_broken(broken);
    }
}

fn profile(expiry_ms: Option<u64>) -> Profile {
    Profile {
        base: None,
        policy: Policy {
            expiry: expiry_ms.map(Expiry::Ms),
            ..Policy::default()
        },
        bindings: vec![Selector {
            identifier: Some(Pattern::exact(INHERITING_CIRCUIT)),
            ..Selector::default()
        }],
        priority: 0,
    }
}
