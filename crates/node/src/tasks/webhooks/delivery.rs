//! Decides what one webhook does next, and when.
//!
//! A delivery queues the incidents that have lasted long enough, and waits briefly so that
//! several changes become one message. It seals that message in the log, and sends it. After a
//! failed attempt it tries again with growing delays, or pauses the webhook.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use brama_core::command::Caller;
use brama_core::webhook::{Action, Format, MAX_MESSAGE_CHANGES, Step, Webhook, WebhookCommand};
use brama_core::{CircuitName, Command, Machine};

use super::outbox::Outbox;
use super::post::{Failure, Problem, post};
use super::{CHECK_INTERVAL, Sender, TIMEOUT, next_change, payload};

/// A message is sealed when no change has come for `LINGER`, at the latest after `MAX_LINGERS`.
const LINGER: Duration = Duration::from_millis(100);
const MAX_LINGERS: u32 = 5;
/// The first pause after a failed attempt. The pause then doubles.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause after a failed attempt.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The shortest pause after the status 429.
const MIN_THROTTLED_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause after the status 429, which limits by the minute at most services.
const MAX_THROTTLED_PAUSE: Duration = Duration::from_secs(60);
/// A wrong `Retry-After` silences a webhook no longer than this.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Slack takes one message a second.
const SLACK_INTERVAL: Duration = Duration::from_secs(1);
/// PagerDuty takes 120 events a minute. A sweep leaves at least half of them to real pages.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Delivery<'a> {
    sender: &'a Sender,
    /// Of the webhook.
    id: u64,
    /// What is left of the sealed message.
    outbox: Option<Outbox>,
    /// The circuits that the current step of a sweep has resolved.
    resolved: HashSet<CircuitName>,
    /// The pause of the sweep after the last attempt. It delays no change.
    sweep_pause: Duration,
    /// The pause after the last attempt with a message. Zero: it has succeeded.
    pause: Duration,
    /// The end of the last attempt. At first, that of the former leader may have been just now.
    attempted_at: Instant,
}

impl<'a> Delivery<'a> {
    pub(super) fn new(sender: &'a Sender, id: u64) -> Self {
        Self {
            sender,
            id,
            outbox: None,
            resolved: HashSet::new(),
            sweep_pause: SWEEP_INTERVAL,
            pause: Duration::ZERO,
            attempted_at: Instant::now(),
        }
    }

    /// Sends messages until the webhook is removed. Returns its id.
    pub(super) async fn run(mut self) -> u64 {
        let replica = &self.sender.replica;
        let mut applied = replica.applied();
        loop {
            applied.borrow_and_update();
            let Some(webhook) = self.webhook() else {
                return self.id;
            };
            let scan_in = webhook.scan_at().map(|at| replica.until(at));
            let sweep_in = self.sweep_pause.saturating_sub(self.attempted_at.elapsed());
            if scan_in == Some(Duration::ZERO) {
                self.record(&webhook, Step::Release).await;
            } else if webhook.is_due() && webhook.message.is_none() {
                self.linger(&webhook).await;
                self.record(&webhook, Step::Seal).await;
            } else if webhook.is_due() {
                self.send_next().await;
            } else if sweep_in.is_zero() && replica.read(|machine| self.sweep(machine).is_some()) {
                self.resolve_next().await;
            } else {
                let sweep_in = Some(sweep_in).filter(|wait| !wait.is_zero());
                let wait = scan_in.into_iter().chain(sweep_in).min().unwrap_or(MAX_PAUSE);
                // Both the change and the time are reasons to look again.
                let _ = timeout(wait, next_change(&mut applied)).await;
            }
        }
    }

