//! Runs real `brama` processes with faults: crashes, pauses, partitions, slow links, wrong clocks
//! and failing disks. Clients work meanwhile, and their recorded history is checked against the
//! guarantees (docs/concepts/guarantees.md).
//!
//! ```text
//!   hosts        network namespaces: one for each node, and one for all clients
//!   links        dropped packets, and a proxy for each link between nodes
//!      ▲
//!   cluster      `brama serve` processes, each with its own folder, addresses and log
//!      ▲ ▲
//!      │ └───── nemesis      causes, verifies and ends faults, one or several at once (seeded)
//!      │
//!   workload     clients: record each operation in the history with its start, end and result
//!   subscriber   one for each node: records each event in the ledger, in order
//!   monitor      compares the states of the nodes, notices processes that end by themselves
//!
//!   check        history + ledger + monitor  ->  findings
//! ```
//!
//! The suite uses only the public interfaces: the binary with a configuration file, and the
//! protocol `brama.v1`. An operation has one of three results: *ok* (it took effect once),
//! *refused* (it did not take effect), *unknown* (it took effect at most once).
//!
//! [`run`] is the long random run. [`scenario`] contains short runs that each test one guarantee.

pub mod check;
pub mod circuits;
mod claims;
pub mod cluster;
mod conditions;
pub mod controls;
pub mod disk;
pub mod filtered;
pub mod history;
pub mod hosts;
pub mod ledger;
pub mod links;
pub mod lossy;
pub mod monitor;
pub mod mutants;
pub mod nemesis;
mod new_clients;
pub mod progress;
pub mod recorded;
pub mod report;
pub mod rules;
pub mod run;
pub mod scenario;
pub mod speed;
pub mod subscriber;
pub mod time;
pub mod tokens;
mod toolkit;
pub mod votes;
pub mod workload;

pub use brama_harness::{findings, rpc};
