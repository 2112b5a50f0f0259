//! The secret texts of tokens.
//!
//! ```text
//! brama_deploy_8f0c..   "brama_", the name of the token, "_", and 32 random bytes
//! ```
//!
//! The cluster stores only their hashes. So a text that is found in a log shows at once which token
//! must be revoked, and the state of a node contains no secrets.

use ring::digest::{SHA256, digest};

pub use crate::security::expiring_tokens::expiry_warning;

const PREFIX: &str = "brama_";

/// The file in the data directory with the token of the node's owner.
pub const OWNER_FILE: &str = "owner.token";

/// A new text for the token with this name.
pub fn generate(name: &str) -> String {
    let secret: [u8; 32] = rand::random();
    format!("{PREFIX}{name}_{}", hex::encode(secret))
}

/// The hash of a text, as the cluster stores it.
pub fn hash(text: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
    hash
}

/// The name of the token with this text. `None`: it is no token.
pub(crate) fn name(text: &str) -> Option<&str> {
    let (name, _) = text.strip_prefix(PREFIX)?.rsplit_once('_')?;
    Some(name)
}

/// Compares two hashes in constant time.
pub(crate) fn is_same(a: &[u8; 32], b: &[u8; 32]) -> bool {
    let difference = a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b));
    difference == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_has_the_name_of_its_token() {
        for token in ["deploy", "with_underscore", "a.b-c"] {
            let text = generate(token);
            assert_eq!(name(&text), Some(token), "{text}");
            assert_ne!(text, generate(token));
        }
        for other in ["", "brama", "brama_x", "deploy_00"] {
            assert_eq!(name(other), None, "{other}");
        }
        // SHA-256 of "abc", from FIPS 180-2.
        let known = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(hex::encode(hash("abc")), known);
        assert!(is_same(&hash("abc"), &hash("abc")) && !is_same(&hash("abc"), &hash("abd")));
    }
}
