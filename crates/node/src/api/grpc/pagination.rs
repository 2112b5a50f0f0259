//! Pages of circuits.
//!
//! A page token is the last name of a page. So the next page continues there, even if circuits are
//! registered or removed in between.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message as _;
use tonic::Status;

use brama_core::CircuitName;
use brama_proto::{convert, v1};

use crate::errors;

/// A page with this many bytes takes no more circuits. gRPC clients accept messages of 4 MiB by
/// default, and one more circuit has at most 40 KiB.
const MAX_PAGE_BYTES: usize = 3 * 1024 * 1024;
const DEFAULT_PAGE_SIZE: u32 = 100;
const MAX_PAGE_SIZE: u32 = 1000;

/// The largest number of circuits on a page with this `page_size`.
pub(super) fn limit(page_size: u32) -> Result<usize, Status> {
    match page_size {
        0 => Ok(DEFAULT_PAGE_SIZE as usize),
        1..=MAX_PAGE_SIZE => Ok(page_size as usize),
        _ => {
            let problem = format!("is {page_size}, at most {MAX_PAGE_SIZE} are allowed");
            Err(errors::invalid("page_size", &problem))
        }
    }
}

/// Takes circuits until the page is full; at least one.
pub(super) fn fill(circuits: impl Iterator<Item = v1::Circuit>) -> Vec<v1::Circuit> {
    let mut bytes = 0;
    let has_capacity = |circuit: &v1::Circuit| {
        let had_capacity = bytes < MAX_PAGE_BYTES;
        bytes += circuit.encoded_len();
        had_capacity
    };
    circuits.take_while(has_capacity).collect()
}

/// The token of the page after the one that ends with this name.
pub(super) fn encode_token(last: &v1::CircuitName) -> String {
    URL_SAFE_NO_PAD.encode(last.encode_to_vec())
}

/// The name after which a page begins; `None` for the first page.
pub(super) fn decode_token(token: &str) -> Result<Option<CircuitName>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    let invalid = || errors::invalid("page_token", "is not from a previous response");
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
    let name = v1::CircuitName::decode(&*bytes).map_err(|_| invalid())?;
    convert::circuit_name(Some(&name))
        .map(Some)
        .map_err(|_| invalid())
}
