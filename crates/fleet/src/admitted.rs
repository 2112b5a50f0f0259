//! What an adaptive circuit admits. Most changes of its share and its concurrency limit have no
//! event, so the node compares both with what its streams were told.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use brama_core::CircuitName;
use brama_core::status::shedding::RunningLimit;
use brama_proto::v1;

use crate::LocalState;

/// The share of admitted calls and the concurrency limit that clients obey.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Admitted {
    pub(crate) share: f64,
    limit: Option<RunningLimit>,
    /// A hash of the clients that are exempt from the share of a stop.
    exempt: u64,
}

impl Admitted {
    pub(crate) const ALL: Self = Self {
        share: 1.0,
        limit: None,
        exempt: 0,
    };

    pub(crate) fn read(replica: &impl LocalState, name: &CircuitName) -> Self {
        replica.read(|machine| {
            let circuit = machine
                .health(name)
                .filter(|circuit| circuit.admitted_share() < 1.0);
            circuit.map_or(Self::ALL, |circuit| Self {
                share: circuit.admitted_share(),
                limit: circuit.running_limit(),
                exempt: hash(circuit.exempt_clients()),
            })
        })
    }

    pub(crate) fn of_view(view: &v1::CircuitView, exempt: &[u128]) -> Self {
        Self {
            exempt: hash(exempt.iter().copied()),
            share: view.shedding.as_ref().map_or(1.0, |shedding| shedding.share),
            limit: view.limit.map(Into::into),
        }
    }
}

/// 0 without clients.
fn hash(clients: impl Iterator<Item = u128>) -> u64 {
    clients.fold(0, |sum, id| {
        sum ^ BuildHasherDefault::<DefaultHasher>::new().hash_one(id)
    })
}
