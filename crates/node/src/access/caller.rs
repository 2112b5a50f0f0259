//! Tells the services who has sent the running request, and what this caller may do.
//!
//! The port for clients authenticates each request, and runs it together with its caller. A service
//! asks this module about each circuit that the request names. It also leaves circuits that the
//! caller may not see out of its response.
//!
//! Every change goes through [`authorize`], which also writes the caller into the command. So the
//! leader learns who has sent a forwarded command from the forwarding node. Only nodes can state
//! that.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use brama_core::access::{Rights, Role, Token};
use brama_core::command::Caller as StatedCaller;
use brama_core::event::Event;
use brama_core::layers::Target;
use brama_core::limits::MAX_CALLER_BYTES;
use brama_core::selector::Pattern;
use brama_core::types::text::cut;
use brama_core::{CircuitName, ClusterTime, Command};
use brama_proto::reason::ErrorReason;
use brama_raft::TokenId;

use super::rate_limit::RateLimit;
use super::rules::Rule;
use crate::errors;

tokio::task_local! {
    static CALLER: Caller;
}

/// Somebody who sends requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(super) grant: Arc<Grant>,
    /// The address of the client.
    pub(super) from: IpAddr,
    pub(super) means: Means,
    /// Whether the connection to this node is encrypted.
    pub(crate) is_encrypted: bool,
}

/// How a caller has proved who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Means {
    Nothing,
    /// With the secret text or the client certificate of a token.
    Token,
    /// With the cookie of the dashboard.
    Session {
        ends_at: ClusterTime,
    },
    NodeCertificate,
}

/// The name of a caller, and its rights.
#[derive(Debug)]
pub(crate) struct Grant {
    /// One word, for events. `None`: the request names nobody.
    pub(super) name: Option<String>,
    /// `None`: the rights do not come from a token of the cluster.
    token: Option<TokenId>,
    /// `None`: only what is public.
    pub(super) rights: Option<Rights>,
    limit: Option<RateLimit>,
    /// A permit for each stream that the caller may still open on this node. `None`: no limit.
    streams: Option<Arc<Semaphore>>,
    /// Cancelled when the rights end.
    pub(super) revoked: CancellationToken,
}

impl Grant {
    pub(super) fn new(name: impl Into<String>, rights: Rights) -> Self {
        Self {
            name: Some(name.into()),
            limit: RateLimit::new(rights.max_calls_per_second),
            streams: rights
                .max_streams
                .map(|max| Arc::new(Semaphore::new((max as usize).min(Semaphore::MAX_PERMITS)))),
            ..Self::anonymous(Some(rights))
        }
    }

    pub(super) fn of_token(token: &Token) -> Self {
        Self {
            token: Some(TokenId::of(token)),
            ..Self::new(token.name.as_str(), token.rights.clone())
        }
    }

    /// Without a name. `rights`: of everybody.
    pub(super) fn anonymous(rights: Option<Rights>) -> Self {
        Self {
            name: None,
            token: None,
            rights,
            limit: None,
            streams: None,
            revoked: CancellationToken::new(),
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        !self.revoked.is_cancelled()
    }
}

/// For error messages: `the token "deploy"`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{name:?}"),
            None => f.write_str("a caller without a token"),
        }
    }
}

/// For the log: `"deploy" at 192.0.2.1`.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.grant, self.from)
    }
}

impl Caller {
    /// Counts a call.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED with a time after which to retry, if the caller sends too many calls.
    pub(crate) fn count_call(&self) -> Result<(), Status> {
        let Some(limit) = &self.grant.limit else {
            return Ok(());
        };
        limit.count().map_err(|retry_after| {
            let per_second = self.rights().map_or(0, |rights| rights.max_calls_per_second);
            let text = format!(
                "{} has reached its limit of {per_second} calls per second on this node",
                self.grant
            );
            errors::overloaded(text, retry_after)
        })
    }

