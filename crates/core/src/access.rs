//! Access rights: tokens, and what their owners may do.
//!
//! Every node checks the calls of its clients against this part of the replicated state. The state
//! machine itself checks no rights: a command in the log was allowed when the leader ordered it.
//! Only [`Rights::max_circuits`] depends on the order of commands, so the state machine checks it.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::selector::Pattern;
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;
use crate::types::time::ClusterTime;

named_enum! {
    /// What the owner of a token may do. Each role includes the ones before it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Role {
        /// Read circuits, policies, events and metrics.
        Observe = "observe",
        /// Also register circuits, report outcomes, and get permits.
        Report = "report",
        /// Also open, close and configure circuits.
        Operate = "operate",
        /// Also change members of the cluster and access rights.
        Admin = "admin",
    }
}

/// The rights of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// What the owner may do.
    pub role: Role,
    /// For circuits with these scopes only: names, and prefixes that end with `*`. An empty name
    /// stands for circuits without a scope. Empty: for all circuits, and for the cluster as a
    /// whole.
    pub scopes: Vec<Pattern>,
    /// Calls per second on each node. 0: no limit.
    pub max_calls_per_second: u32,
    /// When the token expires. `None`: never.
    pub expires_at: Option<ClusterTime>,
    /// The owner registers no circuit while the scopes have this many, whoever has registered them.
    /// So a new token for the same scopes gets no new allowance. `None`: no limit.
    ///
    /// [`Role::Admin`] cannot have this limit or the next: it could create tokens without them.
    #[serde(with = "crate::feature_level::since_8")]
    pub max_circuits: Option<u64>,
    /// Subscriptions and watches on each node. `None`: no limit.
    #[serde(with = "crate::feature_level::since_8")]
    pub max_streams: Option<u32>,
}

impl Rights {
    /// Everything, for ever.
    pub const ALL: Self = Self {
        role: Role::Admin,
        scopes: Vec::new(),
        max_calls_per_second: 0,
        expires_at: None,
        max_circuits: None,
        max_streams: None,
    };

    /// The name of a limit for circuits or streams that is set.
    pub(crate) fn first_limit(&self) -> Option<&'static str> {
        let circuits = self.max_circuits.map(|_| "max_circuits");
        circuits.or(self.max_streams.map(|_| "max_streams"))
    }

    /// Whether the rights include circuits with this scope.
    pub fn include_scope(&self, scope: Option<&str>) -> bool {
        include_scope(&self.scopes, scope)
    }

    /// Whether the rights include all scopes that match `pattern`.
    pub fn include_scopes(&self, pattern: &Pattern) -> bool {
        self.scopes.is_empty() || self.scopes.iter().any(|own| own.covers(pattern))
    }

    /// Whether the owner may give these rights to others.
    pub fn include(&self, other: &Self) -> bool {
        let all_scopes = self.scopes.is_empty() || !other.scopes.is_empty();
        other.role <= self.role && all_scopes && other.scopes.iter().all(|scope| self.include_scopes(scope))
    }
}

/// Whether these [`Rights::scopes`] include circuits with this scope.
pub(crate) fn include_scope(scopes: &[Pattern], scope: Option<&str>) -> bool {
    scopes.is_empty()
        || scopes.iter().any(|pattern| match scope {
            Some(scope) => pattern.matches(scope),
            None => *pattern == Pattern::exact(""),
        })
}

/// How the owner of a token signs in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// With a secret text. This is its SHA-256 hash: the text has 256 random bits, so it cannot be
    /// guessed from the hash.
    Secret([u8; 32]),
    /// With a client certificate that has the name of the token.
    Certificate,
}

/// A token, as the cluster has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Unique: 1 to 64 letters, digits, dots, dashes and underscores.
    pub name: Name,
    /// How its owner signs in.
    pub credential: Credential,
    /// What its owner may do.
    pub rights: Rights,
    /// When it was created.
    pub created_at: ClusterTime,
}

