//! Converts the division of a limit between services, and describes it for people.

use brama_core::Name;
use brama_core::status::division::{Division, YieldCause};

use crate::v1;

/// A text names at most this many services for one cause.
const NAMED_SERVICES: usize = 3;

impl From<&Division> for v1::Division {
    fn from(division: &Division) -> Self {
        let yielding = division.yielding.iter().map(|side| v1::Yielding {
            services: side.services.iter().map(Name::to_string).collect(),
            cause: side.cause.name().to_owned(),
            limit: Some(side.portion.limit.into()),
            spared_clients: side.spared.len() as u32,
        });
        Self {
            yielding: yielding.collect(),
            others: Some(division.others.limit.into()),
        }
    }
}

/// "limited to 5.0 calls/s per client, and 1.2 for reindex, which would crowd out the others".
/// `escape` makes a text of the node safe to show.
pub fn division_text(division: &v1::Division, escape: impl Fn(&str) -> String) -> String {
    let (calls, unit) = per_client(division.others.unwrap_or_default());
    let mut text = format!("limited to {calls} {unit} per client");
    for side in &division.yielding {
        let limit = match per_client(side.limit.unwrap_or_default()) {
            (calls, own) if own == unit => calls,
            (calls, own) => format!("{calls} {own}"),
        };
        let part = if side.spared_clients > 0 {
            "the busy clients of "
        } else {
            ""
        };
        let why = match side.cause.as_str() {
            cause if cause == YieldCause::Crowding.name() => "which would crowd out the others".to_owned(),
            cause if cause != YieldCause::Background.name() => format!("because of {}", escape(cause)),
            _ if side.services.len() == 1 => "which is a background service".to_owned(),
            _ => "which are background services".to_owned(),
        };
        text += &format!(
            ", and {limit} for {part}{}, {why}",
            names(&side.services, &escape)
        );
    }
    text
}

/// A number of calls in a limit: "41", "4.5" or "under 0.1".
pub fn calls_text(calls: f64) -> String {
    match calls {
        10.0.. => format!("{calls:.0}"),
        0.1.. => format!("{calls:.1}"),
        _ => "under 0.1".to_owned(),
    }
}

/// The number and the unit of what a client reaches first.
fn per_client(limit: v1::RunningLimit) -> (String, &'static str) {
    match limit.rate > 0.0 {
        true => (calls_text(limit.rate), "calls/s"),
        false => (calls_text(limit.running), "running calls"),
    }
}

/// "a", "a and b", or "a, b, c and 2 more".
fn names(services: &[String], escape: impl Fn(&str) -> String) -> String {
    let named = services
        .iter()
        .take(NAMED_SERVICES)
        .map(|name| match name.is_empty() {
            true => "a service without a name".to_owned(),
            false => escape(name),
        });
    let more = services.len().saturating_sub(NAMED_SERVICES);
    let names = Vec::from_iter(named.chain((more > 0).then(|| format!("{more} more"))));
    match names.split_last() {
        Some((last, first @ [_, ..])) => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(running: f64, rate: f64) -> v1::RunningLimit {
        v1::RunningLimit {
            running,
            rate,
            ..Default::default()
        }
    }

    fn side(services: &[&str], cause: &str, limit: v1::RunningLimit) -> v1::Yielding {
        v1::Yielding {
            services: services.iter().map(|&name| name.to_owned()).collect(),
            cause: cause.to_owned(),
            limit: Some(limit),
            spared_clients: 0,
        }
    }

    #[test]
    fn the_text_has_who_yields_both_limits_and_why() {
        let busy = v1::Yielding {
            spared_clients: 2,
            ..side(&["shop"], "crowding", limit(0.04, 0.0))
        };
        for (others, yielding, expected) in [
            (
                limit(2.0, 5.0),
                vec![side(&["reindex"], "crowding", limit(1.0, 1.24))],
                "5.0 calls/s per client, and 1.2 for reindex, which would crowd out the others",
            ),
            (
                limit(12.4, 0.0),
                vec![side(&["a", "b\n"], "background", limit(1.0, 0.5)), busy],
                "12 running calls per client, and 0.5 calls/s for a and b\\n, which are background services, \
                 and under 0.1 for the busy clients of shop, which would crowd out the others",
            ),
            (
                limit(1.0, 0.0),
                vec![side(&[""], "background", limit(0.5, 0.0))],
                "1.0 running calls per client, and 0.5 for a service without a name, which is a background service",
            ),
            (
                limit(1.0, 0.0),
                vec![side(&["a", "b", "c", "d", "e"], "newer", limit(0.5, 0.0))],
                "1.0 running calls per client, and 0.5 for a, b, c and 2 more, because of newer",
            ),
        ] {
            let division = v1::Division {
                yielding,
                others: Some(others),
            };
            let text = division_text(&division, |name| name.escape_debug().to_string());
            assert_eq!(text, format!("limited to {expected}"));
        }
    }
}
