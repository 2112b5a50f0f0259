//! Lets other nodes copy the history of this one, and converts its records.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use brama_core::ClusterTime;
use brama_history::{AuditPage, CircuitRecords, Day, Gap, History, MinuteHeader, StoreError, StoredHistory};
use brama_proto::internal as pb;
use brama_proto::internal::history_server;
use brama_proto::v1;
use brama_raft::HistoryStream;

use super::HistoryState;
use super::question::Question;

/// Other nodes that are answered at the same time.
const MAX_REQUESTS: usize = 2;
/// Responses that wait for a slow connection.
const MAX_WAITING: usize = 4;
/// The approximate size of a response.
const RESPONSE_BYTES: usize = 256 * 1024;

/// Answers the requests of other nodes. It must not hold the replica, which holds this.
pub(super) struct PeerHistory {
    history: Arc<History>,
    state: Arc<Mutex<HistoryState>>,
    requests: Arc<Semaphore>,
}

impl PeerHistory {
    pub(super) fn new(history: Arc<History>, state: Arc<Mutex<HistoryState>>) -> Self {
        Self {
            history,
            state,
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
        }
    }

    /// Runs work on a thread for blocking work. What it sends is the response.
    async fn stream<T: Send + 'static>(
        &self,
        work: impl FnOnce(&History, &mpsc::Sender<Result<T, Status>>) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<Response<HistoryStream<T>>, Status> {
        let permit = self.requests.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("the node is stopping"))?;
        let (send, receive) = mpsc::channel(MAX_WAITING);
        let history = self.history.clone();
        drop(tokio::task::spawn_blocking(move || {
            let _permit = permit;
            if let Err(error) = work(&history, &send) {
                // Nobody may be there to read it.
                let _ = send.blocking_send(Err(Status::unavailable(error.to_string())));
            }
        }));
        Ok(Response::new(Box::pin(ReceiverStream::new(receive))))
    }
}

#[tonic::async_trait]
impl history_server::History for PeerHistory {
    async fn minutes(&self, _: Request<pb::MinutesRequest>) -> Result<Response<pb::MinutesResponse>, Status> {
        let history = self.history.clone();
        let read = tokio::task::spawn_blocking(move || history.minutes()).await;
        let days = read.map_err(|error| Status::internal(error.to_string()))?;
        let days = days.into_iter().map(|(day, hours)| pb::DayMinutes {
            day: day.number(),
            hours: hours.to_vec(),
        });
        Ok(Response::new(pb::MinutesResponse { days: days.collect() }))
    }

    type HourStream = HistoryStream<pb::HourResponse>;

    async fn hour(&self, request: Request<pb::HourRequest>) -> Result<Response<Self::HourStream>, Status> {
        let pb::HourRequest { day, hour } = request.into_inner();
        let hour = u8::try_from(hour).ok().filter(|hour| *hour < 24);
        let hour = hour.ok_or_else(|| Status::invalid_argument("hour must be less than 24"))?;
        let day = Day::from_number(day);
        self.stream(move |history, send| {
            // The headers first: the receiver then knows which records it needs.
            let mut response = pb::HourResponse {
                minutes: history
                    .headers(day, hour)?
                    .into_iter()
                    .map(header_message)
                    .collect(),
                circuits: Vec::new(),
            };
            let (mut size, mut is_open) = (0, true);
            history.read_hour(day, hour, &mut |records| {
                for circuit in records.into_parts().map(records_message) {
                    size += circuit.encoded_len();
                    response.circuits.push(circuit);
                    if size >= RESPONSE_BYTES && is_open {
                        size = 0;
                        is_open = send.blocking_send(Ok(std::mem::take(&mut response))).is_ok();
                    }
                }
            })?;
            // The receiver may have given up.
            let _ = send.blocking_send(Ok(response));
            Ok(())
        })
        .await
    }

    type CircuitStream = HistoryStream<pb::CircuitHistoryResponse>;

    async fn circuit(
        &self,
        request: Request<pb::CircuitHistoryRequest>,
    ) -> Result<Response<Self::CircuitStream>, Status> {
        let is_recording = *self.state.lock() == HistoryState::Recording;
        let question = Question::from_request(request.into_inner());
        let question = question.ok_or_else(|| Status::invalid_argument("the key or the period is empty"))?;
        self.stream(move |history, send| {
            let stored = question.answer(history)?;
            if !is_recording && history.minutes().is_empty() && stored.audit == AuditPage::default() {
                // Nobody may be there to read it.
                let _ = send.blocking_send(Err(Status::unimplemented("this node has no history now")));
                return Ok(());
            }
            for response in stored_messages(stored) {
                if send.blocking_send(Ok(response)).is_err() {
                    break;
                }
            }
            Ok(())
        })
        .await
    }
}

