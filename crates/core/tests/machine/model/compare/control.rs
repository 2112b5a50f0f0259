//! Converts operations on modes, profiles and many circuits.

use std::sync::Arc;

use brama_core::Name;
use brama_core::circuit::StateName;
use brama_core::command::bulk::{Bulk, BulkAction, BulkStatus};
use brama_core::command::reply::{Answer, Refusal, Reply};
use brama_core::command::{Command, PutProfile, RemoveProfile, SetMode};
use brama_core::event::{Cause, EventKind};
use brama_core::status::mode::Mode;

use super::Pair;
use super::expected::{beyond_max, unknown};
use crate::model::operation::Control;
use crate::support::name;

impl Pair {
    pub(super) fn control(&mut self, operation: &Control) -> (Command, Answer) {
        let caller = Default::default;
        match operation {
            Control::SetMode(circuit, mode, duration_ms, reason) => {
                let reason = reason.map(Arc::from);
                let command = Command::SetMode(Box::new(SetMode {
                    name: name(circuit),
                    mode: *mode,
                    duration_ms: *duration_ms,
                    reason: reason.clone(),
                    caller: caller(),
                }));
                let expected = match self.model.find(&name(circuit)) {
                    Some(at) => {
                        self.model.set_active(at);
                        self.model.set_mode(at, *mode, *duration_ms, reason);
                        let circuit = Box::new(self.model.status(&name(circuit)).unwrap());
                        Ok(Reply::Changed { circuit })
                    }
                    None => Err(unknown(circuit)),
                };
                (command, expected)
            }
            Control::Bulk(id, selector, action, reason) => {
                let reason = reason.map(Arc::from);
                let bulk = Bulk {
                    id: *id,
                    selector: selector.clone(),
                    action: action.clone(),
                    reason,
                    caller: caller(),
                    manual_only: false,
                };
                let expected = self.bulk(&bulk);
                (Command::Bulk(Box::new(bulk)), expected)
            }
            Control::PutProfile(name, profile, revision) => {
                let name = Name::from(*name);
                let current = self.profile_revision(&name);
                let if_revision = revision.map(|more| current + more);
                let command = Command::PutProfile(Box::new(PutProfile {
                    name: name.clone(),
                    profile: profile.clone(),
                    if_revision,
                    caller: caller(),
                }));
                let policy = &profile.policy;
                let badly_set =
                    matches!((policy.initial_expiry_ms, policy.max_expiry_ms), (Some(i), Some(m)) if i > m);
                let expected = if badly_set {
                    Err(beyond_max())
                } else if let Some(refusal) = changed(if_revision, current) {
                    Err(refusal)
                } else {
                    let changed = self.model.put_profile(&name, profile);
                    let revision = self.profile_revision(&name);
                    changed
                        .map(|changed| Reply::ProfilePut { changed, revision })
                        .map_err(|field| Refusal::invalid(field, ""))
                };
                (command, expected)
            }
            Control::RemoveProfile(name, revision) => {
                let name = Name::from(*name);
                let current = self.profile_revision(&name);
                let if_revision = revision.map(|more| current + more);
                let command = Command::RemoveProfile(Box::new(RemoveProfile {
                    name: name.clone(),
                    if_revision,
                    caller: caller(),
                }));
                let expected = if let Some(refusal) = changed(if_revision, current) {
                    Err(refusal)
                } else if current == 0 {
                    Ok(Reply::ProfileRemoved { existed: false })
                } else if self.model.remove_profile(&name) {
                    Ok(Reply::ProfileRemoved { existed: true })
                } else {
                    Err(Refusal::invalid("name", ""))
                };
                (command, expected)
            }
        }
    }

    fn profile_revision(&self, name: &Name) -> u64 {
        let mut profiles = self.model.profiles.iter();
        let found = profiles.find(|profile| profile.name == *name);
        found.map_or(0, |profile| profile.revision)
    }

    fn bulk(&mut self, bulk: &Bulk) -> Answer {
        if let BulkAction::Configure { set, .. } = &bulk.action
            && matches!((set.initial_expiry_ms, set.max_expiry_ms), (Some(i), Some(m)) if i > m)
        {
            return Err(beyond_max().within("configure"));
        }
        if matches!(bulk.action, BulkAction::Unregister { .. }) && !self.model.has_level_8 {
            let problem = format!(
                "needs feature level 8, and the cluster has {}: run `brama cluster upgrade` when all nodes run \
                 Brama 0.8.0 or later",
                self.machine.machine.feature_level()
            );
            return Err(Refusal::invalid("unregister", problem));
        }
        let mut results = self.model.bulk_results.iter();
        if let Some(known) = results.find(|known| known.id == bulk.id) {
            return Ok(Reply::Bulk(*known));
        }
        let names = self.model.select(&bulk.selector);
        let mut status = BulkStatus {
            id: bulk.id,
            matched: names.len() as u64,
            is_done: true,
            ..BulkStatus::default()
        };
        for name in names {
            let at = self.model.find(&name).unwrap();
            let reason = bulk.reason.clone();
            let changed = match &bulk.action {
                BulkAction::Open { expiry } => {
                    self.model.open(at, *expiry, reason);
                    Some(true)
                }
                BulkAction::Close if self.model.is_closed_without_ramp(at) => Some(false),
                BulkAction::Close => {
                    self.model.close(at, reason);
                    Some(true)
                }
                BulkAction::Reset if self.model.is_fresh(at) => Some(false),
                BulkAction::Reset => {
                    self.model.reset(at, reason);
                    Some(true)
                }
                BulkAction::SetMode { mode, duration_ms } => {
                    Some(self.model.set_mode(at, *mode, *duration_ms, reason))
                }
                BulkAction::Configure { set, clear } => self.configure_one(at, set, clear, reason),
                BulkAction::Unregister { force } => {
                    let circuit = self.model.status(&name).unwrap();
                    let is_plain = (circuit.state, circuit.mode()) == (StateName::Closed, Mode::Normal);
                    let is_plain = is_plain && !self.model.spares_incident(at);
                    (*force || is_plain).then(|| {
                        self.model
                            .remove(at, EventKind::ConnectionUnregistered, Cause::Manual, reason);
                        true
                    })
                }
                other => panic!("unknown action {other:?}"),
            };
            match changed {
                Some(true) => status.changed += 1,
                Some(false) => {}
                None => status.refused += 1,
            }
        }
        self.model.bulk_results.push(status);
        Ok(Reply::Bulk(status))
    }
}

fn changed(expected: Option<u64>, found: u64) -> Option<Refusal> {
    let expected = expected.filter(|expected| *expected != found)?;
    Some(Refusal::PolicyChanged { expected, found })
}
