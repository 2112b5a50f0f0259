//! Sends registrations of circuits: those of the program, and later those that got no answer.

use std::sync::Arc;
use std::time::Duration;

use brama_core::command::IfExists;
use brama_core::command::reply::Kept;
use brama_core::policy::Policy;
use brama_proto::convert::{circuit_name, escaped, metadata_message, option_names, policy};
use brama_proto::rpc::Rpc as _;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::{VOCABULARY, v1};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::admission::{Follows, Registration};
use crate::base;
use crate::base::caller;
use crate::base::wire::from_proto::required;
use crate::session::cache::CachedCircuit;
use crate::session::cache::client_state::ClientState;
use crate::session::cache::registry::Registry;
use crate::session::policy_notes;
use crate::transport::pool::Pool;
use crate::transport::retry::{self, pauses};
use crate::transport::tls::Channel;
use crate::types::error::Error;
use crate::types::requests::{Register, Registered};

/// The longest time of one attempt of [`send_unanswered`].
const TIMEOUT: Duration = Duration::from_secs(5);

/// A registration that the program waits for. Without an answer, also if the caller gives up, the
/// client sends it again later.
#[derive(Debug)]
pub(crate) struct PendingRegistration<'a> {
    circuit: &'a CachedCircuit,
    register: Arc<Register>,
    /// `None` once it has its answer.
    before: Option<Registration>,
}

impl<'a> PendingRegistration<'a> {
    pub(crate) fn begin(circuit: &'a CachedCircuit, register: Register, follows: Follows) -> Self {
        let register = Arc::new(register);
        let begin = |registration: &mut Registration| registration.begin(register.clone(), follows);
        let before = Some(circuit.change(|gate, now| gate.change_registration(begin, now)));
        Self {
            circuit,
            register,
            before,
        }
    }

    pub(crate) fn confirm(mut self) -> bool {
        self.before = None;
        self.circuit
            .change(|gate, _| gate.registration.confirm(&self.register))
    }

    pub(crate) fn refuse(mut self) {
        if let Some(before) = self.before.take() {
            self.change(|registration| registration.refuse(&self.register, before));
        }
    }

    fn change(&self, change: impl FnOnce(&mut Registration)) {
        self.circuit
            .change(|gate, now| gate.change_registration(change, now));
    }
}

impl Drop for PendingRegistration<'_> {
    fn drop(&mut self) {
        if self.before.is_some() {
            self.change(|registration| registration.abandon(&self.register));
        }
    }
}

/// Registers a circuit, with retries until `deadline`.
pub(crate) async fn send_register(
    pool: &Pool,
    circuit: &CachedCircuit,
    register: &Register,
    deadline: Instant,
) -> Result<Registered, Error> {
    let name = circuit.name();
    let if_exists = match register.if_exists {
        IfExists::Refuse => v1::IfExists::Unspecified,
        IfExists::Keep => v1::IfExists::Keep,
        IfExists::Update => v1::IfExists::Update,
    };
    let (actor, origin) = caller::fields(&circuit.client().caller);
    let keeps = register.if_exists == IfExists::Keep;
    let follows = match keeps {
        true => circuit.read(|gate| gate.registration.must_follow()),
        false => Follows::No,
    };
    let deployment = || v1::Deployment {
        service: circuit.client().info.service.clone(),
        process_age_ms: 0,
        instance: circuit.client().info.instance.clone(),
    };
    // Programs register an empty policy to say that they have none.
    let has_policy = register.policy != Policy::default();
    let declares = follows == Follows::Yes || !keeps || has_policy;
    let request = v1::RegisterRequest {
        name: Some(name.into()),
        policy: declares.then(|| (&register.policy).into()),
        deployment: (follows == Follows::Yes).then(deployment),
        default_deployment: (follows == Follows::ByDefault && has_policy).then(deployment),
        metadata: metadata_message(&register.metadata),
        if_exists: if_exists.into(),
        vocabulary: VOCABULARY,
        actor,
        origin,
    };
    let result = retry::call(pool, request.idempotency(), deadline, request, attempt).await;
    if !result.as_ref().is_err_and(|failed| failed.error.is_temporary()) {
        let error = result.as_ref().err().map(|failed| &failed.error);
        circuit.change(|gate, _| {
            gate.registration.on_declared(follows);
            gate.registration.is_refused =
                matches!(error, Some(Error::Denied { .. } | Error::LimitReached { .. }));
        });
    }
    let response = result.inspect_err(|failed| {
        if !failed.error.is_temporary() && !matches!(failed.error, Error::AlreadyRegistered { .. }) {
            pool.set_last_error(&failed.error.to_string());
        }
    })?;
    let look_alikes = response.look_alikes.iter();
    let look_alikes: Vec<_> = look_alikes
        .filter_map(|other| circuit_name(Some(other)).ok())
        .collect();
    if !look_alikes.is_empty() {
        let others: Vec<_> = look_alikes.iter().map(escaped).collect();
        tracing::warn!(
            circuit = escaped(name),
            others = others.join(", "),
            "other circuits have names that look the same; each counts its own calls"
        );
    }
    let status = required(response.circuit)?;
    let kept = response.kept.map(|kept| Kept {
        options: policy(kept.options).unwrap_or_default(),
        opening: kept.opening,
    });
    match (&kept, &response.note) {
        (Some(kept), _) => tracing::warn!(
            circuit = escaped(name),
            options = option_names(&kept.options.options()).join(", "),
            manual_opening = kept.opening,
            "the cluster has kept what an operator has set; changing it needs the role operate"
        ),
        (None, Some(note)) => policy_notes::log(circuit, note),
        (None, None) => policy_notes::compare(circuit, &register.policy, &status.policy),
    }
    for warning in status.policy.warnings() {
        tracing::warn!(circuit = escaped(name), "{warning}");
    }
    Ok(Registered {
        circuit: status,
        created: response.created,
        look_alikes,
        kept,
    })
}

