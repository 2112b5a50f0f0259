//! Lets the policy in a service's code replace the registered one with each deployment.
//!
//! Usually only the process that creates a circuit sets its policy. With the client's option
//! `follow_deployment`, each process *declares* the policy in its code when it starts. But old and
//! new processes run side by side, and the last one to declare need not be the newest. Suppose that
//! version 1 of a service has `max_attempts` 5, and version 2 has 10. Three rules choose between
//! them:
//!
//! 1. **The newest process decides.** A circuit remembers which service has declared its policy,
//!    and when that process started. Only a newer process of the same service replaces the policy.
//!    So a late request of version 1 does not undo the 10. A rollback starts new processes too, so
//!    it works like a rollout.
//! 2. **A policy needs a running process** (from feature level 9 on). Version 2 can be a canary
//!    that is aborted. So a circuit also remembers each declared policy with its processes. The
//!    leader knows which processes run, and
//!    [decides](crate::controller::decision::Action::FollowRelease) that the 5 returns. The policy
//!    with 10 has then *lost*.
//! 3. **A policy that has lost must prove itself** (from level 10 on). A short job that starts
//!    every minute would take the policy back each time. So that policy waits until one of its
//!    processes has *settled*: it has lived for [`SETTLED_MS`].
//!
//! # Terms
//!
//! - A [`Release`] is here one declared policy with its processes, and not a release of Brama. The
//!   name is stored, so it stays.
//! - The *declarer* is the process whose declaration counts as the newest.
//! - An *instance* is the name by which a process identifies itself.
//! - A *confirmation* is a declaration with an unchanged policy.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::feature_level::FeatureLevel;
use crate::policy::Policy;
use crate::types::ids::{CircuitId, CircuitName, Name};
use crate::types::time::ClusterTime;

/// How many confirmations a circuit stores at once. After these, it stores one in each interval.
///
/// A confirmation matters, because an older process with another policy can still declare, and must
/// not seem to be the newest. But a rollout of 1,000 processes should not cost 1,000 writes for
/// each circuit.
const CONFIRMATIONS: u64 = 16;
const CONFIRMATION_INTERVAL_MS: u64 = 10_000;
/// A process has settled when it has lived for this long, in milliseconds.
pub const SETTLED_MS: u64 = 60_000;
/// The most declared policies that a circuit remembers.
pub const MAX_RELEASES: usize = 8;
/// The most processes that a [`Release`] lists while the circuit has several declared policies.
const MAX_INSTANCES: usize = 1024;
/// The most processes that it lists while it is the only one, or when it has just lost.
const MAX_SAMPLED_INSTANCES: usize = 32;

/// The number by which a [`Release`] lists the process with this [`Process::instance`]. `None`: it
/// states none.
pub fn instance_hash(instance: &str) -> Option<u64> {
    (!instance.is_empty()).then(|| xxh3_64(instance.as_bytes()))
}

/// A policy that processes of a service have declared for a circuit, with these processes. The name
/// stands for a release of that service, and not of Brama.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Release {
    /// Unique among the releases of the circuit.
    pub id: u64,
    /// The policy.
    pub policy: Arc<Policy>,
    /// When its newest process started.
    pub started_at: ClusterTime,
    /// The [hashes](instance_hash) of its processes, the newest at the end.
    pub instances: Vec<u64>,
    /// Whether it can have processes that `instances` does not list. The leader then counts any
    /// unlisted client of the service that uses the circuit as one of them.
    pub has_unlisted: bool,
    /// Whether an older release has taken the policy back from it. Its new processes then do not
    /// replace the policy before they have settled.
    #[serde(with = "crate::feature_level::since_10")]
    pub has_lost: bool,
}

impl Release {
    /// Keeps the newest instances. Returns whether it had more.
    fn truncate(&mut self, max: usize) -> bool {
        let surplus = self.instances.len().saturating_sub(max);
        self.instances.drain(..surplus);
        surplus > 0
    }
}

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