fn header_message(header: MinuteHeader) -> pb::MinuteHeader {
    pb::MinuteHeader {
        minute: header.minute,
        after: header.after,
        last: header.last,
        hash: header.hash,
    }
}

fn records_message(records: CircuitRecords) -> pb::CircuitRecords {
    let outcomes = records.cells.into_iter();
    let events = records.events.into_iter();
    pb::CircuitRecords {
        key: records.key,
        outcomes: outcomes
            .map(|(minute, content)| pb::OutcomesRecord {
                minute,
                content: content.into(),
            })
            .collect(),
        events: events
            .map(|(minute, revision, event)| pb::EventRecord {
                minute,
                revision,
                event: event.into(),
            })
            .collect(),
    }
}

/// The headers in the first response for an hour.
pub(super) fn headers_of(response: &pb::HourResponse) -> Vec<MinuteHeader> {
    let headers = response.minutes.iter();
    headers
        .map(|header| MinuteHeader {
            minute: header.minute,
            after: header.after,
            last: header.last,
            hash: header.hash,
        })
        .collect()
}

pub(super) fn records_of(message: pb::CircuitRecords) -> CircuitRecords {
    let outcomes = message.outcomes.into_iter();
    let events = message.events.into_iter();
    CircuitRecords {
        key: message.key,
        cells: outcomes
            .map(|record| (record.minute, record.content.to_vec()))
            .collect(),
        events: events
            .map(|record| (record.minute, record.revision, record.event.to_vec()))
            .collect(),
    }
}

/// The minutes of another node.
pub(super) fn day_minutes(answer: &pb::MinutesResponse) -> Vec<(Day, [u64; 24])> {
    let days = answer.days.iter();
    days.filter_map(|day| {
        let hours = day.hours.as_slice().try_into().ok()?;
        Some((Day::from_number(day.day), hours))
    })
    .collect()
}

/// At least one message for each day, so that none is large.
fn stored_messages(stored: StoredHistory) -> impl Iterator<Item = pb::CircuitHistoryResponse> {
    let spans = stored.spans.into_iter();
    let first = pb::CircuitHistoryResponse {
        spans: spans
            .map(|(first_minute, last_minute, after, last)| pb::MinuteSpan {
                first_minute,
                last_minute,
                after,
                last,
            })
            .collect(),
        position: stored.position,
        lost: (stored.lost.iter())
            .map(|gap| pb::LostTime {
                from_us: gap.from.as_micros(),
                to_us: gap.to.as_micros(),
            })
            .collect(),
        audit: Some(pb::AuditPage {
            next_before_revision: stored.audit.next_before_revision(),
            overfull_minutes: stored.audit.overfull_minutes.iter().copied().collect(),
            events: stored
                .audit
                .into_events()
                .map(|event| event.encode_to_vec().into())
                .collect(),
        }),
        ..Default::default()
    };
    let circuit = stored
        .circuit
        .into_iter()
        .flat_map(CircuitRecords::into_parts)
        .map(|records| pb::CircuitHistoryResponse {
            circuit: Some(records_message(records)),
            ..Default::default()
        });
    let cluster = stored
        .cluster
        .into_iter()
        .flat_map(CircuitRecords::into_parts)
        .map(|records| pb::CircuitHistoryResponse {
            cluster: Some(records_message(records)),
            ..Default::default()
        });
    std::iter::once(first).chain(circuit).chain(cluster)
}

/// Adds a message of another node to what was received before.
pub(super) fn add_response(
    stored: &mut StoredHistory,
    question: &Question,
    response: pb::CircuitHistoryResponse,
) {
    if let (Question::Audit(query), Some(page)) = (question, response.audit) {
        stored.audit.begin_at(page.next_before_revision);
        stored.audit.overfull_minutes.extend(page.overfull_minutes);
        for event in page.events.into_iter().flat_map(v1::Event::decode) {
            stored.audit.add(query, event);
        }
    }
    let spans = response.spans.into_iter();
    stored
        .spans
        .extend(spans.map(|span| (span.first_minute, span.last_minute, span.after, span.last)));
    stored.lost.extend(response.lost.iter().map(|lost| Gap {
        from: ClusterTime::from_micros(lost.from_us),
        to: ClusterTime::from_micros(lost.to_us),
    }));
    stored.position = stored.position.max(response.position);
    stored.circuit.extend(response.circuit.map(records_of));
    stored.cluster.extend(response.cluster.map(records_of));
}
