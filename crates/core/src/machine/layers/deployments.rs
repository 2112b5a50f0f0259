//! Applies the commands that make the policy of a circuit follow the deployments of a service.
//! [`crate::layers::deployment`] explains the rules and their terms. A declaration changes only
//! the [layer](crate::layers) of the code, which is the *registered* policy.

use crate::circuit::Circuit;
use crate::command::reply::Answer;
use crate::command::{Caller, Declare, Registrant};
use crate::layers::deployment::{Claim, Declarer, Process, ReleaseChoice, Rollout, Standing};
use crate::layers::{Field, LayerChange, LayerKind, Layers, Settings, Target};
use crate::machine::Machine;
use crate::policy::{ClassRules, OptionSet, Policy, PolicyChange};
use crate::types::ids::{CircuitId, CircuitName, Name};
use crate::types::time::ClusterTime;

impl Machine {
    /// Registers a circuit for a process that follows its deployment. The declared policy replaces
    /// the registered one if the process is the newest.
    pub(in crate::machine) fn declare(&mut self, Declare { register, process }: &Declare) -> Answer {
        let register = &*self.stored_registration(register);
        let (now, lists) = (self.state.time, self.state.feature_level.remembers_releases());
        let Some(id) = self.circuits.id(&register.name) else {
            let mut declarer = Declarer::new(process, None, now);
            if lists {
                declarer.list(process, &register.policy, true, now);
            }
            let id = self.create_circuit(register, Some(declarer))?;
            return self.registered(id, true);
        };
        let standing = self.standing(&register.name, process);
        self.complete_registration(id, register)?;
        let last = self.declarer(&register.name).cloned();
        let must_settle = self.must_settle(&register.name, &register.policy, process);
        if standing == Standing::Newest && !must_settle {
            let service = last.as_ref().map(|last| last.process.service.clone());
            let mut layers = self.circuit_layers(id);
            let is_new = layers.code.policy != register.policy || service.as_ref() != Some(&process.service);
            let mut declarer = Declarer::new(process, last.as_ref().filter(|_| !is_new), now);
            // A service that has asked for the circuit keeps it when its code drops the option.
            if let Some(own) = last
                .as_ref()
                .filter(|last| last.process.service == process.service)
                && own.process.claim == Claim::Explicit
            {
                declarer.process.claim = Claim::Explicit;
            }
            if register.registrant != Registrant::Operator && self.has_operator_code(id) {
                layers.hand = with_operator_values(&layers, &register.policy);
            }
            if lists {
                let own = last.filter(|last| last.process.service == process.service);
                declarer.releases = own.map_or_else(Vec::new, |own| own.releases_or(&layers.code.policy));
                declarer.list(process, &register.policy, true, now);
            }
            self.change(id, |circuit, _| circuit.set_declarer(Some(declarer)));
            if is_new {
                let change = LayerChange {
                    kind: LayerKind::Code,
                    owner: process.service.clone(),
                    previous_owner: service.filter(|service| *service != process.service),
                    change: PolicyChange::of(&layers.code.policy, &register.policy),
                    removed: false,
                };
                layers.code = register.policy.clone().into();
                self.set_layers(id, &layers, change, &register.caller);
                if register.registrant == Registrant::Operator {
                    self.change(id, |circuit, _| circuit.set_has_operator_options(true));
                }
            }
        } else if let Some(last) =
            last.filter(|last| must_settle || (lists && last.is_older_of_service(process)))
        {
            // The policy stays. The process is only added to its release, so that its policy can
            // apply later.
            let mut declarer = Declarer::new(&last.process, Some(&last), now);
            declarer.releases = last.releases_or(&self.circuit_layers(id).code.policy);
            declarer.list(process, &register.policy, false, now);
            self.change(id, |circuit, _| circuit.set_declarer(Some(declarer)));
        }
        self.change(id, |circuit, _| circuit.active_at = now);
        self.registered(id, false)
    }

