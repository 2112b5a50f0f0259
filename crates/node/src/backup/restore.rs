//! Prepares the data directory with which a node creates a new cluster.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use brama_core::command::{Bootstrap, ClusterId};
use brama_core::format::snapshot::Frozen;
use brama_core::limits::NewLimits;
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine};
use brama_history::{History, Import};
use brama_raft::{NewDataDir, OldMember, RestorePlan, StoppedNode, TimeSource as _};

use super::{Backup, BackupError};
use crate::config::{Config, OriginConfig, first_command};
use crate::history;
use crate::security::Security;
use crate::system_clock::SystemClock;

/// A copy of the history of the old node. sled changes the files that it reads.
const OLD_HISTORY: &str = "history.old";

/// A cluster that begins when its nodes start.
#[derive(Debug)]
pub struct NewCluster {
    /// The id of the new cluster.
    pub id: ClusterId,
    /// The number of minutes in its history.
    pub history_minutes: u64,
}

/// A restore that has read its backup. Dropping it leaves the data directory as it was before.
pub struct PendingRestore {
    backup: Backup,
    target: Target,
}

/// Reads a backup into the empty data directory of `config`. `progress` gets the share that is
/// done, from 0 to 1. Blocks.
///
/// # Errors
/// [`BackupError`]. The data directory is as it was then.
pub fn restore(
    file: &Path,
    config: &Config,
    progress: &mut dyn FnMut(f64),
) -> Result<PendingRestore, BackupError> {
    let mut target = Target::create(config)?;
    let backup = Backup::read_with_history(file, progress, &mut |part| Ok(target.history.add(part)?))?;
    Ok(PendingRestore { backup, target })
}

impl PendingRestore {
    /// The members at the time of the backup.
    pub fn members(&self) -> &[OldMember] {
        &self.backup.origin.members
    }

    /// Completes the data directory. The new cluster has the limits of the backup, except those in
    /// `limits`. Blocks.
    pub fn finish(self, limits: NewLimits) -> Result<(Backup, NewCluster), BackupError> {
        let state = self.backup.state.clone().with_limits(limits);
        let plan = plan(
            "restored from a backup",
            &state,
            self.backup.time(),
            self.members().to_vec(),
        );
        Ok((self.backup, self.target.finish(state, &plan)?))
    }
}

/// As [`restore`], for a copy that is only looked at. It knows neither the members of the original
/// nor the receivers of its webhooks.
pub fn restore_copy(
    file: &Path,
    config: &Config,
    progress: &mut dyn FnMut(f64),
) -> Result<Backup, BackupError> {
    let PendingRestore { backup, target } = restore(file, config, progress)?;
    let state = backup.state.clone().without_receivers();
    let plan = plan(
        "restored as a copy from a backup",
        &state,
        backup.time(),
        Vec::new(),
    );
    target.finish(state, &plan)?;
    Ok(backup)
}

/// As [`restore`], with the state of a new cluster. Nodes that have found backups accept it.
pub fn begin_empty(config: &Config) -> Result<NewCluster, BackupError> {
    let first = Bootstrap {
        // It stays as the lineage when the cluster gets its own id.
        cluster_id: ClusterId(rand::random()),
        feature_level: FeatureLevel::NEWEST,
        ..first_command(config)
    };
    let batch = Batch {
        time: wall_clock(),
        random: rand::random(),
        commands: vec![Command::Bootstrap(Box::new(first))],
    };
    let mut machine = Machine::new();
    let mut answers = machine.apply(1, &batch).into_iter();
    answers
        .try_for_each(|answer| answer.map(drop))
        .map_err(BackupError::FirstCommand)?;
    let plan = RestorePlan {
        reason: "created empty with `brama restore --empty`".to_owned(),
        lost_after_us: None,
        feature_level: FeatureLevel::NEWEST.number(),
        members: Vec::new(),
    };
    Target::create(config)?.finish(machine.freeze(), &plan)
}

/// `time`: up to when the state is complete.
fn plan(action: &str, state: &Frozen, time: ClusterTime, members: Vec<OldMember>) -> RestorePlan {
    let machine = state.reader();
    RestorePlan {
        reason: format!(
            "{action} of cluster {}: changes after revision {} ({}) are lost",
            machine.cluster_id().unwrap_or_default(),
            machine.revision(),
            time_text(time)
        ),
        lost_after_us: Some(time.as_micros()),
        feature_level: machine.feature_level().number(),
        members,
    }
}

/// RFC 3339, or microseconds for a time that this format cannot express.
pub(super) fn time_text(time: ClusterTime) -> String {
    const YEAR_10000_US: u64 = 253_402_300_800_000_000;
    match time.as_micros() {
        micros @ YEAR_10000_US.. => micros.to_string(),
        micros => humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_micros(micros)).to_string(),
    }
}

