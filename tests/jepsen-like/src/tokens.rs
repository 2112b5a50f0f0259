//! Tests G15: tokens are created, rotated and revoked, while clients write with them through every
//! node. The writes change no circuit of the run, so this can run beside any other workload.

mod check;
mod workload;

pub use self::workload::TokenWorkload;
use crate::rpc::Failure;
use crate::time::Micros;

/// The reason with which nodes refuse a token for good.
const UNAUTHENTICATED: &str = "UNAUTHENTICATED";

/// What the clients did and saw.
#[derive(Clone, Debug, Default)]
pub struct TokenHistory {
    /// The tokens whose creation was acknowledged. The position is the number of a token.
    tokens: Vec<Issued>,
    writes: Vec<Write>,
}

#[derive(Clone, Debug, Default)]
struct Issued {
    /// A later token can have the same name.
    name: String,
    secret: String,
    /// When the first request to revoke it was sent.
    revoking_at: Option<Micros>,
    /// When its revocation was acknowledged.
    revoked_at: Option<Micros>,
}

#[derive(Clone, Debug)]
struct Write {
    token: usize,
    /// The position of the node.
    node: usize,
    began: Micros,
    ended: Micros,
    result: Result<(), Failure>,
}

impl Write {
    fn is_unauthenticated(&self) -> bool {
        self.result
            .as_ref()
            .is_err_and(|failure| failure.refusal() == Some(UNAUTHENTICATED))
    }
}

/// The `actor` of a write with a token, and of its revocation.
fn label(token: usize) -> String {
    format!("token {token}")
}

/// The token whose [`label`] an event has.
fn labelled(actor: &str) -> Option<usize> {
    actor.split_once("(token ")?.1.strip_suffix(')')?.parse().ok()
}
