//! Lets the registered policy of a circuit follow [deployments](crate::deployment).

use super::Machine;
use crate::command::Caller;
use crate::deployment::{Declare, Declarer, Process, Standing};
use crate::ids::{CircuitId, CircuitName, Name};
use crate::layers::{Field, LayerChange, LayerKind, Layers, Target};
use crate::policy::{OptionSet, Policy, PolicyChange};
use crate::reply::Answer;
use crate::time::ClusterTime;

impl Machine {
    pub(super) fn declare(&mut self, Declare { register, process }: &Declare) -> Answer {
        let now = self.state.time;
        let Some(id) = self.circuits.id(&register.name) else {
            let id = self.create_circuit(register, Some(Declarer::new(process, None, now)))?;
            return self.registered(id, true);
        };
        if self.standing(&register.name, process) == Standing::Newest {
            let last = self.declarer(&register.name).cloned();
            let service = last.as_ref().map(|last| last.process.service.clone());
            let mut layers = self.circuit_layers(id);
            let is_new = layers.code.policy != register.policy || service.as_ref() != Some(&process.service);
            let declarer = Declarer::new(process, last.as_ref().filter(|_| !is_new), now);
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
            }
        }
        self.change(id, |circuit, _| circuit.active_at = now);
        self.registered(id, false)
    }

    /// Forgets the service whose deployments a circuit follows. Returns whether there was one.
    pub(super) fn release(&mut self, id: CircuitId, caller: &Caller) -> bool {
        let Some(declarer) = self.circuits.get(id).and_then(|circuit| circuit.declarer()) else {
            return false;
        };
        let change = LayerChange {
            kind: LayerKind::Code,
            owner: declarer.process.service.clone(),
            previous_owner: None,
            change: PolicyChange::default(),
            removed: true,
        };
        self.change(id, |circuit, _| circuit.set_declarer(None));
        self.set_layers(id, &self.circuit_layers(id), change, caller);
        true
    }

    fn declarer(&self, name: &CircuitName) -> Option<&Declarer> {
        self.circuit(name)?.declarer()
    }

    /// The service whose deployments the policy of a circuit follows.
    pub fn followed_service(&self, name: &CircuitName) -> Option<Name> {
        Some(self.declarer(name)?.process.service.clone())
    }

    /// Whether a process decides about the registered policy of a circuit.
    pub fn standing(&self, name: &CircuitName, process: &Process) -> Standing {
        let declarer = self.declarer(name);
        declarer.map_or(Standing::Newest, |declarer| declarer.standing_of(process))
    }

    /// Whether a declaration for a registered circuit is worth a write at `now`. In a large rollout
    /// with an unchanged policy, most are not.
    pub fn needs_declaration(
        &self,
        name: &CircuitName,
        policy: &Policy,
        process: &Process,
        now: ClusterTime,
    ) -> bool {
        let Some(declarer) = self.declarer(name) else {
            return true;
        };
        declarer.standing_of(process) == Standing::Newest
            && (declarer.takes_confirmation(now)
                || declarer.process.service != process.service
                || self.layers_of(&Target::Circuit(name.clone())).code.policy != *policy)
    }

    /// The options in which the registered policy of a circuit differs from `declared`, without
    /// those for which that makes no difference.
    pub fn code_differences(&self, name: &CircuitName, declared: &Policy) -> Vec<Field> {
        let Some(circuit) = self.circuit(name) else {
            return Vec::new();
        };
        let layers = self.layers_of(&Target::Circuit(name.clone()));
        let differing = OptionSet::differing(&layers.code.policy, declared);
        if differing.is_empty() {
            return Vec::new();
        }
        let replaced = Layers {
            code: declared.clone().into(),
            ..layers
        };
        // A declared value counts also if another layer hides it.
        let wanted = replaced.merged().policy.overlaid(declared);
        let wanted = self
            .state
            .resolve_policy(self.state.profiles.of(circuit), &wanted);
        let current = self.state.policy_values(circuit);
        let effective = OptionSet::differing(&wanted.all_values(), &current.all_values());
        Field::of(differing.intersection(effective)).collect()
    }
}
