//! Warns of tokens that expire soon. Afterwards, their services decide without the cluster.

use std::time::{Duration, SystemTime};

use brama_core::Machine;
use brama_proto::convert::{system_time, timestamp};
use brama_proto::v1;
use brama_raft::Replica;

use super::RELOAD_INTERVAL;
use crate::config::warning_period;

/// The warning for a token that is valid at `now`, but not for much longer.
pub fn expiry_warning(token: &v1::Token, now: SystemTime) -> Option<String> {
    let end = system_time(token.expires_at.as_ref()?);
    let life = end.duration_since(system_time(token.created_at.as_ref()?)).ok()?;
    let left = end.duration_since(now).ok()?;
    (left > Duration::ZERO && left <= warning_period(life)).then(|| {
        format!(
            "the token \"{}\" expires at {}: give its users a new one, and then revoke it",
            token.name,
            humantime::format_rfc3339_seconds(end)
        )
    })
}

/// The tokens of the cluster that have a warning.
pub(crate) fn expiring_tokens(replica: &Replica) -> Vec<v1::Problem> {
    let (tokens, now) = (
        replica.read(Machine::tokens),
        system_time(&timestamp(replica.now())),
    );
    let with_end = tokens.iter().filter(|token| token.rights.expires_at.is_some());
    let problems = with_end.map(v1::Token::from).filter_map(|token| {
        Some(v1::Problem {
            message: expiry_warning(&token, now)?,
            kind: "token_expiring".to_owned(),
            subject: token.name,
        })
    });
    problems.collect()
}

/// Logs each warning once. Never returns.
pub(crate) async fn log_expiring_tokens(replica: &Replica) {
    let mut logged = Vec::new();
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let problems = expiring_tokens(replica);
        for problem in problems.iter().filter(|problem| !logged.contains(*problem)) {
            tracing::warn!("{}", problem.message);
        }
        logged = problems;
    }
}

#[cfg(test)]
mod tests {
    use brama_core::ClusterTime;

    use super::*;

    #[test]
    fn a_token_warns_in_its_last_two_weeks_or_the_last_quarter_of_its_life() {
        let at = |hour: u64| timestamp(ClusterTime::ZERO.plus_ms(hour * 3_600_000));
        let hours_with_warning = |end: Option<u64>| {
            let token = v1::Token {
                created_at: Some(at(100)),
                expires_at: end.map(at),
                ..Default::default()
            };
            let warns = |hour: &u64| expiry_warning(&token, system_time(&at(*hour))).is_some();
            (0..4000).filter(warns).collect::<Vec<_>>()
        };
        assert_eq!(hours_with_warning(Some(108)), [106, 107]);
        assert_eq!(
            hours_with_warning(Some(3000)),
            Vec::from_iter(3000 - 14 * 24..3000)
        );
        assert!(hours_with_warning(None).is_empty());
    }
}
