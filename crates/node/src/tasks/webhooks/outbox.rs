//! Splits a sealed message into small requests. If the receiver finds one of them too large, it
//! splits that one further.
//!
//! The parts depend only on the message and on the receiver's answers. A new leader begins with the
//! first part again, so it repeats the same bodies under the same ids.

use std::collections::VecDeque;
use std::sync::Arc;

use http::StatusCode;
use ring::digest::{Context, SHA256};

use brama_core::ClusterTime;
use brama_core::webhook::{Change, Format, Gap, Message, Webhook};

use super::payload::{self, Content, Item, MAX_BODY_BYTES, Source};
use super::post::Problem;

/// The changes that a message for Slack names. It counts the others.
const MAX_SLACK_LINES: usize = 20;
/// No administrator can drop the starts that follow a gap. So after this many answers in a row
/// with 400 or 422, a part with such a start counts as too large.
const MAX_REJECTIONS: u32 = 4;

/// The requests that are left of a message.
pub(super) struct Outbox {
    source: Source,
    webhook_id: u64,
    sequence: u64,
    sealed_at: ClusterTime,
    /// The hash of what the ids of all parts depend on.
    seed: Context,
    /// For the first part.
    gap: Option<Gap>,
    repeated: usize,
    /// The number of changes in the message. The starts after its gap follow them.
    changes: usize,
    /// What is in no part yet, and the position of its first item in the message.
    items: VecDeque<Item>,
    position: usize,
    /// The last one is sent next.
    parts: Vec<Part>,
    /// The receiver has refused a body of this size as too large.
    refused_bytes: usize,
    /// See [`MAX_REJECTIONS`].
    rejections: u32,
    /// The changes that it has refused for good, and why if it has accepted nothing since.
    refusals: (u64, Option<Problem>),
}

struct Part {
    position: usize,
    gap: Option<Gap>,
    items: Vec<Item>,
    /// How many of them the body names. Only Slack gets a count of others.
    named: usize,
    first: Form,
}

/// How much a part has of its first change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Whole,
    /// With a gap. The receiver still learns that the incident has begun or ended.
    Shortened,
    /// Only the gap.
    Omitted,
}

impl Outbox {
    /// `starts`: see [`brama_core::Machine::starts_after_gap`].
    pub(super) fn new(source: Source, webhook: &Webhook, message: &Message, starts: Vec<Change>) -> Self {
        let has_notice = message.gap.is_some_and(|gap| gap.notice().is_some());
        let mut seed = Context::new(&SHA256);
        seed.update(source.cluster_id.as_bytes());
        seed.update(&message.sealed_at.as_micros().to_be_bytes());
        // A new leader can find other starts. Its notice is new then, and the receiver must not
        // drop what follows as a repetition.
        for start in &starts {
            seed.update(&start.revision.to_be_bytes());
        }
        let repeated = starts.len();
        let item = |change, is_repeated| Item { change, is_repeated };
        let changes = message.changes.iter().map(|change| item(change.clone(), false));
        let starts = starts.into_iter().map(|start| item(Arc::new(start), has_notice));
        Self {
            webhook_id: webhook.id,
            sequence: webhook.sequence,
            sealed_at: message.sealed_at,
            seed,
            gap: message
                .gap
                .filter(|_| source.settings.format != Format::PagerDuty),
            repeated,
            changes: message.changes.len(),
            items: changes.chain(starts).collect(),
            position: 0,
            parts: Vec::new(),
            refused_bytes: usize::MAX,
            rejections: 0,
            refusals: (0, None),
            source,
        }
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) fn is_done(&self) -> bool {
        self.parts.is_empty() && self.items.is_empty() && self.gap.is_none()
    }

    /// See [`Step::Refused`](brama_core::webhook::Step::Refused).
    pub(super) fn refusals(&self) -> (u64, Option<Problem>) {
        self.refusals
    }

    /// The `webhook-id` and the body of the next request. The id has a hash of the body, so it
    /// never stands for two.
    pub(super) fn request(&mut self) -> Option<(String, String)> {
        if self.parts.is_empty() && !self.is_done() {
            let part = self.next_part();
            self.parts.push(part);
        }
        loop {
            let part = self.parts.last()?;
            let (position, body) = (part.position as u64, self.body(part));
            if (body.len() > MAX_BODY_BYTES || body.len() >= self.refused_bytes) && self.split() {
                continue;
            }
            let mut hash = self.seed.clone();
            hash.update(&position.to_be_bytes());
            hash.update(body.as_bytes());
            let hash = hex::encode(&hash.finish().as_ref()[..16]);
            return Some((format!("msg_{}_{}_{hash}", self.webhook_id, self.sequence), body));
        }
    }

