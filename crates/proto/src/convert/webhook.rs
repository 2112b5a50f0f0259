//! Converts webhooks.

use brama_core::Refusal;
use brama_core::webhook::{Format, Webhook};

use super::timestamp;
use crate::v1;

/// Converts the format in a request.
pub fn webhook_format(number: i32) -> Result<Format, Refusal> {
    match v1::WebhookFormat::try_from(number) {
        Ok(v1::WebhookFormat::Unspecified | v1::WebhookFormat::Json) => Ok(Format::Json),
        Ok(v1::WebhookFormat::Slack) => Ok(Format::Slack),
        Ok(v1::WebhookFormat::Pagerduty) => Ok(Format::PagerDuty),
        Err(_) => Err(Refusal::invalid("format", "must be json, slack or pagerduty")),
    }
}

impl From<&Webhook> for v1::Webhook {
    fn from(webhook: &Webhook) -> Self {
        let format = match webhook.settings.format {
            Format::Slack => v1::WebhookFormat::Slack,
            Format::PagerDuty => v1::WebhookFormat::Pagerduty,
            _ => v1::WebhookFormat::Json,
        };
        let failing = webhook.failing.as_ref();
        Self {
            name: webhook.name.to_string(),
            format: format.into(),
            selector: Some((&webhook.settings.selector).into()),
            created_at: Some(timestamp(webhook.created_at)),
            paused: webhook.is_paused,
            backlog: webhook.backlog() as u64,
            missed: webhook.missed,
            last_delivered_at: webhook.delivered_at.map(timestamp),
            failing_since: failing.map(|(since, _)| timestamp(*since)),
            problem: failing.map(|(_, problem)| problem.to_string()),
            min_duration_ms: Some(webhook.settings.min_duration_ms).filter(|ms| *ms > 0),
            resolve_after_ms: webhook.settings.resolve_after_ms,
        }
    }
}
