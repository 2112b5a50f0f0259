//! Lets the policy in a service's code replace the registered one with each deployment.
//!
//! During a rollout, old and new processes register in any order. So a circuit remembers which
//! service has declared its policy, and when that process started. Only a newer process of the same
//! service replaces the policy. A rollback starts new processes too, so it works like a rollout.

use serde::{Deserialize, Serialize};

use crate::command::Register;
use crate::ids::Name;
use crate::time::ClusterTime;

/// A process with an unchanged policy must be stored, too: an older one with another policy can
/// still come. For a large rollout a sample is enough: this many, then one in each interval.
const CONFIRMATIONS: u64 = 16;
const CONFIRMATION_INTERVAL_MS: u64 = 10_000;

/// A process that declares a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The program. At most 255 bytes. Empty: it has no name, and any service can take over.
    pub service: Name,
    /// Identifies its client. At most 255 bytes. Empty: not known.
    pub instance: Name,
    /// When it started.
    pub started_at: ClusterTime,
}

/// See [`Command::Declare`](crate::Command::Declare).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Declare {
    /// Registers a missing circuit. For an existing one, only its policy and its caller matter.
    pub register: Register,
    /// Who declares the policy.
    pub process: Process,
}

/// Whether a process decides about the layer of the code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It does.
    Newest,
    /// It has declared the layer already, and only its first registration counts.
    Repeated,
    /// A newer process has declared the layer.
    Older,
    /// The policy follows the deployments of this service.
    OtherService(Name),
}

/// The process that has declared the policy of a circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Declarer {
    pub(crate) process: Process,
    /// Each stored process with an unchanged policy moves this time by one interval.
    pub(crate) busy_until: ClusterTime,
}

impl Declarer {
    /// `confirmed`: the last declarer, if the policy stays.
    pub(crate) fn new(process: &Process, confirmed: Option<&Self>, now: ClusterTime) -> Self {
        let busy_until = confirmed.map_or(now, |last| last.busy_until.clamp(now, busy_limit(now)));
        Self {
            process: Process {
                started_at: process.started_at.min(now),
                ..process.clone()
            },
            busy_until: busy_until.plus_ms(CONFIRMATION_INTERVAL_MS),
        }
    }

    pub(crate) fn standing_of(&self, other: &Process) -> Standing {
        let own = &self.process;
        if own.service != other.service && !own.service.is_empty() {
            Standing::OtherService(own.service.clone())
        } else if own.instance == other.instance && !own.instance.is_empty() {
            Standing::Repeated
        } else if other.started_at < own.started_at {
            Standing::Older
        } else {
            Standing::Newest
        }
    }

    /// Whether another process with an unchanged policy is worth a write.
    pub(crate) fn takes_confirmation(&self, now: ClusterTime) -> bool {
        self.busy_until < busy_limit(now)
    }
}

fn busy_limit(now: ClusterTime) -> ClusterTime {
    now.plus_ms(CONFIRMATIONS * CONFIRMATION_INTERVAL_MS)
}