fn wall_clock() -> ClusterTime {
    ClusterTime::from_micros(u64::try_from(SystemClock::default().wall().as_micros()).unwrap_or(u64::MAX))
}

/// As [`restore`], from the node whose data directory is `source`. That directory does not change.
pub fn recover(
    source: &Path,
    node: &StoppedNode,
    with_history: bool,
    config: &Config,
    limits: NewLimits,
    progress: &mut dyn FnMut(f64),
) -> Result<NewCluster, BackupError> {
    let data_dir = &config.node.data_dir;
    check_apart(source, data_dir)?;
    let mut target = Target::create(config)?;
    let (original, copy) = (source.join(history::FOLDER), data_dir.join(OLD_HISTORY));
    if with_history && original.exists() {
        copy_folder(&original, &copy).map_err(BackupError::io("copy", &original))?;
        let old = History::open(&copy, node.cluster_id)?;
        // Replaces damaged days with their intact minutes.
        while old.check_next() {}
        let mut added = Ok(());
        old.export(node.state.reader().revision(), &mut |part, done| {
            progress(done);
            added = target.history.add(part);
            added.is_ok()
        })?;
        added?;
        drop(old);
        fs::remove_dir_all(&copy).map_err(BackupError::io("remove", &copy))?;
    }
    let members = node.members.iter().map(|(id, address)| OldMember {
        id: *id,
        peer_address: address.clone(),
        is_voter: node.voters.contains(id),
    });
    let action = format!("recovered from node {}", node.node_id);
    let plan = plan(
        &action,
        &node.state,
        node.state.reader().time(),
        members.collect(),
    );
    target.finish(node.state.clone().with_limits(limits), &plan)
}

/// If a majority of a cluster runs at the addresses in `config`: that fact, and what to do instead
/// of a restore. For people.
///
/// All nodes in `config` may have been replaced, so this also asks the `old` members of a backup.
/// It leaves them alone if `config` names none of them, because the new cluster is then elsewhere.
///
/// # Errors
/// If the certificates in `config` cannot be used.
pub async fn serving_majority(config: &Config, old: &[OldMember]) -> Result<Option<String>, BackupError> {
    let security = Security::new(config)
        .await
        .map_err(|error| BackupError::Security(error.into()))?;
    let mut addresses: Vec<_> = match &config.cluster.origin {
        OriginConfig::Members(members) => members.iter().map(|member| member.peer.clone()).collect(),
        OriginConfig::Join(seeds) => seeds.iter().chain([&config.node.peer_address]).cloned().collect(),
    };
    if old.iter().any(|member| addresses.contains(&member.peer_address)) {
        addresses.extend(old.iter().map(|member| member.peer_address.clone()));
    }
    Ok(brama_raft::serving_majority(config.node.id, addresses, security.environment()).await)
}

/// The ids and peer addresses of the members of the old cluster that may be running. It connects
/// with the certificates in `config`.
pub async fn running_members(node: &StoppedNode, config: &Config) -> Result<Vec<(u64, String)>, BackupError> {
    let security = Security::new(config)
        .await
        .map_err(|error| BackupError::Security(error.into()))?;
    Ok(brama_raft::running_members(node, security.environment()).await)
}

/// A data directory that is being filled.
struct Target {
    /// First, so that its files are closed before a dropped directory removes them.
    history: Import,
    data_dir: NewDataDir,
}

impl Target {
    fn create(config: &Config) -> Result<Self, BackupError> {
        let node = &config.node;
        let data_dir = NewDataDir::create(&node.data_dir, node.id, &config.cluster.name)?;
        let history = History::open(&node.data_dir.join(history::FOLDER), data_dir.cluster_id())?;
        Ok(Self {
            history: history.import(),
            data_dir,
        })
    }

    fn finish(self, state: Frozen, plan: &RestorePlan) -> Result<NewCluster, BackupError> {
        let cluster = NewCluster {
            id: self.data_dir.cluster_id(),
            history_minutes: self.history.finish()?,
        };
        self.data_dir.finish(state, plan, wall_clock())?;
        Ok(cluster)
    }
}

fn check_apart(source: &Path, target: &Path) -> Result<(), BackupError> {
    let real_source = source.canonicalize().map_err(BackupError::io("open", source))?;
    let target = std::path::absolute(target).map_err(BackupError::io("open", target))?;
    let existing = target.ancestors().find_map(|folder| folder.canonicalize().ok());
    match existing.is_some_and(|folder| folder.starts_with(real_source)) {
        true => Err(BackupError::SameDirectory {
            path: source.to_owned(),
        }),
        false => Ok(()),
    }
}

/// The copies are writable, also if the originals are not.
fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &copy)?;
        } else {
            io::copy(&mut fs::File::open(entry.path())?, &mut fs::File::create(copy)?)?;
        }
    }
    Ok(())
}
