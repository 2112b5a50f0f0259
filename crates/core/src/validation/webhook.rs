//! Checks the commands of webhooks.

use super::access::check_plain_name;
use super::check_reason;
use crate::reply::Refusal;
use crate::webhook::{Action, MAX_URL_BYTES, Settings, Step, WebhookCommand};

impl WebhookCommand {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_plain_name(&self.name)?;
        self.caller.validate()?;
        match &self.action {
            Action::Add(settings) => settings.validate(),
            Action::Progress {
                step: Step::Failed(problem),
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
        if !self.selector.states.is_empty() || !self.selector.modes.is_empty() {
            let problem =
                "cannot have states or modes: a webhook gets both the start and the end of an incident";
            return Err(Refusal::invalid("selector", problem));
        }
        self.selector
            .validate()
            .map_err(|refusal| refusal.within("selector"))
    }
}
