//! Finds the circuit that a user means.
//!
//! A name can be typed as Brama prints it: `shop / tax_api`, with escapes such as `\u{301}`. A
//! circuit that has exactly the typed name comes first. No command guesses a scope.

use std::time::Duration;

use brama_core::limits::MAX_NAME_BYTES;
use brama_proto::v1;
use tokio::time::timeout;

use crate::args::{LINEARIZABLE, LOCAL, selector, shell_args};
use crate::connection::Connection;
use crate::exit::{CommandError, ExitCode, eprint_line};
use crate::output::format;
use crate::unicode::unescape;

const SEPARATOR: &str = " / ";
/// The longest printed name, in which each byte is an escape.
const MAX_PRINTED_BYTES: usize = 2 * MAX_NAME_BYTES * r"\u{7f}".len() + SEPARATOR.len();
/// The other scopes that a hint names.
const MAX_SCOPES: usize = 10;
/// How long a hint may take.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads something about the circuit that the user means, and also returns its name. If there is
/// none, the error mentions its kept settings, or the scopes that have such a circuit.
pub(crate) async fn look_up<T>(
    connection: &Connection,
    typed: v1::CircuitName,
    read: impl AsyncFn(v1::CircuitName) -> Result<T, CommandError>,
) -> Result<(v1::CircuitName, T), CommandError> {
    match find(&typed, read).await? {
        Ok(found) => Ok(found),
        Err(error) if error.code == ExitCode::NotFound => Err(match hint(connection, &typed).await {
            Some(hint) => error.with_hint(hint),
            None => error,
        }),
        Err(error) => Err(error),
    }
}

/// The name of the circuit that a command changes. If there is none, it is the typed name.
pub(crate) async fn resolve(
    connection: &Connection,
    typed: v1::CircuitName,
) -> Result<v1::CircuitName, CommandError> {
    if readings(&typed).len() == 1 {
        return Ok(typed);
    }
    let found = find(&typed, async |name| {
        settings(connection, name, LINEARIZABLE).await
    })
    .await?;
    Ok(found.map_or(typed, |(name, _)| name))
}

/// The settings of a circuit that is registered, or whose settings are kept.
async fn settings(
    connection: &Connection,
    name: v1::CircuitName,
    consistency: v1::Consistency,
) -> Result<v1::GetConfigResponse, CommandError> {
    let request = v1::GetConfigRequest {
        name: Some(name),
        consistency: Some(consistency),
    };
    connection.call(request).await
}

/// What to tell a user who has typed a name that is not registered.
async fn hint(connection: &Connection, typed: &v1::CircuitName) -> Option<String> {
    let read = async |name| settings(connection, name, LOCAL).await;
    match timeout(HINT_TIMEOUT, find(typed, read)).await {
        Ok(Ok(Ok((name, found)))) if found.removed_at.is_some() => Some(format!(
            "the cleanup has removed this idle circuit, and its settings are kept: `brama policy {}` shows them",
            shell_args(&name)
        )),
        _ => other_scopes(connection, typed).await,
    }
}

/// The name of a circuit whose events a command follows. That circuit need not exist yet.
pub(crate) async fn to_follow(
    connection: &Connection,
    typed: v1::CircuitName,
) -> Result<v1::CircuitName, CommandError> {
    if typed.scope.is_some() && readings(&typed).len() == 1 {
        return Ok(typed);
    }
    if let Ok((name, ())) = find(&typed, async |name| status(connection, name, LOCAL).await).await? {
        return Ok(name);
    }
    if let Some(hint) = other_scopes(connection, &typed).await {
        let name = format::circuit_name(Some(&typed));
        eprint_line(&format!("note: no circuit is registered as {name}; {hint}"));
    }
    Ok(typed)
}