/// A circuit for which processes have declared several policies. The leader checks which of them
/// still have processes.
#[derive(Clone, Debug, PartialEq)]
pub struct Rollout {
    /// The id of the circuit.
    pub circuit: CircuitId,
    /// The generation of the circuit.
    pub generation: u64,
    /// The name of the circuit.
    pub name: CircuitName,
    /// The process that has declared the policy.
    pub newest: Process,
    /// The declared policies. The last one applies.
    pub releases: Vec<Release>,
}

/// What the leader has found out about the processes of a [`Rollout`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReleaseChoice {
    /// The start of [`Rollout::newest`]. If a newer process has declared since, nothing happens.
    pub newest_start: ClusterTime,
    /// The id of the release whose policy applies afterwards.
    pub release: u64,
    /// The ids of the releases to forget. At most [`MAX_RELEASES`].
    pub ended: Vec<u64>,
}

/// Whether the declaration of a process replaces the policy that the code has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It does: no newer process of its service has declared.
    Newest,
    /// The process is the declarer already, and only its first declaration counts.
    Repeated,
    /// A newer process has declared its policy.
    Older,
    /// The policy follows the deployments of this service.
    OtherService(Name),
}

/// What a circuit stores to follow deployments: the newest process that has declared a policy, and
/// all declared policies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Declarer {
    pub(crate) process: Process,
    /// Limits the writes for confirmations, like a leaky bucket. Each stored one moves this time
    /// ahead by one interval. No further one is stored while it is [`CONFIRMATIONS`] intervals
    /// ahead.
    pub(crate) busy_until: ClusterTime,
    /// The release whose policy applies is the last one. Empty below level 9.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) releases: Vec<Release>,
}

impl Declarer {
    /// Makes `process` the declarer, without releases. `confirmed`: the last declarer, if the
    /// policy stays the same.
    pub(crate) fn new(process: &Process, confirmed: Option<&Self>, now: ClusterTime) -> Self {
        let busy_until = confirmed.map_or(now, |last| last.busy_until.clamp(now, busy_limit(now)));
        Self {
            process: Process {
                started_at: process.started_at.min(now),
                ..process.clone()
            },
            busy_until: busy_until.plus_ms(CONFIRMATION_INTERVAL_MS),
            releases: Vec::new(),
        }
    }

    /// The releases of the declarer. A declarer that was stored below level 9 has one release, with
    /// the `registered` policy and any processes.
    pub(crate) fn releases_or(&self, registered: &Policy) -> Vec<Release> {
        if !self.releases.is_empty() {
            return self.releases.clone();
        }
        vec![Release {
            id: 0,
            policy: Arc::new(registered.clone()),
            started_at: self.process.started_at,
            instances: Vec::new(),
            has_unlisted: true,
            has_lost: false,
        }]
    }

    /// Adds a process to the release with its policy, and creates that release if it is missing.
    /// `applies`: the release becomes the last one, whose policy applies.
    pub(crate) fn list(&mut self, process: &Process, policy: &Policy, applies: bool, now: ClusterTime) {
        let found = self
            .releases
            .iter()
            .position(|release| *release.policy == *policy);
        let position = found.unwrap_or_else(|| self.add_release(policy));
        let is_alone = self.releases.len() == 1;
        // Further confirmations will not be stored for now, so the list will be incomplete.
        let is_sampled = is_alone && !self.takes_confirmation(now);
        let release = &mut self.releases[position];
        release.started_at = release.started_at.max(process.started_at.min(now));
        let instance = instance_hash(&process.instance);
        release.instances.retain(|listed| Some(*listed) != instance);
        release.instances.extend(instance);
        let was_full = release.truncate(if is_alone {
            MAX_SAMPLED_INSTANCES
        } else {
            MAX_INSTANCES
        });
        release.has_lost &= !applies;
        // A release that has lost is typically a job, whose list is full of runs that have ended.
        // Dropping one of those leaves no running process unlisted.
        release.has_unlisted |= (was_full && !release.has_lost) || is_sampled || instance.is_none();
        if applies {
            self.releases[position..].rotate_left(1);
        }
    }

