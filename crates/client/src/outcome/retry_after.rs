//! The time after which a dependency asks to try again.

use std::time::{Duration, SystemTime};

use http::HeaderMap;
use http::header::{DATE, HeaderName, RETRY_AFTER};
use tonic_types::StatusExt;

/// The header `Retry-After`: seconds, or a date. `None` if there is none, or it is over.
pub(crate) fn of_headers(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| Some(headers.get(name)?.to_str().ok()?.trim());
    let retry_after = text(RETRY_AFTER)?;
    if let Ok(seconds) = retry_after.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let at = httpdate::parse_http_date(retry_after).ok()?;
    // The clock of the dependency can differ from that of this machine.
    let now = text(DATE).and_then(|date| httpdate::parse_http_date(date).ok());
    at.duration_since(now.unwrap_or_else(SystemTime::now)).ok()
}

/// The header `retry-after-ms`, or else `Retry-After`.
pub(crate) fn hint(headers: &HeaderMap) -> Option<Duration> {
    let ms = || {
        headers
            .get("retry-after-ms")?
            .to_str()
            .ok()?
            .trim()
            .parse::<f64>()
            .ok()
    };
    ms().and_then(|ms| Duration::try_from_secs_f64(ms / 1000.0).ok())
        .or_else(|| of_headers(headers))
}

/// The `google.rpc.RetryInfo` of a status.
pub(crate) fn of_grpc_status(status: &tonic::Status) -> Option<Duration> {
    status.get_details_retry_info()?.retry_delay
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        let of = |retry_after: &str, date: &str| {
            let response = http::Response::builder().header("retry-after", retry_after);
            let response = response.header("date", date).body(()).unwrap();
            of_headers(response.headers()).map(|after| after.as_secs())
        };
        let date = "Fri, 31 Dec 1999 23:57:59 GMT";
        assert_eq!(of("120", date), Some(120));
        assert_eq!(of("Fri, 31 Dec 1999 23:59:59 GMT", date), Some(120));
        assert_eq!(of("Fri, 31 Dec 1999 23:00:00 GMT", date), None);
        assert_eq!(of("Fri, 31 Dec 1999 23:59:59 GMT", "today"), None, "it is over");
        assert_eq!(of("soon", date), None);
        assert_eq!(of("-5", date), None);
        assert_eq!(of_headers(&HeaderMap::new()), None);
    }

    #[test]
    fn a_grpc_status_has_it_in_its_details() {
        let delay = Duration::from_millis(1500);
        let details = ErrorDetails::with_retry_info(Some(delay));
        let status = tonic::Status::with_error_details(tonic::Code::Unavailable, "busy", details);
        assert_eq!(of_grpc_status(&status), Some(delay));
        assert_eq!(of_grpc_status(&tonic::Status::unavailable("busy")), None);
    }
}
