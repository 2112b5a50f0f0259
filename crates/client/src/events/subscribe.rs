//! Subscriptions: the selected events in order, without gaps or duplicates, from any node.
//!
//! Each message has a cursor. When a stream ends because its node stops, crashes, hangs or loses
//! its quorum, the client continues on the next node after the last cursor. Events can be missed
//! only if the cluster no longer keeps them. Then the subscription ends with
//! [`Error::EventsCompacted`].

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use brama_core::event::Event;
use brama_core::selector::Selector;
use brama_core::{CircuitName, ClusterTime};
use brama_proto::authorization::BearerToken;
use brama_proto::reason::ErrorReason;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::subscribe_request::From as ProtoFrom;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::{VOCABULARY, v1};
use futures::stream::{BoxStream, Stream, StreamExt};
use tokio::time::Instant;
use tonic::Streaming;

use crate::base::wire::{from_proto, selection};
use crate::transport::attempt_error::{AttemptError, Unavailable};
use crate::transport::pool::Pool;
use crate::transport::retry::{not_connected, pauses};
use crate::types::cursor::Cursor;
use crate::types::error::Error;

/// Nodes send progress every few seconds. A node that is silent for this long hangs or is
/// disconnected.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// A node without a quorum for this long may be in the smaller part of a partition: another node
/// may have newer events.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// The start of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum From {
    /// With the next event. This includes every event after
    /// [`Client::subscribe`](crate::Client::subscribe) has returned.
    #[default]
    Now,
    /// With the oldest event that the cluster keeps.
    Oldest,
    /// After this cursor.
    After(Cursor),
}

/// Selects the events of a subscription. Without a selection, all events are sent.
///
/// An event must match each kind of selection that is used. Within one kind, it must match one of
/// the given values.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Subscription {
    names: Vec<CircuitName>,
    scopes: Vec<String>,
    events: Vec<String>,
    filter: String,
    selector: Option<Selector>,
    from: From,
    progress: bool,
    follows_new_cluster: bool,
    predicate: Option<Predicate>,
}

#[derive(Clone)]
struct Predicate(Arc<dyn Fn(&Event) -> bool + Send + Sync>);

impl fmt::Debug for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Predicate")
    }
}

impl Subscription {
    /// All events from now on.
    pub fn new() -> Self {
        Self::default()
    }

    /// Events of this circuit. Call it again to add circuits.
    pub fn circuit(mut self, name: CircuitName) -> Self {
        self.names.push(name);
        self
    }

    /// Events of circuits with this scope. `""`: of circuits without a scope. Call it again to add
    /// scopes.
    pub fn scope(mut self, scope: impl Into<String>) -> Self {
        self.scopes.push(scope.into());
        self
    }

    /// Events of circuits that match. The state before or after the event must match. Conditions
    /// for modes are ignored, because events do not have the mode.
    pub fn selector(mut self, selector: Selector) -> Self {
        self.selector = Some(selector);
        self
    }

    /// Events with this name, such as `circuit_opened` or `state_change`. Call it again to add
    /// names.
    pub fn event(mut self, name: impl Into<String>) -> Self {
        self.events.push(name.into());
        self
    }

    /// Events for which this CEL expression is true, such as `event.metadata["team"] == "pay"`. The
    /// node evaluates it.
    pub fn filter(mut self, expression: impl Into<String>) -> Self {
        self.filter = expression.into();
        self
    }

    /// Events for which this closure returns true. It runs in this process, on the events that
    /// match all other selections. Prefer those: the node does not even send other events.
    pub fn filter_with(mut self, wanted: impl Fn(&Event) -> bool + Send + Sync + 'static) -> Self {
        self.predicate = Some(Predicate(Arc::new(wanted)));
        self
    }

    /// The start. Default: [`From::Now`].
    pub fn from(mut self, from: From) -> Self {
        self.from = from;
        self
    }

    /// Also returns [`ClientEvent::Progress`]. It shows that the subscription is up to date when no
    /// event matches.
    pub fn with_progress(mut self) -> Self {
        self.progress = true;
        self
    }

