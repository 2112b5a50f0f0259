//! Modes, bulk commands and profiles.

use std::time::Duration;

use brama_proto::v1;
use brama_proto::v1::control_client::ControlClient;
use rand::RngExt;
use tokio::time::Instant;

use super::{ATTEMPT, BETWEEN_ATTEMPTS, Client, ONCE, RETRY_TIMEOUT, Retried, failed};
use crate::circuits::{CircuitIndex, GLOBAL_EXPIRY_MS};
use crate::controls::{BulkChange, Mode, Profile, Selection};
use crate::history::{Action, Answer, OpResult};
use crate::rpc::{Failure, UNIMPLEMENTED, answer, timed};
use crate::rules::{Lasts, OptionName, Options};

/// The profiles of a run. The first one is only a base of the others.
const PROFILES: [&str; 4] = ["base", "profile-1", "profile-2", "profile-3"];
/// How long a bulk command is repeated. The cluster keeps the results of the last 64 commands, and
/// far fewer are sent in this time.
const BULK_PATIENCE: Duration = Duration::from_secs(3);
/// How often a bulk command is sent again after it was acknowledged.
const AGAIN: f64 = 0.3;

/// The last known revision of each profile. 0: it does not exist.
pub(super) type ProfileRevisions = [u64; PROFILES.len()];

