//! One client rotates tokens, and one for each node writes with them.

use std::collections::VecDeque;
use std::time::Duration;

use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::v1;
use brama_proto::v1::access_client::AccessClient;
use brama_proto::v1::circuits_client::CircuitsClient;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Issued, TokenHistory, Write, label};
use crate::rpc::{Failure, Nodes, answer, timed};
use crate::time::Clock;

const CALL_TIMEOUT: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(100);
/// Tokens that are valid at the same time.
const VALID_TOKENS: usize = 3;

/// The clients, and their history.
#[derive(Debug)]
pub struct TokenWorkload {
    nodes: Nodes,
    clock: Clock,
    history: Mutex<TokenHistory>,
}

impl TokenWorkload {
    /// `nodes`: connections whose certificate has all rights.
    pub fn new(nodes: Nodes, clock: Clock) -> Self {
        Self {
            nodes,
            clock,
            history: Mutex::default(),
        }
    }

    /// The history so far.
    pub fn history(&self) -> TokenHistory {
        self.history.lock().clone()
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(&self, stop: &CancellationToken) {
        let writers = join_all((0..self.nodes.len()).map(|node| self.write_through(node, stop)));
        tokio::join!(self.rotate(stop), writers);
    }

    async fn rotate(&self, stop: &CancellationToken) {
        let (mut valid, mut free_name, mut node) = (VecDeque::new(), None, 0);
        for step in (0_u64..).take_while(|_| !stop.is_cancelled()) {
            let result = if valid.len() < VALID_TOKENS {
                let name = free_name.take().unwrap_or_else(|| format!("rotated-{step}"));
                self.create(node, name).await.map(|token| valid.push_back(token))
            } else {
                self.revoke(node, valid[0]).await.map(|name| {
                    valid.pop_front();
                    free_name = name.filter(|_| step % 3 != 0);
                })
            };
            if result.is_err() {
                node = (node + 1) % self.nodes.len();
            }
            sleep(PAUSE).await;
        }
    }

    async fn create(&self, node: usize, name: String) -> Result<usize, Failure> {
        let request = v1::CreateTokenRequest {
            name: name.clone(),
            role: v1::AccessRole::Admin.into(),
            ..Default::default()
        };
        let mut client = AccessClient::new(self.nodes.channels()[node].clone());
        let secret = answer(CALL_TIMEOUT, client.create_token(timed(request, CALL_TIMEOUT)))
            .await?
            .secret;
        let tokens = &mut self.history.lock().tokens;
        tokens.push(Issued {
            name,
            secret,
            ..Issued::default()
        });
        Ok(tokens.len() - 1)
    }

    /// Returns the name if it can be used again: no earlier attempt may still revoke it.
    async fn revoke(&self, node: usize, token: usize) -> Result<Option<String>, Failure> {
        let Issued {
            name, revoking_at, ..
        } = self.history.lock().tokens[token].clone();
        self.history.lock().tokens[token].revoking_at = revoking_at.or(Some(self.clock.now()));
        let request = v1::RevokeTokenRequest {
            name: name.clone(),
            actor: Some(label(token)),
            origin: None,
        };
        let mut client = AccessClient::new(self.nodes.channels()[node].clone());
        answer(CALL_TIMEOUT, client.revoke_token(timed(request, CALL_TIMEOUT))).await?;
        self.history.lock().tokens[token].revoked_at = Some(self.clock.now());
        Ok(revoking_at.is_none().then_some(name))
    }

    /// Writes with the newest token, with the newest one that the node has accepted, and with an
    /// older one until it is refused. So a node that is cut off gets tokens that it does not know,
    /// and tokens whose revocation it does not know.
    async fn write_through(&self, node: usize, stop: &CancellationToken) {
        let (mut accepted, mut older) = (0, 0);
        for step in (0..).step_by(3).take_while(|_| !stop.is_cancelled()) {
            sleep(PAUSE).await;
            let Some(newest) = self.history.lock().tokens.len().checked_sub(1) else {
                continue;
            };
            let tokens = [newest, accepted, older].into_iter().zip(step..);
            let writes = join_all(tokens.map(|(token, number)| self.write(node, token, number))).await;
            if writes[0].result.is_ok() {
                accepted = newest;
            }
            if writes[2].is_unauthenticated() {
                older = accepted;
            }
            self.history.lock().writes.extend(writes);
        }
    }

    /// Creates a token that expires at once, or reports on a circuit that does not exist.
    async fn write(&self, node: usize, token: usize, number: u64) -> Write {
        let secret = BearerToken::new(&self.history.lock().tokens[token].secret);
        let channel = Authorized::new(self.nodes.channels()[node].clone(), secret);
        let name = format!("write-{node}-{number}");
        let began = self.clock.now();
        let result = if number.is_multiple_of(2) {
            let request = v1::CreateTokenRequest {
                name,
                role: v1::AccessRole::Admin.into(),
                expires_in_ms: Some(1),
                actor: Some(label(token)),
                ..Default::default()
            };
            let mut client = AccessClient::new(channel);
            answer(CALL_TIMEOUT, client.create_token(timed(request, CALL_TIMEOUT)))
                .await
                .map(drop)
        } else {
            let item = v1::ReportItem {
                name: Some(v1::CircuitName {
                    scope: None,
                    identifier: name,
                }),
                outcomes: vec![v1::Outcome::Success.into()],
                ..Default::default()
            };
            let request = v1::ReportRequest {
                items: vec![item],
                ..Default::default()
            };
            let mut client = CircuitsClient::new(channel);
            answer(CALL_TIMEOUT, client.report(timed(request, CALL_TIMEOUT)))
                .await
                .map(drop)
        };
        Write {
            token,
            node,
            began,
            ended: self.clock.now(),
            result,
        }
    }
}
