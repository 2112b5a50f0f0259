//! The service `brama.v1.Access`.

use tonic::{Request, Response};

use brama_core::Machine;
use brama_core::access::Rights;
use brama_core::command::reply::Reply;
use brama_proto::v1::access_server::Access;
use brama_proto::{convert, v1};

use super::{RpcResult, open};
use crate::access;
use crate::api::{Api, unexpected};
use crate::security::token;

#[tonic::async_trait]
impl Access for Api {
    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> RpcResult<v1::CreateTokenResponse> {
        let (message, deadline) = open(request)?;
        let secret = match message.certificate {
            true => String::new(),
            false => token::generate(&message.name),
        };
        let command = convert::create_token(message, token::hash(&secret), self.replica.now());
        match self.apply(command, deadline).await? {
            (Reply::Done, revision) => Ok(Response::new(v1::CreateTokenResponse {
                header: self.header(revision),
                secret,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> RpcResult<v1::ListTokensResponse> {
        let (message, deadline) = open(request)?;
        self.prepare_read(message.consistency, deadline).await?;
        let (tokens, circuits, revision) = self.replica.read(|machine| {
            let tokens = machine.tokens();
            let count = |rights: &Rights| rights.max_circuits.map(|_| machine.circuits_in_scopes(rights));
            let circuits: Vec<_> = tokens.iter().map(|token| count(&token.rights)).collect();
            (tokens, circuits, machine.revision())
        });
        let limited = access::limited_rights();
        let is_visible = |rights| limited.as_ref().is_none_or(|limited| limited.include(rights));
        let visible = std::iter::zip(tokens.iter(), circuits)
            .filter(|(token, _)| is_visible(&token.rights))
            .map(|(token, circuits)| v1::Token {
                circuits,
                ..token.into()
            });
        Ok(Response::new(v1::ListTokensResponse {
            header: self.header(revision),
            tokens: visible.collect(),
        }))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> RpcResult<v1::RevokeTokenResponse> {
        let (message, deadline) = open(request)?;
        if let Some(limited) = access::limited() {
            // The name may belong to another token by now.
            self.prepare_read(None, deadline).await?;
            let tokens = self.replica.read(Machine::tokens);
            let token = tokens.get(&message.name);
            limited.check_token(token.map(|token| &token.rights))?;
        }
        let applied = self.apply(Ok(convert::revoke_token(message)), deadline).await?;
        if let Some(control) = &self.access {
            control.refresh();
        }
        match applied {
            (Reply::TokenRevoked { existed }, revision) => Ok(Response::new(v1::RevokeTokenResponse {
                header: self.header(revision),
                existed,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }
}