    fn stream_permit(&self) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let permit = self.grant.streams.clone().map(Semaphore::try_acquire_owned);
        permit.transpose().map_err(|_| {
            let token = self.grant.name.as_deref().unwrap_or_default();
            let limit = self.rights().and_then(|rights| rights.max_streams).unwrap_or(0);
            let text = format!(
                "the token {token:?} has reached its limit of {limit} streams on this node: close some, try \
                 another node, or ask an administrator for a token with a higher --max-streams"
            );
            errors::token_limit_reached(ErrorReason::TooManySubscribers, token, limit.into(), text)
        })
    }

    /// Checks whether the caller may send a request with this rule.
    pub(super) fn check_rule(&self, rule: Rule) -> Result<(), Status> {
        let Some(role) = rule.role else { return Ok(()) };
        let Some(rights) = self.rights() else {
            let text =
                "this request has no token (`Authorization: Bearer TOKEN`): `brama token create` creates one";
            return Err(errors::unauthenticated(text));
        };
        match self.means {
            Means::NodeCertificate if !rule.allows_nodes => {
                Err(self.denied("this call: the certificate of a node only reads the status of nodes"))
            }
            _ if rights.role < role => Err(self.denied(format!(
                "this call, which needs the role {}, and not only {}",
                role.name(),
                rights.role.name()
            ))),
            _ if !rule.allows_scopes && !rights.scopes.is_empty() => {
                Err(self.denied("this call, which is about circuits of all scopes"))
            }
            Means::Session { .. } if !rule.allows_sessions => {
                Err(self.denied("this call with the cookie of the dashboard: send the token"))
            }
            _ => Ok(()),
        }
    }

    /// The token that the leader checks again.
    pub(crate) fn token(&self) -> Option<TokenId> {
        self.grant.token
    }

    /// Whether the rights have ended since the request began.
    pub(crate) fn has_lost_rights(&self) -> bool {
        !self.grant.is_valid()
    }

    pub(crate) fn rights(&self) -> Option<&Rights> {
        self.grant.rights.as_ref()
    }

    /// Whether the caller may see circuits with this scope.
    fn includes(&self, scope: Option<&str>) -> bool {
        self.rights().is_some_and(|rights| rights.include_scope(scope))
    }

    /// Checks whether the caller may use a circuit.
    fn check_circuit(&self, name: &CircuitName) -> Result<(), Status> {
        let scope = name.scope.as_deref();
        if self.includes(scope) {
            return Ok(());
        }
        Err(self.denied(match scope {
            Some(scope) => format!("circuits with the scope {scope:?}"),
            None => "circuits without a scope".to_owned(),
        }))
    }

    fn check_scopes(&self, scope: Option<&Pattern>) -> Result<(), Status> {
        let rights = self.rights();
        let is_included = match scope {
            Some(scope) => rights.is_some_and(|rights| rights.include_scopes(scope)),
            None => rights.is_some_and(|rights| rights.scopes.is_empty()),
        };
        match is_included {
            true => Ok(()),
            false => Err(self.denied("all scopes that the selector matches")),
        }
    }

    /// Checks the scopes of a command. The role was checked before.
    pub(crate) fn check(&self, command: &Command) -> Result<(), Status> {
        let check_whole = |what: &str| match self.rights() {
            Some(rights) if rights.scopes.is_empty() => Ok(()),
            _ => Err(self.denied(what)),
        };
        match command {
            Command::Report(batch) => batch
                .items
                .iter()
                .try_for_each(|item| self.check_circuit(&item.name)),
            Command::Unregister { name, .. }
            | Command::Acquire { name, .. }
            | Command::Open { name, .. }
            | Command::Close { name, .. }
            | Command::Reset { name, .. } => self.check_circuit(name),
            Command::Register(register) => self.check_circuit(&register.name),
            Command::Declare(declare) => self.check_circuit(&declare.register.name),
            Command::Apply(apply) => apply.with_paths().try_for_each(|(path, entry)| {
                let checked = match &entry.target {
                    Target::Circuit(name) => self.check_circuit(name),
                    Target::Profile(_) => check_whole("profiles"),
                    Target::Cluster => check_whole("the policy of all circuits"),
                };
                checked.map_err(|denied| {
                    let text = format!("{path} is not allowed: {}", denied.message());
                    errors::plain(Code::PermissionDenied, ErrorReason::PermissionDenied, text)
                })
            }),
            Command::SetMode(set_mode) => self.check_circuit(&set_mode.name),
            Command::Configure(configure) => match &configure.name {
                Some(name) => self.check_circuit(name),
                None => check_whole("the policy of all circuits"),
            },
            Command::Bulk(bulk) => self.check_scopes(bulk.selector.scope.as_ref()),
            Command::PutProfile(_) | Command::RemoveProfile(_) => check_whole("profiles"),
            Command::Webhook(_) => check_whole("webhooks"),
            Command::SetLimits(_) => check_whole("the limits of the cluster"),
            Command::CreateToken(create) => match self.rights() {
                Some(rights) if rights.include(&create.rights) => Ok(()),
                _ => Err(self.denied("all that the new token would allow")),
            },
            // `RevokeToken` is checked where the rights of the token are known.
            Command::RevokeToken(_) | Command::RecordAction(_) => Ok(()),
            Command::Bootstrap(_)
            | Command::Fire { .. }
            | Command::Decide { .. }
            | Command::Resume { .. }
            | Command::SetEvictionCandidates(_)
            | Command::RaiseFeatureLevel { .. } => check_whole("the cluster"),
        }
    }

    /// Checks whether the caller may revoke a token with these rights. `None`: there is no such
    /// token.
    pub(crate) fn check_token(&self, rights: Option<&Rights>) -> Result<(), Status> {
        match (self.rights(), rights) {
            (Some(own), Some(rights)) if own.include(rights) => Ok(()),
            _ => Err(self.denied("this token")),
        }
    }

    /// PERMISSION_DENIED. `what`: the missing rights.
    pub(super) fn denied(&self, what: impl fmt::Display) -> Status {
        let text = format!("{} has no rights for {what}", self.grant);
        errors::plain(Code::PermissionDenied, ErrorReason::PermissionDenied, text)
    }

    /// Writes who sends a command into it. What the client states about itself follows in
    /// parentheses.
    pub(crate) fn sign(&self, stated: &mut StatedCaller) {
        let Some(name) = &self.grant.name else { return };
        let with = |verified: &str, stated: &Option<Arc<str>>| {
            let text = match stated {
                Some(stated) => format!("{verified} ({stated})"),
                None => verified.to_owned(),
            };
            Some(Arc::from(cut(&text, MAX_CALLER_BYTES)))
        };
        *stated = StatedCaller {
            actor: with(name, &stated.actor),
            origin: with(&self.from.to_string(), &stated.origin),
            verified: true,
        };
    }

    /// Whether the caller may see an event.
    pub(crate) fn sees(&self, event: &Event) -> bool {
        match &event.name {
            Some(name) => self.includes(name.scope.as_deref()),
            None => {
                !event.is_administrative() || self.rights().is_some_and(|rights| rights.scopes.is_empty())
            }
        }
    }
}

