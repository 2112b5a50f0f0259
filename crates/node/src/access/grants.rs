//! Looks up the rights that a token, a session or a certificate gives.
//!
//! The node follows the tokens in its replicated state. It can be behind, so a caller that it does
//! not know may have a token that was just created. The node therefore catches up with the leader
//! before it refuses the caller. If it cannot, it answers UNAVAILABLE, and the client asks another
//! node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use brama_core::Machine;
use brama_core::access::{Credential, Rights, Role, Token, Tokens};
use brama_raft::Replica;
use brama_tls::Subject;

use super::caller::{Grant, Means};
use super::claim::Claim;
use super::session::Sealed;
use crate::errors::{self, unauthenticated};
use crate::security::token;

/// How long an unknown caller waits until this node has caught up with the leader.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// How long an unknown caller waits for a node that has no contact with a majority to catch up.
const CATCH_UP_TIME_WITHOUT_QUORUM: Duration = Duration::from_millis(300);
/// Unknown callers that may wait. They share their requests to the leader.
const MAX_WAITING: usize = 1024;
/// The end of a token that does not expire.
const FAR_FUTURE: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Grants {
    replica: Replica,
    table: ArcSwap<Table>,
    /// Held while `table` is replaced, so that each token has one grant.
    updating: Mutex<()>,
    /// The hash of the token for the owner of the data directory.
    owner_hash: [u8; 32],
    owner: Arc<Grant>,
    /// Whether the tokens of the cluster give no rights.
    is_owner_only: bool,
    waiting: Semaphore,
}

/// The valid tokens of the cluster.
#[derive(Default)]
struct Table {
    source: Arc<Tokens>,
    grants: HashMap<String, (Token, Arc<Grant>)>,
}

impl Table {
    /// Takes the place of `current`, and ends the grants that only `current` has. They end first,
    /// because [`Grants::refresh`] trusts a table that is up to date without taking the lock.
    fn replace(self, current: &ArcSwap<Self>) {
        for (name, (_, grant)) in &current.load().grants {
            let stays = (self.grants.get(name)).is_some_and(|(_, other)| Arc::ptr_eq(other, grant));
            if !stays {
                grant.revoked.cancel();
            }
        }
        current.store(Arc::new(self));
    }
}

impl Grants {
    pub(super) fn new(replica: Replica, owner_token: &str, is_owner_only: bool) -> Self {
        let owner = format!("owner@node{}", replica.node_id());
        Self {
            replica,
            table: ArcSwap::default(),
            updating: Mutex::new(()),
            owner_hash: token::hash(owner_token),
            owner: Arc::new(Grant::new(owner, Rights::ALL)),
            is_owner_only,
            waiting: Semaphore::new(MAX_WAITING),
        }
    }