async fn attempt(
    node: Channel,
    mut request: Request<v1::RegisterRequest>,
) -> Result<Response<v1::RegisterResponse>, Status> {
    let message = request.get_mut();
    if let Some(deployment) = message
        .deployment
        .as_mut()
        .or(message.default_deployment.as_mut())
    {
        deployment.process_age_ms = u64::try_from(base::age::get().as_millis()).unwrap_or(u64::MAX);
    }
    CircuitsClient::new(node).register(request).await
}

/// Registers a circuit that the cluster does not have, as the program has registered it.
pub(crate) async fn register_again(
    pool: &Pool,
    circuit: &CachedCircuit,
    register: &Register,
    deadline: Instant,
) -> Result<(), Error> {
    let register = Register {
        // Another client may be faster.
        if_exists: IfExists::Keep,
        ..register.clone()
    };
    let registered = send_register(pool, circuit, &register, deadline).await?;
    if registered.created {
        circuit.change(|gate, _| gate.registration.created_for_call());
    }
    circuit.update_from_response(&registered.circuit);
    Ok(())
}

/// Registers a circuit so that its outcomes count, with retries until the cluster answers or
/// `is_closed` returns true. Returns whether the cluster has the circuit.
pub(crate) async fn register_for_report(
    pool: &Pool,
    circuit: &CachedCircuit,
    register: &Register,
    is_closed: impl Fn() -> bool,
) -> bool {
    let mut pauses = pauses();
    loop {
        match register_again(pool, circuit, register, Instant::now() + TIMEOUT).await {
            Ok(()) => return true,
            Err(error) if error.is_temporary() && !is_closed() => {
                tokio::time::sleep(pauses.next().unwrap_or(TIMEOUT)).await;
            }
            Err(error) => {
                let name = escaped(circuit.name());
                tracing::warn!(%error, circuit = name, "the outcomes of a circuit do not count");
                return false;
            }
        }
    }
}

/// Sends the registrations that got no answer, because the program started while the cluster was
/// away. It also declares the policies of circuits that no call has found missing. Never ends.
pub(crate) async fn send_unanswered(pool: &Pool, registry: &Registry, state: &ClientState) {
    loop {
        state.registration_unanswered.notified().await;
        let mut pauses = pauses();
        for circuit in registry.all() {
            // The program may register or unregister the circuit meanwhile.
            while let Some(register) = circuit.read(|gate| gate.registration.unanswered()) {
                let deadline = Instant::now() + TIMEOUT;
                let result = send_register(pool, &circuit, &register, deadline).await;
                if let Err(error) = &result
                    && error.is_temporary()
                {
                    let name = escaped(circuit.name());
                    tracing::debug!(%error, circuit = name, "could not register a circuit yet");
                    tokio::time::sleep(pauses.next().unwrap_or(TIMEOUT)).await;
                    continue;
                }
                let created = result.as_ref().is_ok_and(|registered| registered.created);
                let is_created = circuit.change(|gate, _| gate.registration.answered_later(created));
                match result {
                    Ok(registered) => circuit.update_from_response(&registered.circuit),
                    // This client did it, for a call.
                    Err(Error::AlreadyRegistered { .. }) if is_created => {}
                    Err(error) => {
                        let name = escaped(circuit.name());
                        tracing::warn!(%error, circuit = name, "the cluster refused to register a circuit");
                    }
                }
            }
        }
    }
}
