//! Lets nodes without a cluster find each other, and keeps them from creating an empty cluster
//! while one of them has data to restore.
//!
//! After changes of the membership, no configuration file lists all nodes. So a node that looks for
//! its cluster states its own address when it says hello, and the other node passes that on. In the
//! same way, all nodes learn that one of them has a restored state or has found backups.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use brama_proto::internal as pb;

use crate::options::Options;

/// How long an introduction counts. Callers repeat it sooner.
const VALID_FOR: Duration = Duration::from_secs(10);
const MAX_CALLERS: usize = 64;
/// Longer addresses and advice are not from a node.
const MAX_TEXT_BYTES: usize = 16 * 1024;

/// The introduction of this node, and those of its recent callers.
pub(crate) struct Introductions {
    own: Mutex<pb::HelloRequest>,
    /// By peer address.
    callers: Mutex<BTreeMap<String, (Instant, Option<pb::Objection>)>>,
}

impl Introductions {
    pub(crate) fn new(options: &Options, is_restored: bool) -> Self {
        let objects = is_restored || options.found_backups.is_some();
        let own = pb::HelloRequest {
            peer_address: options.peer_address.clone(),
            objection: objects.then(|| pb::Objection {
                node_id: options.node_id,
                is_restoring: is_restored,
                advice: options.found_backups.clone().unwrap_or_default(),
            }),
        };
        Self {
            own: Mutex::new(own),
            callers: Mutex::default(),
        }
    }

    /// What this node says about itself.
    pub(crate) fn own(&self) -> pb::HelloRequest {
        self.own.lock().clone()
    }

    /// Call when this node has its cluster, and waits for no other node.
    pub(crate) fn withdraw_objection(&self) {
        self.own.lock().objection = None;
    }

    /// Remembers a caller, if it has introduced itself.
    pub(crate) fn note(&self, hello: pb::HelloRequest) {
        let advice_bytes = hello
            .objection
            .as_ref()
            .map_or(0, |objection| objection.advice.len());
        let is_own = hello.peer_address == self.own.lock().peer_address;
        if is_own || hello.peer_address.is_empty() || hello.peer_address.len() + advice_bytes > MAX_TEXT_BYTES
        {
            return;
        }
        let mut callers = self.callers.lock();
        callers.retain(|address, (at, _)| at.elapsed() < VALID_FOR && *address != hello.peer_address);
        if callers.len() < MAX_CALLERS {
            callers.insert(hello.peer_address, (Instant::now(), hello.objection));
        }
    }

    /// The peer addresses of recent callers.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let callers = self.callers.lock();
        let recent = callers.iter().filter(|(_, (at, _))| at.elapsed() < VALID_FOR);
        recent.map(|(address, _)| address.clone()).collect()
    }

    /// The objection of this node or of a recent caller: see [`strongest`].
    pub(crate) fn objection(&self) -> Option<pb::Objection> {
        let own = self.own().objection;
        let callers = self.callers.lock();
        let recent = callers.values().filter(|(at, _)| at.elapsed() < VALID_FOR);
        strongest(
            own.into_iter()
                .chain(recent.filter_map(|(_, objection)| objection.clone())),
        )
    }
}

/// The objection of a restored node, which is the decision that the others wait for. Else the first
/// objection.
pub(crate) fn strongest(objections: impl Iterator<Item = pb::Objection>) -> Option<pb::Objection> {
    objections.min_by_key(|objection| !objection.is_restoring)
}
