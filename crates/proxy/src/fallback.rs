//! Finds another dependency for a request that its own circuit has rejected.
//!
//! Nothing of the request was sent or read yet, so its body streams to the fallback as usual.
//! The proxy cannot tell which headers hold keys. So once a chain of fallbacks leaves a host, only
//! the headers that describe the content go on, and those that the file allows for that step.

use std::sync::Arc;

use crate::dependency::Dependency;
use crate::guard::Call;
use crate::message::division::HeadStart;
use crate::message::responses::Rejection;
use crate::settings::Fallback;

/// The conditions and ranges are here because a write would have another effect without them.
const CONTENT_HEADERS: [&str; 14] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "content-encoding",
    "content-language",
    "content-length",
    "content-range",
    "content-type",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "range",
];

/// A request that a fallback has admitted.
pub(crate) struct Failover<B> {
    pub(crate) dependency: Arc<Dependency<B>>,
    pub(crate) start: HeadStart,
    /// Whether the upstream is another host than the one for which the caller has sent its keys.
    pub(crate) is_other_host: bool,
}

/// Asks each fallback in turn. If none admits the request, the caller gets the first `rejection`,
/// with the earliest time to retry.
pub(crate) async fn admit<B>(
    first: &Dependency<B>,
    start: &HeadStart,
    mut rejection: Box<Rejection>,
) -> Result<(Call, Box<Failover<B>>), Box<Rejection>> {
    let (mut from, mut may_go_on) = (first, rejection.allows_fallback);
    // The steps that have led to another host. A header must pass all of them.
    let mut steps = Vec::<&Fallback>::new();
    while may_go_on && let Some((step, to)) = from.settings.fallback.as_ref().zip(from.fallback.get()) {
        if !from.settings.upstream.is_same_host(&to.settings.upstream) {
            if !step.allows_query && start.path_and_query().contains(&b'?') {
                rejection.why += "; a request with a query falls back only with fallback_query = true";
                break;
            }
            steps.push(step);
        }
        let passes = |name: &str| {
            let is = |known: &str| name.eq_ignore_ascii_case(known);
            let is_allowed = |step: &&Fallback| step.allowed_headers.iter().any(|own| is(own.as_str()));
            CONTENT_HEADERS.into_iter().any(is) || steps.iter().all(is_allowed)
        };
        let Some(own) = start.for_fallback(&to.settings.upstream, &to.settings.headers, passes) else {
            break;
        };
        let guard = &to.route(&own).guard;
        match guard.admit(to.begin_call(), own.path_and_query()).await {
            Ok(call) => {
                first.route(start).metrics.count_fallback(&to.settings.circuit);
                let failover = Failover {
                    dependency: to.clone(),
                    start: own,
                    is_other_host: !steps.is_empty(),
                };
                return Ok((call, failover.into()));
            }
            Err(next) => {
                let times = [rejection.retry_after_secs, next.retry_after_secs];
                rejection.retry_after_secs = times.into_iter().flatten().min();
                (from, may_go_on) = (to, next.allows_fallback);
            }
        }
    }
    Err(rejection)
}
