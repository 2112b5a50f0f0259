//! The protocols of clients and nodes, and conversions to and from the core's types.
//!
//! `src/generated` is compiled from the `.proto` files. `tests/api/generated` writes it. Its enums
//! and messages get new values and fields with the protocol.

pub mod authorization;
pub mod convert;
#[cfg(feature = "server")]
pub mod encoded;
#[cfg(feature = "json")]
pub mod json;
pub mod reason;
pub mod rpc;
#[cfg(feature = "server")]
pub mod status;
pub mod transport;
pub mod view;

/// The protocol of clients, see `proto/brama/v1`.
#[allow(missing_docs, clippy::all, unreachable_pub, unused_qualifications)]
pub mod v1 {
    include!("generated/brama.v1.rs");
}

/// The protocol between nodes, see `proto/brama/internal/v1`.
#[cfg(feature = "server")]
#[allow(missing_docs, clippy::all, unreachable_pub, unused_qualifications)]
pub mod internal {
    include!("generated/brama.internal.v1.rs");
}

/// What our clients send as `vocabulary`. Nodes of 0.14.0 need at least 5, or they treat the client
/// as one of an earlier release. Today's nodes recognize the clients of 0.14.0 by a lower value.
pub const VOCABULARY: u32 = 6;

/// The compiled descriptors of `brama.v1`, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/brama.v1.binpb");
