//! Registrations, configurations and manual operations. Each request is sent only once.

use std::time::Duration;

use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::{VOCABULARY, v1};
use rand::RngExt;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{BETWEEN_ATTEMPTS, Client, LABEL_KEY, ONCE, RETRY_TIMEOUT, is_quiet, may_unregister};
use crate::circuits::{CircuitIndex, expiry};
use crate::controls::metadata;
use crate::history::{Action, Answer};
use crate::rpc::{Failure, timed};
use crate::rules::{OptionName, Options};

impl Client {
    /// Registers all circuits, with retries.
    ///
    /// # Errors
    /// The last failure, if a registration is not acknowledged for a long time.
    pub async fn register_all(&mut self) -> Result<(), Failure> {
        for circuit in 0..self.circuits.len() {
            let deadline = Instant::now() + RETRY_TIMEOUT;
            while let Err(failure) = self.register_as_specified(circuit).await {
                if Instant::now() > deadline {
                    return Err(failure);
                }
                tokio::time::sleep(BETWEEN_ATTEMPTS).await;
            }
        }
        Ok(())
    }

    /// Registers a circuit that mostly exists already. Then it stays unchanged or gets another
    /// policy.
    pub(super) async fn register(&mut self, circuit: CircuitIndex) {
        // The history contains the result.
        let _ = if is_quiet(circuit) || self.rng.random_bool(0.6) {
            self.register_as_specified(circuit).await
        } else {
            let options = self.circuits.other_options(circuit, &mut self.rng);
            let policy = self.circuits.with_random_rules(circuit, options, &mut self.rng);
            let update = self.rng.random_bool(0.5);
            self.register_with(circuit, policy, update).await
        };
    }

    async fn register_as_specified(&mut self, circuit: CircuitIndex) -> Result<(), Failure> {
        let policy = self.circuits.get(circuit).policy.clone();
        self.register_with(circuit, policy, false).await
    }

    async fn register_with(
        &mut self,
        circuit: CircuitIndex,
        policy: v1::Policy,
        update: bool,
    ) -> Result<(), Failure> {
        let label = self.reason("register");
        let if_exists = if update {
            v1::IfExists::Update
        } else {
            v1::IfExists::Keep
        };
        let request = v1::RegisterRequest {
            name: self.name(circuit),
            policy: Some(policy.clone()),
            if_exists: if_exists.into(),
            metadata: metadata(circuit)
                .into_iter()
                .chain([(LABEL_KEY.to_owned(), label.clone())])
                .collect(),
            // An update replaces all options that the client knows.
            vocabulary: VOCABULARY,
            ..Default::default()
        };
        let action = Action::Register {
            circuit,
            label,
            policy: Options::of(&policy),
            update,
        };
        self.call_once(
            action,
            |mut client| async move { client.register(timed(request, ONCE)).await },
            Answer::registered,
        )
        .await
        .map(|_| ())
    }

