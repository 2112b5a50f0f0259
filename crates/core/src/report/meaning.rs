//! What a failure means for the adaptive policy.
//!
//! Clients report [`Facts`]. The node that takes a report gives them a [`Meaning`], and only that
//! enters the log. So [`CODES`] can change with any release, and no other code is ever stored.
//!
//! The state machine judges a failure without facts by [`Meaning::of_class`], which changes only
//! with a feature level.

use serde::{Deserialize, Serialize};

use crate::types::ids::Name;
use crate::types::named_enum::named_enum;

/// The most entries of facts in a report item.
pub const MAX_FACTS: usize = 16;
/// The most codes in one entry.
pub const MAX_CODES: usize = 4;

/// The known codes. Most say something else than their usual status, or come without one. A code
/// that providers use with several meanings, such as `invalid_request_error`, does not belong here.
pub const CODES: [(Meaning, &[&str]); 4] = [
    (
        Meaning::WrongRequest,
        &[
            "ALREADY_EXISTS",
            "FAILED_PRECONDITION",
            "INVALID_ARGUMENT",
            "NOT_FOUND",
            "OUT_OF_RANGE",
            "card_declined",
            "card_error",
            "expired_card",
            "incorrect_cvc",
            "incorrect_number",
            "resource_missing",
            "context_length_exceeded",
            "model_not_found",
            "not_found_error",
            "ConditionalCheckFailedException",
            "NoSuchKey",
            "ResourceNotFoundException",
            "ValidationException",
            "channel_not_found",
        ],
    ),
    (
        Meaning::Throttled,
        &[
            "RESOURCE_EXHAUSTED",
            "rate_limit",
            "rate_limit_exceeded",
            "rate_limit_error",
            "rate_limited",
            "userRateLimitExceeded",
            "AbuseRateLimitError",
            "RateLimitExceededException",
            "BandwidthLimitExceeded",
            "EC2ThrottledException",
            "LimitExceededException",
            "PriorRequestNotComplete",
            "ProvisionedThroughputExceededException",
            "RequestLimitExceeded",
            "RequestThrottled",
            "RequestThrottledException",
            "ServerBusy",
            "SlowDown",
            "ThrottledException",
            "Throttling",
            "ThrottlingException",
            "TooManyRequests",
            "TooManyRequestsException",
        ],
    ),
    (
        Meaning::Timeout,
        &["DEADLINE_EXCEEDED", "RequestTimeout", "RequestTimeoutException"],
    ),
    (
        Meaning::Failure,
        &[
            "insufficient_quota",
            "billing_error",
            "billing_hard_limit_reached",
            "billing_not_active",
            "overloaded_error",
            "authentication_error",
            "invalid_api_key",
            "api_key_expired",
            "API_KEY_INVALID",
            "keyInvalid",
            "invalid_client",
            "AccessDeniedException",
            "ExpiredToken",
            "ExpiredTokenException",
            "InvalidSignatureException",
            "InvalidToken",
            "UnrecognizedClientException",
        ],
    ),
];

named_enum! {
    /// What a failure says about the dependency.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Meaning {
        /// It does not work, or refuses all requests.
        Failure = "failure",
        /// It works, and blames this one request.
        WrongRequest = "wrong_request",
        /// It asks for fewer calls.
        Throttled = "throttled",
        /// It has not answered in time.
        Timeout = "timeout",
    }
}

impl Meaning {
    /// The meaning of a failure of which only the class is known.
    pub fn of_class(class: &str) -> Self {
        match class {
            "timeout" => Self::Timeout,
            "RESOURCE_EXHAUSTED" => Self::Throttled,
            "ALREADY_EXISTS" | "FAILED_PRECONDITION" | "INVALID_ARGUMENT" | "NOT_FOUND" | "OUT_OF_RANGE" => {
                Self::WrongRequest
            }
            _ if class.len() == 3 => class.parse().map_or(Self::Failure, Self::of_status),
            _ => Self::Failure,
        }
    }

    /// A 401, a 402 or a 403 can hit all requests, so it is a failure.
    fn of_status(status: u32) -> Self {
        match status {
            400 | 404..=406 | 409..=416 | 422 => Self::WrongRequest,
            429 => Self::Throttled,
            504 => Self::Timeout,
            _ => Self::Failure,
        }
    }
}

