//! The exact bytes in the log's files. They never change, because a release has written them.
//! `disk::journal` tests the layout of the files.

use std::collections::{BTreeMap, BTreeSet};

use openraft::vote::RaftVote as _;

use super::*;
use crate::storage::log_store::codec;
use crate::storage::log_store::metadata::{DurableMark, LogMetadata};
use crate::types::{Incarnation, Member};

fn entries() -> [Entry; 3] {
    let member = Member {
        peer_address: "10.0.0.1:7501".into(),
        client_address: "10.0.0.1:7401".into(),
        incarnation: Incarnation(9),
    };
    let membership = openraft::Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, member)]));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Payload(Bytes::from_static(&[1, 0, 0]))),
        EntryPayload::Membership(membership.unwrap()),
    ];
    let mut index = 299;
    payloads.map(|payload| {
        index += 1;
        Entry {
            log_id: log_id(7, index),
            payload,
        }
    })
}

fn metadata() -> LogMetadata {
    LogMetadata {
        seq: 300,
        vote: Some(Vote::from_leader_id(
            LeaderId {
                term: 7,
                voted_for: 2,
            },
            true,
        )),
        committed: Some(log_id(7, 299)),
        begin: 12,
        purged: Some(log_id(6, 11)),
        last: None,
    }
}

#[test]
fn the_bytes_of_the_log_never_change() {
    let [blank, normal, membership] = entries().map(|entry| codec::encode(&entry).unwrap());
    let bytes = metadata().encode().unwrap();
    assert_eq!(LogMetadata::decode(&bytes), Ok(metadata()));
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("mark");
    DurableMark::create(&path).unwrap();
    DurableMark::open(&path, super::super::metadata::Access::Write)
        .unwrap()
        .0
        .write(300)
        .unwrap();
    let mark = std::fs::read(&path).unwrap();
    let found = [blank, normal, membership, bytes, mark].map(hex::encode);
    let pinned = [
        "01110000000242c8e522869e5f07000000000000002c0100000000000000",
        "011400000072daa431a1b730b807000000000000002d0100000000000001010000",
        "01820000000846dafa2a40d73607000000000000002e01000000000000027b22636f6e66696773223a5b5b315d5d2c226e6f646573223a7b2231223a7b22706565\
         725f61646472657373223a2231302e302e302e313a37353031222c22636c69656e745f61646472657373223a2231302e302e302e313a37343031222c22696e6361\
         726e6174696f6e223a397d7d7d",
        "01ac02010702010107ab020c01060b000302350188e386a1",
        "4252414d414d524b2c0100000000000004a76b003595ddcd",
    ];
    assert_eq!(found, pinned);
}
