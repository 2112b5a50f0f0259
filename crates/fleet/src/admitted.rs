//! What an adaptive circuit admits. Most changes of its share and its concurrency limit have no
//! event, so the node compares both with what its streams were told.

use brama_core::CircuitName;
use brama_core::status::shedding::RunningLimit;
use brama_proto::v1;

use crate::LocalState;

/// A stop that admits at most this share of the calls is a thin trickle.
const THIN: f64 = 0.02;

/// The share of admitted calls and the concurrency limit that clients obey.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Admitted {
    pub(crate) share: f64,
    limit: Option<RunningLimit>,
    is_stopped: bool,
    /// The sessions of the clients that are exempt from the share of a stop, in ascending order.
    exempt: Vec<u128>,
}

impl Admitted {
    pub(crate) const ALL: Self = Self {
        share: 1.0,
        limit: None,
        is_stopped: false,
        exempt: Vec::new(),
    };

    pub(crate) fn read(replica: &impl LocalState, name: &CircuitName) -> Self {
        let now = replica.now();
        replica.read(|machine| {
            let circuit = machine
                .health(name)
                .filter(|circuit| circuit.admitted_share() < 1.0);
            circuit.map_or(Self::ALL, |circuit| Self {
                share: circuit.admitted_share(),
                limit: circuit.running_limit(),
                is_stopped: circuit.rejection(now).is_some_and(|rejection| rejection.is_down),
                exempt: circuit.exempt_clients().collect(),
            })
        })
    }

    pub(crate) fn of_view(view: &v1::CircuitView, exempt: &[u128]) -> Self {
        Self {
            is_stopped: view.rejection.as_ref().is_some_and(|rejection| rejection.down),
            exempt: exempt.to_vec(),
            share: view.shedding.as_ref().map_or(1.0, |shedding| shedding.share),
            limit: view.limit.map(Into::into),
        }
    }

    /// Whether it continues the thin trickle of `earlier`, and neither widens it nor cuts it by
    /// more than half. A client that learns of it late causes hardly any further call.
    pub(crate) fn only_thins_trickle(&self, earlier: &Self) -> bool {
        let share = |admitted: &Self| admitted.limit.map_or(admitted.share, |limit| limit.share);
        self.is_stopped
            && earlier.is_stopped
            && share(earlier) <= THIN
            && (share(earlier) / 2.0..=share(earlier)).contains(&share(self))
    }

    /// Whether the client with these sessions is exempt.
    pub(crate) fn exempts(&self, sessions: &[u128]) -> bool {
        sessions.iter().any(|id| self.exempt.binary_search(id).is_ok())
    }
}