    /// Adds a release before the last one, and returns its position.
    fn add_release(&mut self, policy: &Policy) -> usize {
        let ids = self.releases.iter().map(|release| release.id.saturating_add(1));
        let release = Release {
            id: ids.max().unwrap_or(0),
            policy: Arc::new(policy.clone()),
            started_at: ClusterTime::ZERO,
            instances: Vec::new(),
            has_unlisted: false,
            has_lost: false,
        };
        if self.releases.len() >= MAX_RELEASES {
            self.releases.remove(0);
        }
        let position = self.releases.len().saturating_sub(1);
        self.releases.insert(position, release);
        position
    }

    /// Whether [`Declarer::list`] would store something new about this process that is worth a
    /// write.
    pub(crate) fn lacks(&self, process: &Process, policy: &Policy, now: ClusterTime) -> bool {
        let Some(release) = self.releases.iter().find(|release| *release.policy == *policy) else {
            return true;
        };
        let is_lacking = match instance_hash(&process.instance) {
            Some(instance) => !release.instances.contains(&instance),
            None => !release.has_unlisted,
        };
        let has_room = match self.releases.len() {
            1 => self.takes_confirmation(now),
            _ => release.instances.len() < MAX_INSTANCES,
        };
        is_lacking && (has_room || !release.has_unlisted)
    }

    /// Whether a process must settle before its policy applies. One that states no instance need
    /// not, because the leader cannot see when it has.
    pub(crate) fn must_settle(&self, process: &Process, policy: &Policy, now: ClusterTime) -> bool {
        self.process.service == process.service
            && !process.instance.is_empty()
            && now < process.started_at.plus_ms(SETTLED_MS)
            && (self.releases.iter()).any(|release| release.has_lost && *release.policy == *policy)
    }

    /// Makes the release with this id the last one, as the leader has decided, and returns its
    /// policy. The replaced release has then lost, unless this is a rollback. `None`: the id is
    /// unknown, or that release applies already.
    pub(crate) fn follow(&mut self, id: u64, level: FeatureLevel) -> Option<Arc<Policy>> {
        let (replaced, others) = self.releases.split_last_mut()?;
        let position = others.iter().position(|release| release.id == id)?;
        let chosen = &mut others[position];
        // A release that has lost and is the newest returns by a rollback. The replaced one can
        // still have all its processes then.
        let is_rollback = std::mem::take(&mut chosen.has_lost) && chosen.started_at > replaced.started_at;
        if is_rollback {
            chosen.has_unlisted |= chosen.instances.len() == MAX_INSTANCES;
        } else {
            // Some stay listed, because they may only have lost their connections.
            replaced.truncate(MAX_SAMPLED_INSTANCES);
            replaced.has_unlisted = false;
            replaced.has_lost = level.remembers_lost_releases();
        }
        self.releases[position..].rotate_left(1);
        let release = self.releases.last()?;
        (self.process.instance, self.process.started_at) = (Name::default(), release.started_at);
        Some(release.policy.clone())
    }

    /// Forgets these releases, except the last one.
    pub(crate) fn forget(&mut self, ids: &[u64]) {
        let current = self.releases.last().map(|release| release.id);
        self.releases
            .retain(|release| Some(release.id) == current || !ids.contains(&release.id));
        if let [only] = self.releases.as_mut_slice() {
            only.has_unlisted |= only.truncate(MAX_SAMPLED_INSTANCES);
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

    /// Whether a process belongs to the service, and a newer one decides.
    pub(crate) fn is_older_of_service(&self, other: &Process) -> bool {
        self.process.service == other.service && self.standing_of(other) == Standing::Older
    }

    /// Whether another process with an unchanged policy is worth a write.
    pub(crate) fn takes_confirmation(&self, now: ClusterTime) -> bool {
        self.busy_until < busy_limit(now)
    }
}

/// The `busy_until` from which no confirmation is stored.
fn busy_limit(now: ClusterTime) -> ClusterTime {
    now.plus_ms(CONFIRMATIONS * CONFIRMATION_INTERVAL_MS)
}
