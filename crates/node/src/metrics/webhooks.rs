//! Metrics of webhooks. They name none.

use std::fmt;

use brama_core::webhook::Webhook;
use brama_raft::Replica;

use super::encoder::Encoder;

pub(super) fn write(encoder: &mut Encoder<'_>, replica: &Replica) -> fmt::Result {
    let webhooks = replica.read(|machine| machine.webhooks().clone());
    let state_of = |webhook: &Webhook| match (webhook.is_paused, &webhook.failing) {
        (true, _) => "paused",
        (false, Some(_)) => "failing",
        (false, None) => "ok",
    };
    let count = |state| {
        webhooks
            .iter()
            .filter(|webhook| state_of(webhook) == state)
            .count()
    };
    encoder.gauges(
        "brama_webhooks",
        "Webhooks by the state of their deliveries",
        ["state"],
        ["ok", "failing", "paused"].map(|state| ([state], count(state))),
    )?;
    encoder.gauge(
        "brama_webhook_backlog",
        "Changes that webhooks have not delivered yet",
        webhooks.iter().map(Webhook::backlog).sum::<usize>(),
    )?;
    encoder.counter(
        "brama_webhook_missed_total",
        "Changes that the current webhooks have dropped from their backlogs",
        webhooks
            .iter()
            .map(|webhook| webhook.missed)
            .fold(0, u64::saturating_add),
    )
}