/// A token without its credential, for events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// The name of the token.
    pub name: Name,
    /// Whether a client certificate takes the place of a secret text.
    pub is_certificate: bool,
    /// The rights of the token.
    pub rights: Rights,
}

impl From<&Token> for TokenInfo {
    fn from(token: &Token) -> Self {
        Self {
            name: token.name.clone(),
            is_certificate: token.credential == Credential::Certificate,
            rights: token.rights.clone(),
        }
    }
}

/// All tokens of a cluster, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    sorted: Vec<Token>,
}

impl Tokens {
    /// The tokens of a snapshot. `None`: they are not sorted, or two have the same name.
    pub(crate) fn restore(sorted: Vec<Token>) -> Option<Self> {
        let is_sorted = sorted.windows(2).all(|pair| pair[0].name < pair[1].name);
        is_sorted.then_some(Self { sorted })
    }

    /// All tokens.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Token> {
        self.sorted.iter()
    }

    /// The token with this name.
    pub fn get(&self, name: &str) -> Option<&Token> {
        self.sorted.get(self.position(name)?)
    }

    fn position(&self, name: &str) -> Option<usize> {
        let found = self
            .sorted
            .binary_search_by_key(&name, |token| token.name.as_str());
        found.ok()
    }

    /// Adds a token whose name is new.
    pub(crate) fn add(&mut self, token: Token) {
        let position = self.sorted.partition_point(|other| other.name < token.name);
        self.sorted.insert(position, token);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Token> {
        Some(self.sorted.remove(self.position(name)?))
    }

    pub(crate) fn remove_expired(&mut self, now: ClusterTime) {
        self.sorted
            .retain(|token| token.rights.expires_at.is_none_or(|end| now < end));
    }
}

/// Identifies a token on all nodes. A later token with the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TokenId(NonZeroU64);

impl TokenId {
    /// The id of a token. Nodes of all versions must compute the same one.
    pub fn of(token: &Token) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&token.created_at.as_micros().to_le_bytes());
        hash.update(token.name.as_bytes());
        if let Credential::Secret(secret) = &token.credential {
            hash.update(secret);
        }
        Self(NonZeroU64::new(hash.digest()).unwrap_or(NonZeroU64::MIN))
    }

    /// The number by which nodes send an id. 0: there is no token.
    pub fn to_wire(id: Option<Self>) -> u64 {
        id.map_or(0, |id| id.0.get())
    }

    /// The inverse of [`TokenId::to_wire`].
    pub fn from_wire(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(role: Role, scopes: &[&str]) -> Rights {
        Rights {
            role,
            scopes: scopes.iter().map(|scope| Pattern::new(scope)).collect(),
            ..Rights::ALL
        }
    }

    #[test]
    fn scopes_are_names_or_prefixes() {
        let shop = rights(Role::Report, &["shop", "mail-*", ""]);
        for scope in [Some("shop"), Some("mail-eu"), Some("mail-"), None] {
            assert!(shop.include_scope(scope), "{scope:?}");
        }
        for scope in [Some("shop2"), Some("mail"), Some("x")] {
            assert!(!shop.include_scope(scope), "{scope:?}");
        }
        assert!(rights(Role::Observe, &[]).include_scope(None));
        assert!(!rights(Role::Observe, &["*"]).include_scope(None));
    }

    #[test]
    fn nobody_gives_more_than_he_has() {
        let mine = rights(Role::Operate, &["shop-*", "mail"]);
        for (role, scopes) in [
            (Role::Operate, &["shop-eu", "mail"][..]),
            (Role::Report, &["shop-eu*"]),
            (Role::Observe, &["shop-*"]),
        ] {
            assert!(mine.include(&rights(role, scopes)), "{scopes:?}");
        }
        for (role, scopes) in [
            (Role::Admin, &["mail"][..]),
            (Role::Report, &[]),
            (Role::Report, &["shop*"]),
            (Role::Report, &["mail*"]),
            (Role::Report, &["mail", ""]),
        ] {
            assert!(!mine.include(&rights(role, scopes)), "{role:?} {scopes:?}");
        }
        assert!(Rights::ALL.include(&mine));
    }
}
