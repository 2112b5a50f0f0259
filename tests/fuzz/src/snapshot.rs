//! Decodes snapshots: the state in the format of the core, and the file that nodes send to each
//! other.

use brama_core::command::query::ListQuery;
use brama_core::format::snapshot::Frozen;
use brama_core::{ClusterTime, Machine};
use brama_raft::fuzzing as raft;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Input, Target, assert_readable, input, pinned};

pub(crate) const TARGET: Target = Target {
    name: "snapshot",
    seeds,
    run,
};

const STATE: u8 = 0;
const FILE: u8 = 1;
/// The length of the magic number, the length and the checksum before the head of a file.
const FILE_HEADER: usize = 20;

fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    let mut bytes = input.bytes.to_vec();
    let outcome = if input.kind(2) == STATE {
        if input.is_sealed() {
            seal_state(&mut bytes);
        }
        state(&bytes)
    } else {
        if input.is_sealed() {
            seal_file(&mut bytes);
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        raft::snapshot(folder.path(), &bytes)
    };
    if let Err(error) = outcome {
        assert_readable(&error);
    }
}

fn state(bytes: &[u8]) -> Result<(), String> {
    let read = Frozen::read_from(&mut &*bytes).map_err(|error| error.to_string())?;
    let mut written = Vec::new();
    read.write_to(&mut written)
        .expect("writing to memory cannot fail");
    let again = Frozen::read_from(&mut &*written).expect("a written snapshot must be readable");
    assert_eq!(again.content_hash(), read.content_hash());
    // Uses the state in the same way as a node does after loading it.
    let machine = Machine::thaw(read);
    machine.due(ClusterTime::from_micros(u64::MAX), 100);
    let query = ListQuery {
        limit: 100,
        ..ListQuery::default()
    };
    assert_eq!(
        machine.list(&query).len() as u64,
        machine.circuit_count().min(100)
    );
    let events = machine.events_after(machine.oldest_revision() - 1, usize::MAX);
    assert_eq!(
        events.map(|events| events.len() as u64),
        Ok(machine.revision() + 1 - machine.oldest_revision())
    );
    Ok(())
}

/// Corrects the checksum of a state.
fn seal_state(state: &mut [u8]) {
    if let Some((fields, checksum)) = state.split_last_chunk_mut::<8>() {
        *checksum = xxh3_64(fields).to_be_bytes();
    }
}

/// Corrects both checksums of a file.
fn seal_file(file: &mut [u8]) {
    let Some((header, rest)) = file.split_at_mut_checked(FILE_HEADER) else {
        return;
    };
    let length = header[8..12]
        .iter()
        .fold(0, |n, byte| n << 8 | usize::from(*byte));
    let Some((head, state)) = rest.split_at_mut_checked(length) else {
        return;
    };
    header[12..].copy_from_slice(&xxh3_64(head).to_be_bytes());
    seal_state(state);
}

fn seeds() -> Vec<Vec<u8>> {
    let head = br#"{"meta":{"last_log_id":{"leader_id":7,"index":599},"last_membership":{"log_id":null,"membership":{"configs":[[1]],"nodes":{"1":{"peer_address":"a:1","client_address":"a:2","incarnation":3}}}},"snapshot_id":""},"ever_members":[1,9]}"#;
    let mut header = b"BRAMASN1".to_vec();
    header.extend((head.len() as u32).to_be_bytes());
    header.extend([0; 8]);
    let states = pinned("snapshot");
    let files = states.iter().map(|state| [&*header, head, state].concat());
    let files = files.map(|file| input(FILE, true, &file));
    states
        .iter()
        .map(|state| input(STATE, true, state))
        .chain(files)
        .collect()
}
