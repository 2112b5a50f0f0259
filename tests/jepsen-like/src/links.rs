//! Faults between two hosts: dropped packets ([`Cut`], on the receiver's host), and links that are
//! slow, frozen or broken ([`Shape`], in a proxy).
//!
//! ```text
//!   host of node 1                          host of node 2
//!   node 1 ── 10.98.0.2 proxy 1->2 ══════ drop? ── 10.99.0.2 node 2
//! ```
//!
//! The proxy of a link runs on the sender's host. So all packets on the bridge go directly between
//! the two hosts, with or without proxies, and cuts work the same way. The direction of a link is
//! that of its connections; data flows both ways.

mod cut;
mod probe;
mod proxy;
mod pump;
mod shape;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;

use crate::hosts::{Hosts, PEER_PORT, address, proxy_address, socket_address};

pub use cut::{Cut, CutKind};
pub use probe::Probes;
pub use proxy::Proxy;
pub use shape::{Counts, Effects, Shape};

/// The ids of the connecting node and of the accepting node.
pub type Link = (u64, u64);

/// A proxy for each link between nodes. Dropping it ends all connections through the proxies.
#[derive(Debug)]
pub struct Links {
    proxies: BTreeMap<Link, Proxy>,
}

impl Links {
    /// Starts the proxies for all links between these hosts.
    ///
    /// # Errors
    /// If a proxy cannot listen.
    pub fn start(hosts: &Arc<Hosts>) -> anyhow::Result<Self> {
        let count = u64::try_from(hosts.len())?;
        let mut proxies = BTreeMap::new();
        for from in 1..=count {
            for to in (1..=count).filter(|to| *to != from) {
                let at = socket_address(proxy_address(to), PEER_PORT);
                let target = socket_address(address(to), PEER_PORT);
                let proxy = Proxy::start(hosts.node(from)?.clone(), at, target)
                    .with_context(|| format!("cannot start the proxy from node {from} to node {to}"))?;
                proxies.insert((from, to), proxy);
            }
        }
        Ok(Self { proxies })
    }

    /// Changes the behaviour of all links.
    pub fn set_all(&self, shape: Shape) {
        self.proxies.values().for_each(|proxy| proxy.set(shape));
    }

    /// The number of chunks that all links have delayed.
    pub fn held_back(&self) -> u64 {
        self.proxies.values().map(|proxy| proxy.counts().held_back).sum()
    }

    /// The proxy of a link.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn get(&self, link: Link) -> anyhow::Result<&Proxy> {
        self.proxies
            .get(&link)
            .with_context(|| format!("link {link:?} has no proxy"))
    }
}
