//! Guards each request on the port for clients. It finds out who sends the request, and refuses it
//! if that caller lacks the rights. A refusal is in the caller's protocol, gRPC or HTTP.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::IntoResponse as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use ipnet::IpNet;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic_types::StatusExt as _;

use brama_core::access::Rights;
use brama_proto::reason::ErrorReason;
use brama_raft::Replica;
use brama_server::problem::{Problem, is_of_dashboard, without_challenge};

use super::caller::{self, Caller, Grant, Means};
use super::claim::Claim;
use super::grants::Grants;
use super::peer::Peer;
use super::rules::{Rule, Rules};
use super::session;
use super::stream_guard::{self, is_grpc};
use super::unprotected::{Unprotected, Usage};
use crate::DESCRIPTORS;
use crate::config::{Config, SecurityMode};
use crate::errors::{self, unauthenticated};
use crate::security::expiring_tokens::log_expiring_tokens;

type ResponseFuture<E> = BoxFuture<'static, Result<Response<Body>, E>>;

pub(crate) struct AccessControl {
    replica: Replica,
    cluster: String,
    rules: Rules,
    grants: Grants,
    /// Callers who do not say who they are.
    anonymous: Arc<Grant>,
    trusted_proxies: Vec<IpNet>,
    unprotected: Unprotected,
    /// Counts a refusal for the metrics.
    count_error: Box<dyn Fn(Option<ErrorReason>) + Send + Sync>,
}

impl AccessControl {
    /// `owner_token`: for the owner of the data directory.
    pub(crate) fn new(
        replica: Replica,
        config: &Config,
        count_error: impl Fn(Option<ErrorReason>) + Send + Sync + 'static,
        owner_token: &str,
    ) -> Result<Arc<Self>, prost::DecodeError> {
        let security = config.security.as_ref();
        let allows_anonymous = security.is_some_and(|security| security.mode == SecurityMode::Migrate);
        Ok(Arc::new(Self {
            grants: Grants::new(replica.clone(), owner_token, config.is_private),
            replica,
            cluster: config.cluster.name.clone(),
            rules: Rules::new(&DESCRIPTORS)?,
            anonymous: Arc::new(Grant::anonymous(allows_anonymous.then_some(Rights::ALL))),
            trusted_proxies: security
                .map(|security| security.trusted_proxies.clone())
                .unwrap_or_default(),
            unprotected: Unprotected::default(),
            count_error: Box::new(count_error),
        }))
    }