/// What a client has found in the error of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The HTTP status. 0: there is none.
    pub status: u32,
    /// The provider's short error codes, the most specific first.
    pub codes: Vec<String>,
    /// Whether the error or one of its causes is a timeout.
    pub timeout: bool,
    /// Whether one of its causes is another error of the network.
    pub network: bool,
    /// The time to retry, in milliseconds.
    pub retry_after_ms: Option<u64>,
}

/// What the cluster makes of a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What the failure means.
    pub meaning: Meaning,
    /// Its code, as [`CODES`] spells it.
    pub code: Option<Name>,
}

/// The failures of a report item that have one class, and the same facts or the same finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group<T> {
    /// The class under which the item counts them.
    pub class: Option<Name>,
    /// Their number.
    pub failures: u64,
    /// What they share.
    pub shared: T,
}

impl Facts {
    /// The first of these decides: a timeout, an error of the network, a known code, the status,
    /// and a time to retry.
    pub fn judge(&self) -> Finding {
        let known = self
            .codes
            .iter()
            .take(MAX_CODES)
            .find_map(|code| known_code(code));
        let of_status = Meaning::of_status(self.status);
        // Providers use 400 for any refusal, so a time to retry says more.
        let is_vague = of_status == Meaning::Failure || self.status == 400;
        let (meaning, code) = match known {
            _ if self.timeout => (Meaning::Timeout, None),
            _ if self.network => (Meaning::Failure, None),
            Some((meaning, code)) => (meaning, Some(Name::new_static(code))),
            None if is_vague && self.retry_after_ms.is_some() => (Meaning::Throttled, None),
            None => (of_status, None),
        };
        Finding { meaning, code }
    }
}

/// Ignores case and underscores, because SDKs spell one code as `NotFound` and as `not_found`.
fn known_code(code: &str) -> Option<(Meaning, &'static str)> {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes()
            .filter(|byte| *byte != b'_')
            .map(|byte| byte.to_ascii_lowercase())
    }
    if code.len() > crate::limits::MAX_CLASS_BYTES {
        return None;
    }
    CODES.iter().find_map(|(meaning, codes)| {
        let known = codes.iter().find(|known| letters(known).eq(letters(code)))?;
        Some((*meaning, *known))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `facts`: a status, codes, and the words `timeout`, `network` and `retry`.
    fn judged(facts: &str) -> String {
        let words = || facts.split(' ');
        let Finding { meaning, code } = Facts {
            status: words().find_map(|word| word.parse().ok()).unwrap_or(0),
            codes: words().skip(1).map(str::to_owned).collect(),
            timeout: words().any(|word| word == "timeout"),
            network: words().any(|word| word == "network"),
            retry_after_ms: words().any(|word| word == "retry").then_some(1000),
        }
        .judge();
        format!("{} {}", meaning.name(), code.unwrap_or_default())
            .trim()
            .to_owned()
    }

    #[test]
    fn facts_decide_in_their_order() {
        for (facts, expected) in [
            ("404 timeout NOT_FOUND", "timeout"),
            ("404 network NOT_FOUND", "failure"),
            ("402 lost_card CardError", "wrong_request card_error"),
            ("402", "failure"),
            (
                "429 insufficient_quota RateLimitError retry",
                "failure insufficient_quota",
            ),
            ("400 ThrottlingException", "throttled ThrottlingException"),
            (
                "400 UnrecognizedClientException",
                "failure UnrecognizedClientException",
            ),
            ("401 invalid_request_error", "failure"),
            ("400 account_4711", "wrong_request"),
            ("400 retry", "throttled"),
            ("403 retry", "throttled"),
            ("403", "failure"),
            ("404 retry", "wrong_request"),
            ("0 not_found", "wrong_request NOT_FOUND"),
            ("0 ENOTFOUND", "failure"),
            ("0 a b c d not_found", "failure"),
        ] {
            assert_eq!(judged(facts), expected, "{facts}");
        }
    }

    #[test]
    fn no_code_hides_another_and_the_manual_has_each() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/concepts/adaptive.md");
        let page = std::fs::read_to_string(page).unwrap();
        for (meaning, codes) in CODES {
            let start = format!("| `{}` |", meaning.name());
            let row = page.lines().find(|line| line.starts_with(&start)).unwrap();
            assert!(row.ends_with(&format!("| `{}` |", codes.join("`, `"))), "{row}");
            for code in codes {
                assert_eq!(known_code(code), Some((meaning, *code)));
            }
        }
    }
}
