//! Opens a log on disk with arbitrary content: the two files of its journal and the durable mark.

use std::fs;

use brama_raft::fuzzing as raft;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::records::{seal_entry, seal_record};
use crate::{Input, Target, assert_readable, input, part, split};

pub(crate) const TARGET: Target = Target {
    name: "journal",
    seeds,
    run,
};

const FILES: [&str; 2] = ["journal-0", "journal-1"];
const MARK: &str = "durable-mark";
const FILE_HEADER: usize = 40;
const GROUP_HEADER: usize = 36;

/// The kind of the input is the number of the write that the mark calls durable.
fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |name: &str, bytes: &[u8]| {
        fs::write(folder.path().join(name), bytes).expect("a temporary file");
    };
    let mut mark = [b"BRAMAMRK", &u64::from(input.kind(128)).to_le_bytes()[..]].concat();
    mark.extend(xxh3_64(&mark).to_le_bytes());
    write(MARK, &mark);
    let (first, second) = split(input.bytes);
    for (name, bytes) in FILES.into_iter().zip([first, second]) {
        let mut file = bytes.to_vec();
        if input.is_sealed() {
            seal(&mut file);
        }
        write(name, &file);
    }
    if let Err(error) = raft::log(folder.path()) {
        assert_readable(&error);
        assert!(error.contains(&*folder.path().to_string_lossy()), "{error}");
    }
}

/// Corrects the checksums of a file, as far as it has groups.
fn seal(file: &mut [u8]) {
    let Some((header, mut groups)) = file.split_at_mut_checked(FILE_HEADER) else {
        return;
    };
    // The highest generation is refused, and the one below has no successor.
    header[31] &= 0x7f;
    let checksum = xxh3_64(&header[..32]);
    header[32..].copy_from_slice(&checksum.to_le_bytes());
    while let Some((fields, rest)) = groups.split_at_mut_checked(GROUP_HEADER) {
        let length = length(&fields[24..]);
        let Some((steps, rest)) = rest.split_at_mut_checked(length) else {
            return;
        };
        // No disk has a group that is newer than the header of its file: the header is written
        // first, and shares its sector with the first group.
        if generation(fields) > generation(&header[24..]) {
            fields[..8].copy_from_slice(&header[24..32]);
        }
        seal_steps(steps);
        let mut hash = Xxh3::new();
        hash.update(&header[8..24]);
        hash.update(&fields[..28]);
        hash.update(steps);
        fields[28..].copy_from_slice(&hash.digest().to_le_bytes());
        groups = rest;
    }
}

fn seal_steps(mut steps: &mut [u8]) {
    while let Some((tag, rest)) = steps.split_first_mut() {
        let Some((number, rest)) = rest.split_at_mut_checked(if *tag == 2 { 0 } else { 8 }) else {
            return;
        };
        if !matches!(tag, 1 | 2) {
            steps = rest;
            continue;
        }
        let Some((size, rest)) = rest.split_at_mut_checked(4) else {
            return;
        };
        let Some((bytes, rest)) = rest.split_at_mut_checked(length(size)) else {
            return;
        };
        match number.first_chunk() {
            Some(index) => seal_entry(u64::from_le_bytes(*index), bytes),
            None => seal_record(bytes),
        }
        steps = rest;
    }
}

fn generation(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_le_bytes)
}

fn length(bytes: &[u8]) -> usize {
    let length = bytes.first_chunk().map(|length| u32::from_le_bytes(*length));
    length.map_or(usize::MAX, |length| length as usize)
}

fn seeds() -> Vec<Vec<u8>> {
    // The second log has numbers close to the maximum.
    [0, u64::MAX - 12].into_iter().flat_map(logs).collect()
}

/// A log whose entries begin at `first`, in two forms: complete, and cut off after its last group.
fn logs(first: u64) -> [Vec<u8>; 2] {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let log = folder.path().join("log");
    raft::write_log(&log, first);
    let files = FILES.map(|name| fs::read(log.join(name)).expect("a file of the log"));
    let short = files.each_ref().map(|file| {
        let end = file.iter().rposition(|byte| *byte != 0).unwrap_or_default() + 1;
        file[..end.max(FILE_HEADER)].to_vec()
    });
    [files, short].map(|[first, second]| input(0, true, &[part(&first), second].concat()))
}
