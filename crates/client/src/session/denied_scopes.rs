//! Remembers the scopes for which the cluster has refused this client's token, so that the log
//! warns of each scope once instead of at every request.

use std::collections::BTreeSet;

use brama_core::CircuitName;

/// Further scopes are not logged.
const MAX_REMEMBERED: usize = 1000;

/// Scopes for which the cluster has refused the last request.
#[derive(Debug, Default)]
pub(super) struct DeniedScopes(BTreeSet<String>);

impl DeniedScopes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the scope is new.
    pub(super) fn insert(&mut self, name: &CircuitName) -> bool {
        self.0.len() < MAX_REMEMBERED && self.0.insert(scope(name).to_owned())
    }

    pub(super) fn remove(&mut self, name: &CircuitName) {
        self.0.remove(scope(name));
    }
}

/// Empty without a scope, as in the rights of a token.
fn scope(name: &CircuitName) -> &str {
    name.scope.as_deref().unwrap_or_default()
}
