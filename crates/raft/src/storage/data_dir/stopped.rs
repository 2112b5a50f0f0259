//! Reads the data directory of a stopped node, and changes no file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use openraft::{EntryPayload, LogIdOptionExt as _};

use brama_core::command::ClusterId;
use brama_core::format::snapshot::Frozen;

use super::{
    DataDirError, IDENTITY_FILE, LOCK_FILE, LOG_FOLDER, SNAPSHOTS_FOLDER, check_locked, failed,
    out_of_service, read_identity, restored,
};
use crate::storage::log_store::ReadOnlyLog;
use crate::storage::log_store::errors::LogError;
use crate::storage::start_error::StartError;
use crate::storage::state_store::AppliedState;

/// What a node has stored. The node cannot start until this is dropped.
#[derive(Debug)]
pub struct StoppedNode {
    /// The id of the node.
    pub node_id: u64,
    /// The name of its cluster.
    pub cluster_name: String,
    /// The id of its cluster.
    pub cluster_id: ClusterId,
    /// The peer addresses of all members, by id.
    pub members: BTreeMap<u64, String>,
    /// The ids of the members that have a vote.
    pub voters: Vec<u64>,
    /// The snapshot, with all entries of the log applied.
    pub state: Frozen,
    /// The entries at the end of which the node does not know whether they were committed. A node
    /// stores that after the acknowledgement, so `state` includes them.
    pub unconfirmed_entries: u64,
    /// Why the node took itself out of service, if it did.
    pub out_of_service: Option<String>,
    _lock: Option<File>,
}

impl StoppedNode {
    /// Reads and checks the snapshot and the log. Blocks.
    ///
    /// # Errors
    /// When the node runs, has never belonged to a cluster, or could not start with these files.
    pub fn read(path: &Path) -> Result<Self, StartError> {
        let lock = share_lock(path)?;
        restored::check_finished(path)?;
        let no_state = || DataDirError::NoState {
            path: path.to_owned(),
        };
        let identity = read_identity(&path.join(IDENTITY_FILE))?.ok_or_else(no_state)?;
        let out_of_service = match out_of_service::check(path) {
            Err(DataDirError::OutOfService { why, .. }) => Some(why),
            checked => checked.map(|()| None)?,
        };
        let log_folder = path.join(LOG_FOLDER);
        let log = ReadOnlyLog::open(&log_folder, &identity.log)?;
        let mut applied =
            AppliedState::read_only(&path.join(SNAPSHOTS_FOLDER), log.purged(), identity.cluster_id)?;
        let committed = log.committed().max(applied.last_applied);
        apply_log(&mut applied, &log, &log_folder)?;
        let state = match applied.last_applied {
            Some(_) => applied.machine.freeze(),
            None => restored::read(path)?.ok_or_else(no_state)?,
        };
        let members = applied.membership.nodes();
        Ok(Self {
            node_id: identity.node_id,
            cluster_name: identity.cluster_name,
            cluster_id: state.reader().cluster_id().ok_or_else(no_state)?,
            members: members
                .map(|(id, member)| (*id, member.peer_address.clone()))
                .collect(),
            voters: applied.membership.membership().voter_ids().collect(),
            state,
            unconfirmed_entries: applied
                .last_applied
                .next_index()
                .saturating_sub(committed.next_index()),
            out_of_service,
            _lock: lock,
        })
    }
}

/// `None`: the directory is a copy without the file.
fn share_lock(folder: &Path) -> Result<Option<File>, DataDirError> {
    let path = folder.join(LOCK_FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed("open", &path))?,
    };
    check_locked(folder, file.try_lock_shared())?;
    Ok(Some(file))
}

fn apply_log(state: &mut AppliedState, log: &ReadOnlyLog, folder: &Path) -> Result<(), LogError> {
    let damaged = |what| LogError::Damaged {
        path: folder.to_owned(),
        what,
    };
    loop {
        let entries = log.read(state.last_applied.next_index())?;
        if entries.is_empty() {
            return Ok(());
        }
        for entry in entries {
            let (log_id, next) = (entry.log_id, state.last_applied.next_index());
            if log_id.index != next {
                return Err(damaged(format!("entry {next} is missing")));
            }
            if Some(log_id) < state.last_applied {
                // The node installed the snapshot, and ended before it removed these entries.
                return Ok(());
            }
            match entry.payload {
                EntryPayload::Membership(membership) => state.set_membership(log_id, membership),
                EntryPayload::Blank => state.advance_to(log_id),
                EntryPayload::Normal(payload) => {
                    let applied = state.machine.apply_entry(log_id.leader_id.term, &payload.0);
                    applied.map_err(|error| damaged(format!("entry {next} is {error}")))?;
                    state.advance_to(log_id);
                }
            }
        }
    }
}