    /// Unregisters and registers a circuit if its kind allows that. Otherwise only registers it.
    pub(super) async fn unregister_and_register(&mut self, circuit: CircuitIndex) {
        if !may_unregister(circuit) {
            return self.register(circuit).await;
        }
        let reason = self.reason("unregister");
        let request = v1::UnregisterRequest {
            name: self.name(circuit),
            reason: Some(reason.clone()),
            ..Default::default()
        };
        let gone = self
            .call_once(
                Action::Unregister { circuit, reason },
                |mut client| async move { client.unregister(timed(request, ONCE)).await },
                |response| Answer::Unregistered {
                    existed: response.existed,
                    at: response.header.as_ref().map_or(0, |header| header.revision),
                },
            )
            .await;
        // Mostly this client registers the circuit again soon; otherwise another one does so later.
        if gone.is_ok() && self.rng.random_bool(0.8) {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..60))).await;
            self.register(circuit).await;
        }
    }

    pub(super) async fn configure(&mut self, circuit: CircuitIndex) {
        // Quiet circuits keep their policy, so that the lifetime of their permits stays the same.
        let circuit = if is_quiet(circuit) { circuit + 1 } else { circuit };
        let circuit = circuit.min(self.circuit_count - 1);
        let (set, clear) = if self.rng.random_bool(0.3) {
            // No client sets this option by hand. Otherwise `clear` would show the registered
            // value, and the checks do not model layers.
            (v1::Policy::default(), vec![OptionName::Probes])
        } else {
            (self.some_options(circuit), Vec::new())
        };
        // The history contains the result.
        let _ = self.configure_with(Some(circuit), set, clear).await;
    }

    /// Removes the limits of half-open states, with retries. Otherwise a circuit without calls
    /// opens again and again.
    ///
    /// # Errors
    /// The last failure, if a configuration is not acknowledged for a long time.
    pub async fn end_half_open_limits(&mut self) -> Result<(), Failure> {
        let set = v1::Policy {
            half_open_timeout_ms: Some(0),
            ..Default::default()
        };
        let circuits = self.circuits.clone();
        for circuit in (0..circuits.len()).filter(|circuit| circuits.has_rules(*circuit)) {
            let deadline = Instant::now() + RETRY_TIMEOUT;
            while let Err(failure) = self.configure_with(Some(circuit), set.clone(), Vec::new()).await {
                if Instant::now() > deadline {
                    return Err(failure);
                }
                tokio::time::sleep(BETWEEN_ATTEMPTS).await;
            }
        }
        Ok(())
    }

    pub(super) async fn configure_all(&mut self) {
        let set = Options {
            max_attempts: self.rng.random_bool(0.5).then(|| self.rng.random_range(2..=6)),
            successes: self.rng.random_bool(0.5).then(|| self.rng.random_range(1..=3)),
            probes: self.rng.random_bool(0.5).then(|| self.rng.random_range(1..=3)),
            ..Options::default()
        };
        let is_set = |option: &OptionName| match option {
            OptionName::MaxAttempts => set.max_attempts.is_some(),
            OptionName::Probes => set.probes.is_some(),
            OptionName::Successes => set.successes.is_some(),
        };
        let clear = OptionName::ALL.into_iter().filter(|option| !is_set(option));
        let clear = clear.collect();
        // The history contains the result.
        let _ = self.configure_with(None, set.wire(), clear).await;
    }

    /// Random values for one part of a policy.
    fn some_options(&mut self, circuit: CircuitIndex) -> v1::Policy {
        if self.circuits.has_rules(circuit) && self.rng.random_bool(0.5) {
            return self
                .circuits
                .with_random_rules(circuit, Options::default(), &mut self.rng);
        }
        let all = self.circuits.other_options(circuit, &mut self.rng);
        let some = match self.rng.random_range(0..3) {
            0 => Options {
                max_attempts: all.max_attempts,
                successes: all.successes,
                ..Options::default()
            },
            1 => Options {
                probe_timeout_ms: all.probe_timeout_ms,
                ..Options::default()
            },
            _ => Options {
                max_attempts: None,
                successes: None,
                probes: None,
                probe_timeout_ms: None,
                // Returns to openings of one length, if they were progressive.
                progressive: Some(all.progressive.unwrap_or(false)),
                ..all
            },
        };
        some.wire()
    }

    pub(super) async fn configure_with(
        &mut self,
        circuit: Option<CircuitIndex>,
        policy: v1::Policy,
        clear: Vec<OptionName>,
    ) -> Result<(), Failure> {
        let set = Options::of(&policy);
        let request = v1::ConfigureRequest {
            name: circuit.and_then(|circuit| self.name(circuit)),
            policy: Some(policy),
            clear: clear.iter().map(|option| option.name().to_owned()).collect(),
            global: None,
            ..Default::default()
        };
        let action = Action::Configure { circuit, set, clear };
        self.call_once(
            action,
            |mut client| async move { client.configure(timed(request, ONCE)).await },
            |response| Answer::Configured {
                changed: response.changed,
                rules: crate::rules::Rules::shown(&response.policy.clone().unwrap_or_default()),
                at: response.header.as_ref().map_or(0, |header| header.revision),
            },
        )
        .await
        .map(|_| ())
    }

    pub(super) async fn open(&mut self, circuit: CircuitIndex) {
        let expiry_ms = self
            .rng
            .random_bool(0.7)
            .then(|| self.rng.random_range(100..1500));
        let reason = self.reason("open");
        let request = v1::OpenCircuitRequest {
            name: self.name(circuit),
            expiry: expiry_ms.map(expiry),
            reason: Some(reason.clone()),
            ..Default::default()
        };
        let action = Action::Open {
            circuit,
            expiry_ms,
            reason,
        };
        self.manual(action, |mut client| async move {
            client.open_circuit(timed(request, ONCE)).await
        })
        .await;
    }

    pub(super) async fn close(&mut self, circuit: CircuitIndex) {
        let reason = self.reason("close");
        let request = v1::CloseCircuitRequest {
            name: self.name(circuit),
            reason: Some(reason.clone()),
            ..Default::default()
        };
        self.manual(Action::Close { circuit, reason }, |mut client| async move {
            client.close_circuit(timed(request, ONCE)).await
        })
        .await;
    }

    pub(super) async fn reset(&mut self, circuit: CircuitIndex) {
        let reason = self.reason("reset");
        let request = v1::ResetCircuitRequest {
            name: self.name(circuit),
            reason: Some(reason.clone()),
            ..Default::default()
        };
        self.manual(Action::Reset { circuit, reason }, |mut client| async move {
            client.reset_circuit(timed(request, ONCE)).await
        })
        .await;
    }

    /// Sends a manual operation once, because the node could not distinguish a retry from a second
    /// operation.
    async fn manual<Fut>(&mut self, action: Action, act: impl FnOnce(CircuitsClient<Channel>) -> Fut)
    where
        Fut: Future<Output = Result<Response<v1::ManualResponse>, Status>>,
    {
        // The history contains the result.
        let _ = self.call_once(action, act, Answer::changed).await;
    }
}
