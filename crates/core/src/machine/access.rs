//! Applies changes of access rights, and records what administrators do outside of the state.

use std::sync::Arc;

use super::Machine;
use crate::access::{Credential, Rights, Token, TokenInfo, Tokens};
use crate::command::reply::{Answer, Refusal, Reply};
use crate::command::{Caller, CreateToken, RecordAction, RevokeToken};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::limits::MAX_TOKENS;
use crate::types::ids::Name;

/// The name of the token that a new cluster has.
const FIRST_TOKEN: &str = "first";

impl Machine {
    pub(super) fn create_token(&mut self, create: &CreateToken) -> Answer {
        let name = &create.name;
        let mut tokens = (*self.state.tokens).clone();
        tokens.remove_expired(self.state.time);
        if tokens.get(name).is_some() {
            let problem =
                format!("is {name:?}, and a token with this name exists: revoke it first, or choose another");
            return Err(Refusal::invalid("name", problem));
        }
        if tokens.iter().len() >= MAX_TOKENS {
            let limit = MAX_TOKENS as u64;
            return Err(Refusal::TooManyTokens { limit });
        }
        let token = Token {
            name: name.clone(),
            credential: create.credential.clone(),
            rights: create.rights.clone(),
            created_at: self.state.time,
        };
        self.record_token(EventKind::TokenCreated, &token, &create.caller);
        tokens.add(token);
        self.state.tokens = Arc::new(tokens);
        self.count_limited_scopes();
        Ok(Reply::Done)
    }

    pub(super) fn revoke_token(&mut self, revoke: &RevokeToken) -> Answer {
        let mut tokens = (*self.state.tokens).clone();
        let removed = tokens.remove(&revoke.name);
        if let Some(token) = &removed {
            self.record_token(EventKind::TokenRevoked, token, &revoke.caller);
            self.state.tokens = Arc::new(tokens);
            self.count_limited_scopes();
        }
        Ok(Reply::TokenRevoked {
            existed: removed.is_some(),
        })
    }

    /// The token with which a new cluster is created.
    pub(super) fn create_first_token(&mut self, hash: [u8; 32]) {
        let create = CreateToken {
            name: Name::new(FIRST_TOKEN),
            credential: Credential::Secret(hash),
            rights: Rights::ALL,
            caller: Caller::default(),
        };
        // A new cluster has no tokens, so this succeeds.
        let _ = self.create_token(&create);
    }

    pub(super) fn record_action(&mut self, action: &RecordAction) {
        let details = self.details_of(&action.caller);
        self.record_access(EventKind::ClusterChanged, details, Some(action.action.clone()));
    }

    fn record_token(&mut self, kind: EventKind, token: &Token, caller: &Caller) {
        let details = EventDetails {
            token: Some(Box::new(TokenInfo::from(token))),
            ..self.details_of(caller)
        };
        self.record_access(kind, details, None);
    }

    fn record_access(&mut self, kind: EventKind, details: EventDetails, reason: Option<Arc<str>>) {
        let event = Event {
            kind,
            cause: Cause::Manual,
            reason,
            details: details.boxed(),
            ..Event::default()
        };
        self.events().record(event, None);
    }

    /// All tokens. Shared with the state, so this costs the same for every number of them.
    pub fn tokens(&self) -> Arc<Tokens> {
        self.state.tokens.clone()
    }
}
