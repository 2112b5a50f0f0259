//! The registrations of `Fleet.Sync`.

use futures::future::join_all;
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use brama_core::layers::deployment::{Claim, Process};
use brama_core::policy::Policy;
use brama_core::{ClusterTime, Command, FeatureLevel, Machine, Refusal};
use brama_proto::{convert, v1};
use brama_sync::Wanted;

use super::fleet::Circuits;
use super::read_frozen;
use crate::api::Api;
use crate::errors;

/// More policies are compared on a thread for blocking work.
const MAX_INLINE_NOTES: usize = 16;

/// The `register` of a circuit in a request.
struct Registration {
    command: Result<Command, Refusal>,
    /// `None`: the program declares no policy, or an invalid one.
    declared: Option<Policy>,
    /// Set if the policy follows the deployment.
    process: Option<Process>,
}

impl Registration {
    /// `sent_at`: when the request arrived. The command leaves out the options that `level` lacks,
    /// so that the circuit is shared anyway. A note tells the client.
    fn new(
        wanted: &Wanted,
        register: v1::CircuitRegistration,
        client: &v1::ClientInfo,
        sent_at: ClusterTime,
        level: FeatureLevel,
    ) -> Self {
        let has_policy = register.policy.is_some();
        let deployment = v1::Deployment {
            service: client.service.clone(),
            process_age_ms: register.process_age_ms,
            instance: client.instance.clone(),
        };
        let request = v1::RegisterRequest {
            name: Some((&wanted.name).into()),
            policy: register.policy,
            metadata: register.metadata,
            if_exists: v1::IfExists::Keep.into(),
            vocabulary: 0,
            actor: Some(client.service.clone()),
            origin: Some(client.host.clone()),
            default_deployment: register.follow_by_default.then(|| deployment.clone()),
            deployment: register.follow.then_some(deployment),
        };
        let process = convert::declaring_process(&request, level, sent_at);
        let mut command = convert::register(request);
        Self {
            declared: match &mut command {
                Ok(Command::Register(register)) if has_policy => {
                    let supported = convert::policy_at_level(level, &register.policy);
                    Some(std::mem::replace(&mut register.policy, supported))
                }
                _ => None,
            },
            process,
            command,
        }
    }
}

impl Api {
    /// Whether the feature level of the cluster lets policies follow deployments.
    pub(super) fn has_layers(&self) -> bool {
        self.replica.read(|machine| machine.feature_level().has_layers())
    }

    /// Registers missing circuits, and declares the policies that follow a deployment. Returns the
    /// notes about policies that do not apply.
    ///
    /// A missing circuit that the cluster refuses moves to `refused`. An existing one keeps its
    /// view, and gets a note. Other errors fail the request, so that the client repeats it.
    pub(super) async fn register_wanted(
        &self,
        circuits: &mut Circuits,
        request: &v1::SyncRequest,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<Vec<v1::PolicyNote>, Status> {
        let is_missing = |wanted: &Wanted| {
            self.replica.read(|machine| {
                let is_absent = machine.available(&wanted.name, machine.time()).is_none()
                    && !wanted.was_unregistered(machine.unregistered_at(&wanted.name));
                is_absent || machine.awaits_registration(&wanted.name)
            })
        };
        let has_default = self.replica.read(Machine::feature_level).follows_by_default();
        let follows = |register: &v1::CircuitRegistration| {
            register.follow || (register.follow_by_default && has_default)
        };
        let may_write = |(wanted, register): &(Wanted, Option<v1::CircuitRegistration>)| {
            register
                .as_ref()
                .is_some_and(|register| follows(register) || is_missing(wanted))
        };
        if circuits.wanted.iter().any(may_write) {
            // This node may not know yet that somebody has unregistered a circuit, or declared it.
            self.replica.linearize(deadline).await.map_err(errors::read)?;
        }
        let (now, level) = (self.replica.now(), self.replica.read(Machine::feature_level));
        let waited = u64::try_from(arrived.elapsed().as_micros()).unwrap_or(u64::MAX);
        let sent_at = ClusterTime::from_micros(now.as_micros().saturating_sub(waited));
        let unnamed = v1::ClientInfo::default();
        let client = request.client.as_ref().unwrap_or(&unnamed);
        let by_default = circuits.wanted.iter().filter_map(|(wanted, register)| {
            let register = register.as_ref()?;
            (register.follow_by_default && !register.follow && register.policy.is_some())
                .then_some(&wanted.name)
        });
        let alone = self
            .called_only_by(&client.service, by_default.cloned().collect(), deadline)
            .await;
        let (mut writes, mut compared) = (Vec::new(), Vec::new());
        for (wanted, register) in std::mem::take(&mut circuits.wanted) {
            let register = register.filter(|register| {
                let is_repeated =
                    !request.items.is_empty() && !self.warnings.compares(&client.instance, &wanted.name, now);
                follows(register) || !is_repeated || is_missing(&wanted)
            });
            let Some(register) = register else {
                circuits.wanted.push((wanted, None));
                continue;
            };
            let Registration {
                command,
                declared,
                mut process,
            } = Registration::new(&wanted, register, client, sent_at, level);
            if let Some(process) = process.as_mut().filter(|_| alone.contains(&wanted.name)) {
                process.claim = Claim::Alone;
            }
            let follows = process.clone().filter(|_| level.has_layers());
            let is_due = is_missing(&wanted)
                || (self.has_circuit(&wanted.name)
                    && follows.as_ref().is_some_and(|process| {
                        let Ok(Command::Register(register)) = &command else {
                            // An invalid policy is refused before the log.
                            return true;
                        };
                        self.replica.read(|machine| {
                            machine.needs_declaration(&wanted.name, &register.policy, process, now)
                        })
                    }));
            compared.extend(declared.map(|declared| (wanted.name.clone(), declared, process)));
            if is_due {
                let command = command.map(|command| convert::declaration(command, follows));
                writes.push(async move { (wanted, self.apply(command, deadline).await) });
            } else {
                circuits.wanted.push((wanted, None));
            }
        }
        let mut notes = Vec::new();
        for (wanted, result) in join_all(writes).await {
            match result {
                Ok(_) => circuits.wanted.push((wanted, None)),
                Err(status) if !is_refusal(&status) => return Err(status),
                Err(status) if self.has_circuit(&wanted.name) => {
                    let (name, problem) = (convert::escaped(&wanted.name), status.message());
                    notes.push(v1::PolicyNote {
                        name: Some((&wanted.name).into()),
                        kind: "refused".to_owned(),
                        options: Vec::new(),
                        text: format!("the circuit {name} keeps its policy, because the declared one is invalid: {problem}"),
                    });
                    circuits.wanted.push((wanted, None));
                }
                Err(status) => circuits
                    .refused
                    .push(self.refused_view(Some((&wanted.name).into()), &status)),
            }
        }
        if compared.is_empty() {
            return Ok(notes);
        }
        let is_small = compared.len() <= MAX_INLINE_NOTES;
        let compare = move |machine: &Machine| {
            notes.extend(compared.iter().filter_map(|(name, declared, process)| {
                convert::policy_note(machine, name, declared, process.as_ref())
            }));
            notes
        };
        match is_small {
            true => Ok(self.replica.read(compare)),
            false => read_frozen(self.replica.read(Machine::freeze), compare).await,
        }
    }
}

/// Whether a registration would fail again.
fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::ResourceExhausted)
        && status.get_details_retry_info().is_none()
}