    /// Keeps the tokens up to date and warns of their ends, until `stop` is cancelled.
    pub(crate) async fn follow_tokens(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = self.grants.follow(stop) => {}
            () = log_expiring_tokens(&self.replica) => {}
        }
    }

    /// Responds to a request with `respond`, if its caller may send it.
    pub(crate) fn respond<B: Send + 'static, E: Send + 'static>(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        request: Request<B>,
        respond: impl FnOnce(Request<B>) -> ResponseFuture<E> + Send + 'static,
    ) -> ResponseFuture<E> {
        if !is_of_dashboard(request.headers()) {
            return self.authenticate(peer, request, respond);
        }
        let response = self.authenticate(peer, request, respond);
        response.map(|response| response.map(without_challenge)).boxed()
    }

    fn authenticate<B: Send + 'static, E: Send + 'static>(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        request: Request<B>,
        respond: impl FnOnce(Request<B>) -> ResponseFuture<E> + Send + 'static,
    ) -> ResponseFuture<E> {
        let rule = self.rules.of(request.uri().path());
        let known = match self.claim(rule, peer, request.headers()) {
            Ok(Some(claim)) => self.grants.find(claim),
            Ok(None) => Some((self.anonymous.clone(), Means::Nothing)),
            Err(status) => return self.refuse(&request, status),
        };
        if let Some(known) = known {
            return self.run(peer, known, rule, request, respond);
        }
        let (this, peer) = (self.clone(), peer.clone());
        async move {
            let claim = this.claim(rule, &peer, request.headers());
            let found = match claim {
                Ok(Some(claim)) => this.grants.find_after_catch_up(claim).await,
                Ok(None) => Ok((this.anonymous.clone(), Means::Nothing)),
                Err(status) => Err(status),
            };
            let response = match found {
                Ok(found) => this.run(&peer, found, rule, request, respond),
                Err(status) => this.refuse(&request, status),
            };
            response.await
        }
        .boxed()
    }

    /// The credential of a request. `None`: it has none, or needs none.
    fn claim<'a>(
        &self,
        rule: Rule,
        peer: &'a Peer,
        headers: &'a HeaderMap,
    ) -> Result<Option<Claim<'a>>, Status> {
        if rule.role.is_none() {
            return Ok(None);
        }
        match (
            Claim::in_headers(headers, || self.replica.cluster_id()),
            &peer.identity,
        ) {
            (None, Some(identity)) if identity.cluster != self.cluster => Err(unauthenticated(format!(
                "the certificate belongs to cluster {:?}, and this is a node of cluster {:?}",
                identity.cluster, self.cluster
            ))),
            (None, Some(identity)) => Ok(Some(Claim::Certificate(&identity.subject))),
            (claim, _) => Ok(claim),
        }
    }

    fn run<B, E: Send + 'static>(
        &self,
        peer: &Peer,
        (grant, means): (Arc<Grant>, Means),
        rule: Rule,
        request: Request<B>,
        respond: impl FnOnce(Request<B>) -> ResponseFuture<E>,
    ) -> ResponseFuture<E> {
        let caller = Caller {
            grant,
            means,
            from: peer.client_address(request.headers(), &self.trusted_proxies),
            is_encrypted: peer.is_encrypted,
        };
        if let Err(status) = caller.check_rule(rule).and_then(|()| caller.count_call()) {
            return self.refuse(&request, status);
        }
        let is_probe = rule.role.is_none();
        if !peer.is_encrypted || (means == Means::Nothing && !is_probe) {
            let usage = Usage {
                address: caller.from,
                is_encrypted: peer.is_encrypted,
                token: caller.grant.name.clone(),
                is_probe,
            };
            self.unprotected.record(usage, &peer.marks, Instant::now());
        }
        if !rule.is_stream {
            return caller::run(caller, respond(request)).boxed();
        }
        let revoked = caller.grant.revoked.clone();
        let time_left = match means {
            Means::Session { ends_at } => Some(self.replica.until(ends_at)),
            _ => None,
        };
        let response = caller::run(caller, respond(request));
        response
            .map(move |response| Ok(stream_guard::guard(response?, revoked, time_left)))
            .boxed()
    }

    /// The response to a refused request, in the protocol of the client.
    fn refuse<B, E: Send + 'static>(&self, request: &Request<B>, status: Status) -> ResponseFuture<E> {
        let response = match is_grpc(request.headers()) {
            true => status.into_http(),
            false => Problem::from(self.counted(status)).into_response().map(Body::new),
        };
        std::future::ready(Ok(response)).boxed()
    }

    /// Counts the refusal of an HTTP request. The client port counts those of gRPC.
    fn counted(&self, status: Status) -> Status {
        let info = status.get_details_error_info();
        (self.count_error)(info.and_then(|info| ErrorReason::named(&info.reason)));
        status
    }

    /// Checks whether the caller of the running HTTP request may call a method.
    pub(crate) fn check_method(&self, path: &str) -> Result<(), Status> {
        let checked = caller::current().map_or(Ok(()), |caller| caller.check_rule(self.rules.of(path)));
        checked.map_err(|status| self.counted(status))
    }

    /// Ends the rights of all tokens that the local state no longer has.
    pub(crate) fn refresh(&self) {
        self.grants.refresh();
    }

    /// Exchanges a token for a session of the dashboard. Returns the value of the cookie, and how
    /// long it is valid.
    ///
    /// # Errors
    /// UNAUTHENTICATED, or UNAVAILABLE if this node may not know the token yet.
    pub(crate) async fn sign_in(&self, text: &str) -> Result<(String, Duration), Status> {
        let claim = Claim::Token(text);
        let (grant, _) = match self.grants.find(claim) {
            Some(found) => found,
            None => self
                .grants
                .find_after_catch_up(claim)
                .await
                .map_err(|status| self.counted(status))?,
        };
        let cluster = self.replica.cluster_id().ok_or_else(errors::tokens_not_known)?;
        let now = self.replica.now();
        let latest = now.plus_ms(session::LIFETIME_MS);
        let expiry = grant.rights.as_ref().and_then(|rights| rights.expires_at);
        let ends_at = expiry.map_or(latest, |expiry| expiry.min(latest));
        let value = session::seal(text, cluster, ends_at)
            .ok_or_else(|| Status::internal("cannot encrypt the session"))?;
        Ok((value, ends_at.since(now)))
    }

    /// The name of the dashboard's cookie.
    ///
    /// # Errors
    /// UNAVAILABLE while this node belongs to no cluster.
    pub(crate) fn cookie_name(&self) -> Result<String, Status> {
        self.replica
            .cluster_id()
            .map(session::cookie_name)
            .ok_or_else(errors::tokens_not_known)
    }

    /// Whether a request has the dashboard's cookie, valid or not.
    pub(crate) fn has_session(&self, headers: &HeaderMap) -> bool {
        matches!(
            Claim::in_headers(headers, || self.replica.cluster_id()),
            Some(Claim::Session(_))
        )
    }

    /// Who calls without encryption or without a token.
    pub(crate) fn unprotected(&self) -> &Unprotected {
        &self.unprotected
    }
}
