//! Converts tokens and their rights.

use brama_core::access::{Credential, Rights, Role, Token, TokenInfo};
use brama_core::command::{Command, CreateToken, RevokeToken};
use brama_core::selector::Pattern;
use brama_core::{ClusterTime, Name, Refusal};

use super::{caller, cluster_time, timestamp};
use crate::v1;

/// Converts a `CreateToken` request. `secret`: the hash of the new secret text. `now`: the cluster
/// time.
pub fn create_token(
    message: v1::CreateTokenRequest,
    secret: [u8; 32],
    now: ClusterTime,
) -> Result<Command, Refusal> {
    let role = role_named(message.role).ok_or_else(|| {
        let names: Vec<_> = Role::ALL.iter().map(|role| role.name()).collect();
        Refusal::invalid("role", format!("must be one of {}", names.join(", ")))
    })?;
    if message.expires_in_ms == Some(0) {
        return Err(Refusal::invalid("expires_in_ms", "must be at least 1"));
    }
    Ok(Command::CreateToken(Box::new(CreateToken {
        name: Name::new(message.name),
        credential: match message.certificate {
            true => Credential::Certificate,
            false => Credential::Secret(secret),
        },
        rights: Rights {
            role,
            scopes: message.scopes.iter().map(|scope| Pattern::new(scope)).collect(),
            max_calls_per_second: message.max_calls_per_second,
            expires_at: message.expires_in_ms.map(|ms| now.plus_ms(ms)),
            max_circuits: message.max_circuits,
            max_streams: message.max_streams,
        },
        caller: caller(message.actor, message.origin),
    })))
}

/// Converts a `RevokeToken` request to a command.
pub fn revoke_token(message: v1::RevokeTokenRequest) -> Command {
    Command::RevokeToken(Box::new(RevokeToken {
        name: Name::new(message.name),
        caller: caller(message.actor, message.origin),
    }))
}

fn role_named(number: i32) -> Option<Role> {
    let mut roles = Role::ALL.into_iter();
    roles.find(|role| i32::from(v1::AccessRole::from(*role)) == number)
}

same_variants! { Role => v1::AccessRole { Observe, Report, Operate, Admin } else Unspecified }

impl From<&TokenInfo> for v1::Token {
    fn from(token: &TokenInfo) -> Self {
        let Rights {
            role,
            scopes,
            max_calls_per_second,
            expires_at,
            max_circuits,
            max_streams,
        } = &token.rights;
        Self {
            name: token.name.to_string(),
            role: v1::AccessRole::from(*role).into(),
            scopes: scopes.iter().map(ToString::to_string).collect(),
            max_calls_per_second: *max_calls_per_second,
            expires_at: expires_at.map(timestamp),
            certificate: token.is_certificate,
            created_at: None,
            max_circuits: *max_circuits,
            max_streams: *max_streams,
            circuits: None,
        }
    }
}

impl From<&Token> for v1::Token {
    fn from(token: &Token) -> Self {
        Self {
            created_at: Some(timestamp(token.created_at)),
            ..(&TokenInfo::from(token)).into()
        }
    }
}

/// Reads the token of an event. `None`: only a newer version knows its role.
pub(super) fn token_info(message: &v1::Token) -> Option<TokenInfo> {
    Some(TokenInfo {
        name: Name::new(&message.name),
        is_certificate: message.certificate,
        rights: Rights {
            role: role_named(message.role)?,
            scopes: message.scopes.iter().map(|scope| Pattern::new(scope)).collect(),
            max_calls_per_second: message.max_calls_per_second,
            expires_at: message.expires_at.as_ref().map(cluster_time),
            max_circuits: message.max_circuits,
            max_streams: message.max_streams,
        },
    })
}
