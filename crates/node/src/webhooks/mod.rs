//! Delivers the messages of webhooks while this node is the leader.
//!
//! | file | purpose |
//! | --- | --- |
//! | [`payload`] | writes a message as JSON or for Slack |
//! | [`target`] | checks URLs and addresses |
//! | [`post`](mod@post) | signs a message, and makes one attempt to send it |
//!
//! Backlogs and messages are replicated: see [`brama_core::webhook`]. Each webhook has its own
//! delivery, so a receiver that hangs delays no other one. No log line has a URL or a key.

mod payload;
mod post;
mod target;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use brama_core::Command;
use brama_core::command::Caller;
use brama_core::webhook::{Action, MAX_MESSAGE_CHANGES, Message, Step, Webhook, WebhookCommand};
use brama_raft::Replica;

use self::payload::Source;
use self::post::{Problem, post};
pub(crate) use self::target::Target;

/// The shortest time between two looks at the backlogs.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A message is sealed when no change has come for `LINGER`, at the latest after `MAX_LINGERS`.
const LINGER: Duration = Duration::from_millis(100);
const MAX_LINGERS: u32 = 5;
/// The time for one attempt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed attempt doubles between these.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Ends with `stop`.
pub(crate) async fn run(replica: Replica, cluster_name: Arc<str>, stop: CancellationToken) {
    let mut leadership = replica.leadership();
    loop {
        let is_leader = leadership.borrow_and_update().term.is_some();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = lead(&replica, &cluster_name), if is_leader => {}
        }
    }
}

/// Runs a delivery for each webhook that has something to send. Never ends.
async fn lead(replica: &Replica, cluster_name: &str) {
    let mut applied = replica.applied();
    let mut deliveries = FuturesUnordered::new();
    let mut running = HashSet::new();
    loop {
        applied.borrow_and_update();
        let webhooks = replica.read(|machine| machine.webhooks().clone());
        for webhook in webhooks
            .iter()
            .filter(|webhook| webhook.is_due() && running.insert(webhook.id))
        {
            let delivery = Delivery {
                replica,
                cluster_name,
                id: webhook.id,
            };
            deliveries.push(delivery.run());
        }
        drop(webhooks);
        let changed = async {
            sleep(CHECK_INTERVAL).await;
            applied.changed().await
        };
        tokio::select! {
            Some(id) = deliveries.next() => { running.remove(&id); }
            _ = changed => {}
        }
    }
}

struct Delivery<'a> {
    replica: &'a Replica,
    cluster_name: &'a str,
    /// Of the webhook.
    id: u64,
}

impl Delivery<'_> {
    /// Sends messages until there are no more, or the webhook is paused or removed. Returns its id.
    async fn run(self) -> u64 {
        // The last leader may have delivered more than this node has applied.
        while self.replica.linearize(Instant::now() + TIMEOUT).await.is_err() {
            sleep(MIN_PAUSE).await;
        }
        let mut pause = MIN_PAUSE;
        while let Some(webhook) = self.due() {
            let Some(message) = &webhook.message else {
                self.linger(webhook.backlog()).await;
                self.record(&webhook, Step::Seal).await;
                continue;
            };
            let name = webhook.name.as_str();
            match self.send(&webhook, message).await {
                Ok(()) => {
                    if webhook.failing.is_some() {
                        tracing::info!(webhook = name, "the webhook delivers again");
                    }
                    self.record(&webhook, Step::Delivered).await;
                    pause = MIN_PAUSE;
                }
                Err(problem) => {
                    let problem: Arc<str> = problem.to_string().into();
                    if webhook.failing.as_ref().is_none_or(|(_, last)| *last != problem) {
                        tracing::warn!(
                            webhook = name,
                            "the webhook cannot deliver, and keeps trying: {problem}"
                        );
                        self.record(&webhook, Step::Failed(problem)).await;
                    }
                    sleep(pause).await;
                    pause = MAX_PAUSE.min(pause * 2);
                }
            }
        }
        self.id
    }

    /// The webhook, if it has something to send.
    fn due(&self) -> Option<Webhook> {
        let is_due = |webhook: &&Webhook| webhook.id == self.id && webhook.is_due();
        self.replica
            .read(|machine| machine.webhooks().iter().find(is_due).cloned())
    }

    /// Waits while more changes arrive, so that they become one message.
    async fn linger(&self, mut backlog: usize) {
        for _ in 0..MAX_LINGERS {
            if backlog >= MAX_MESSAGE_CHANGES {
                return;
            }
            sleep(LINGER).await;
            let before = std::mem::replace(&mut backlog, self.due().map_or(0, |webhook| webhook.backlog()));
            if backlog <= before {
                return;
            }
        }
    }

    async fn send(&self, webhook: &Webhook, message: &Message) -> Result<(), Problem> {
        // With the time, because a restored cluster repeats the numbers.
        let id = format!(
            "msg_{}_{}_{:x}",
            webhook.id,
            webhook.sequence,
            message.sealed_at.as_micros()
        );
        let body = payload::message(
            webhook.settings.format,
            &source(self.replica, self.cluster_name, webhook),
            message,
        );
        post(&webhook.settings.receiver, &id, body, Instant::now() + TIMEOUT).await
    }

    /// Returns when this node has applied the step. Proposing it twice is the same as once.
    async fn record(&self, webhook: &Webhook, step: Step) {
        let command = Command::Webhook(Box::new(WebhookCommand {
            name: webhook.name.clone(),
            action: Action::Progress {
                id: webhook.id,
                sequence: webhook.sequence,
                step,
            },
            caller: Caller::default(),
        }));
        loop {
            match self
                .replica
                .propose(command.clone(), Instant::now() + TIMEOUT)
                .await
            {
                Ok((_, applied)) => return self.replica.catch_up(applied, TIMEOUT).await,
                Err(error) => tracing::debug!(%error, "cannot record the step of a webhook; retrying"),
            }
            sleep(MIN_PAUSE).await;
        }
    }
}

/// Sends a test message, once.
pub(crate) async fn send_test(
    replica: &Replica,
    cluster_name: &str,
    webhook: &Webhook,
    deadline: Instant,
) -> Result<(), Problem> {
    let id = format!("msg_test_{:032x}", rand::random::<u128>());
    let body = payload::test(
        webhook.settings.format,
        &source(replica, cluster_name, webhook),
        replica.now(),
    );
    post(
        &webhook.settings.receiver,
        &id,
        body,
        crate::history::part_of(deadline, TIMEOUT),
    )
    .await
}

fn source<'a>(replica: &Replica, cluster: &'a str, webhook: &'a Webhook) -> Source<'a> {
    Source {
        cluster,
        cluster_id: replica.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
        webhook: &webhook.name,
    }
}
