//! Checks changes of access rights.

use super::text::check_at_most;
use crate::access::{Rights, Role};
use crate::command::reply::Refusal;
use crate::command::{CreateToken, RecordAction, RevokeToken};
use crate::limits::{MAX_TOKEN_NAME_BYTES, MAX_TOKEN_SCOPES};
use crate::validation::check_reason;
use crate::validation::text::check_name;

/// Checks the name of a token or of a webhook.
pub(super) fn check_plain_name(name: &str) -> Result<(), Refusal> {
    let is_plain = name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if name.is_empty() || name.len() > MAX_TOKEN_NAME_BYTES || !is_plain {
        let problem =
            format!("must have 1 to {MAX_TOKEN_NAME_BYTES} letters, digits, dots, dashes and underscores");
        return Err(Refusal::invalid("name", problem));
    }
    Ok(())
}

impl CreateToken {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_plain_name(&self.name)?;
        self.rights.validate()?;
        self.caller.validate()
    }
}

impl RevokeToken {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_name("name", &self.name)?;
        self.caller.validate()
    }
}

impl RecordAction {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_reason(Some(&self.action))?;
        self.caller.validate()
    }
}

impl Rights {
    fn validate(&self) -> Result<(), Refusal> {
        if let Some(limit) = self.first_limit().filter(|_| self.role == Role::Admin) {
            let problem = "cannot limit the role admin, which can create tokens without the limit: choose the \
                           role operate";
            return Err(Refusal::invalid(limit, problem));
        }
        check_at_most("scopes", self.scopes.len(), "entries", MAX_TOKEN_SCOPES)?;
        for (i, scope) in self.scopes.iter().enumerate() {
            let field = format!("scopes[{i}]");
            if !scope.is_name_or_prefix() {
                return Err(Refusal::invalid(field, "can have a `*` only at its end"));
            }
            if scope.wildcards() > 0 || scope.bytes() > 0 {
                // An empty name stands for circuits without a scope.
                let text = scope.to_string();
                check_name("scopes", &text).map_err(|refusal| match refusal {
                    Refusal::InvalidArgument { problem, .. } => Refusal::invalid(field, problem),
                    other => other,
                })?;
            }
        }
        Ok(())
    }
}
