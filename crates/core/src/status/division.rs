//! The division of a limit among services, which gives deprioritized services less than the others.
//!
//! Without it, each client gets the same limit, so a job of 40 workers gets four times as much as a
//! service of 10 replicas. The controller (`brama-controller`) chooses who yields, and the numbers.

use serde::{Deserialize, Serialize};

use crate::limits::MAX_CALLER_BYTES;
use crate::status::shedding::{ALL_CALLS, RunningLimit};
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;

/// The most services that yield for one cause.
pub const MAX_YIELDING_SERVICES: usize = 64;
/// The most clients that are spared although their service yields.
pub const MAX_SPARED_CLIENTS: usize = 256;

/// The limits that replace the common one. A client whose service is not known obeys the common
/// one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Division {
    /// Who yields. There is at least one entry, and at most one for each cause.
    pub yielding: Vec<Yielding>,
    /// What each other client gets.
    pub others: Portion,
}

/// The services that yield for one cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Yielding {
    /// Why they yield.
    pub cause: YieldCause,
    /// Their names.
    pub services: Vec<Name>,
    /// The sessions of their quiet clients, which get [`Division::others`].
    pub spared: Vec<u128>,
    /// What each of their other clients gets.
    pub portion: Portion,
}

/// What the clients on one side of a division get.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Portion {
    /// The limit of each client.
    pub limit: RunningLimit,
    /// The share of their calls that passes, in millionths. At least 1. It sets the time to retry.
    pub share_ppm: u32,
    /// The calls a second that pass in a busy client. 0: that is not known.
    pub client_rate: f64,
}

named_enum! {
    /// Why a service yields.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum YieldCause {
        /// The option `background_services` names it.
        Background = "background",
        /// Its clients want so many calls that they would crowd out the other services.
        Crowding = "crowding",
    }
}

impl Division {
    /// The position in [`Division::portions`] of a client with this service and these sessions.
    pub fn side_of(&self, service: &str, sessions: &[u128]) -> usize {
        let yields = |side: &Yielding| {
            side.services.iter().any(|name| name == service)
                && !sessions.iter().any(|id| side.spared.contains(id))
        };
        (self.yielding.iter().position(yields)).unwrap_or(self.yielding.len())
    }

    /// The portions of the yielding services in their order, and then that of the others.
    pub fn portions(&self) -> impl Iterator<Item = Portion> {
        (self.yielding.iter().map(|side| side.portion)).chain([self.others])
    }

    /// Whether clients can obey it, and it keeps the bounds of its size.
    pub(crate) fn is_valid(&self) -> bool {
        let is_valid = |(index, side): (usize, &Yielding)| {
            (1..=MAX_YIELDING_SERVICES).contains(&side.services.len())
                && side.services.iter().all(|name| name.len() <= MAX_CALLER_BYTES)
                && side.spared.len() <= MAX_SPARED_CLIENTS
                && self.yielding[..index]
                    .iter()
                    .all(|other| other.cause != side.cause)
        };
        !self.yielding.is_empty()
            && self.yielding.iter().enumerate().all(is_valid)
            && self.portions().all(Portion::is_valid)
    }
}

impl Portion {
    fn is_valid(self) -> bool {
        self.limit.bounded() == Some(self.limit)
            && (1..=ALL_CALLS).contains(&self.share_ppm)
            && (0.0..f64::INFINITY).contains(&self.client_rate)
    }
}