    /// Continues if another cluster replaces this one at the same addresses, as at each restart of
    /// `brama dev`: with the oldest event that the new cluster keeps. Its revisions begin again at
    /// 1. This also applies to the cursor of [`From::After`].
    ///
    /// Without it, the subscription ends with [`Error::CursorForeign`].
    pub fn follow_new_cluster(mut self) -> Self {
        self.follows_new_cluster = true;
        self
    }

    fn selects_all(&self) -> bool {
        self.names.is_empty()
            && self.scopes.is_empty()
            && self.events.is_empty()
            && self.filter.is_empty()
            && self.selector.is_none()
    }

    /// Whether the filter of this process selects an event.
    fn selects(&self, event: &Event) -> bool {
        self.predicate
            .as_ref()
            .is_none_or(|Predicate(selects)| selects(event))
    }

    /// The names and the selector, for a request of a watch.
    pub(crate) fn watched(&self) -> (Vec<v1::CircuitName>, Option<&Selector>) {
        (
            self.names.iter().map(Into::into).collect(),
            self.selector.as_ref(),
        )
    }

    fn request(&self, from: &From) -> v1::SubscribeRequest {
        v1::SubscribeRequest {
            names: self.names.iter().map(Into::into).collect(),
            scopes: self.scopes.clone(),
            events: self.events.clone(),
            filter: self.filter.clone(),
            from: match from {
                From::Now => None,
                From::Oldest => Some(ProtoFrom::Oldest(true)),
                From::After(cursor) => Some(ProtoFrom::After(cursor.as_str().to_owned())),
            },
            vocabulary: VOCABULARY,
            selector: self.selector.as_ref().map(Into::into),
        }
    }
}

/// An item of a subscription.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ClientEvent {
    /// A selected event.
    Event {
        /// The event.
        event: Box<Event>,
        /// The position after the event.
        cursor: Cursor,
    },
    /// All selected events up to the cursor have been returned. Sent only with
    /// [`Subscription::with_progress`].
    Progress {
        /// The revision of the last event before the cursor.
        revision: u64,
        /// Whether the node has contact to a leader with a quorum. If not, it may miss newer
        /// events.
        has_quorum: bool,
        /// The node's cluster time.
        time: ClusterTime,
        /// The position of the subscription.
        cursor: Cursor,
    },
}

impl ClientEvent {
    /// The position after this item, to continue from it with [`From::After`].
    pub fn cursor(&self) -> &Cursor {
        match self {
            Self::Event { cursor, .. } | Self::Progress { cursor, .. } => cursor,
        }
    }
}

/// The stream of a subscription. It ends only after an error.
pub struct Events {
    stream: BoxStream<'static, Result<ClientEvent, Error>>,
}

impl Events {
    pub(crate) async fn open(
        pool: Arc<Pool>,
        timeout: Duration,
        subscription: Subscription,
    ) -> Result<Self, Error> {
        if let Some(selector) = &subscription.selector {
            selection::to_lasting_proto(selector)?;
        }
        let node = pool.preferred();
        let from = subscription.from.clone();
        let mut reader = EventReader {
            pool,
            subscription,
            from,
            node,
            stream: None,
            revision: None,
            no_quorum_since: None,
            token: None,
        };
        // The first message has the start position. After it, the subscription can continue on any
        // node.
        let first = reader.first(Instant::now() + timeout).await?;
        let rest = futures::stream::try_unfold(reader, |mut reader| async move {
            Ok(Some((reader.next().await?, reader)))
        });
        let stream = futures::stream::iter(first.map(Ok)).chain(rest).boxed();
        Ok(Self { stream })
    }
}

