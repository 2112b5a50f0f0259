//! The circuits that a client uses, found by name without a lock.
//!
//! Lookups read a published copy of the map. A copy for each new circuit would take quadratic time,
//! so a large map is published only after some lookups have needed its lock.
//!
//! When the map is full, the half that was used least recently leaves it. A circuit of which the
//! program has a handle stays.

use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use brama_core::limits::MAX_REPORT_ITEMS;
use brama_core::policy::EffectivePolicy;
use brama_core::{CircuitName, ClusterTime};
use brama_proto::{convert, v1};
use hashbrown::{Equivalent, HashMap};
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use tokio::sync::Notify;

use super::CachedCircuit;
use super::client_state::ClientState;
use super::declared::Declared;
use crate::admission::{Gate, Source, View};
use crate::types::error::Error;

/// Circuits of one client. Each takes a few kilobytes, and a name in the watch.
pub(super) const MAX_CIRCUITS: usize = 10_000;
/// Each lookup with the lock pays for copying this many entries.
const COPIES_PER_LOOKUP: usize = 32;
/// In [`CachedCircuit::handles`]: the circuit has left the map, and gets no new handle.
const EVICTED: usize = 1 << (usize::BITS - 1);

type Map = HashMap<CircuitName, Arc<CachedCircuit>, FxBuildHasher>;

#[derive(Debug)]
pub(crate) struct Registry {
    /// Can lack the newest circuits.
    published: ArcSwap<Map>,
    current: Mutex<Current>,
    /// How many circuits were ever added.
    additions: AtomicU64,
    pub(crate) added: Notify,
    pub(crate) declared: Declared,
    client: Arc<ClientState>,
}

#[derive(Debug, Default)]
struct Current {
    map: Map,
    /// The lookups that the published map could not answer.
    misses: usize,
}

/// Keeps a circuit in the registry.
#[derive(Debug)]
pub(crate) struct Handle(pub(crate) Arc<CachedCircuit>);

impl Handle {
    pub(crate) fn new(circuit: Arc<CachedCircuit>) -> Self {
        circuit.handles.fetch_add(1, Ordering::Relaxed);
        Self(circuit)
    }
}