    /// Keeps the tokens up to date, until `stop` is cancelled. When a token is revoked or expires,
    /// its streams end.
    pub(super) async fn follow(&self, stop: CancellationToken) {
        let mut applied = self.replica.applied();
        loop {
            let next_end = self.update();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() {
                    return stop.cancelled().await;
                },
                () = sleep_until(next_end) => {}
            }
        }
    }

    /// Reads the tokens of the cluster. Returns when the next one expires.
    fn update(&self) -> Instant {
        let _updating = self.updating.lock();
        let tokens = self.replica.read(Machine::tokens);
        let table = self.table.load();
        let now = self.replica.now();
        let has_ended = |token: &Token| token.rights.expires_at.is_some_and(|end| end <= now);
        let is_current = Arc::ptr_eq(&tokens, &table.source);
        if !is_current || table.grants.values().any(|(token, _)| has_ended(token)) {
            let valid = tokens
                .iter()
                .filter(|token| !self.is_owner_only && !has_ended(token));
            let grants = valid.map(|token| {
                let name = token.name.to_string();
                let grant = match table.grants.get(&name) {
                    Some((same, grant)) if same == token => grant.clone(),
                    _ => Arc::new(Grant::of_token(token)),
                };
                (name, (token.clone(), grant))
            });
            let new = Table {
                grants: grants.collect(),
                source: tokens,
            };
            new.replace(&self.table);
        }
        let table = self.table.load();
        let ends = table
            .grants
            .values()
            .filter_map(|(token, _)| token.rights.expires_at);
        let next = ends.min().map_or(FAR_FUTURE, |end| self.replica.until(end));
        Instant::now() + next.clamp(Duration::from_millis(1), FAR_FUTURE)
    }

    /// Takes over changes of the local state that [`Grants::follow`] has not seen yet.
    pub(super) fn refresh(&self) {
        if !Arc::ptr_eq(&self.replica.read(Machine::tokens), &self.table.load().source) {
            self.update();
        }
    }

    /// `None`: this node does not know the caller, or not yet.
    pub(super) fn find(&self, claim: Claim<'_>) -> Option<(Arc<Grant>, Means)> {
        match claim {
            Claim::Token(text) => Some((self.of_token(text)?, Means::Token)),
            Claim::Session(value) => self.of_session(value),
            Claim::Certificate(Subject::Client(name)) => {
                let table = self.table.load();
                let (token, grant) = table.grants.get(name)?;
                let is_valid = token.credential == Credential::Certificate && grant.is_valid();
                is_valid.then(|| (grant.clone(), Means::Token))
            }
            Claim::Certificate(Subject::Node(id)) => self.replica.is_member(*id).then(|| {
                let rights = Rights {
                    role: Role::Observe,
                    ..Rights::ALL
                };
                (
                    Arc::new(Grant::new(format!("node{id}"), rights)),
                    Means::NodeCertificate,
                )
            }),
        }
    }

    /// Looks for an unknown caller again, when this node has all acknowledged changes.
    ///
    /// # Errors
    /// UNAUTHENTICATED if the cluster does not know the caller. UNAVAILABLE if this node cannot
    /// find that out, so that the client asks another one.
    pub(super) async fn find_after_catch_up(&self, claim: Claim<'_>) -> Result<(Arc<Grant>, Means), Status> {
        let _permit = self
            .waiting
            .try_acquire()
            .map_err(|_| errors::tokens_not_known())?;
        let patience = match self.replica.is_current() {
            true => CATCH_UP_TIME,
            false => CATCH_UP_TIME_WITHOUT_QUORUM,
        };
        // A new cluster gets its id and its first token with the same command.
        let is_current = self.replica.linearize(Instant::now() + patience).await.is_ok()
            && self.replica.read(Machine::cluster_id).is_some();
        self.refresh();
        self.find(claim).ok_or_else(|| match is_current {
            true => unauthenticated(claim.why_unknown()),
            false => errors::tokens_not_known(),
        })
    }

    fn of_token(&self, text: &str) -> Option<Arc<Grant>> {
        let hash = token::hash(text);
        if token::is_same(&hash, &self.owner_hash) {
            return Some(self.owner.clone());
        }
        let table = self.table.load();
        let (token, grant) = table.grants.get(token::name(text)?)?;
        match &token.credential {
            Credential::Secret(expected) if token::is_same(&hash, expected) && grant.is_valid() => {
                Some(grant.clone())
            }
            _ => None,
        }
    }

    fn of_session(&self, value: &str) -> Option<(Arc<Grant>, Means)> {
        let sealed = Sealed::parse(value)?;
        let table = self.table.load();
        let stored = table
            .grants
            .get(sealed.token_name)
            .and_then(|(token, _)| match token.credential {
                Credential::Secret(hash) => Some(hash),
                Credential::Certificate => None,
            });
        let (cluster, now) = (self.replica.cluster_id()?, self.replica.now());
        let text = stored
            .iter()
            .chain([&self.owner_hash])
            .find_map(|hash| sealed.open(hash, cluster, now))?;
        Some((
            self.of_token(&text)?,
            Means::Session {
                ends_at: sealed.ends_at,
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::OnceLock;
    use std::task::{Context, Wake, Waker};

    use brama_core::ClusterTime;

    use super::*;

    /// Notes how many grants the table has at the moment of a revocation.
    struct GrantCounter {
        table: ArcSwap<Table>,
        grants: OnceLock<usize>,
    }

    impl Wake for GrantCounter {
        fn wake(self: Arc<Self>) {
            self.grants.get_or_init(|| self.table.load().grants.len());
        }
    }

    #[test]
    fn a_grant_ends_before_the_table_is_up_to_date() {
        let table_of = |grants: &[(&str, &Arc<Grant>)]| Table {
            grants: HashMap::from_iter(grants.iter().map(|&(name, grant)| {
                let token = Token {
                    name: name.into(),
                    credential: Credential::Certificate,
                    rights: Rights::ALL,
                    created_at: ClusterTime::ZERO,
                };
                (name.to_owned(), (token, grant.clone()))
            })),
            ..Table::default()
        };
        let [old, kept] = ["old", "kept"].map(|name| Arc::new(Grant::new(name, Rights::ALL)));
        let counter = Arc::new(GrantCounter {
            table: ArcSwap::from_pointee(table_of(&[("old", &old), ("kept", &kept)])),
            grants: OnceLock::new(),
        });
        let waker = Waker::from(counter.clone());
        let mut revoked = pin!(old.revoked.cancelled());
        assert!(
            revoked
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_pending()
        );

        table_of(&[("kept", &kept)]).replace(&counter.table);
        assert_eq!(counter.grants.get(), Some(&2));
        assert_eq!(counter.table.load().grants.len(), 1);
        assert!(!old.is_valid() && kept.is_valid());
    }
}
