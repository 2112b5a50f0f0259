//! Decodes cursors, with which subscribers resume.

use brama_core::command::ClusterId;
use brama_core::event::cursor;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Input, Target, assert_readable, input};

pub(crate) const TARGET: Target = Target {
    name: "cursor",
    seeds,
    run,
};

const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    let text = if input.is_sealed() {
        // The content of a cursor, with a valid checksum.
        let sum = xxh3_64(input.bytes).to_be_bytes();
        format!("c1{}{}", hex::encode(input.bytes), hex::encode(sum))
    } else {
        String::from_utf8_lossy(input.bytes).into_owned()
    };
    match cursor::decode(CLUSTER, &text) {
        Ok(revision) => assert!(cursor::encode(CLUSTER, revision).eq_ignore_ascii_case(&text)),
        Err(error) => assert_readable(&error.to_string()),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let bytes = |cluster: ClusterId| [&cluster.0.to_be_bytes()[..], &7_u64.to_be_bytes()].concat();
    vec![
        input(0, false, cursor::encode(CLUSTER, 7).as_bytes()),
        input(0, true, &bytes(CLUSTER)),
        input(0, true, &bytes(ClusterId(1))),
    ]
}
