//! Encrypted connections between nodes, and between clients and nodes.
//!
//! A certificate says to whom it belongs: see [`Identity`]. Nodes check it on both sides of their
//! connections. Clients check that the certificate belongs to a node, or else that it names the
//! host. Clients that trust public CAs always check the host.
//!
//! Certificates, keys and CAs are read from files, and can be replaced while a node or a client
//! runs. New connections use the new ones, and open connections continue.

#[cfg(feature = "issue")]
mod authority;
mod choice;
mod client;
mod connector;
mod error;
mod expiry;
mod files;
mod identity;
#[cfg(feature = "issue")]
pub mod issue;
mod node;
mod node_certificates;
mod refusal;
mod refusal_log;
mod stream;
#[cfg(test)]
mod tests;
mod verifier;

pub use client::{ClientFiles, ClientTls};
pub use connector::{ConnectError, Connector, tcp_connector};
pub use error::TlsError;
pub use expiry::Expiry;
pub use files::{CertificateFiles, PemFile, SUPPORTED_KEYS, provider, public_key, read_pem};
pub use identity::{Identity, Subject};
pub use node::{Accepted, NodeTls};
pub use stream::{Plain, Stream, Tls, tcp_of};