    /// Applies [`Action::FollowRelease`](crate::controller::decision::Action::FollowRelease): the
    /// leader has chosen a declared policy whose processes still run. Nothing happens if a newer
    /// process has declared since that choice.
    pub(in crate::machine) fn follow_release(&mut self, id: CircuitId, choice: &ReleaseChoice) {
        let declarer = self.circuits.get(id).and_then(|circuit| circuit.declarer());
        let judged = declarer.filter(|declarer| declarer.process.started_at == choice.newest_start);
        let Some(mut declarer) = judged.cloned() else {
            return;
        };
        let has_operator_code = self.has_operator_code(id);
        let policy = declarer.follow(choice.release, self.state.feature_level);
        declarer.forget(&choice.ended);
        let service = declarer.process.service.clone();
        self.change(id, |circuit, _| circuit.set_declarer(Some(declarer)));
        let mut layers = self.circuit_layers(id);
        let Some(policy) = policy.filter(|policy| **policy != layers.code.policy) else {
            return;
        };
        let change = LayerChange::new(
            LayerKind::Code,
            service,
            PolicyChange::of(&layers.code.policy, &policy),
        );
        if has_operator_code {
            layers.hand = with_operator_values(&layers, &policy);
        }
        layers.code = Policy::clone(&policy).into();
        let caller = Caller {
            actor: Some("the processes that still run".into()),
            ..Caller::default()
        };
        self.set_layers(id, &layers, change, &caller);
    }

    /// Whether the layer of the code has what an operator has registered, and no deployment may
    /// erase. What an operator has declared for a service is that service's.
    fn has_operator_code(&self, id: CircuitId) -> bool {
        let Some(circuit) = self.circuits.get(id) else {
            return false;
        };
        let is_declared = |declarer: &Declarer| {
            let current = declarer.releases.last();
            current.is_none_or(|release| *release.policy == self.layers_of_circuit(circuit).code.policy)
        };
        self.state.feature_level.follows_by_default()
            && circuit.registration().has_operator_options
            && !circuit.declarer().is_some_and(is_declared)
    }

    /// The circuits for which processes have declared several policies. This method reads all
    /// circuits.
    pub fn rollouts(&self) -> Vec<Rollout> {
        let rollouts = self.circuits.iter().filter_map(|(id, circuit)| {
            let declarer = circuit
                .declarer()
                .filter(|declarer| declarer.releases.len() > 1)?;
            Some(Rollout {
                circuit: id,
                generation: circuit.generation,
                name: circuit.name.clone(),
                newest: declarer.process.clone(),
                releases: declarer.releases.clone(),
            })
        });
        rollouts.collect()
    }

    /// Forgets the service whose deployments a circuit follows, so that another service can take
    /// over. The policy stays. Returns whether there was such a service. This is
    /// `brama configure --release`.
    pub(in crate::machine) fn stop_following(&mut self, id: CircuitId, caller: &Caller) -> bool {
        let Some(declarer) = self.circuits.get(id).and_then(|circuit| circuit.declarer()) else {
            return false;
        };
        let service = declarer.process.service.clone();
        let change = LayerChange {
            removed: true,
            ..LayerChange::new(LayerKind::Code, service, PolicyChange::default())
        };
        // The service's values must not pass for an operator's afterwards.
        if self.state.feature_level.follows_by_default() && !self.has_operator_code(id) {
            self.change(id, |circuit, _| circuit.set_has_operator_options(false));
        }
        self.change(id, |circuit, _| circuit.set_declarer(None));
        self.set_layers(id, &self.circuit_layers(id), change, caller);
        true
    }

    pub(in crate::machine) fn declarer(&self, name: &CircuitName) -> Option<&Declarer> {
        self.circuit(name)?.declarer()
    }

    /// The service whose deployments the policy of a circuit follows.
    pub fn followed_service(&self, name: &CircuitName) -> Option<Name> {
        Some(self.declarer(name)?.process.service.clone())
    }

    /// Whether a process is the newest of the circuit's service, so that its declaration would
    /// replace the registered policy.
    pub fn standing(&self, name: &CircuitName, process: &Process) -> Standing {
        match self.declarer(name) {
            Some(declarer) => declarer.standing_of(process),
            // Nobody has registered a circuit that a manual command has brought back.
            None if process.claim == Claim::ByDefault && !self.awaits_registration(name) => {
                let keeps_policy = |circuit: &Circuit| {
                    !self.state.feature_level.takes_first_policy()
                        || self.layers_of_circuit(circuit).code.policy != Policy::default()
                };
                (self.circuit(name).filter(|circuit| keeps_policy(circuit)))
                    .map_or(Standing::Newest, |_| Standing::Shared)
            }
            None => Standing::Newest,
        }
    }

