//! Applies the commands of webhooks.

use super::Machine;
use crate::command::RecordAction;
use crate::ids::CircuitName;
use crate::reply::{Answer, Refusal, Reply};
use crate::webhook::{Action, Change, MAX_WEBHOOKS, Step, Webhook, WebhookCommand, Webhooks};

impl Machine {
    pub(super) fn change_webhook(&mut self, command: &WebhookCommand) -> Answer {
        let WebhookCommand { name, action, caller } = command;
        let (now, revision) = (self.state.time, self.state.events.revision() + 1);
        let level = self.state.feature_level;
        let webhooks = &mut self.state.webhooks;
        let count = webhooks.iter().len();
        let found = webhooks.iter_mut().find(|webhook| webhook.name == *name);
        let invalid = |problem: String| Err(Refusal::invalid("name", format!("is {name:?}, and {problem}")));
        let (verb, reply) = match (action, found) {
            (Action::Progress { id, sequence, step }, found) => {
                if let Some(webhook) =
                    found.filter(|webhook| (webhook.id, webhook.sequence) == (*id, *sequence))
                {
                    webhook.advance(step, &self.circuits, now, level);
                }
                return Ok(Reply::Done);
            }
            (Action::Add(_), Some(_)) => {
                return invalid("a webhook with this name exists: remove it first, or choose another".into());
            }
            (Action::Add(_), None) if count >= MAX_WEBHOOKS => {
                return invalid(format!(
                    "the cluster has its limit of {MAX_WEBHOOKS} webhooks: remove one"
                ));
            }
            (Action::Add(settings), None) => {
                let mut webhook = Webhook::new(name.clone(), revision, settings.clone(), now);
                if level.webhooks_follow_incidents() {
                    webhook.release(&self.circuits, now, level);
                }
                webhooks.add(webhook);
                ("add", Reply::Done)
            }
            (Action::Remove, None) => return Ok(Reply::WebhookRemoved { existed: false }),
            (Action::Remove, Some(_)) => {
                webhooks.remove(name);
                ("remove", Reply::WebhookRemoved { existed: true })
            }
            (Action::Pause | Action::Resume { .. }, None) => {
                return invalid("no webhook has this name".into());
            }
            (Action::Pause, Some(webhook)) => {
                webhook.is_paused = true;
                ("pause", Reply::Done)
            }
            (Action::Resume { drop_backlog }, Some(webhook)) => {
                webhook.is_paused = false;
                if *drop_backlog {
                    webhook.drop_backlog(level);
                }
                ("resume", Reply::Done)
            }
        };
        self.record_action(&RecordAction {
            action: format!("{verb} the webhook {name}").into(),
            caller: caller.clone(),
        });
        Ok(reply)
    }

    /// All webhooks. O(1).
    pub fn webhooks(&self) -> &Webhooks {
        &self.state.webhooks
    }

    /// The starts that a receiver needs after the changes of a message with a gap: of the lasting
    /// incidents in the gap, or after a [notice](crate::webhook::Gap::notice) of all. It leaves
    /// out those in the backlog. `webhook` is one of this state. O(n).
    pub fn starts_after_gap(&self, webhook: &Webhook) -> Vec<Change> {
        webhook.starts_after_gap(&self.circuits)
    }

    /// The next circuits whose alerts PagerDuty must resolve after a notice, and the step that
    /// records it. They have no incident, but may have had one that the cluster has lost. `None`:
    /// there is nothing to do now. `webhook` is one of this state. Reads a few thousand circuits.
    pub fn next_of_sweep(&self, webhook: &Webhook) -> Option<(Vec<CircuitName>, Step)> {
        webhook.next_of_sweep(&self.circuits)
    }
}
