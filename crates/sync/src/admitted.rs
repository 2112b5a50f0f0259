//! Notices when an adaptive circuit admits more or fewer calls than its clients were told.
//!
//! Most adjustments of an overloaded circuit have no event. So the node keeps an [`Admitted`] with
//! what it has sent, and compares it with the replicated state after each decision.
//!
//! A stop lets only *probe traffic* pass. A few healthy clients that call rarely are *exempt*,
//! because their successes can show that the stop is wrong.

use std::sync::Arc;

use brama_core::CircuitName;
use brama_core::status::division::Division;
use brama_core::status::shedding::RunningLimit;
use brama_proto::v1;

use crate::LocalState;

/// The probe traffic of a stop is *thin* if its share is at most this high.
const THIN: f64 = 0.02;

/// How many calls the clients of a circuit may admit.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Admitted {
    /// The share that applies without a limit. 1: nothing is rejected.
    pub(crate) share: f64,
    /// The limit, if there is one. It has a share of its own, which clients use instead.
    limit: Option<RunningLimit>,
    division: Option<Arc<Division>>,
    /// Whether the circuit has stopped the fleet.
    is_stopped: bool,
    /// The sessions of the clients that are exempt from the share of a stop, in ascending order.
    exempt: Vec<u128>,
}

impl Admitted {
    /// A circuit that rejects nothing.
    pub(crate) const ALL: Self = Self {
        share: 1.0,
        limit: None,
        division: None,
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
                division: circuit.division().cloned(),
                is_stopped: circuit.rejection(now).is_some_and(|rejection| rejection.is_down),
                exempt: circuit.exempt_clients().collect(),
            })
        })
    }

    /// What a view tells its clients to admit. `exempt` has the sessions of the exempt clients.
    pub(crate) fn of_view(view: &v1::CircuitView, exempt: &[u128], division: Option<Arc<Division>>) -> Self {
        Self {
            division,
            is_stopped: view.rejection.as_ref().is_some_and(|rejection| rejection.down),
            exempt: exempt.to_vec(),
            share: view.shedding.as_ref().map_or(1.0, |shedding| shedding.share),
            limit: view.limit.map(Into::into),
        }
    }

    /// Whether the change from `earlier` only makes thin probe traffic a little thinner, such as
    /// from 0.01 to 0.007. A client that learns of that late makes hardly any extra call.
    pub(crate) fn only_reduces_probe_traffic(&self, earlier: &Self) -> bool {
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