impl Client {
    /// Sets a mode that ends by itself, or that this client soon ends.
    pub(super) async fn set_mode(&mut self, circuit: CircuitIndex) {
        let mode = Mode::ALL[self.rng.random_range(0..4)];
        let has_end = mode != Mode::Normal && self.rng.random_bool(0.7);
        let duration_ms = has_end.then(|| self.rng.random_range(100..1500));
        self.set_mode_once(circuit, mode, duration_ms).await;
        if mode != Mode::Normal && duration_ms.is_none() {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..300))).await;
            self.set_mode_once(circuit, Mode::Normal, None).await;
        }
    }

    async fn set_mode_once(&mut self, circuit: CircuitIndex, mode: Mode, duration_ms: Option<u64>) {
        let reason = self.reason("mode");
        let request = v1::SetModeRequest {
            name: self.name(circuit),
            mode: mode.wire(),
            duration_ms,
            reason: Some(reason.clone()),
            ..Default::default()
        };
        let action = Action::SetMode {
            circuit,
            mode,
            duration_ms,
            reason,
        };
        // The history contains the result.
        let _ = self
            .call_once_by(
                ControlClient::new,
                action,
                |mut client| async move { client.set_mode(timed(request, ONCE)).await },
                Answer::mode_set,
            )
            .await;
    }

    /// Changes some circuits at once. All modes that it sets have an end.
    pub(super) async fn bulk(&mut self) {
        if self.circuit_count < self.circuits.len() {
            // Other circuits of the cluster must stay as they are.
            return self.status(0).await;
        }
        let selection = Selection::random(&mut self.rng);
        let change = match self.rng.random_range(0..10) {
            0..2 => BulkChange::Open {
                expiry_ms: self
                    .rng
                    .random_bool(0.7)
                    .then(|| self.rng.random_range(100..1500)),
            },
            2..4 => BulkChange::Close,
            4 => BulkChange::Reset,
            5..8 => {
                let mode = Mode::ALL[self.rng.random_range(0..4)];
                let has_end = mode != Mode::Normal;
                BulkChange::SetMode {
                    mode,
                    duration_ms: has_end.then(|| self.rng.random_range(100..1500)),
                }
            }
            8 => BulkChange::Configure {
                set: Box::new(Options {
                    successes: Some(self.rng.random_range(1..=3)),
                    ..Options::default()
                }),
                clear: Vec::new(),
            },
            _ => BulkChange::Configure {
                set: Box::default(),
                // See `configure`.
                clear: vec![OptionName::Probes],
            },
        };
        // The history contains the result.
        let _ = self.bulk_with(selection, change).await;
    }

    /// Sends a bulk command until it is answered, always with the same id.
    async fn bulk_with(&mut self, selection: Selection, change: BulkChange) -> Result<(), Failure> {
        let reason = self.reason("bulk");
        let request = v1::BulkRequest {
            selector: Some(selection.wire()),
            action: Some(change.wire()),
            reason: Some(reason.clone()),
            command_id: self.rng.random::<[u8; 16]>().to_vec(),
            ..Default::default()
        };
        let action = Action::Bulk {
            selection,
            change,
            reason,
        };
        let op = self.history.begin(self.id, action);
        let Retried {
            attempts,
            doubtful,
            answered,
        } = self
            .call_with_retries(ControlClient::new, BULK_PATIENCE, |mut client, within| {
                let request = timed(request.clone(), within);
                async move { client.bulk(request).await }
            })
            .await;
        let outcome = answered.as_ref().map(Answer::bulk).map_err(Clone::clone);
        self.history
            .end_with(op, attempts, doubtful, outcome.map_or_else(failed, OpResult::Ok));
        if answered.is_ok() && self.rng.random_bool(AGAIN) {
            let mut client = ControlClient::new(self.random_channel());
            let again = answer(ATTEMPT, client.bulk(timed(request, ATTEMPT))).await;
            let outcome = again.map_or_else(failed, |response| OpResult::Ok(Answer::bulk(&response)));
            self.history.again(op, outcome);
        }
        answered.map(|_| ())
    }

    /// Ends the modes of these circuits, with retries.
    ///
    /// # Errors
    /// The last failure, if the command is not acknowledged for a long time.
    pub async fn end_modes(&mut self, selection: Selection) -> Result<(), Failure> {
        let normal = BulkChange::SetMode {
            mode: Mode::Normal,
            duration_ms: None,
        };
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while let Err(failure) = self.bulk_with(selection.clone(), normal.clone()).await {
            // A cluster that does not know modes has none.
            if matches!(failure.refusal(), Some("INVALID_ARGUMENT" | UNIMPLEMENTED)) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(failure);
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
        Ok(())
    }

    /// Sets the expiry that circuits inherit, with retries.
    ///
    /// # Errors
    /// The last failure, if the configuration is not acknowledged for a long time.
    pub async fn set_global_expiry(&mut self) -> Result<(), Failure> {
        let set = Options {
            expiry: Some(Lasts::Ms(GLOBAL_EXPIRY_MS)),
            ..Options::default()
        };
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while let Err(failure) = self.configure_with(None, set.wire(), Vec::new()).await {
            if Instant::now() > deadline {
                return Err(failure);
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
        Ok(())
    }

    /// Creates or replaces a profile.
    pub(super) async fn put_profile(&mut self) {
        let number = self.rng.random_range(0..PROFILES.len());
        let profile = self.random_profile(number);
        // A retry cannot replace what somebody else has set since, if the request has the revision.
        let if_revision = self
            .rng
            .random_bool(0.5)
            .then_some(self.profile_revisions[number]);
        let actor = self.reason("put");
        let request = v1::PutProfileRequest {
            profile: Some(profile.wire(PROFILES[number])),
            if_revision,
            actor: Some(actor.clone()),
            ..Default::default()
        };
        let action = Action::PutProfile {
            name: PROFILES[number].to_owned(),
            profile,
            if_revision,
            actor,
        };
        let op = self.history.begin(self.id, action);
        let Retried {
            attempts,
            doubtful,
            answered,
        } = self
            .call_with_retries(ControlClient::new, BULK_PATIENCE, |mut client, within| {
                let request = timed(request.clone(), within);
                async move { client.put_profile(request).await }
            })
            .await;
        if let Ok(response) = &answered {
            self.profile_revisions[number] = response.revision;
        }
        let outcome = answered.map_or_else(failed, |response| OpResult::Ok(Answer::profile_put(&response)));
        self.history.end_with(op, attempts, doubtful, outcome);
    }

    fn random_profile(&mut self, number: usize) -> Profile {
        let rng = &mut self.rng;
        let is_base = number == 0;
        let bindings = if is_base { 0 } else { rng.random_range(1..=2) };
        Profile {
            base: (!is_base && rng.random_bool(0.5)).then(|| PROFILES[0].to_owned()),
            options: Options {
                max_attempts: rng.random_bool(0.4).then(|| rng.random_range(2..=6)),
                expiry: rng
                    .random_bool(0.6)
                    .then(|| Lasts::Ms(rng.random_range(200..1500))),
                probes: rng.random_bool(0.4).then(|| rng.random_range(1..=3)),
                successes: rng.random_bool(0.4).then(|| rng.random_range(1..=3)),
                ..Options::default()
            },
            bindings: (0..bindings).map(|_| Selection::random_binding(rng)).collect(),
            priority: rng.random_range(0..3),
        }
    }

    pub(super) async fn remove_profile(&mut self) {
        let number = self.rng.random_range(0..PROFILES.len());
        let actor = self.reason("remove");
        let request = v1::RemoveProfileRequest {
            name: PROFILES[number].to_owned(),
            actor: Some(actor.clone()),
            ..Default::default()
        };
        let action = Action::RemoveProfile {
            name: PROFILES[number].to_owned(),
            actor,
        };
        let removed = self
            .call_once_by(
                ControlClient::new,
                action,
                |mut client| async move { client.remove_profile(timed(request, ONCE)).await },
                Answer::profile_removed,
            )
            .await;
        if removed.is_ok() {
            self.profile_revisions[number] = 0;
        }
    }

    /// Reads all profiles, and learns their revisions.
    pub(super) async fn profiles(&mut self) {
        let request = v1::ListProfilesRequest::default();
        let listed = self
            .call_once_by(
                ControlClient::new,
                Action::Profiles,
                |mut client| async move { client.list_profiles(timed(request, ONCE)).await },
                Answer::profiles,
            )
            .await;
        let Ok(listed) = listed else { return };
        let revision = |name: &str| {
            let found = listed.profiles.iter().find(|profile| profile.name == name);
            found.map_or(0, |profile| profile.revision)
        };
        self.profile_revisions = PROFILES.map(revision);
    }
}
