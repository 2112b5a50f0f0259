//! Checks modes, selectors and bulk commands.

use super::text::check_at_most;
use crate::command::SetMode;
use crate::command::bulk::{Bulk, BulkAction};
use crate::command::reply::Refusal;
use crate::limits::{
    MAX_METADATA_KEY_BYTES, MAX_MODE_MS, MAX_PATTERN_BYTES, MAX_SELECTOR_METADATA, MAX_WILDCARDS,
};
use crate::policy::GlobalOptions;
use crate::selector::{Pattern, Selector};
use crate::status::condition::Condition;
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::validation::check_reason;
use crate::validation::command::{check_clear, check_clears_no_global};
use crate::validation::option::check_duration;

impl SetMode {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        self.name.validate()?;
        check_mode(self.mode, self.duration_ms)?;
        self.caller.validate()?;
        check_reason(self.reason.as_deref())
    }
}

fn check_mode(mode: Mode, duration_ms: Option<u64>) -> Result<(), Refusal> {
    if mode == Mode::Normal && duration_ms.is_some() {
        return Err(Refusal::invalid(
            "duration_ms",
            "is set, but the mode normal has no end",
        ));
    }
    check_duration("duration_ms", duration_ms, 1, MAX_MODE_MS)
}

impl Bulk {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        self.selector
            .validate()
            .map_err(|refusal| refusal.within("selector"))?;
        self.caller.validate()?;
        check_reason(self.reason.as_deref())?;
        match &self.action {
            BulkAction::Open { expiry } => expiry.map_or(Ok(()), |expiry| expiry.validate("open.expiry")),
            BulkAction::Close | BulkAction::Reset | BulkAction::Unregister { .. } => Ok(()),
            BulkAction::SetMode { mode, duration_ms } => {
                check_mode(*mode, *duration_ms).map_err(|refusal| refusal.within("set_mode"))
            }
            BulkAction::Configure { set, clear } => {
                let checked = set
                    .validate()
                    .and_then(|()| check_clears_no_global(clear))
                    .and_then(|()| check_clear(set, &GlobalOptions::default(), clear));
                checked.map_err(|refusal| refusal.within("configure"))
            }
        }
    }
}

impl Selector {
    /// Checks the patterns, and the number of conditions.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names the field of the selector.
    pub fn validate(&self) -> Result<(), Refusal> {
        let check = |field: &str, pattern: &Option<Pattern>| match pattern {
            Some(pattern) => pattern.validate(field),
            None => Ok(()),
        };
        check("scope", &self.scope)?;
        check("identifier", &self.identifier)?;
        check_at_most(
            "metadata",
            self.metadata.len(),
            "conditions",
            MAX_SELECTOR_METADATA,
        )?;
        for (key, pattern) in &self.metadata {
            if key.is_empty() || key.len() > MAX_METADATA_KEY_BYTES {
                let bytes = key.len();
                let problem = format!("has a key of {bytes} bytes, 1..={MAX_METADATA_KEY_BYTES} are allowed");
                return Err(Refusal::invalid("metadata", problem));
            }
            pattern.validate("metadata")?;
        }
        if self.states.len() > StateName::ALL.len() {
            return Err(Refusal::invalid("states", "names a state twice"));
        }
        if self.modes.len() > Mode::ALL.len() {
            return Err(Refusal::invalid("modes", "names a mode twice"));
        }
        if self.conditions.len() > Condition::ALL.len() {
            return Err(Refusal::invalid("conditions", "names a condition twice"));
        }
        if self.conditions.contains(&Condition::Failing) {
            let problem = "cannot have failing, on which the nodes can differ: `brama list --condition failing` shows these circuits";
            return Err(Refusal::invalid("conditions", problem));
        }
        Ok(())
    }

    /// As [`Selector::validate`], for the selector of a subscription, a webhook or a profile.
    ///
    /// # Errors
    /// Also if it selects by condition or by idle time.
    pub fn validate_standing(&self) -> Result<(), Refusal> {
        if self.has_condition_or_idle_time() {
            let field = match self {
                Self { removable: true, .. } => "removable",
                Self { idle_ms: 1.., .. } => "idle_ms",
                _ => "conditions",
            };
            return Err(Refusal::invalid(field, "is only for lists and bulk commands"));
        }
        self.validate()
    }
}

impl Pattern {
    /// Checks the length, and the number of wildcards.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `field`.
    pub fn validate(&self, field: &str) -> Result<(), Refusal> {
        let (bytes, wildcards) = (self.bytes(), self.wildcards());
        let problem = if bytes > MAX_PATTERN_BYTES {
            format!("has a pattern of {bytes} bytes, at most {MAX_PATTERN_BYTES} are allowed")
        } else if wildcards > MAX_WILDCARDS {
            format!("has a pattern with {wildcards} wildcards, at most {MAX_WILDCARDS} are allowed")
        } else {
            return Ok(());
        };
        Err(Refusal::invalid(field, problem))
    }
}
