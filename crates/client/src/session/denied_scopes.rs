//! Keeps a circuit outside the token's scopes from affecting the client's other circuits.
//!
//! A node without `brama.v1.Fleet` refuses a whole batch or watch if it has one such circuit. The
//! client cannot simply give these circuits up: it does not know the rights of its token, and they
//! change when the token is replaced. So it reports on refused scopes in batches of their own, and
//! asks about them when a watch is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brama_core::CircuitName;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use futures::future::join_all;
use tonic::Code;

use super::batch::Batch;
use crate::session::cache::CachedCircuit;
use crate::transport::tls::Channel;

/// Scopes that are remembered. Further ones are found again in each batch.
const MAX_REMEMBERED: usize = 1000;
/// Scopes that the client asks about when a watch is refused.
const MAX_QUESTIONS: usize = 16;

/// Scopes for which the cluster has refused the last request.
#[derive(Debug, Default)]
pub(super) struct DeniedScopes(BTreeSet<String>);

impl DeniedScopes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, name: &CircuitName) -> bool {
        self.0.contains(scope(name))
    }

    /// Returns whether the scope is new.
    pub(super) fn insert(&mut self, name: &CircuitName) -> bool {
        self.0.len() < MAX_REMEMBERED && self.0.insert(scope(name).to_owned())
    }

    pub(super) fn remove(&mut self, name: &CircuitName) {
        self.0.remove(scope(name));
    }

    /// One batch for all allowed scopes, and then one for each denied scope.
    pub(super) fn set_apart(&self, batch: Batch) -> Vec<Batch> {
        if self.0.is_empty() {
            return vec![batch];
        }
        split(batch, |name| self.contains(name))
    }
}

/// Splits a batch into one for each scope.
pub(super) fn by_scope(batch: Batch) -> Vec<Batch> {
    split(batch, |_| true)
}

pub(super) fn has_several_scopes(batch: &Batch) -> bool {
    batch
        .items
        .windows(2)
        .any(|pair| pair[0].0.name.scope != pair[1].0.name.scope)
}

/// The items of a circuit keep their order.
fn split(batch: Batch, is_apart: impl Fn(&CircuitName) -> bool) -> Vec<Batch> {
    let mut parts: BTreeMap<Option<String>, Batch> = BTreeMap::new();
    for (item, origin) in batch.items.into_iter().zip(batch.origins) {
        let key = is_apart(&item.0.name).then(|| scope(&item.0.name).to_owned());
        parts.entry(key).or_default().push(item, origin);
    }
    parts.into_values().collect()
}

/// Asks a node about one circuit of each scope, up to a limit.
pub(super) async fn ask(channel: Channel, circuits: &[Arc<CachedCircuit>]) -> DeniedScopes {
    let mut examples: BTreeMap<&str, &CircuitName> = BTreeMap::new();
    for circuit in circuits {
        examples.insert(scope(circuit.name()), circuit.name());
    }
    let mut questions = Vec::new();
    for name in examples.values().take(MAX_QUESTIONS) {
        questions.push(is_denied(channel.clone(), (*name).into()));
    }
    let answers = join_all(questions).await;
    let denied = examples
        .into_keys()
        .zip(answers)
        .filter(|(_, is_denied)| *is_denied);
    DeniedScopes(denied.map(|(scope, _)| scope.to_owned()).collect())
}

async fn is_denied(channel: Channel, name: v1::CircuitName) -> bool {
    let request = v1::AvailableRequest {
        name: Some(name),
        ..Default::default()
    };
    let answer = CircuitsClient::new(channel).available(request).await;
    answer.is_err_and(|status| status.code() == Code::PermissionDenied)
}

/// Empty without a scope, as in the rights of a token.
fn scope(name: &CircuitName) -> &str {
    name.scope.as_deref().unwrap_or_default()
}
