//! Checks names, reasons and metadata.

use crate::command::reply::Refusal;
use crate::limits::{
    MAX_METADATA_ENTRIES, MAX_METADATA_KEY_BYTES, MAX_METADATA_VALUE_BYTES, MAX_NAME_BYTES, MAX_REASON_BYTES,
};
use crate::types::ids::{CircuitName, Name};
use crate::types::metadata::Metadata;

impl CircuitName {
    /// Creates a name from texts that it checks.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `scope` or `identifier` if the text is empty, too
    /// long or contains control characters.
    pub fn new(scope: Option<&str>, identifier: &str) -> Result<Self, Refusal> {
        if let Some(scope) = scope {
            check_name("scope", scope)?;
        }
        check_name("identifier", identifier)?;
        Ok(Self {
            scope: scope.map(Name::new),
            identifier: Name::new(identifier),
        })
    }

    /// Checks a name that was not created by [`CircuitName::new`], e.g. one from another node.
    ///
    /// # Errors
    /// See [`CircuitName::new`].
    pub fn validate(&self) -> Result<(), Refusal> {
        if let Some(scope) = &self.scope {
            check_name("scope", scope)?;
        }
        check_name("identifier", &self.identifier)
    }
}

/// Checks a size against its limit. `unit` says what it counts, such as "bytes".
pub(super) fn check_at_most(field: &str, found: usize, unit: &str, max: usize) -> Result<(), Refusal> {
    if found <= max {
        return Ok(());
    }
    let problem = format!("has {found} {unit}, at most {max} are allowed");
    Err(Refusal::invalid(field, problem))
}

pub(super) fn check_name(field: &'static str, text: &str) -> Result<(), Refusal> {
    if text.is_empty() {
        return Err(Refusal::invalid(field, "must not be empty"));
    }
    check_at_most(field, text.len(), "bytes", MAX_NAME_BYTES)?;
    if text.chars().any(char::is_control) {
        return Err(Refusal::invalid(field, "must not contain control characters"));
    }
    Ok(())
}

/// Checks the length of a reason.
///
/// # Errors
/// [`Refusal::InvalidArgument`] that names `reason`.
pub fn check_reason(reason: Option<&str>) -> Result<(), Refusal> {
    check_at_most("reason", reason.map_or(0, str::len), "bytes", MAX_REASON_BYTES)
}

impl Metadata {
    /// Checks the number of entries, and the lengths of keys and values.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `metadata`.
    pub fn validate(&self) -> Result<(), Refusal> {
        if self.is_empty() {
            return Ok(());
        }
        check_at_most("metadata", self.len(), "entries", MAX_METADATA_ENTRIES)?;
        for (key, value) in self {
            if key.is_empty() || key.len() > MAX_METADATA_KEY_BYTES {
                let problem = format!(
                    "has a key of {} bytes, 1..={MAX_METADATA_KEY_BYTES} are allowed",
                    key.len()
                );
                return Err(Refusal::invalid("metadata", problem));
            }
            if value.len() > MAX_METADATA_VALUE_BYTES {
                let problem = format!(
                    "has a value of {} bytes, at most {MAX_METADATA_VALUE_BYTES} are allowed",
                    value.len()
                );
                return Err(Refusal::invalid("metadata", problem));
            }
        }
        Ok(())
    }
}
