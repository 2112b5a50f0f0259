//! Creates and checks the cookie that keeps a user signed in to the dashboard. The cookie contains
//! the user's token in encrypted form, and is valid for some hours.
//!
//! ```text
//! NAME~END~DATA   the name of the token, the end in cluster time, a nonce and the encrypted token
//! ```
//!
//! The key for the encryption comes from the hash of the token. So every node can decrypt the
//! cookie while the token exists, and no node stores sessions.
//!
//! A signature alone would not be enough, because the hash is no secret. Somebody who reads a hash
//! in a file must not be able to sign in, so the cookie has to contain the token itself.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

use brama_core::ClusterTime;
use brama_core::command::ClusterId;

use crate::security::token;

/// The longest session, in milliseconds.
pub(super) const LIFETIME_MS: u64 = 8 * 3600 * 1000;
pub(super) const COOKIE_PREFIX: &str = "brama_session_";

/// Browsers share cookies between all ports of a host, so each cluster has its own name.
pub(super) fn cookie_name(cluster: ClusterId) -> String {
    format!("{COOKIE_PREFIX}{cluster}")
}

/// The value for a token. `None`: the text is no token.
pub(super) fn seal(text: &str, cluster: ClusterId, ends_at: ClusterTime) -> Option<String> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut data = text.as_bytes().to_vec();
    key(&token::hash(text), cluster, ends_at)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
        .ok()?;
    let data = URL_SAFE_NO_PAD.encode([&nonce[..], &data].concat());
    Some(format!("{}~{}~{data}", token::name(text)?, ends_at.as_micros()))
}

/// The parts of a value, before it is checked.
pub(super) struct Sealed<'a> {
    pub(super) token_name: &'a str,
    pub(super) ends_at: ClusterTime,
    data: &'a str,
}

impl<'a> Sealed<'a> {
    pub(super) fn parse(value: &'a str) -> Option<Self> {
        let mut parts = value.splitn(3, '~');
        Some(Self {
            token_name: parts.next()?,
            ends_at: ClusterTime::from_micros(parts.next()?.parse().ok()?),
            data: parts.next()?,
        })
    }

    /// The text inside, which must still be checked like any token. `None`: the session has ended,
    /// was changed, or belongs to another token or cluster.
    pub(super) fn open(&self, hash: &[u8; 32], cluster: ClusterId, now: ClusterTime) -> Option<String> {
        if self.ends_at <= now {
            return None;
        }
        let mut data = URL_SAFE_NO_PAD.decode(self.data).ok()?;
        let (nonce, data) = data.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let text = key(hash, cluster, self.ends_at)?
            .open_in_place(nonce, Aad::empty(), data)
            .ok()?;
        String::from_utf8(text.to_vec()).ok()
    }
}

fn key(hash: &[u8; 32], cluster: ClusterId, ends_at: ClusterTime) -> Option<LessSafeKey> {
    let secret = Salt::new(HKDF_SHA256, b"brama dashboard session").extract(hash);
    let context: [&[u8]; 2] = [&cluster.0.to_be_bytes(), &ends_at.as_micros().to_be_bytes()];
    Some(LessSafeKey::new(
        secret.expand(&context, &CHACHA20_POLY1305).ok()?.into(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_unchanged_in_its_cluster_and_until_its_end() {
        let (text, at) = (token::generate("alice"), ClusterTime::from_micros);
        let value = seal(&text, ClusterId(1), at(500)).unwrap();
        let open = |value: &str, text: &str, cluster, now| {
            Sealed::parse(value)?.open(&token::hash(text), ClusterId(cluster), at(now))
        };
        assert_eq!(open(&value, &text, 1, 499), Some(text.clone()));
        assert_eq!(open(&value, &text, 1, 500), None);
        assert_eq!(open(&value, &text, 2, 0), None);
        assert_eq!(open(&value, &token::generate("alice"), 1, 0), None);
        assert_eq!(open(&value.replace("~500~", "~900~"), &text, 1, 0), None);
        for length in 0..value.len() {
            assert_eq!(open(&value[..length], &text, 1, 0), None);
        }
    }
}
