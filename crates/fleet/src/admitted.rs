//! Notices when an adaptive circuit admits more or fewer calls than its clients were told.
//!
//! A node usually learns from the event log that clients need a new [view](crate::view). But the
//! controller (`brama-control`) adjusts an overloaded circuit often, and most adjustments have no
//! event. For example, it lowers the limit from 4 running calls in each client to 3. So the node
//! keeps an [`Admitted`] with what it has sent. After each decision, it reads another one from the
//! state machine, and sends views if the two differ.
//!
//! # Terms
//!
//! - The *share* is here the part of the calls that clients admit. It is not the sampling rate.
//! - The *limit* says how many calls each client may run at a time.
//! - A *stop* rejects nearly all calls, because the dependency is down. The few calls that still
//!   pass are the *trickle*, which looks for the recovery.
//! - An *exempt* client ignores the share of a stop. The controller exempts a few quiet, healthy
//!   clients, whose successes can show that the stop is wrong.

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
    /// A limit has a `share` of its own. A client that obeys the limit uses that one.
    limit: Option<RunningLimit>,
    is_stopped: bool,
    /// The sessions of the clients that are exempt from the share of a stop, in ascending order.
    exempt: Vec<u128>,
}

impl Admitted {
    /// A circuit that rejects nothing.
    pub(crate) const ALL: Self = Self {
        share: 1.0,
        limit: None,
        is_stopped: false,
        exempt: Vec::new(),
    };

    /// What the circuit admits by the replicated state of this node.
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

    /// What a view tells its clients to admit.
    pub(crate) fn of_view(view: &v1::CircuitView, exempt: &[u128]) -> Self {
        Self {
            is_stopped: view.rejection.as_ref().is_some_and(|rejection| rejection.down),
            exempt: exempt.to_vec(),
            share: view.shedding.as_ref().map_or(1.0, |shedding| shedding.share),
            limit: view.limit.map(Into::into),
        }
    }

    /// Whether both are stops with a thin trickle, and this one admits between half as much as
    /// `earlier` and the same. Such a change can wait: a client that learns of it late sends hardly
    /// any extra call.
    pub(crate) fn only_thins_trickle(&self, earlier: &Self) -> bool {
        let share = |admitted: &Self| admitted.limit.map_or(admitted.share, |limit| limit.share);
        self.is_stopped
            && earlier.is_stopped
            && share(earlier) <= THIN
            && (share(earlier) / 2.0..=share(earlier)).contains(&share(self))
    }

    /// Whether a client is exempt. `sessions`: the ids under which that client reports.
    pub(crate) fn exempts(&self, sessions: &[u128]) -> bool {
        sessions.iter().any(|id| self.exempt.binary_search(id).is_ok())
    }
}
