//! Decides which of the policies in the code of a service applies to a circuit, so that a
//! deployment or a rollback of the service changes the policy.
//!
//! Each process of a service that follows its deployments *declares* the policy in its code when it
//! starts: it sends that policy to the cluster. One of the declared policies *applies* to the
//! circuit. [`Claim`] says which service that is.
//!
//! Old and new processes run side by side, and the last one to declare need not be the newest.
//! Suppose that version 1 of a service has `max_attempts` 5, and version 2 has 10. Three rules
//! choose between these two policies:
//!
//! 1. **The newest process decides.** A circuit remembers which service has declared its policy,
//!    and when that process started. Only a newer process of the same service replaces the policy.
//!    So a late request of version 1 does not undo the 10. Going back to version 1 starts new
//!    processes, so that brings the 5 back.
//! 2. **A policy needs a running process** (from feature level 9 on). Version 2 can be a canary
//!    that is aborted, while the old processes of version 1 keep running. So a circuit also
//!    remembers each declared policy with its processes. The leader finds out which processes still
//!    run, and [decides](crate::controller::decision::Action::FollowRelease) that the 5 applies
//!    again. The policy with 10 has then *lost*.
//! 3. **A policy that has lost does not return at once** (from feature level 10 on). Suppose that a
//!    short job with the 10 starts every minute. By rule 1, each run would bring the 10 back. So a
//!    policy that has lost waits until one of its processes has *settled*, which means that it has
//!    run for a minute ([`SETTLED_MS`]). It also returns if no other policy has a running process.
//!
//! # Terms
//!
//! - A [`Release`] is one declared policy, together with the processes that have declared it. It
//!   stands for a version of the service, and not of Brama.
//! - The *declarer* is the newest process whose declaration the circuit has accepted.
//! - An *instance* is the name by which a process identifies itself. A release *lists* its
//!   processes by the hashes of these names.
//! - A *confirmation* is the declaration of a newer process that has the same policy as the
//!   declarer.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::feature_level::FeatureLevel;
use crate::policy::Policy;
use crate::types::ids::{CircuitId, CircuitName, Name};
use crate::types::time::ClusterTime;

/// How many confirmations a circuit stores in quick succession. After these, it stores only one in
/// each [`CONFIRMATION_INTERVAL_MS`].
///
/// A stored confirmation moves the start time of the declarer forward. Without it, a process with
/// another policy that started between the two would pass for the newest. But deploying 1,000
/// processes should not cost 1,000 writes for each circuit.
const CONFIRMATIONS: u64 = 16;
/// The time between two stored confirmations after the first [`CONFIRMATIONS`], in milliseconds.
const CONFIRMATION_INTERVAL_MS: u64 = 10_000;
/// A process has settled when it has lived for this long, in milliseconds.
pub const SETTLED_MS: u64 = 60_000;
/// The most declared policies that a circuit remembers.
pub const MAX_RELEASES: usize = 8;
/// The most processes that a [`Release`] lists while the circuit has several declared policies.
const MAX_INSTANCES: usize = 1024;
/// The most processes that a [`Release`] lists if it is the circuit's only release, or has just
/// lost.
const MAX_SAMPLED_INSTANCES: usize = 32;

/// The hash by which a [`Release`] lists the process with this [`Process::instance`]. `None`: the
/// name is empty.
pub fn instance_hash(instance: &str) -> Option<u64> {
    (!instance.is_empty()).then(|| xxh3_64(instance.as_bytes()))
}

/// A policy that processes of a service have declared for a circuit, together with these processes.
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
    /// Whether `instances` may be incomplete. The leader then counts each client of the service
    /// that uses the circuit, and that no release lists, as a process of this release.
    pub has_unlisted: bool,
    /// Whether this release has lost: the leader has replaced its policy by that of another
    /// release. A new process of this release then does not bring the policy back just by starting.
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
    /// The name of the service, of at most 255 bytes. If the declarer's service has an empty name,
    /// a process of any service can replace the policy.
    pub service: Name,
    /// The name by which the process identifies itself, of at most 255 bytes. Empty: it is not
    /// known.
    pub instance: Name,
    /// When it started.
    pub started_at: ClusterTime,
    /// Whether it can take a circuit that does not follow its service yet.
    #[serde(with = "crate::feature_level::since_14")]
    pub claim: Claim,
}

/// Why a process declares its policy. Any process gets a circuit that it creates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// Its program asks for it. It takes a circuit unless another service has asked too.
    #[default]
    Explicit,
    /// Its program has not said. The policy of an existing circuit can be that of another service,
    /// so the process takes none.
    ByDefault,
    /// As [`Claim::ByDefault`], but the node has found no other service that calls the circuit. So
    /// the process takes it if it follows no service with a name.
    Alone,
}

/// A circuit for which processes have declared several policies. The leader checks which of them
/// still have processes.
#[derive(Clone, Debug, PartialEq)]
pub struct Rollout {
    /// The id of the circuit.
    pub circuit: CircuitId,
    /// The number that grows with each change of the circuit's state. The leader's decision about
    /// the circuit states it.
    pub generation: u64,
    /// The name of the circuit.
    pub name: CircuitName,
    /// The declarer.
    pub newest: Process,
    /// The declared policies. The last one applies.
    pub releases: Vec<Release>,
}

