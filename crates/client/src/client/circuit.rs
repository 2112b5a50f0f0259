//! A handle for one circuit, and requests about it.
//!
//! [`crate::calls`] decides whether a call is allowed, and makes guarded calls.

use std::sync::{Arc, OnceLock};

use brama_core::circuit::StateName;
use brama_core::command::IfExists;
use brama_core::command::query::{Availability, CircuitStatus};
use brama_core::command::reply::ItemReply;
use brama_core::policy::{EffectivePolicy, Expiry, Policy};
use brama_core::report::Outcome;
use brama_core::{CircuitName, Name};
use brama_proto::convert::escaped;
use brama_proto::v1;
use tokio::time::Instant;

use crate::admission::Follows;
use crate::base::wire::from_proto;
use crate::client::{Client, standalone};
use crate::outcome::{class, secrets};
use crate::session::cache::CachedCircuit;
use crate::session::cache::declared::Declaration;
use crate::session::cache::registry::Handle;
use crate::session::item::Item;
use crate::session::requester::registration::{PendingRegistration, send_register};
use crate::types::error::{Error, not_registered};
use crate::types::requests::{Config, Configure, Consistency, Register, Registered};

/// One circuit of the cluster, registered or not. Clones are cheap.
///
/// Every method returns [`Error::InvalidArgument`] if the name is invalid: empty, longer than 255
/// bytes, or with control characters.
#[derive(Clone, Debug)]
pub struct Circuit {
    client: Client,
    name: CircuitName,
    /// Set at the first decision.
    cached: OnceLock<Handle>,
    _declaration: Option<Declaration>,
    /// `None`: the program has not said it.
    follows_deployment: Option<bool>,
}

impl Circuit {
    pub(crate) fn new(client: Client, name: CircuitName) -> Self {
        Self {
            _declaration: client.registry().declared.add(&name),
            client,
            name,
            cached: OnceLock::new(),
            follows_deployment: None,
        }
    }

    /// A handle for a circuit that is in the cache.
    #[cfg(feature = "macros")]
    pub(crate) fn from_cached(client: Client, cached: Arc<CachedCircuit>) -> Self {
        Self {
            client,
            name: cached.name().clone(),
            cached: OnceLock::from(Handle::new(cached)),
            _declaration: None,
            follows_deployment: None,
        }
    }

    /// The name.
    pub fn name(&self) -> &CircuitName {
        &self.name
    }

    /// The circuit with the same identifier in this scope.
    #[must_use]
    pub fn scope(&self, scope: impl Into<Name>) -> Self {
        let scope = Some(scope.into());
        let identifier = self.name.identifier.clone();
        Self {
            follows_deployment: self.follows_deployment,
            ..Self::new(self.client.clone(), CircuitName { scope, identifier })
        }
    }

    /// Returns this circuit with a policy that follows the deployment: [`Circuit::register`] sets
    /// it also if the circuit exists, and removes the options that the code no longer sets.
    ///
    /// The newest process of the [service](crate::ClientBuilder::actor) wins, and only its first
    /// registration counts. State and metadata stay, and so do the values of files and operators.
    /// The log says once why a policy does not apply. Needs feature level 8 of the cluster.
    ///
    /// From feature level 14, that is the default for a policy that is not empty, if the program
    /// has stated its service. That takes over a circuit only if no other service calls it.
    #[must_use]
    pub fn follow_deployment(&self) -> Self {
        Self {
            follows_deployment: Some(true),
            ..self.clone()
        }
    }

    /// Returns this circuit with a policy that does not follow the deployment:
    /// [`Circuit::register`] leaves an existing circuit as it is.
    #[must_use]
    pub fn keep_policy(&self) -> Self {
        Self {
            follows_deployment: Some(false),
            ..self.clone()
        }
    }

