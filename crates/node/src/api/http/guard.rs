//! Protects the API from web pages of others in the browser of a user.
//!
//! A page of another site can send requests to nodes that only the user's machine reaches.
//!
//! - Changes need the `Content-Type` of JSON or TOML, or the method DELETE. A browser sends such
//!   requests of another site only with a permission that a node never gives. As a second line of
//!   defence, a node also checks the `Origin`.
//! - An attacker can let a domain name point to 127.0.0.1, and the browser then takes the node for
//!   the site of that name (DNS rebinding). So a node that listens on a loopback address checks the
//!   `Host`. gRPC needs HTTP/2, which browsers do not speak without TLS, so only gRPC requests over
//!   HTTP/1.1 are checked.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, Version};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use brama_server::problem::Problem;

use crate::config::Config;

/// The rules of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
    /// Whether the node listens on a loopback address.
    is_local: bool,
    /// `http.allowed_hosts`
    allowed_hosts: Arc<[String]>,
}

impl Guard {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            is_local: config.node.client_listen.ip().is_loopback(),
            allowed_hosts: config.http.allowed_hosts.clone().into(),
        }
    }

    /// Checks the host for which the client takes this node.
    fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
        if !self.is_local {
            return Ok(());
        }
        let header = headers.get(HOST).map(|host| host.to_str().unwrap_or_default());
        let hosts = [uri.authority().map(Authority::as_str), header];
        for host in hosts.iter().flatten() {
            if !is_loopback(host) && !self.is_allowed(host) {
                let text = format!(
                    "this node only answers requests for localhost, and this one is for {host:?}; the setting \
                     http.allowed_hosts allows other names"
                );
                return Err(Problem::new(StatusCode::FORBIDDEN, text));
            }
        }
        match hosts.iter().any(Option::is_some) {
            true => Ok(()),
            false => Err(Problem::new(StatusCode::BAD_REQUEST, "the request has no Host")),
        }
    }

    /// Checks that a change does not come from a page of another site.
    pub(super) fn check_origin(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(origin) = headers.get(ORIGIN) else {
            return Ok(());
        };
        let origin = origin.to_str().unwrap_or_default();
        let site = origin.split_once("://").map(|(_, site)| site);
        let header = headers.get(HOST).and_then(|host| host.to_str().ok());
        let own = uri.authority().map(Authority::as_str).or(header);
        let is_own = |site: &str| own.is_some_and(|own| own.eq_ignore_ascii_case(site));
        if site.is_some_and(|site| is_own(site) || self.is_allowed(site)) {
            return Ok(());
        }
        let text = format!(
            "pages of {origin:?} cannot change circuits of {:?}; if it is a proxy for this node, add its name to \
             http.allowed_hosts",
            own.unwrap_or_default()
        );
        Err(Problem::new(StatusCode::FORBIDDEN, text))
    }

    fn is_allowed(&self, host: &str) -> bool {
        let host = without_port(host);
        self.allowed_hosts
            .iter()
            .any(|allowed| allowed.eq_ignore_ascii_case(host))
    }
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) && !name.ends_with(':') => {
            name
        }
        _ => host,
    }
}

fn is_loopback(host: &str) -> bool {
    brama_proto::authorization::is_loopback_host(without_port(host))
}

/// Middleware: rejects requests that name a foreign host.
pub(crate) async fn check_host(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    match guard.check_host(request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

/// Middleware: the same, but only for protocols that browsers speak without TLS.
pub(crate) async fn check_host_of_http1(guard: State<Guard>, request: Request, next: Next) -> Response {
    if request.version() >= Version::HTTP_2 {
        return next.run(request).await;
    }
    check_host(guard, request, next).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(is_local: bool) -> Guard {
        Guard {
            is_local,
            allowed_hosts: ["brama.example.com".to_owned(), "10.0.0.7".to_owned()].into(),
        }
    }

    fn headers(host: &str, origin: Option<&str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(ORIGIN, origin.parse().unwrap());
        }
        headers
    }

    #[test]
    fn a_local_node_answers_to_loopback_and_allowed_hosts() {
        let uri = Uri::from_static("/v1/circuits");
        let allows = |host: &str| guard(true).check_host(&uri, &headers(host, None)).is_ok();
        for host in [
            "localhost",
            "localhost:7401",
            "LocalHost:7401",
            "127.0.0.1",
            "127.1.2.3:80",
            "[::1]",
            "[::1]:7401",
            "[::ffff:127.0.0.1]:7401",
            "brama.example.com",
            "Brama.Example.com:443",
            "10.0.0.7:7401",
        ] {
            assert!(allows(host), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "evil.example:7401",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "10.0.0.8",
            "[::2]:7401",
            "0.0.0.0:7401",
            "example.com",
            "x.brama.example.com",
            "localhost:80:80",
        ] {
            assert!(!allows(host), "{host:?}");
            assert!(
                guard(false).check_host(&uri, &headers(host, None)).is_ok(),
                "{host:?}"
            );
        }
        assert!(guard(true).check_host(&uri, &HeaderMap::new()).is_err());
        // A request line can have the host, too.
        let absolute = Uri::from_static("http://evil.example/v1/circuits");
        assert!(
            guard(true)
                .check_host(&absolute, &headers("localhost", None))
                .is_err()
        );
    }

    #[test]
    fn changes_come_from_the_own_page_or_from_no_page() {
        let uri = Uri::from_static("/v1/circuits");
        let allows = |host, origin| guard(false).check_origin(&uri, &headers(host, origin)).is_ok();
        assert!(allows("node1:7401", None));
        assert!(allows("node1:7401", Some("http://node1:7401")));
        assert!(allows("brama.internal", Some("https://brama.internal")));
        assert!(
            allows("127.0.0.1:7401", Some("https://brama.example.com")),
            "a proxy"
        );
        for origin in [
            "null",
            "",
            "http://node1",
            "http://node1:7402",
            "http://evil.example",
            "http://evil.example/node1:7401",
            "node1:7401",
            "http://x.node1:7401",
        ] {
            assert!(!allows("node1:7401", Some(origin)), "{origin:?}");
        }
    }
}
