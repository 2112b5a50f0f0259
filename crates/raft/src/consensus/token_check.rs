//! Makes sure that no write follows the revocation of its token.
//!
//! The node that receives a request checks the caller's rights, but it may not know of a revocation
//! yet. So it also names the token to the leader, which checks it again at the place where it puts
//! commands in order. The token does not enter the log, so this check works at every feature level.

use std::collections::HashMap;
use std::sync::Arc;

use brama_core::ClusterTime;
use brama_core::access::{TokenId, Tokens};
use brama_core::mutants::{self, Mutant};

use crate::errors::ProposeError;

/// The tokens that are valid at the end of the leader's log.
#[derive(Default)]
pub(crate) struct TokenCheck {
    applied: Arc<Tokens>,
    /// When each token of `applied` expires.
    expiries: HashMap<TokenId, Option<ClusterTime>>,
    /// The tokens that earlier commands of the current entry revoke.
    being_revoked: Vec<TokenId>,
}

impl TokenCheck {
    /// Begins an entry. `applied`: the tokens after all earlier entries.
    pub(crate) fn begin_entry(&mut self, applied: Arc<Tokens>) {
        self.being_revoked.clear();
        if !Arc::ptr_eq(&applied, &self.applied) {
            let expiry = |token| (TokenId::of(token), token.rights.expires_at);
            self.expiries = applied.iter().map(expiry).collect();
            self.applied = applied;
        }
    }

    /// Notes that the entry revokes the token with this name.
    pub(crate) fn revoke(&mut self, name: &str) {
        self.being_revoked.extend(self.applied.get(name).map(TokenId::of));
    }

    /// Checks whether a command with this token may be added to the entry.
    ///
    /// # Errors
    /// [`ProposeError::TokenEnded`]. [`ProposeError::NoLeader`] if this entry revokes the token:
    /// the entry may still be lost, so the command is proposed again.
    pub(crate) fn check(&self, token: TokenId, now: ClusterTime) -> Result<(), ProposeError> {
        if mutants::active(Mutant::NoLeaderTokenCheck) {
            return Ok(());
        }
        if self.being_revoked.contains(&token) {
            return Err(ProposeError::NoLeader);
        }
        match self.expiries.get(&token) {
            Some(expiry) if expiry.is_none_or(|end| now < end) => Ok(()),
            _ => Err(ProposeError::TokenEnded),
        }
    }
}