/// What the leader has found out about the processes of a [`Rollout`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReleaseChoice {
    /// When the declarer that the leader has seen was started. If the circuit has another declarer
    /// by the time this choice is applied, the choice is outdated, and has no effect.
    pub newest_start: ClusterTime,
    /// The id of the release whose policy applies afterwards.
    pub release: u64,
    /// The ids of the releases to forget, because they have had no process for a while. At most
    /// [`MAX_RELEASES`].
    pub ended: Vec<u64>,
}

/// How a process compares with the declarer. That decides whether its declaration replaces the
/// policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The process is the newest of its service, so its declaration replaces the policy.
    Newest,
    /// The process is the declarer already, and only its first declaration counts.
    Repeated,
    /// A newer process has declared already, so the policy stays.
    Older,
    /// The policy follows the deployments of another service, which has this name. So the policy
    /// stays.
    OtherService(Name),
    /// The policy follows no service with a name, but others may call the circuit. So the policy
    /// stays, unless the process is [alone](Claim::Alone).
    Shared,
}

/// What a circuit stores to follow deployments: the newest process that has declared a policy, and
/// all declared policies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Declarer {
    /// The declarer.
    pub(crate) process: Process,
    /// Limits the writes for confirmations, like a leaky bucket. Each stored confirmation moves
    /// this time ahead by 10 s. No further one is stored while this time is 16 * 10 = 160 s or more
    /// in the future.
    pub(crate) busy_until: ClusterTime,
    /// The declared policies. The last one applies. The list is empty below feature level 9.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) releases: Vec<Release>,
}

impl Declarer {
    /// Makes `process` the declarer, with an empty list of releases. If its declaration is a
    /// confirmation, `confirmed` is the previous declarer, whose limit on writes continues.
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

    /// The stored releases. A declarer from below feature level 9 has none. The result is then one
    /// release with the policy `registered`, which applies now, and with unknown processes.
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

    /// Adds a process to the release with its policy, and creates that release if it is missing. If
    /// `applies` is true, the release moves to the end of the list, so that its policy applies.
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
        // A full list has dropped its oldest process, which may still run. That is unlikely for a
        // release that has lost: it is typically a job, and its old runs have ended.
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

    /// Whether a process declares a policy that has lost, and has not settled yet. Its policy must
    /// then wait. A process without an instance never waits, because the leader could not see when
    /// it has settled.
    pub(crate) fn must_settle(&self, process: &Process, policy: &Policy, now: ClusterTime) -> bool {
        self.process.service == process.service
            && !process.instance.is_empty()
            && now < process.started_at.plus_ms(SETTLED_MS)
            && (self.releases.iter()).any(|release| release.has_lost && *release.policy == *policy)
    }

    /// Makes the policy of the release with this id apply, as the leader has decided, and returns
    /// that policy. `None`: the id is unknown, or that release applies already.
    ///
    /// The replaced release has then lost, except in a *rollback*. In a rollback, the chosen
    /// release had lost earlier, and now has newer processes than the replaced one. That happens if
    /// somebody deploys the chosen version again.
    pub(crate) fn follow(&mut self, id: u64, level: FeatureLevel) -> Option<Arc<Policy>> {
        let (replaced, others) = self.releases.split_last_mut()?;
        let position = others.iter().position(|release| release.id == id)?;
        let chosen = &mut others[position];
        // In a rollback, the chosen release wins because its processes are newer, and not because
        // those of the replaced release have ended. They can all still run. So the replaced release
        // keeps its list of processes, and does not count as lost.
        let is_rollback = std::mem::take(&mut chosen.has_lost) && chosen.started_at > replaced.started_at;
        if is_rollback {
            chosen.has_unlisted |= chosen.instances.len() == MAX_INSTANCES;
        } else {
            // The processes of the replaced release seem to have ended. The newest ones stay
            // listed, because they may only have lost their connections.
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
        let is_other = own.service != other.service;
        if is_other && own.claim != Claim::Explicit && other.claim == Claim::Explicit {
            Standing::Newest
        } else if is_other && !own.service.is_empty() {
            Standing::OtherService(own.service.clone())
        } else if is_other && other.claim == Claim::ByDefault {
            Standing::Shared
        } else if own.instance == other.instance && !own.instance.is_empty() {
            Standing::Repeated
        } else if other.started_at < own.started_at {
            Standing::Older
        } else {
            Standing::Newest
        }
    }

    /// Whether a process belongs to the declarer's service, and is older than the declarer.
    pub(crate) fn is_older_of_service(&self, other: &Process) -> bool {
        self.process.service == other.service && self.standing_of(other) == Standing::Older
    }

    /// Whether the limit on writes allows storing another confirmation now.
    pub(crate) fn takes_confirmation(&self, now: ClusterTime) -> bool {
        self.busy_until < busy_limit(now)
    }
}

/// No confirmation is stored while `busy_until` is at or after the returned time.
fn busy_limit(now: ClusterTime) -> ClusterTime {
    now.plus_ms(CONFIRMATIONS * CONFIRMATION_INTERVAL_MS)
}
