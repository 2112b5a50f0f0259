//! Compares what the rules for fleets mean for single clients.

use brama_core::circuit::StateName;
use brama_core::command::{CircuitId, Command};
use brama_core::controller::decision::{Action, Decision};
use proptest::prelude::*;

use super::Pair;
use crate::model::operation::CLIENTS;
use crate::support::{TERM, name};

impl Pair {
    pub(super) fn decide(&mut self, action: &Action, this_term: bool, this_generation: bool) {
        let Some(at) = self.model.find(&name("a")) else {
            return;
        };
        let circuit = &self.model.circuits[at];
        self.machine.ok(Command::Decide {
            term: TERM - u64::from(!this_term),
            decisions: vec![Decision {
                circuit: CircuitId(circuit.id),
                generation: circuit.status.generation - u64::from(!this_generation),
                action: action.clone(),
            }],
        });
        if this_term && this_generation {
            self.model.decide(at, action);
            self.model.tell_conditions();
        }
    }

    pub(super) fn compare_clients(&self) -> Result<(), TestCaseError> {
        let (machine, now) = (&self.machine.machine, self.machine.now());
        for circuit in &self.model.circuits {
            let (name, fleet) = (&circuit.status.name, &circuit.fleet);
            let wait = fleet.wait.filter(|_| fleet.grace.is_none());
            prop_assert_eq!(machine.waits_since(name), wait.map(|(since, _)| since));

            let is_closed = circuit.status.state == StateName::Closed;
            let mut expected = Vec::new();
            for (&client, stop) in &fleet.stops {
                if circuit.mode.is_none() && stop.lasts(now) {
                    let pause = (stop.probe_at, stop.pause_ms, stop.revision, stop.reason.clone());
                    expected.push((
                        client,
                        stop.rule.clone(),
                        stop.since,
                        stop.probe_at,
                        is_closed.then_some(pause),
                    ));
                }
            }
            let stopped = machine.suspended_clients(name, now).into_iter().map(|stop| {
                let told = machine.suspension(name, &[stop.session], now);
                let pause = told.map(|told| (told.ends_at, told.pause_ms, told.revision, told.reason));
                (stop.session, stop.rule, stop.since, stop.probe_at, pause)
            });
            prop_assert_eq!(stopped.collect::<Vec<_>>(), expected);

            if circuit.mode.is_none() && circuit.status.state == StateName::HalfOpen {
                let to_all = machine.available(name, now).unwrap().available;
                for client in CLIENTS {
                    let found = machine.available_to(name, Some(client), now).unwrap();
                    let is_barred = circuit.barred_until(client, now).is_some();
                    prop_assert_eq!(found.available, to_all && !is_barred, "client {}", client);
                }
            }
        }
        Ok(())
    }
}
