//! Finds the circuits whose policy may follow the deployments of a service, although the service
//! has not asked for that.
//!
//! The cluster does not know who has registered a circuit that follows no service. So the policy is
//! taken to be a service's own only if no node knows another service that calls the circuit.

use std::collections::HashSet;

use tokio::time::Instant;

use brama_core::layers::deployment::{Claim, Process, Standing};
use brama_core::{CircuitName, ClusterTime};
use brama_proto::{convert, v1};

use crate::api::Api;

impl Api {
    /// Those of the circuits that follow no service, and that no other service calls. If the nodes
    /// cannot tell, there are none, and the next process of the service asks again.
    pub(super) async fn called_only_by(
        &self,
        service: &str,
        mut names: HashSet<CircuitName>,
        deadline: Instant,
    ) -> HashSet<CircuitName> {
        if names.is_empty() {
            return names;
        }
        let deployment = v1::Deployment {
            service: service.to_owned(),
            ..Default::default()
        };
        let process = Process {
            claim: Claim::ByDefault,
            ..convert::process(&deployment, ClusterTime::ZERO)
        };
        self.replica.read(|machine| {
            let can_follow = machine.feature_level().follows_by_default() && !service.is_empty();
            names.retain(|name| can_follow && machine.standing(name, &process) == Standing::Shared);
        });
        if names.is_empty() {
            return names;
        }
        let question = v1::NodeClientsRequest {
            shared: Some(v1::SharedCircuits {
                service: process.service.to_string(),
                names: names.iter().map(Into::into).collect(),
            }),
            ..Default::default()
        };
        let Ok((known, coverage)) = self.ask_all_nodes(question, deadline).await else {
            return HashSet::new();
        };
        // The clients of a node that is away have connected to another one.
        let members = self.replica.status().members;
        let mut silent =
            (members.iter()).filter(|member| coverage.unreachable_nodes.contains(&member.node_id));
        if coverage.incomplete || silent.any(|member| member.away_for.is_none()) {
            return HashSet::new();
        }
        for used in known.uses {
            if let Ok(name) = convert::circuit_name(used.name.as_ref()) {
                names.remove(&name);
            }
        }
        names
    }
}