impl Stream for Events {
    type Item = Result<ClientEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.stream.poll_next_unpin(context)
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

struct EventReader {
    pool: Arc<Pool>,
    subscription: Subscription,
    /// Where the next stream must begin.
    from: From,
    node: usize,
    stream: Option<Streaming<v1::SubscribeResponse>>,
    /// The revision of the last event or progress.
    revision: Option<u64>,
    no_quorum_since: Option<Instant>,
    /// The token with which `stream` was opened.
    token: Option<BearerToken>,
}

enum Step {
    Item(ClientEvent),
    /// The caller did not select this event or progress.
    Skipped,
    /// The stream broke, or its node cannot serve it.
    Lost(Unavailable),
    /// The stream begins again, with the events of another cluster.
    Replaced,
}

impl EventReader {
    /// Waits for the first message. Returns its item, unless the caller did not select it.
    async fn first(&mut self, deadline: Instant) -> Result<Option<ClientEvent>, Error> {
        let (started, mut pauses, mut tried) = (Instant::now(), pauses(), 0_usize);
        loop {
            let unavailable = match tokio::time::timeout_at(deadline, self.step()).await {
                Ok(Ok(Step::Item(item))) => return Ok(Some(item)),
                Ok(Ok(Step::Skipped)) => return Ok(None),
                Ok(Ok(Step::Lost(unavailable))) => unavailable,
                Ok(Ok(Step::Replaced)) => continue,
                Ok(Err(error)) => return Err(error),
                Err(_) => Unavailable::NotConnected(format!(
                    "{}: no response in time",
                    self.pool.address(self.node)
                )),
            };
            tried += 1;
            self.next_node();
            let ends_round = tried.is_multiple_of(self.pool.len());
            let pause = ends_round.then(|| pauses.next()).flatten().unwrap_or_default();
            if Instant::now() + pause >= deadline {
                let error = unavailable.into_error(self.pool.len().min(tried), started.elapsed());
                return Err(self.pool.explain(error));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// The next item, from any node.
    async fn next(&mut self) -> Result<ClientEvent, Error> {
        let (mut pauses, mut tried) = (pauses(), 0_usize);
        loop {
            match self.step().await? {
                Step::Item(item) => return Ok(item),
                Step::Skipped => (pauses, tried) = (crate::transport::retry::pauses(), 0),
                Step::Replaced => {}
                Step::Lost(error) => {
                    let node = self.pool.address(self.node);
                    tracing::debug!(%node, ?error, "a subscription continues on another node");
                    self.next_node();
                    tried += 1;
                    if tried.is_multiple_of(self.pool.len()) {
                        tokio::time::sleep(pauses.next().unwrap_or(OPEN_TIMEOUT)).await;
                    }
                }
            }
        }
    }

    fn next_node(&mut self) {
        self.stream = None;
        self.no_quorum_since = None;
        self.node = (self.node + 1) % self.pool.len();
    }

    /// Waits for one message, also from a cluster that has replaced the one before.
    async fn step(&mut self) -> Result<Step, Error> {
        match self.message().await {
            Err(Error::CursorForeign { .. }) if self.subscription.follows_new_cluster => {
                tracing::warn!(
                    "another cluster runs at these addresses: a subscription continues with its events"
                );
                (self.from, self.revision, self.stream) = (From::Oldest, None, None);
                Ok(Step::Replaced)
            }
            Err(Error::CursorForeign { message }) => Err(Error::CursorForeign {
                message: format!(
                    "{message}: another cluster runs at these addresses. To continue with its events, use \
                     `Subscription::follow_new_cluster`"
                ),
            }),
            Err(error) => lost_or_failed(
                self.pool
                    .check_token(AttemptError::Final(error), self.token.as_ref())
                    .await,
            ),
            step => step,
        }
    }

    /// Waits for one message. Opens a stream first if there is none.
    async fn message(&mut self) -> Result<Step, Error> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => match tokio::time::timeout(OPEN_TIMEOUT, self.open()).await {
                Ok(Ok(stream)) => self.stream.insert(stream),
                Ok(Err(error)) => return lost_or_failed(error),
                Err(_) => return lost_or_failed(not_connected("no response in time")),
            },
        };
        match tokio::time::timeout(SILENCE_TIMEOUT, stream.message()).await {
            Ok(Ok(Some(message))) => self.on_message(message),
            Ok(Ok(None)) => Ok(Step::Lost(Unavailable::NotServing("the stream ended".to_owned()))),
            Ok(Err(status)) => lost_or_failed(status.into()),
            Err(_) => lost_or_failed(not_connected(&format!("no message for {SILENCE_TIMEOUT:?}"))),
        }
    }

    async fn open(&mut self) -> Result<Streaming<v1::SubscribeResponse>, AttemptError> {
        let channel = self.pool.dedicated_channel(self.node).await;
        let channel = channel.map_err(|message| not_connected(&message))?;
        self.token = channel.token().cloned();
        let request = self.subscription.request(&self.from);
        EventsClient::new(channel)
            .subscribe(request)
            .await
            .map(tonic::Response::into_inner)
            .map_err(AttemptError::from)
    }

    fn on_message(&mut self, message: v1::SubscribeResponse) -> Result<Step, Error> {
        let cursor = Cursor::from(message.cursor);
        let step = match message.message {
            Some(Message::Event(event)) => {
                self.check_order(event.revision)?;
                let known = from_proto::knows(&event).then(|| from_proto::event(event));
                match known
                    .transpose()?
                    .filter(|event| self.subscription.selects(event))
                {
                    Some(event) => Step::Item(ClientEvent::Event {
                        event: Box::new(event),
                        cursor: cursor.clone(),
                    }),
                    None => Step::Skipped,
                }
            }
            Some(Message::Progress(progress)) => self.on_progress(&progress, cursor.clone())?,
            None => return Err(Error::protocol("the message is neither an event nor progress")),
        };
        self.from = From::After(cursor);
        Ok(step)
    }

    /// Checks that the node sends events in order. With filters, callers cannot check that
    /// themselves.
    fn check_order(&mut self, revision: u64) -> Result<(), Error> {
        if let Some(before) = self.revision {
            let is_next = revision == before + 1;
            if revision <= before || (self.subscription.selects_all() && !is_next) {
                return Err(Error::protocol(format!(
                    "event {revision} follows event {before}"
                )));
            }
        }
        self.revision = Some(revision);
        Ok(())
    }

    fn on_progress(&mut self, progress: &v1::Progress, cursor: Cursor) -> Result<Step, Error> {
        let revision = progress.revision;
        if self.revision.is_some_and(|before| revision < before) {
            return Err(Error::protocol(format!("progress went back to event {revision}")));
        }
        if self.subscription.selects_all() && self.revision.is_some_and(|before| revision > before) {
            let problem = format!("progress to event {revision}, which was not sent");
            return Err(Error::protocol(problem));
        }
        self.revision = Some(revision);
        if progress.has_quorum {
            self.no_quorum_since = None;
        } else if self.no_quorum_since.get_or_insert_with(Instant::now).elapsed() > NO_QUORUM_TIMEOUT {
            return Ok(Step::Lost(Unavailable::NoLeader(
                "the node has no quorum".to_owned(),
            )));
        }
        if !self.subscription.progress {
            return Ok(Step::Skipped);
        }
        let time = from_proto::time(progress.time)?;
        Ok(Step::Item(ClientEvent::Progress {
            revision,
            has_quorum: progress.has_quorum,
            time,
            cursor,
        }))
    }
}

/// A subscription continues on another node if its stream broke, and fails if the node refused it.
fn lost_or_failed(error: AttemptError) -> Result<Step, Error> {
    match error {
        AttemptError::NotApplied(unavailable) => Ok(Step::Lost(unavailable)),
        AttemptError::Unknown(message) => Ok(Step::Lost(Unavailable::NotConnected(message))),
        // It is a limit of this node. Others may accept the subscription.
        AttemptError::Final(Error::LimitReached { message, limit })
            if limit == ErrorReason::TooManySubscribers.as_str_name() =>
        {
            Ok(Step::Lost(Unavailable::Overloaded(message)))
        }
        AttemptError::Final(error) => Err(error),
    }
}
