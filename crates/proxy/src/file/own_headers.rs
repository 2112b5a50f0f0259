//! Reads the table `headers` of a dependency.
//!
//! People paste keys into the wrong place, and errors reach the log. So no error quotes anything
//! but a valid name of a header. That is also why serde does not read this table.

use std::path::Path;

use http::{HeaderName, HeaderValue};
use toml::Value;

use crate::message::headers::is_private;

const EXAMPLE: &str = "{ file = \"backup.key\" } or { env = \"BACKUP_KEY\", prefix = \"Bearer \" }";
/// The proxy derives these from the upstream's URL and from the body.
const RESERVED: [&str; 4] = ["host", "content-length", "expect", "trailer"];

/// Returns the headers, or what is wrong. Relative paths start at `folder`.
pub(super) fn read(table: &Value, folder: &Path) -> Result<Vec<(HeaderName, HeaderValue)>, String> {
    let table =
        (table.as_table()).ok_or_else(|| format!("headers must be a table of values like {EXAMPLE}"))?;
    let mut headers = Vec::new();
    for (name, source) in table {
        let name = HeaderName::try_from(name).map_err(|_| "a key of headers is not the name of a header")?;
        if is_private(name.as_str()) || RESERVED.contains(&name.as_str()) {
            return Err(format!("the proxy sets the header {name} itself, so remove it"));
        }
        let value = value(source, folder).map_err(|problem| format!("the header {name}: {problem}"))?;
        headers.push((name, value));
    }
    Ok(headers)
}

fn value(source: &Value, folder: &Path) -> Result<HeaderValue, String> {
    let text = |key| source.get(key).and_then(Value::as_str);
    let (file, variable, prefix) = (text("file"), text("env"), text("prefix"));
    let has_only_these = source.as_table().map(toml::Table::len) == Some(1 + usize::from(prefix.is_some()));
    let secret = match (file, variable) {
        (Some(file), None) if has_only_these => {
            brama_text::read(&folder.join(file)).map_err(|error| format!("cannot read its file: {error}"))?
        }
        (None, Some(name)) if has_only_these => std::env::var(name).map_err(|_| "its variable is not set")?,
        _ => return Err(format!("its value must be like {EXAMPLE}")),
    };
    let mut value = HeaderValue::try_from([prefix.unwrap_or_default(), secret.trim()].concat())
        .ok()
        .filter(|_| !secret.trim().is_empty())
        .ok_or("its file or variable must have exactly one line of text")?;
    // `Debug` then hides it.
    value.set_sensitive(true);
    Ok(value)
}
