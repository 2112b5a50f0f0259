//! The circuits that a client uses, found by name without a lock.

use std::hash::Hash;
use std::sync::Arc;

use arc_swap::ArcSwap;
use brama_core::CircuitName;
use brama_proto::{convert, v1};
use hashbrown::{Equivalent, HashMap};
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use tokio::sync::Notify;

use super::client_state::ClientState;
use super::details::View;
use super::{CachedCircuit, Source};
use crate::error::Error;

/// Circuits of one client. Each takes about a kilobyte, and a name in the watch.
const MAX_CIRCUITS: usize = 10_000;

type Map = HashMap<CircuitName, Arc<CachedCircuit>, FxBuildHasher>;

/// All circuits in use. None is removed, because a caller may hold one as long as the client lives.
#[derive(Debug)]
pub(crate) struct Registry {
    map: ArcSwap<Map>,
    /// Locked while a circuit is added.
    adding: Mutex<()>,
    /// Notified when a circuit was added.
    pub(crate) added: Notify,
    client: Arc<ClientState>,
}

/// A name for a lookup, without allocation.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Key<'a> {
    pub(crate) scope: Option<&'a str>,
    pub(crate) identifier: &'a str,
}

impl Equivalent<CircuitName> for Key<'_> {
    fn equivalent(&self, name: &CircuitName) -> bool {
        self.identifier == name.identifier && self.scope == name.scope.as_deref()
    }
}

impl Registry {
    pub(crate) fn new(client: Arc<ClientState>) -> Self {
        Self {
            map: ArcSwap::from_pointee(Map::default()),
            adding: Mutex::new(()),
            added: Notify::new(),
            client,
        }
    }

    #[inline]
    pub(crate) fn find(&self, key: &Key<'_>) -> Option<Arc<CachedCircuit>> {
        self.map.load().get(key).cloned()
    }

    pub(crate) fn get(&self, name: &CircuitName) -> Option<Arc<CachedCircuit>> {
        self.map.load().get(name).cloned()
    }

    /// The circuit of this name. If it is new, it is kept up to date from now on.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the name is invalid, [`Error::LimitReached`] if the client has
    /// too many circuits.
    pub(crate) fn get_or_insert(&self, name: &CircuitName) -> Result<Arc<CachedCircuit>, Error> {
        if let Some(circuit) = self.get(name) {
            return Ok(circuit);
        }
        name.validate()?;
        let _adding = self.adding.lock();
        if let Some(circuit) = self.get(name) {
            return Ok(circuit);
        }
        let map = self.map.load();
        if map.len() >= MAX_CIRCUITS {
            return Err(Error::LimitReached {
                limit: "TOO_MANY_LOCAL_CIRCUITS".to_owned(),
                message: format!("this client already uses {MAX_CIRCUITS} circuits, which is its limit"),
            });
        }
        let circuit = CachedCircuit::new(name.clone(), self.client.clone());
        let mut larger = Map::clone(&map);
        larger.insert(name.clone(), circuit.clone());
        self.map.store(Arc::new(larger));
        // The client may have gone offline since the circuit was created, and before it was in the
        // map.
        if self.client.connectivity.is_degraded() {
            circuit.enter_degraded_mode();
        }
        self.added.notify_one();
        Ok(circuit)
    }

    /// Takes the views and the pace in the response to a `Sync`.
    pub(crate) fn on_response(&self, response: v1::SyncResponse) {
        if let Some(pace) = response.pace {
            self.set_max_share(pace.max_share);
        }
        if response.views.is_empty() || !response.has_quorum || self.client.connectivity.has_stopped() {
            return;
        }
        let (header, cached_cluster) = (response.header.unwrap_or_default(), self.client.cluster_id());
        if !cached_cluster.is_empty() && cached_cluster != header.cluster_id {
            // Only a stream changes over to another cluster.
            return;
        }
        let time = convert::cluster_time(&header.cluster_time.unwrap_or_default());
        let clock = self.client.observe_time(time);
        // The stream logs errors and invalid views.
        for view in response.views.into_iter().filter(|view| view.error.is_none()) {
            if let Ok(name) = convert::circuit_name(view.name.as_ref())
                && let Some(circuit) = self.get(&name)
                && let Ok(view) = View::received(view, clock)
            {
                circuit.update(view, Source::Sync);
            }
        }
    }

    /// Limits the share of picked calls of all circuits.
    pub(crate) fn set_max_share(&self, share: f64) {
        if self.client.pace.set_max_share(share) {
            self.map
                .load()
                .values()
                .for_each(|circuit| circuit.update_share());
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.map.load().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<CachedCircuit>> {
        self.map.load().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connectivity::OnUnreachable;

    #[test]
    fn a_circuit_is_found_by_scope_and_identifier() {
        let registry = Registry::new(Arc::new(ClientState::new(OnUnreachable::default())));
        let names = [(None, "a:b"), (Some("a"), "b"), (None, "b"), (Some("b"), "a")];
        let circuits: Vec<_> = names
            .iter()
            .map(|(scope, id)| {
                let name = CircuitName::new(*scope, id).unwrap();
                registry.get_or_insert(&name).unwrap()
            })
            .collect();
        for ((scope, identifier), circuit) in names.into_iter().zip(&circuits) {
            let found = registry.find(&Key { scope, identifier }).unwrap();
            assert!(Arc::ptr_eq(&found, circuit));
            let again = registry.get_or_insert(circuit.name()).unwrap();
            assert!(Arc::ptr_eq(&again, circuit));
        }
        let key = Key {
            scope: Some("b"),
            identifier: "b",
        };
        assert!(registry.find(&key).is_none());
        assert_eq!(registry.len(), 4);
        let empty = CircuitName {
            scope: None,
            identifier: "".into(),
        };
        assert!(registry.get_or_insert(&empty).is_err());
    }
}