    /// The state in this client's cache. `None` if the circuit is not registered, or the cluster
    /// has not sent its state yet. While the client is offline, it is the last state that the
    /// cluster sent.
    pub fn known_state(&self) -> Option<StateName> {
        let cached = self.cached().ok()?;
        match self.client.pool().is_standalone() {
            true => Some(standalone::status(cached).ok()?.state),
            false => cached.read(|gate| gate.known_state()),
        }
    }

    /// Whether the cluster has refused to register the circuit, because of the token or of a limit.
    /// Its calls are then decided as [`OnUnreachable`](crate::OnUnreachable) says.
    pub fn is_refused(&self) -> bool {
        self.cached().is_ok_and(|cached| {
            cached.read(|gate| gate.registration.is_refused && gate.known_state().is_none())
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The circuit in the cache, if this handle has used it before.
    #[inline]
    pub(crate) fn used(&self) -> Option<&Handle> {
        self.cached.get()
    }

    /// The circuit in the cache. From now on it is kept up to date.
    pub(crate) fn cached(&self) -> Result<&Arc<CachedCircuit>, Error> {
        if let Some(cached) = self.cached.get() {
            // The first use may have been outside of a runtime.
            self.client.start_tasks();
            return Ok(&cached.0);
        }
        let handle = self.client.registry().handle(&self.name)?;
        self.client.start_tasks();
        Ok(&self.cached.get_or_init(|| handle).0)
    }

    /// The circuit in a response. It updates the cache before the event arrives.
    pub(crate) fn circuit_in(&self, response: Option<v1::Circuit>) -> Result<CircuitStatus, Error> {
        let status = from_proto::required(response)?;
        if let Some(cached) = self.cached.get() {
            cached.0.update_from_response(&status);
        }
        Ok(status)
    }

    /// Reports one successful call exactly once, and waits for the acknowledgement. The outcome
    /// counts at the current generation.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::InvalidArgument`]. [`Error::OutcomeUnknown`] after the
    /// timeout: the report stays queued and still counts once.
    pub async fn success(&self) -> Result<ItemReply, Error> {
        self.report(Item::of(self.name.clone(), Outcome::Success)).await
    }

    /// Reports one failed call, as [`Circuit::success`]. The reason has at most 1 KiB. The failure
    /// has the same class as [`Failure::new`](crate::Failure::new) gives it.
    ///
    /// # Errors
    /// As [`Circuit::success`].
    pub async fn failure(&self, reason: impl Into<Arc<str>>) -> Result<ItemReply, Error> {
        let reason = reason.into();
        let mut item = Item::of(self.name.clone(), Outcome::Failure);
        if let Some(class) = class::of_reason(&reason) {
            item = item.class(class);
        }
        self.report(item.because(reason)).await
    }

    /// Reports outcomes exactly once, and waits for the acknowledgement. The reason loses its
    /// secrets as [that of a call](crate::Failure::reason) does.
    ///
    /// # Errors
    /// As [`Circuit::success`].
    pub async fn report(&self, mut item: Item) -> Result<ItemReply, Error> {
        item.check()?;
        self.client.pool().check_cluster()?;
        item.0.reason = item.0.reason.map(|text| secrets::removed(&text).into());
        match self.client.reports().report(item, self.client.timeout()).await? {
            ItemReply::NotFound => Err(not_registered(&self.name)),
            counted => Ok(counted),
        }
    }

    /// Gives the circuit its policy when a service starts, even while the cluster is down.
    ///
    /// This is [`Circuit::register`], except that a missing answer or a refusal only logs a
    /// warning. The client then decides with this policy, and registers the circuit later. It waits
    /// for the cluster for at most the client's timeout.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the name or the policy is invalid.
    pub async fn declare(&self, policy: Policy) -> Result<(), Error> {
        match self.register(policy).await {
            Err(error @ Error::InvalidArgument { .. }) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, circuit = escaped(&self.name), "the circuit is not registered yet")
            }
            Ok(_) => {}
        }
        Ok(())
    }

    /// Registers the circuit with this policy. Every replica can do this when it starts. An
    /// existing circuit gets the policy if that [follows the deployment](Self::follow_deployment).
    /// A circuit without a policy needs no registration: its first call creates it.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::LimitReached`], or the cluster did not respond. In the
    /// last case the client registers the circuit later, see [`Circuit::register_with`].
    pub async fn register(&self, policy: Policy) -> Result<Registered, Error> {
        self.register_with(policy).await
    }

    /// Registers the circuit. A [`Policy`] alone has the same effect as [`Circuit::register`]. From
    /// now on the client keeps the circuit's state up to date.
    ///
    /// A program can start while the cluster is away. After [`Error::Unreachable`],
    /// [`Error::NoLeader`], [`Error::Overloaded`] or [`Error::OutcomeUnknown`], and if this future
    /// is dropped, the client registers the circuit when the cluster responds. Until then, calls
    /// are decided as [`OnUnreachable`](crate::OnUnreachable) says, with this policy.
    ///
    /// After [`Error::InvalidArgument`], calls of a circuit that does not exist are decided in the
    /// same way, with the default policy.
    ///
    /// # Errors
    /// As [`Circuit::register`]. With [`IfExists::Refuse`] also
    /// [`Error::AlreadyRegistered`], and [`Error::OutcomeUnknown`] if the response is lost.
    /// [`Circuit::follow_deployment`] needs [`IfExists::Keep`]; with another choice the error is
    /// [`Error::InvalidArgument`].
    pub async fn register_with(&self, register: impl Into<Register>) -> Result<Registered, Error> {
        let result = self.try_register(register.into()).await;
        if let Err(error @ Error::InvalidArgument { .. }) = &result
            && let Ok(cached) = self.cached()
        {
            cached.change(|gate, _| gate.registration.has_invalid_policy = true);
            self.client.pool().set_last_error(&error.to_string());
            tracing::warn!(%error, circuit = escaped(&self.name), "a registration is refused");
        }
        result
    }

    async fn try_register(&self, register: Register) -> Result<Registered, Error> {
        register.policy.validate()?;
        register.metadata.validate()?;
        if self.follows_deployment == Some(true) && register.if_exists != IfExists::Keep {
            let message = "a policy that follows the deployment needs `IfExists::Keep`";
            return Err(Error::invalid("if_exists", message));
        }
        let cached = self.cached()?;
        if self.client.pool().is_standalone() {
            return standalone::register(cached, register);
        }
        let follows = match register.if_exists {
            IfExists::Keep => self.client.state().follows(self.follows_deployment),
            _ => Follows::No,
        };
        let pending = PendingRegistration::begin(cached, register.clone(), follows);
        let deadline = Instant::now() + self.client.timeout();
        let mut registered = match send_register(self.client.pool(), cached, &register, deadline).await {
            Ok(registered) => registered,
            // Dropping `pending` has the client send it again.
            Err(error) if error.is_temporary() => return Err(error),
            // An earlier attempt got no answer, and the client has repeated it since.
            Err(Error::AlreadyRegistered {
                circuit: Some(circuit),
                ..
            }) if cached.read(|gate| gate.registration.was_created()) => Registered {
                circuit: *circuit,
                created: true,
                look_alikes: Vec::new(),
                kept: None,
            },
            Err(error) => {
                pending.refuse();
                return Err(error);
            }
        };
        registered.created |= pending.confirm();
        cached.update_from_response(&registered.circuit);
        Ok(registered)
    }

    /// Removes the circuit. Returns whether it existed.
    ///
    /// # Errors
    /// The cluster did not respond. If a response was lost, the retry returns false although the
    /// first attempt removed the circuit.
    pub async fn unregister(&self, reason: Option<&str>) -> Result<bool, Error> {
        if let Some(cached) = self.client.registry().get(&self.name) {
            // The client must not register it again.
            cached.change(|gate, _| gate.registration.forget());
        }
        let (actor, origin) = self.client.caller();
        let request = v1::UnregisterRequest {
            name: Some((&self.name).into()),
            reason: reason.map(str::to_owned),
            actor,
            origin,
        };
        let response = self.client.call(request).await?;
        Ok(response.existed)
    }

    /// The full status of the circuit, linearizable.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the cluster did not respond.
    pub async fn status(&self) -> Result<CircuitStatus, Error> {
        self.status_at(Consistency::Default).await
    }

    /// As [`Circuit::status`], with another consistency.
    ///
    /// # Errors
    /// As [`Circuit::status`].
    pub async fn status_at(&self, consistency: Consistency) -> Result<CircuitStatus, Error> {
        if self.client.pool().is_standalone() {
            return standalone::status(self.cached()?);
        }
        let request = v1::StatusRequest {
            name: Some((&self.name).into()),
            consistency: consistency.to_proto(),
        };
        let response = self.client.call(request).await?;
        self.circuit_in(response.circuit)
    }

    /// Whether the circuit would admit a call now, as the node knows it. Takes no permit.
    ///
    /// # Errors
    /// As [`Circuit::status`].
    pub async fn available(&self) -> Result<Availability, Error> {
        self.available_at(Consistency::Default).await
    }

    /// As [`Circuit::available`], with another consistency.
    ///
    /// # Errors
    /// As [`Circuit::status`].
    pub async fn available_at(&self, consistency: Consistency) -> Result<Availability, Error> {
        let request = v1::AvailableRequest {
            name: Some((&self.name).into()),
            consistency: consistency.to_proto(),
        };
        from_proto::availability(self.client.call(request).await?)
    }

    /// The policy of the circuit: the options set on the circuit itself, and the policy in effect.
    ///
    /// # Errors
    /// As [`Circuit::status`].
    pub async fn config(&self) -> Result<Config, Error> {
        self.client.get_config(Some(&self.name)).await
    }

    /// Changes the policy of the circuit. Its state stays. Returns the policy in effect, and
    /// whether anything changed.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::InvalidArgument`], [`Error::OutcomeUnknown`], or the cluster
    /// did not respond.
    pub async fn configure(&self, options: Configure) -> Result<(EffectivePolicy, bool), Error> {
        self.client
            .set_config(Some(&self.name), options, None, None)
            .await
    }

    /// Opens the circuit manually. `expiry` applies to this opening only. `None`: as the policy
    /// says. Returns the circuit's new status.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::InvalidArgument`], [`Error::OutcomeUnknown`], or the cluster
    /// did not respond.
    pub async fn open(&self, expiry: Option<Expiry>, reason: Option<&str>) -> Result<CircuitStatus, Error> {
        let (actor, origin) = self.client.caller();
        let request = v1::OpenCircuitRequest {
            name: Some((&self.name).into()),
            expiry: expiry.map(Into::into),
            reason: reason.map(str::to_owned),
            actor,
            origin,
        };
        let response = self.client.call(request).await?;
        self.circuit_in(response.circuit)
    }

    /// Closes the circuit manually. It keeps its failure count, so one more failure may open it
    /// again; see [`Circuit::reset`].
    ///
    /// # Errors
    /// As [`Circuit::open`].
    pub async fn close(&self, reason: Option<&str>) -> Result<CircuitStatus, Error> {
        let (actor, origin) = self.client.caller();
        let request = v1::CloseCircuitRequest {
            name: Some((&self.name).into()),
            reason: reason.map(str::to_owned),
            actor,
            origin,
        };
        let response = self.client.call(request).await?;
        self.circuit_in(response.circuit)
    }

    /// Closes the circuit manually, and clears its failure count and its number of openings in a
    /// row.
    ///
    /// # Errors
    /// As [`Circuit::open`].
    pub async fn reset(&self, reason: Option<&str>) -> Result<CircuitStatus, Error> {
        let (actor, origin) = self.client.caller();
        let request = v1::ResetCircuitRequest {
            name: Some((&self.name).into()),
            reason: reason.map(str::to_owned),
            actor,
            origin,
        };
        let response = self.client.call(request).await?;
        self.circuit_in(response.circuit)
    }
}
