//! Checks the commands of webhooks.

use super::access::check_plain_name;
use super::check_reason;
use crate::command::reply::Refusal;
use crate::webhook::{
    Action, Format, MAX_MIN_DURATION_MS, MAX_ROUTING_KEY_BYTES, MAX_URL_BYTES, Settings, Step, WebhookCommand,
};

impl WebhookCommand {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_plain_name(&self.name)?;
        self.caller.validate()?;
        match &self.action {
            Action::Add(settings) => settings.validate(),
            Action::Progress {
                step:
                    Step::Failed(problem)
                    | Step::Refused {
                        problem: Some(problem),
                        ..
                    },
                ..
            } => check_reason(Some(problem)),
            _ => Ok(()),
        }
    }
}

impl Settings {
    fn validate(&self) -> Result<(), Refusal> {
        if self.receiver.url.len() > MAX_URL_BYTES {
            return Err(Refusal::invalid(
                "url",
                format!("must have at most {MAX_URL_BYTES} bytes"),
            ));
        }
        self.validate_routing_key()
            .map_err(|problem| Refusal::invalid("routing_key", problem))?;
        if self.min_duration_ms > MAX_MIN_DURATION_MS {
            return Err(Refusal::invalid("min_duration_ms", "must be at most 24 hours"));
        }
        if self.resolve_after_ms > Some(MAX_MIN_DURATION_MS) {
            return Err(Refusal::invalid("resolve_after_ms", "must be at most 24 hours"));
        }
        if !self.selector.states.is_empty() || !self.selector.modes.is_empty() {
            let problem =
                "cannot have states or modes: a webhook gets both the start and the end of an incident";
            return Err(Refusal::invalid("selector", problem));
        }
        self.selector
            .validate_standing()
            .map_err(|refusal| refusal.within("selector"))
    }

    /// The error has no part of the key.
    fn validate_routing_key(&self) -> Result<(), &'static str> {
        let is_key = |key: &str| {
            (1..=MAX_ROUTING_KEY_BYTES).contains(&key.len())
                && key.bytes().all(|byte| byte.is_ascii_graphic())
        };
        match (self.format == Format::PagerDuty, &self.receiver.routing_key) {
            (true, None) => Err("is missing: the format pagerduty needs the integration key of a service"),
            (true, Some(key)) if !is_key(key) => {
                Err("must have 1 to 255 characters of ASCII, without spaces")
            }
            (false, Some(_)) => Err("is only for the format pagerduty"),
            _ => Ok(()),
        }
    }
}
