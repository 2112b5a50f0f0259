//! Changes the limits of the cluster, and checks the limit of circuits that a token has.

use std::sync::Arc;

use super::Machine;
use crate::access::Rights;
use crate::command::reply::{Answer, Refusal, Reply};
use crate::command::{RecordAction, SetLimits};
use crate::selector::Pattern;
use crate::types::caller::Caller;

impl Machine {
    pub(super) fn set_limits(&mut self, set: &SetLimits) -> Answer {
        let Some(bootstrap) = &mut self.state.bootstrap else {
            return Err(Refusal::invalid(
                "limits",
                "cannot change before the cluster is created",
            ));
        };
        let (before, after) = (bootstrap.limits, bootstrap.limits.with(set.limits));
        if before == after {
            return Ok(Reply::Done);
        }
        Arc::make_mut(bootstrap).limits = after;
        let changes: Vec<_> = std::iter::zip(before.named(), after.named())
            .filter(|(before, after)| before != after)
            .map(|((name, before), (_, after))| format!("{name} from {before} to {after}"))
            .collect();
        // The event also shortens the event log to its new limits. Its text is part of the hash.
        self.record_action(&RecordAction {
            action: format!("change {}", changes.join(", ")).into(),
            caller: set.caller.clone(),
        });
        Ok(Reply::Done)
    }

    /// Checks whether the token of this caller can register another circuit.
    pub(super) fn check_token_limit(&self, caller: &Caller) -> Result<(), Refusal> {
        let Some(token) = caller.token().and_then(|name| self.state.tokens.get(name)) else {
            return Ok(());
        };
        match token.rights.max_circuits {
            Some(limit) if self.circuits_in_scopes(&token.rights) >= limit => {
                let token = token.name.to_string();
                Err(Refusal::TooManyCircuitsForToken { token, limit })
            }
            _ => Ok(()),
        }
    }

    /// The number of circuits in the scopes of these rights. For the rights of a token with
    /// [`Rights::max_circuits`], the time does not depend on that number.
    pub fn circuits_in_scopes(&self, rights: &Rights) -> u64 {
        if rights.scopes.is_empty() {
            return self.circuit_count();
        }
        disjoint(&rights.scopes)
            .map(|scope| self.circuits.count_in(scope))
            .sum()
    }

    /// Lets the table count the circuits that the limits of the current tokens depend on.
    pub(super) fn count_limited_scopes(&mut self) {
        let rights = self.state.tokens.iter().map(|token| &token.rights);
        let limited = rights.filter(|rights| rights.max_circuits.is_some());
        self.circuits
            .keep_counts(limited.flat_map(|rights| disjoint(&rights.scopes)));
    }
}

/// Leaves out names and prefixes that another one includes, so that no circuit counts twice.
fn disjoint(scopes: &[Pattern]) -> impl Iterator<Item = &Pattern> {
    scopes.iter().enumerate().filter_map(|(at, scope)| {
        let includes = |(other_at, other): (usize, &Pattern)| match other == scope {
            true => other_at < at,
            false => other.covers(scope),
        };
        (!scopes.iter().enumerate().any(includes)).then_some(scope)
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::access::{Credential, Role};
    use crate::circuit::{self, Circuit};
    use crate::command::CreateToken;
    use crate::types::ids::CircuitName;

    const SCOPES: &[Option<&str>] = &[None, Some("a"), Some("ab"), Some("aé"), Some("b")];
    const PATTERNS: &[&str] = &["", "*", "a", "a*", "ab", "ab*", "aé*", "b"];

    proptest! {
        /// Each step adds or removes a circuit. The token is created between them.
        #[test]
        fn the_count_of_a_token_is_that_of_the_circuits_in_its_scopes(
            scopes in vec(select(PATTERNS), 0..4),
            steps in vec((select(SCOPES), select(&["x", "y"][..])), 1..30),
            created_at in 0..10_usize,
        ) {
            let rights = Rights {
                role: Role::Report,
                scopes: scopes.into_iter().map(Pattern::new).collect(),
                max_circuits: Some(1),
                ..Rights::ALL
            };
            let mut machine = Machine::new();
            machine.digest.set_level(crate::FeatureLevel::NEWEST);
            for (step, (scope, identifier)) in steps.into_iter().enumerate() {
                if step == created_at {
                    let create = CreateToken {
                        name: "jobs".into(),
                        credential: Credential::Certificate,
                        rights: rights.clone(),
                        caller: Caller::default(),
                    };
                    prop_assert!(machine.create_token(&create).is_ok());
                }
                let name = CircuitName::new(scope, identifier)?;
                if let Some(id) = machine.circuits.id(&name) {
                    machine.circuits.remove(id);
                } else {
                    machine.circuits.insert(Circuit { name, ..circuit::sample(0) });
                }
                let circuits = machine.circuits.iter();
                let included = circuits.filter(|(_, circuit)| rights.include_scope(circuit.name.scope.as_deref()));
                prop_assert_eq!(machine.circuits_in_scopes(&rights), included.count() as u64);
            }
        }
    }
}