/// Runs a request of this caller.
pub(super) fn run<F: Future>(caller: Caller, request: F) -> impl Future<Output = F::Output> {
    CALLER.scope(caller, request)
}

/// The caller of the running request. `None`: this node has no access control.
pub(crate) fn current() -> Option<Caller> {
    CALLER.try_with(Clone::clone).ok()
}

/// The token of the running request, which the leader checks again.
pub(crate) fn token() -> Option<TokenId> {
    CALLER.try_with(Caller::token).ok().flatten()
}

/// Counts a subscription or a watch of the caller, until the permit is dropped. `None`: the caller
/// has no limit.
///
/// # Errors
/// TOO_MANY_SUBSCRIBERS.
pub(crate) fn stream_permit() -> Result<Option<OwnedSemaphorePermit>, Status> {
    CALLER.try_with(Caller::stream_permit).unwrap_or(Ok(None))
}

/// Whether the caller has at least the role `operate`. Without access control, everybody has.
pub(crate) fn may_operate() -> bool {
    let has_role = |caller: &Caller| caller.rights().is_some_and(|rights| rights.role >= Role::Operate);
    CALLER.try_with(has_role).unwrap_or(true)
}

/// The caller, if it may see only some circuits.
pub(crate) fn limited() -> Option<Caller> {
    current().filter(|caller| caller.rights().is_none_or(|rights| !rights.scopes.is_empty()))
}

/// The rights of a caller who may see only some circuits.
pub(crate) fn limited_rights() -> Option<Rights> {
    let nothing = Rights {
        scopes: vec![Pattern::exact("")],
        role: Role::Observe,
        ..Rights::ALL
    };
    limited().map(|caller| caller.rights().cloned().unwrap_or(nothing))
}

/// Whether the request names no caller, and may only see what is public.
pub(crate) fn is_public() -> bool {
    CALLER
        .try_with(|caller| caller.rights().is_none())
        .unwrap_or(false)
}

/// Checks whether the caller may use a circuit.
pub(crate) fn check_circuit(name: &CircuitName) -> Result<(), Status> {
    CALLER
        .try_with(|caller| caller.check_circuit(name))
        .unwrap_or(Ok(()))
}

/// Whether the caller may see a circuit.
pub(crate) fn includes(name: &CircuitName) -> bool {
    let includes = CALLER.try_with(|caller| caller.includes(name.scope.as_deref()));
    includes.unwrap_or(true)
}

/// Checks whether the caller may send a command, and writes into it who sends it.
pub(crate) fn authorize(command: &mut Command) -> Result<(), Status> {
    let authorize = |caller: &Caller| {
        caller.check(command)?;
        if let Some(stated) = command.caller_mut() {
            caller.sign(stated);
        }
        Ok(())
    };
    CALLER.try_with(authorize).unwrap_or(Ok(()))
}