/// Fails unless the circuit is registered, or has a history in this time. 0 means a day.
pub(crate) async fn check_known(
    connection: &Connection,
    name: v1::CircuitName,
    since_ms: u64,
) -> Result<(), CommandError> {
    let missing = match status(connection, name.clone(), LOCAL).await {
        Err(error) if error.code == ExitCode::NotFound => error,
        result => return result,
    };
    let request = v1::ReadHistoryRequest {
        name: Some(name),
        since_ms,
        max_events: 1,
        ..Default::default()
    };
    connection.call(request).await.map(drop).map_err(|_| missing)
}

async fn status(
    connection: &Connection,
    name: v1::CircuitName,
    consistency: v1::Consistency,
) -> Result<(), CommandError> {
    let request = v1::StatusRequest {
        name: Some(name),
        consistency: Some(consistency),
    };
    connection.call(request).await.map(drop)
}

/// Tries each reading of the name. The inner error: none of them is a circuit for this caller.
async fn find<T>(
    typed: &v1::CircuitName,
    read: impl AsyncFn(v1::CircuitName) -> Result<T, CommandError>,
) -> Result<Result<(v1::CircuitName, T), CommandError>, CommandError> {
    let mut found = Err(CommandError::silent(ExitCode::NotFound));
    for name in readings(typed) {
        match (read(name.clone()).await, &found) {
            (Ok(value), _) if name == *typed => return Ok(Ok((name, value))),
            (Ok(value), Err(_)) => found = Ok((name, value)),
            (Ok(_), Ok((other, _))) => {
                let problem = format!(
                    "two circuits are printed as {}",
                    format::circuit_name(Some(&name))
                );
                let hint = format!("write {}, or {}", shell_args(other), shell_args(&name));
                return Err(CommandError::usage(problem).with_hint(hint));
            }
            // A reading can be no valid name, or outside the scopes of the token.
            (Err(error), _)
                if matches!(
                    error.code,
                    ExitCode::NotFound | ExitCode::Usage | ExitCode::Denied
                ) =>
            {
                found = found.or(Err(error));
            }
            (Err(error), _) => return Err(error),
        }
    }
    Ok(found)
}

/// The typed name, and then all others that Brama prints like it.
fn readings(typed: &v1::CircuitName) -> Vec<v1::CircuitName> {
    let text = typed.identifier.as_str();
    let mut parts = vec![(typed.scope.as_deref(), text)];
    if typed.scope.is_none() && text.len() <= MAX_PRINTED_BYTES {
        let splits = text.match_indices(SEPARATOR);
        parts.extend(splits.map(|(at, _)| (Some(&text[..at]), &text[at + SEPARATOR.len()..])));
    }
    let mut names = Vec::new();
    for (scope, identifier) in parts {
        for read in [str::to_owned as fn(&str) -> String, unescape] {
            let name = v1::CircuitName {
                scope: scope.map(read),
                identifier: read(identifier),
            };
            let fits = name.scope().len().max(name.identifier.len()) <= MAX_NAME_BYTES;
            // For the typed name, the node says what is wrong.
            if names.is_empty() || (fits && !names.contains(&name)) {
                names.push(name);
            }
        }
    }
    names
}

/// Names the circuits that have the typed identifier. `None`: there is none, or no node says.
async fn other_scopes(connection: &Connection, typed: &v1::CircuitName) -> Option<String> {
    let identifier = unescape(&typed.identifier);
    let request = v1::ListRequest {
        selector: Some(v1::Selector {
            identifier: Some(selector::literal(&identifier)),
            ..Default::default()
        }),
        consistency: Some(LOCAL),
        ..Default::default()
    };
    let page = timeout(HINT_TIMEOUT, connection.call(request)).await.ok()?.ok()?;
    let names = page.circuits.into_iter().filter_map(|circuit| circuit.name);
    let mut names = names.filter(|name| name != typed);
    let mut choices: Vec<_> = names
        .by_ref()
        .take(MAX_SCOPES)
        .map(|name| shell_args(&name))
        .collect();
    choices.extend(
        names
            .next()
            .map(|_| "another one that `brama list` shows".to_owned()),
    );
    (!choices.is_empty()).then(|| format!("did you mean {}?", choices.join(", or ")))
}