impl Clone for Handle {
    fn clone(&self) -> Self {
        Self::new(self.0.clone())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.handles.fetch_sub(1, Ordering::Relaxed);
    }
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
            published: ArcSwap::default(),
            current: Mutex::default(),
            additions: AtomicU64::new(0),
            added: Notify::new(),
            declared: Declared::default(),
            client,
        }
    }

    #[inline]
    pub(crate) fn get(&self, name: &(impl Hash + Equivalent<CircuitName>)) -> Option<Arc<CachedCircuit>> {
        let published = self.published.load().get(name).cloned();
        published.or_else(|| self.get_current(&mut self.current.lock(), name))
    }

    #[cold]
    fn get_current(
        &self,
        current: &mut Current,
        name: &(impl Hash + Equivalent<CircuitName>),
    ) -> Option<Arc<CachedCircuit>> {
        let circuit = current.map.get(name)?.clone();
        current.misses += 1;
        if current.misses * COPIES_PER_LOOKUP >= current.map.len() {
            current.misses = 0;
            self.published.store(Arc::new(current.map.clone()));
        }
        Some(circuit)
    }

    /// As [`Registry::get_or_insert`]. The circuit stays while the handle lives.
    pub(crate) fn handle(&self, name: &CircuitName) -> Result<Handle, Error> {
        loop {
            let handle = Handle::new(self.get_or_insert(name)?);
            if handle.0.handles.load(Ordering::Relaxed) & EVICTED == 0 {
                return Ok(handle);
            }
        }
    }

    /// The circuit of this name. If it is new, it is kept up to date from now on.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the name is invalid, [`Error::LimitReached`] if the program
    /// has handles of too many circuits.
    pub(crate) fn get_or_insert(&self, name: &CircuitName) -> Result<Arc<CachedCircuit>, Error> {
        if let Some(circuit) = self.get(name) {
            return Ok(circuit);
        }
        name.validate()?;
        let mut current = self.current.lock();
        if let Some(circuit) = self.get_current(&mut current, name) {
            return Ok(circuit);
        }
        let evicted = self.evict_if_full(&mut current.map)?;
        let circuit = CachedCircuit::new(name.clone(), self.client.clone());
        // With the lock, so that a change for all circuits cannot miss this one.
        circuit.change(|gate, now| {
            gate.defaults = self.client.defaults();
            gate.set_max_share(self.client.pace.max_share.lock().unwrap_or(1.0));
            if self.client.connectivity.is_degraded() {
                gate.go_offline(now);
            }
        });
        current.map.insert(name.clone(), circuit.clone());
        self.get_current(&mut current, name);
        self.additions.fetch_add(1, Ordering::Relaxed);
        drop(current);
        for circuit in evicted {
            circuit.is_evicted.store(true, Ordering::Relaxed);
            // The first one ends the fast path, and the second reports what that has counted.
            circuit.change(|_, _| ());
            circuit.change(|_, _| ());
        }
        self.added.notify_one();
        Ok(circuit)
    }

    /// Adds the declared circuits, as far as they fit into one stream. Returns their number. It
    /// leaves out scopes that are not in use, because the token may lack them.
    pub(crate) fn add_declared(&self) -> usize {
        let (used, scopes) = {
            let map = &self.current.lock().map;
            let scopes: HashSet<_> = map.keys().map(|name| name.scope.clone()).collect();
            (map.len(), scopes)
        };
        let declared = self.declared.take(|name| scopes.contains(&name.scope));
        let unused = declared.iter().filter(|name| self.get(*name).is_none());
        let capacity = MAX_REPORT_ITEMS.saturating_sub(used);
        unused
            .take(capacity)
            .filter(|name| self.get_or_insert(name).is_ok())
            .count()
    }

    /// Removes and returns circuits if the map is full.
    fn evict_if_full(&self, map: &mut Map) -> Result<Vec<Arc<CachedCircuit>>, Error> {
        if map.len() < MAX_CIRCUITS {
            return Ok(Vec::new());
        }
        let is_unused = |circuit: &&Arc<CachedCircuit>| circuit.handles.load(Ordering::Relaxed) == 0;
        let mut unused: Vec<_> = map.values().filter(is_unused).cloned().collect();
        unused.sort_by_cached_key(|circuit| circuit.used_at.load(Ordering::Relaxed));
        unused.truncate(unused.len().div_ceil(2));
        unused.retain(|circuit| {
            let evicted = circuit
                .handles
                .compare_exchange(0, EVICTED, Ordering::Relaxed, Ordering::Relaxed);
            evicted.is_ok() && map.remove(circuit.name()).is_some()
        });
        if unused.is_empty() {
            return Err(Error::LimitReached {
                limit: "TOO_MANY_LOCAL_CIRCUITS".to_owned(),
                message: format!("this client already uses {MAX_CIRCUITS} circuits, which is its limit"),
            });
        }
        self.published.store(Arc::new(map.clone()));
        Ok(unused)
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
        let time = self.client.observe_time(time);
        for (circuit, view) in self.read_views(response.views, time) {
            circuit.update(view, Source::Sync);
        }
    }

    /// Takes only the modes in the response of a node that need not have a quorum.
    pub(crate) fn on_modes(&self, response: &v1::SyncResponse) {
        let Some(header) = &response.header else { return };
        if self.client.cluster_id().is_empty() {
            // The revisions of the modes belong to this cluster.
            self.check_cluster(&header.cluster_id);
        }
        if self.client.cluster_id() != header.cluster_id {
            return;
        }
        let time = convert::cluster_time(&header.cluster_time.unwrap_or_default());
        for (circuit, view) in self.read_views(response.views.clone(), time) {
            circuit.change(|gate, now| gate.on_mode(&view, now));
        }
    }

    /// Skips errors and invalid views, which the stream logs.
    fn read_views(
        &self,
        views: Vec<v1::CircuitView>,
        time: ClusterTime,
    ) -> impl Iterator<Item = (Arc<CachedCircuit>, View)> {
        views.into_iter().filter_map(move |view| {
            let name = convert::circuit_name(view.name.as_ref()).ok()?;
            let circuit = self.get(&name).filter(|_| view.error.is_none())?;
            Some((circuit, View::received(view, time).ok()?))
        })
    }

    pub(crate) fn set_max_share(&self, share: f64) {
        if self.client.pace.max_share.lock().replace(share) != Some(share) {
            self.change_all(|gate, _| gate.set_max_share(share));
        }
    }

    pub(crate) fn set_defaults(&self, defaults: Arc<EffectivePolicy>) {
        if self.client.defaults().as_ref() != Some(&defaults) {
            self.client.set_defaults(defaults.clone());
            self.change_all(|gate, _| gate.defaults = Some(defaults.clone()));
        }
    }

    /// If another cluster runs at the same addresses, its revisions and generations begin again.
    pub(crate) fn check_cluster(&self, id: &str) {
        let before = self.client.cluster_id();
        if before == id {
            return;
        }
        if !before.is_empty() {
            tracing::warn!(%before, now = %id, "another cluster runs at these addresses");
            self.change_all(|gate, _| gate.accept_any_revision());
        }
        // Last: a report that sees the new id must find the circuits ready to be registered again.
        self.client.set_cluster(id.to_owned());
    }

    pub(crate) fn change_all<T>(&self, change: impl Fn(&mut Gate, std::time::Instant) -> T) {
        for circuit in self.all() {
            circuit.change(&change);
        }
    }

    pub(crate) fn additions(&self) -> u64 {
        self.additions.load(Ordering::Relaxed)
    }

    pub(crate) fn all(&self) -> Vec<Arc<CachedCircuit>> {
        self.current.lock().map.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_circuits_are_added_while_they_have_a_handle_and_a_scope_in_use() {
        let registry = Registry::new(Arc::default());
        let name = |scope, id| CircuitName::new(Some(scope), id).unwrap();
        let names = [("shop", "used"), ("shop", "kept"), ("mail", "foreign")];
        let _handles = names.map(|(scope, id)| registry.declared.add(&name(scope, id)));
        drop(registry.declared.add(&name("shop", "dropped")));
        registry.get_or_insert(&name("shop", "used")).unwrap();
        assert_eq!([registry.add_declared(), registry.add_declared()], [1, 0]);
        assert!(registry.get(&name("shop", "kept")).is_some());
    }

    #[test]
    fn a_circuit_is_found_by_scope_and_identifier() {
        let registry = Registry::new(Arc::default());
        let names = [(None, "a:b"), (Some("a"), "b"), (None, "b"), (Some("b"), "a")];
        let circuits: Vec<_> = names
            .iter()
            .map(|(scope, id)| {
                let name = CircuitName::new(*scope, id).unwrap();
                registry.get_or_insert(&name).unwrap()
            })
            .collect();
        for ((scope, identifier), circuit) in names.into_iter().zip(&circuits) {
            let found = registry.get(&Key { scope, identifier }).unwrap();
            assert!(Arc::ptr_eq(&found, circuit));
            let again = registry.get_or_insert(circuit.name()).unwrap();
            assert!(Arc::ptr_eq(&again, circuit));
        }
        let key = Key {
            scope: Some("b"),
            identifier: "b",
        };
        assert!(registry.get(&key).is_none());
        assert_eq!(registry.all().len(), 4);
        let empty = CircuitName {
            scope: None,
            identifier: "".into(),
        };
        assert!(registry.get_or_insert(&empty).is_err());
    }
}