    /// Whether a process declares a policy that [has
    /// lost](crate::layers::deployment::Release::has_lost), and has not settled yet. Its
    /// declaration then does not replace the registered policy.
    pub fn must_settle(&self, name: &CircuitName, policy: &Policy, process: &Process) -> bool {
        let (declarer, policy) = (self.declarer(name), self.stored_code(name, policy));
        declarer.is_some_and(|declarer| declarer.must_settle(process, &policy, self.state.time))
    }

    /// Whether a declaration for a registered circuit is worth an entry in the Raft log at `now`.
    /// If a deployment starts many processes with an unchanged policy, most of their declarations
    /// are not.
    pub fn needs_declaration(
        &self,
        name: &CircuitName,
        policy: &Policy,
        process: &Process,
        now: ClusterTime,
    ) -> bool {
        let Some(declarer) = self.declarer(name) else {
            return self.standing(name, process) == Standing::Newest;
        };
        let policy = &*self.stored_code(name, policy);
        let lacks = || self.state.feature_level.remembers_releases() && declarer.lacks(process, policy, now);
        if declarer.must_settle(process, policy, now) {
            return lacks();
        }
        if declarer.standing_of(process) != Standing::Newest {
            return declarer.is_older_of_service(process) && lacks();
        }
        declarer.takes_confirmation(now)
            || declarer.process.service != process.service
            || (process.claim == Claim::Explicit && declarer.process.claim != Claim::Explicit)
            || self.layers_of(&Target::Circuit(name.clone())).code.policy != *policy
            || lacks()
    }

    /// The options in which the registered policy of a circuit differs from `declared`, and for
    /// which that makes a difference.
    ///
    /// An option is left out if the circuit has the value anyway that `declared` would give it. For
    /// example, `declared` sets `max_attempts` to 5, and the registered policy does not set it. The
    /// default is 5 too, so the option is left out.
    pub fn code_differences(&self, name: &CircuitName, declared: &Policy) -> Vec<Field> {
        let Some(circuit) = self.circuit(name) else {
            return Vec::new();
        };
        let layers = self.layers_of(&Target::Circuit(name.clone()));
        let declared = &*self.stored_code(name, declared);
        let differing = OptionSet::differing(&layers.code.policy, declared);
        if differing.is_empty() {
            return Vec::new();
        }
        let replaced = Layers {
            code: declared.clone().into(),
            ..layers
        };
        // Compare with the declared values themselves, even where a file or an operator would
        // overrule them.
        let wanted = replaced.merged().policy.overlaid(declared);
        let wanted = self
            .state
            .resolve_policy(self.state.profiles.of(circuit), &wanted);
        let current = self.state.policy_values(circuit);
        let effective = OptionSet::differing(&wanted.all_values(), &current.all_values());
        Field::of(differing.intersection(effective)).collect()
    }
}

/// The values by hand, with those that an operator has registered in the layer of the code, before
/// `declared` replaces it. So each value that applies keeps applying.
///
/// A value that `declared` has too passes to the code. A program of the plain API registers as an
/// operator, and its next release must be able to change its own values.
pub(in crate::machine) fn with_operator_values(layers: &Layers, declared: &Policy) -> Settings {
    let Layers { hand, file, code } = layers;
    let differing = OptionSet::differing(&code.policy, declared);
    let mut staying = code.only(differing).without(layers.above_code());
    staying.policy.classes = code.policy.classes.as_ref().and_then(|registered| {
        let mut own = match &declared.classes {
            Some(declared) if !registered.replaces() => registered.beyond(declared, None)?,
            Some(declared) if **declared == **registered => return None,
            _ => registered.clone(),
        };
        // A rule of the file must stay before the registered one.
        match &file.policy.classes {
            Some(file) if file.replaces() => return None,
            Some(file) if own.replaces() => own = file.over(&own),
            Some(file) => own = file.over(&own).beyond(file, None)?,
            None => {}
        }
        ClassRules::of_layers(hand.policy.classes.iter().chain([&own]))
    });
    hand.overlaid(&staying)
}
