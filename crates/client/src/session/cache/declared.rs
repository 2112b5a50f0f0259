//! The circuits for which the program has a handle, and which it may not have called yet.
//!
//! The first call of a circuit waits for its view, and the client then replaces its stream. A
//! program with hundreds of circuits would pay that for each. So the client asks for all together.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use brama_core::CircuitName;
use parking_lot::Mutex;

/// The most names. A program that makes a handle for each call fills them, and then pays nothing.
const MAX_NAMES: usize = 4096;

/// Keeps a name in [`Declared`] until it is dropped.
pub(crate) type Declaration = Arc<CircuitName>;

#[derive(Debug, Default)]
pub(crate) struct Declared {
    names: Mutex<Vec<Weak<CircuitName>>>,
    is_full: AtomicBool,
}

impl Declared {
    /// `None`: there are too many names.
    #[inline]
    pub(crate) fn add(&self, name: &CircuitName) -> Option<Declaration> {
        if self.is_full.load(Relaxed) {
            return None;
        }
        let (declaration, mut names) = (Arc::new(name.clone()), self.names.lock());
        names.push(Arc::downgrade(&declaration));
        self.is_full.store(names.len() >= MAX_NAMES, Relaxed);
        Some(declaration)
    }

    /// Removes and returns the selected names, and forgets those whose handles are gone.
    pub(crate) fn take(&self, mut selects: impl FnMut(&CircuitName) -> bool) -> Vec<CircuitName> {
        let (mut taken, mut names) = (Vec::new(), self.names.lock());
        names.retain(|name| match name.upgrade() {
            Some(name) if selects(&name) => {
                taken.push(CircuitName::clone(&name));
                false
            }
            name => name.is_some(),
        });
        self.is_full.store(names.len() >= MAX_NAMES, Relaxed);
        taken
    }
}