    /// The receiver has accepted the last request.
    pub(super) fn accepted(&mut self) {
        let was_refused = self.parts.pop().is_some_and(|part| part.first != Form::Whole);
        self.refusals = (self.refusals.0 + u64::from(was_refused), None);
        self.rejections = 0;
    }

    /// The receiver has not. Returns whether another request takes its place. If not, this is a
    /// failure, and the same changes are tried again.
    pub(super) fn refused(&mut self, problem: Problem) -> bool {
        let is_pagerduty = self.source.settings.format == Format::PagerDuty;
        let is_too_large = self.is_too_large(problem);
        if is_too_large && self.split() {
            return true;
        }
        let Some(part) = self.parts.last_mut() else {
            return false;
        };
        let is_incident = part
            .items
            .first()
            .is_some_and(|item| item.change.incident().is_some());
        part.first = match part.first {
            Form::Whole if is_too_large && is_incident => Form::Shortened,
            _ if is_pagerduty && problem.is_final_for_pagerduty() => {
                self.parts.pop();
                self.refusals = (self.refusals.0 + 1, Some(problem));
                return true;
            }
            _ if !is_too_large || is_pagerduty || part.items.is_empty() => return false,
            Form::Whole | Form::Shortened => Form::Omitted,
            // It refuses even a gap, so the size is not the cause. The change stays.
            Form::Omitted => {
                (part.first, self.refused_bytes) = (Form::Whole, usize::MAX);
                return false;
            }
        };
        true
    }

    /// Whether an answer to the last request asks for less. Remembers the answer.
    fn is_too_large(&mut self, problem: Problem) -> bool {
        match (problem, self.parts.last()) {
            (Problem::Status(StatusCode::PAYLOAD_TOO_LARGE), Some(part)) => {
                self.refused_bytes = self.refused_bytes.min(self.body(part).len());
                true
            }
            (Problem::Status(StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY), Some(part)) => {
                self.rejections = self.rejections.saturating_add(1);
                self.rejections >= MAX_REJECTIONS && part.position + part.items.len() > self.changes
            }
            _ => false,
        }
    }

    fn next_part(&mut self) -> Part {
        let mut part = Part::new(self.position, self.gap.take(), Vec::new());
        let count = match self.source.settings.format {
            Format::Slack => self.items.len(),
            Format::PagerDuty => 1,
            _ => {
                let mut bytes = self.body(&part).len();
                let fitting = self.items.iter().take_while(|item| {
                    bytes += payload::json_bytes(&self.source, self.sealed_at, item);
                    bytes <= MAX_BODY_BYTES
                });
                fitting.count().max(1)
            }
        };
        part.items = self.items.drain(..count.min(self.items.len())).collect();
        self.position += part.items.len();
        part.named = match self.source.settings.format {
            Format::Slack => part.items.len().min(MAX_SLACK_LINES),
            _ => part.items.len(),
        };
        part
    }

    /// Makes the next part smaller. False: it names only one change.
    fn split(&mut self) -> bool {
        let Some(part) = self.parts.last_mut() else {
            return false;
        };
        if self.source.settings.format == Format::Slack {
            let can_split = part.named > 1;
            part.named = part.named.div_ceil(2);
            return can_split;
        }
        if part.items.len() + usize::from(part.gap.is_some()) < 2 {
            return false;
        }
        let half: Vec<_> = part.items.drain(..part.items.len() / 2).collect();
        let first = Part::new(part.position, part.gap.take(), half);
        (part.position, part.named) = (part.position + first.items.len(), part.items.len());
        self.parts.push(first);
        true
    }

    fn body(&self, part: &Part) -> String {
        let (named, counted) = part.items.split_at(part.named.min(part.items.len()));
        let (mut named, mut gap) = (named.to_vec(), part.gap);
        if let Some(first) = named.first_mut().filter(|_| part.first != Form::Whole) {
            gap = Some(Gap::of(&first.change, true).with(gap));
            first.change = first.change.shortened().into();
            if part.first == Form::Omitted {
                named.remove(0);
            }
        }
        let notice = part.gap.and_then(|gap| gap.notice());
        let content = Content {
            sealed_at: self.sealed_at,
            gap,
            notice: notice.map(|notice| (notice, self.repeated)),
            named: &named,
            counted,
        };
        payload::body(&self.source, &content)
    }
}

impl Part {
    fn new(position: usize, gap: Option<Gap>, items: Vec<Item>) -> Self {
        Self {
            position,
            gap,
            named: items.len(),
            items,
            first: Form::Whole,
        }
    }
}
