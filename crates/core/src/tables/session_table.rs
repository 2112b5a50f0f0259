//! All sessions by id, and the number of those that belong to idempotency keys.

use std::ops::Deref;
use std::sync::Arc;

use imbl::OrdMap;

use super::session::Session;
use crate::types::idempotency_key::is_key;

/// The sessions. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionTable {
    by_id: OrdMap<u128, Arc<Session>>,
    /// Derived.
    keys: u64,
}

impl Deref for SessionTable {
    type Target = OrdMap<u128, Arc<Session>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl SessionTable {
    /// The sessions of idempotency keys.
    pub(crate) fn keys_in_use(&self) -> u64 {
        self.keys
    }

    pub(crate) fn clients(&self) -> u64 {
        self.by_id.len() as u64 - self.keys
    }

    pub(crate) fn get_mut(&mut self, id: u128) -> Option<&mut Arc<Session>> {
        self.by_id.get_mut(&id)
    }

    /// Adds a session, or replaces it.
    pub(crate) fn insert(&mut self, id: u128, session: Arc<Session>) {
        if self.by_id.insert(id, session).is_none() && is_key(id) {
            self.keys += 1;
        }
    }

    pub(crate) fn remove(&mut self, id: u128) {
        if self.by_id.remove(&id).is_some() && is_key(id) {
            self.keys -= 1;
        }
    }
}
