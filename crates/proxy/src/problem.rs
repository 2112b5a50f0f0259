//! The errors with which the proxy answers a request itself, other than rejections by a circuit.

use std::borrow::Cow;

use http::StatusCode;

/// The kinds of the proxy's own errors. Callers and metrics see their codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    BadRequest,
    WebPage,
    RequestTimeout,
    WrongHost,
    HeadTooLarge,
    NotSupported,
    UpstreamUnreachable,
    UpstreamFailed,
    TooManyConnections,
    UpstreamTimeout,
    Loop,
}

/// An error of the proxy. Its sentence has nothing of the request or the response, so it can be
/// the reason of a failure. Only that of [`Kind::UpstreamUnreachable`] has the text of an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) kind: Kind,
    pub(crate) sentence: Cow<'static, str>,
}

impl Kind {
    /// In the order of the variants.
    pub(crate) const ALL: [Self; 11] = [
        Self::BadRequest,
        Self::WebPage,
        Self::RequestTimeout,
        Self::WrongHost,
        Self::HeadTooLarge,
        Self::NotSupported,
        Self::UpstreamUnreachable,
        Self::UpstreamFailed,
        Self::TooManyConnections,
        Self::UpstreamTimeout,
        Self::Loop,
    ];

    pub(crate) fn status_and_code(self) -> (StatusCode, &'static str) {
        match self {
            Self::BadRequest => (StatusCode::BAD_REQUEST, "bad_request"),
            Self::WebPage => (StatusCode::FORBIDDEN, "web_page"),
            Self::RequestTimeout => (StatusCode::REQUEST_TIMEOUT, "request_timeout"),
            Self::WrongHost => (StatusCode::MISDIRECTED_REQUEST, "wrong_host"),
            Self::HeadTooLarge => (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "head_too_large"),
            Self::NotSupported => (StatusCode::NOT_IMPLEMENTED, "not_supported"),
            Self::UpstreamUnreachable => (StatusCode::BAD_GATEWAY, "upstream_unreachable"),
            Self::UpstreamFailed => (StatusCode::BAD_GATEWAY, "upstream_failed"),
            Self::TooManyConnections => (StatusCode::SERVICE_UNAVAILABLE, "too_many_connections"),
            Self::UpstreamTimeout => (StatusCode::GATEWAY_TIMEOUT, "upstream_timeout"),
            Self::Loop => (StatusCode::LOOP_DETECTED, "loop"),
        }
    }

    pub(crate) fn because(self, sentence: impl Into<Cow<'static, str>>) -> Problem {
        Problem {
            kind: self,
            sentence: sentence.into(),
        }
    }
}
