//! Reads from a request who its caller claims to be.

use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE};

use brama_core::ClusterTime;
use brama_core::command::ClusterId;
use brama_tls::Subject;

use super::session;
use crate::security::token;

/// With the id of a session, the name of the cookie that marks it as signed out. The dashboard sets
/// that cookie itself, so signing out also works while no node answers.
const SIGNED_OUT_PREFIX: &str = "brama_signed_out_";

/// The credential of a request, before it is checked.
#[derive(Clone, Copy)]
pub(super) enum Claim<'a> {
    Token(&'a str),
    /// The value of the dashboard's cookie.
    Session(&'a str),
    /// The owner of the connection's certificate.
    Certificate(&'a Subject),
}

impl<'a> Claim<'a> {
    /// The credential in the headers. `cluster`: the id of this node's cluster, once it has one.
    pub(super) fn in_headers(
        headers: &'a HeaderMap,
        cluster: impl FnOnce() -> Option<ClusterId>,
    ) -> Option<Self> {
        let session = || {
            // A node without a cluster must not take somebody who has signed in for nobody.
            let prefix = cluster().map_or(session::COOKIE_PREFIX.to_owned(), session::cookie_name);
            let cookie = SessionCookie::in_headers(headers, &prefix)?;
            (!cookie.is_signed_out(headers)).then_some(Self::Session(cookie.0))
        };
        bearer(headers).map(Self::Token).or_else(session)
    }

    /// The message for a caller that the cluster does not know.
    pub(super) fn why_unknown(self) -> String {
        match self {
            Self::Token(_) => "the token is unknown, was revoked, or has expired".to_owned(),
            Self::Session(_) => "the session or its token has ended: sign in again".to_owned(),
            Self::Certificate(Subject::Client(name)) => format!(
                "the certificate {name:?} has no rights: `brama token create {name} --certificate` gives it some"
            ),
            Self::Certificate(Subject::Node(id)) => {
                format!("the certificate belongs to node {id}, which is no member of the cluster")
            }
        }
    }
}

/// The token in the header `Authorization`. Other schemes are meant for a proxy.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|value| {
        let mut words = value.as_bytes().splitn(2, u8::is_ascii_whitespace);
        let is_bearer = words.next()?.eq_ignore_ascii_case(b"bearer");
        is_bearer.then(|| {
            str::from_utf8(words.next().unwrap_or_default())
                .unwrap_or_default()
                .trim()
        })
    })
}

/// The value of the dashboard's cookie, valid or not.
#[derive(Clone, Copy)]
pub(crate) struct SessionCookie<'a>(&'a str);

impl<'a> SessionCookie<'a> {
    /// The first cookie whose name begins with `prefix`.
    pub(crate) fn in_headers(headers: &'a HeaderMap, prefix: &str) -> Option<Self> {
        cookies(headers).find_map(|(name, value)| name.starts_with(prefix).then_some(Self(value)))
    }

    /// Differs for each sign-in. It gives no access, so scripts may know it.
    pub(crate) fn id(self) -> String {
        hex::encode(&token::hash(self.0)[..8])
    }

    /// The end of the session, as the value states it.
    pub(crate) fn ends_at(self) -> Option<ClusterTime> {
        session::Sealed::parse(self.0).map(|sealed| sealed.ends_at)
    }

    fn is_signed_out(self, headers: &HeaderMap) -> bool {
        let id = self.id();
        cookies(headers).any(|(name, _)| name.strip_prefix(SIGNED_OUT_PREFIX) == Some(&id))
    }
}

/// Names and values. Cookies of other programs on the same host may contain any bytes.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
}