    fn find<'m>(&self, machine: &'m Machine) -> Option<&'m Webhook> {
        machine.webhooks().iter().find(|webhook| webhook.id == self.id)
    }

    fn webhook(&self) -> Option<Webhook> {
        self.sender.replica.read(|machine| self.find(machine).cloned())
    }

    /// The next step of a sweep. Changes go first.
    fn sweep(&self, machine: &Machine) -> Option<(Webhook, Vec<CircuitName>, Step)> {
        let webhook = self.find(machine).filter(|webhook| !webhook.is_due())?;
        let (names, step) = machine.next_of_sweep(webhook)?;
        Some((webhook.clone(), names, step))
    }

    /// Waits while more changes arrive, so that they become one message.
    async fn linger(&self, webhook: &Webhook) {
        match webhook.settings.format {
            Format::PagerDuty => return,
            Format::Slack => sleep_until(self.attempted_at + SLACK_INTERVAL - LINGER).await,
            _ => {}
        }
        let mut backlog = webhook.backlog();
        for _ in 0..MAX_LINGERS {
            if backlog >= MAX_MESSAGE_CHANGES {
                return;
            }
            sleep(LINGER).await;
            let before = std::mem::replace(&mut backlog, self.webhook().map_or(0, |now| now.backlog()));
            if backlog <= before {
                return;
            }
        }
    }

    /// Waits until a request may be sent. Afterwards, the state of this node is current: a leader
    /// that others have replaced must not send a start after they have sent its end.
    async fn await_turn(&self) {
        if self
            .webhook()
            .is_some_and(|webhook| webhook.settings.format == Format::Slack)
        {
            sleep_until(self.attempted_at + SLACK_INTERVAL).await;
        }
        while self
            .sender
            .replica
            .linearize(Instant::now() + TIMEOUT)
            .await
            .is_err()
        {
            sleep(MIN_PAUSE).await;
        }
    }

    /// Makes one attempt with the next request of the sealed message, and acts on the answer.
    async fn send_next(&mut self) {
        self.await_turn().await;
        let Some((webhook, mut outbox)) = self.take_outbox().await else {
            return;
        };
        if let Some((id, body)) = outbox.request() {
            match self.attempt(&webhook, &id, body).await {
                Ok(()) => outbox.accepted(),
                Err(failure) if outbox.refused(failure.problem) => {}
                Err(failure) => self.back_off(&webhook, failure).await,
            }
        }
        if !outbox.is_done() {
            self.outbox = Some(outbox);
            return;
        }
        let name = webhook.name.as_str();
        let (changes, problem) = outbox.refusals();
        if changes > 0 {
            tracing::warn!(
                webhook = name,
                changes,
                "the receiver of the webhook has refused changes for good"
            );
        } else if webhook.failing.is_some() {
            tracing::info!(webhook = name, "the webhook delivers again");
        }
        let level = self.sender.replica.read(Machine::feature_level);
        let problem = problem.map(|problem| problem.to_string().into());
        let step = match changes > 0 && level.webhooks_follow_incidents() {
            true => Step::Refused { changes, problem },
            false => Step::Delivered,
        };
        self.record(&webhook, step).await;
    }

    /// `None`: the webhook has no message to send by now.
    async fn take_outbox(&mut self) -> Option<(Webhook, Outbox)> {
        let (webhook, state) = self.sender.replica.read(|machine| {
            let webhook = self.find(machine).filter(|webhook| webhook.is_due())?;
            Some((webhook.clone(), machine.freeze()))
        })?;
        let message = webhook.message.clone()?;
        if let Some(outbox) = self
            .outbox
            .take()
            .filter(|outbox| outbox.sequence() == webhook.sequence)
        {
            return Some((webhook, outbox));
        }
        let mut starts = Vec::new();
        if message.gap.is_some() {
            let webhook = webhook.clone();
            let read = move || state.reader().starts_after_gap(&webhook);
            starts = tokio::task::spawn_blocking(read).await.ok()?;
        }
        let outbox = Outbox::new(self.sender.source(&webhook), &webhook, &message, starts);
        Some((webhook, outbox))
    }

    /// Makes one attempt to resolve the next alert of a sweep, or records the step.
    async fn resolve_next(&mut self) {
        self.await_turn().await;
        let Some((webhook, names, step)) = self.sender.replica.read(|machine| self.sweep(machine)) else {
            return;
        };
        let Some(name) = names.into_iter().find(|name| !self.resolved.contains(name)) else {
            self.resolved.clear();
            return self.record(&webhook, step).await;
        };
        let id = format!("msg_resolve_{:032x}", rand::random::<u128>());
        let body = payload::resolve(&self.sender.source(&webhook), &name);
        match self.attempt(&webhook, &id, body).await {
            Err(failure) if !failure.problem.is_final_for_pagerduty() => {
                self.note_failure(&webhook, failure.problem).await;
                let asked = failure.retry_after.unwrap_or_default().min(MAX_RETRY_AFTER);
                self.sweep_pause = next_pause(self.sweep_pause, failure.problem).max(asked);
            }
            _ => {
                self.sweep_pause = SWEEP_INTERVAL;
                self.resolved.insert(name);
            }
        }
    }

    async fn attempt(&mut self, webhook: &Webhook, id: &str, body: String) -> Result<(), Failure> {
        let (connector, receiver) = (&self.sender.connector, &webhook.settings.receiver);
        let sent = post(connector, receiver, id, body, Instant::now() + TIMEOUT).await;
        self.attempted_at = Instant::now();
        if sent.is_ok() {
            self.pause = Duration::ZERO;
        }
        sent
    }

    /// Records a failure. The status 410 pauses the webhook.
    async fn note_failure(&self, webhook: &Webhook, problem: Problem) {
        let (name, text) = (webhook.name.as_str(), Arc::<str>::from(problem.to_string()));
        if webhook.failing.as_ref().is_none_or(|(_, last)| *last != text) {
            tracing::warn!(webhook = name, "the webhook cannot deliver: {text}");
            self.record(webhook, Step::Failed(text)).await;
        }
        if problem == Problem::Gone {
            tracing::warn!(
                webhook = name,
                "pausing the webhook until `brama webhook resume {name}`"
            );
            let caller = Caller {
                actor: Some("the receiver (status 410)".into()),
                ..Caller::default()
            };
            self.propose(webhook, Action::Pause, caller).await;
        }
    }

    /// Records a failure, and waits for the next attempt. An administrator ends the wait if they
    /// pause the webhook or drop its message.
    async fn back_off(&mut self, webhook: &Webhook, failure: Failure) {
        self.note_failure(webhook, failure.problem).await;
        if failure.problem == Problem::Gone {
            return;
        }
        self.pause = next_pause(self.pause, failure.problem);
        let wait = match failure.retry_after {
            Some(asked) => asked.min(MAX_RETRY_AFTER).max(self.pause.min(MAX_PAUSE)),
            None => self.pause,
        };
        let end = self.attempted_at + wait;
        let is_same = |now: Webhook| !now.is_paused && now.message.is_some();
        while Instant::now() < end {
            if !self.webhook().is_some_and(is_same) {
                return;
            }
            sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
        }
    }

    /// Proposing a step twice is the same as once.
    async fn record(&self, webhook: &Webhook, step: Step) {
        let action = Action::Progress {
            id: webhook.id,
            sequence: webhook.sequence,
            step,
        };
        self.propose(webhook, action, Caller::default()).await;
    }

    /// Returns when this node has applied the action, or the webhook is removed.
    async fn propose(&self, webhook: &Webhook, action: Action, caller: Caller) {
        let (replica, name) = (&self.sender.replica, webhook.name.clone());
        let command = Command::Webhook(Box::new(WebhookCommand { name, action, caller }));
        while self.webhook().is_some() {
            match replica.propose(command.clone(), Instant::now() + TIMEOUT).await {
                Ok((_, applied)) => return replica.catch_up(applied, TIMEOUT).await,
                Err(error) => tracing::debug!(%error, "cannot record the step of a webhook; retrying"),
            }
            sleep(MIN_PAUSE).await;
        }
    }
}

fn next_pause(last: Duration, problem: Problem) -> Duration {
    match problem {
        Problem::Status(StatusCode::TOO_MANY_REQUESTS) => {
            (last * 2).clamp(MIN_THROTTLED_PAUSE, MAX_THROTTLED_PAUSE)
        }
        _ => (last * 2).clamp(MIN_PAUSE, MAX_PAUSE),
    }
}
