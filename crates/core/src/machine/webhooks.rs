//! Applies the commands of [webhooks](crate::webhook): those of an administrator, and the steps of
//! the leader that delivers their messages.
//!
//! [`follow`] decides which incidents a receiver gets. A pager gets an [`outage`] instead.
//!
//! A scan of 100,000 circuits would delay reports. So from feature level 10 on, one log entry reads
//! at most 10,000, and further entries continue.

mod follow;
mod outage;

use super::Machine;
use crate::circuit::Circuit;
use crate::command::RecordAction;
use crate::command::reply::{Answer, Refusal, Reply};
use crate::event::Event;
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_FIRE;
use crate::types::ids::{CircuitId, CircuitName};
use crate::webhook::{Action, Change, MAX_WEBHOOKS, Outage, Step, Webhook, WebhookCommand, Webhooks};

/// The most circuits that one step of a scan reads. It examines at most [`MAX_FIRE`] of them that
/// have an incident or an outage.
const MAX_SCAN_READS: usize = 10_000;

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
                match found.filter(|webhook| (webhook.id, webhook.sequence) == (*id, *sequence)) {
                    Some(webhook) if *step == Step::Release && webhook.follows_outages(level) => {
                        match self.state.webhooks.scan_continues_at() {
                            Some(next) => self.continue_scan(next),
                            None => self.scan_outages(),
                        }
                    }
                    Some(webhook) => webhook.advance(step, &self.circuits, now, level),
                    None => {}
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
                if level.webhooks_follow_incidents() && !webhook.follows_outages(level) {
                    webhook.scan_incidents(&self.circuits, now, level);
                }
                webhooks.add(webhook);
                self.scan_outages();
                ("add", Reply::Done)
            }
            (Action::Remove, None) => return Ok(Reply::WebhookRemoved { existed: false }),
            (Action::Remove, Some(_)) => {
                webhooks.remove(name);
                self.scan_outages();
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

    /// Begins a scan of all circuits. It begins, sends and ends their outages, as far as the time
    /// requires it.
    fn scan_outages(&mut self) {
        let (now, level) = (self.state.time, self.state.feature_level);
        if level.has_outages() {
            self.state.webhooks.begin_scan(now, level);
            self.continue_scan(CircuitId(0));
        }
    }

    /// Examines the circuits from `first` on: from level 10 as many as one log entry may, and
    /// below that level all.
    fn continue_scan(&mut self, first: CircuitId) {
        let level = self.state.feature_level;
        let (mut affected, mut next) = (Vec::new(), None);
        for (reads, (id, circuit)) in self.circuits.iter_from(first).enumerate() {
            if level.scans_outages_in_steps() && (reads == MAX_SCAN_READS || affected.len() == MAX_FIRE) {
                next = Some(id);
                break;
            }
            if circuit.ongoing_incident().is_some() || !circuit.outages().is_empty() {
                affected.push(id);
            }
        }
        self.replace_outages(affected, Webhooks::follow_outages);
        self.state.webhooks.continue_scan_at(next, level);
    }

    /// Lets pagers get outages, when the cluster reaches the level for that. O(n).
    pub(super) fn begin_outages(&mut self) {
        let all = self.circuits.iter().map(|(id, _)| id).collect();
        self.replace_outages(all, Webhooks::sent_outages);
        self.state.webhooks.iter_mut().for_each(Webhook::drop_held);
        self.scan_outages();
    }

    /// Gives each of these circuits the outages that `find` returns for it. `find` gets a blank
    /// event, which has the current time.
    fn replace_outages(
        &mut self,
        ids: Vec<CircuitId>,
        find: fn(&mut Webhooks, &Circuit, &Event, FeatureLevel) -> Vec<Outage>,
    ) {
        let (blank, level) = (self.events().blank(), self.state.feature_level);
        for id in ids {
            let Some(circuit) = self.circuits.get(id) else {
                continue;
            };
            let outages = find(&mut self.state.webhooks, circuit, &blank, level);
            if outages != circuit.outages() {
                self.circuits.change(id, |circuit| circuit.set_outages(outages));
                self.changed.push(id);
            }
        }
    }

    /// The number of incidents that the receiver of a webhook has as open, when it has got the
    /// backlog. `webhook` is one of this state. O(n).
    pub fn open_incidents(&self, webhook: &Webhook) -> usize {
        let circuits = self.circuits.iter();
        circuits
            .filter_map(|(_, circuit)| webhook.owed(circuit, self.state.feature_level))
            .count()
    }

    /// All webhooks. O(1).
    pub fn webhooks(&self) -> &Webhooks {
        &self.state.webhooks
    }

    /// The starts that a receiver needs after the changes of a message with a gap: of the lasting
    /// incidents in the gap, or after a [notice](crate::webhook::Gap::notice) of all. It leaves
    /// out those in the backlog. `webhook` is one of this state. O(n).
    pub fn starts_after_gap(&self, webhook: &Webhook) -> Vec<Change> {
        webhook.starts_after_gap(&self.circuits, self.state.feature_level)
    }

    /// The next circuits whose alerts PagerDuty must resolve after a notice, and the step that
    /// records it. They have no incident, but may have had one that the cluster has lost. `None`:
    /// there is nothing to do now. `webhook` is one of this state. Reads a few thousand circuits.
    pub fn next_of_sweep(&self, webhook: &Webhook) -> Option<(Vec<CircuitName>, Step)> {
        webhook.next_of_sweep(&self.circuits, self.state.feature_level)
    }
}
