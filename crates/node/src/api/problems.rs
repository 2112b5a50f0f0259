//! Lists the problems in the status of a node: a stalled cluster, failing webhooks and backups,
//! tokens that expire soon, and a nearly full table of circuits.

use brama_core::webhook::Webhook;
use brama_proto::convert::timestamp;
use brama_proto::v1;

use super::Api;
use crate::security::expiring_tokens::expiring_tokens;
use crate::tasks::eviction;

impl Api {
    /// Without a majority this lists no webhooks, because their state can be out of date.
    pub(super) fn problems(&self, has_quorum: bool) -> Vec<v1::Problem> {
        let webhooks = self.replica.read(|machine| machine.webhooks().clone());
        let webhooks = webhooks.iter().filter(|_| has_quorum).filter_map(of_webhook);
        let backup = self.schedule.problem().map(|error| v1::Problem {
            kind: "backup_failing".to_owned(),
            subject: String::new(),
            message: format!("regular backups fail: {error}"),
        });
        let tokens = expiring_tokens(&self.replica);
        let stall = self.replica.stall().map(|stall| v1::Problem {
            kind: "stalled".to_owned(),
            subject: String::new(),
            message: stall.to_string(),
        });
        stall
            .into_iter()
            .chain(webhooks)
            .chain(backup)
            .chain(tokens)
            .chain(self.replica.read(eviction::problem))
            .collect()
    }
}

fn of_webhook(webhook: &Webhook) -> Option<v1::Problem> {
    let name = webhook.name.as_str();
    let (kind, message) = match (webhook.is_paused, &webhook.failing) {
        (false, None) => return None,
        (true, _) => (
            "webhook_paused",
            format!("the webhook \"{name}\" is paused, and notifies nobody until `brama webhook resume`"),
        ),
        (false, Some((since, problem))) => {
            let mut since = timestamp(*since);
            since.nanos = 0;
            (
                "webhook_failing",
                format!("the webhook \"{name}\" has failed since {since}: {problem}"),
            )
        }
    };
    Some(v1::Problem {
        kind: kind.to_owned(),
        subject: name.to_owned(),
        message,
    })
}
