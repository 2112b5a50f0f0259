//! The method `ReportStream`: processes many batches in parallel and responds in order.

use std::collections::VecDeque;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};
use tonic_types::StatusExt as _;

use brama_core::Command;
use brama_core::command::reply::Reply;
use brama_proto::reason::ErrorReason;
use brama_proto::{convert, v1};
use brama_server::batches::{Batch, Batches};
use v1::report_stream_response::Result as Answer;

use super::DEFAULT_TIMEOUT;
use crate::access::{self, Caller, Origin};
use crate::api::warnings::session_id;
use crate::api::{Api, unexpected};
use crate::errors;

/// The number of batches of one stream that are processed at the same time. If there are more, the
/// stream is not read, and flow control stops the client.
const MAX_IN_FLIGHT: usize = 512;
/// The number of batches that are proposed together.
const MAX_GROUP: usize = 128;

struct ReportStream {
    api: Api,
    /// The stream runs after the request, so it remembers whose it is.
    caller: Option<Caller>,
    origin: Origin,
    requests: Batches,
    /// In the order of arrival, which is the order of the responses.
    groups: VecDeque<Group>,
    /// The number of batches in `groups`.
    in_flight: usize,
    responses: VecDeque<v1::ReportStreamResponse>,
    /// Set when no more requests are read. The stream ends with this result after all responses are
    /// sent.
    end: Option<Result<(), Status>>,
}

struct Group {
    batches: usize,
    responses: BoxFuture<'static, Vec<v1::ReportStreamResponse>>,
}

/// Responds to each batch, in order. A rejected batch gets an error as its response, and the stream
/// continues.
pub(super) fn answer_reports(
    api: Api,
    request: Request<Streaming<v1::ReportRequest>>,
) -> impl Stream<Item = Result<v1::ReportStreamResponse, Status>> + Send {
    let state = ReportStream {
        api,
        caller: access::current(),
        origin: Origin::current(),
        requests: Batches::new(request),
        groups: VecDeque::new(),
        in_flight: 0,
        responses: VecDeque::new(),
        end: None,
    };
    futures::stream::unfold(state, |mut state| async move {
        let next = state.next().await?;
        Some((next, state))
    })
}

impl ReportStream {
    async fn next(&mut self) -> Option<Result<v1::ReportStreamResponse, Status>> {
        loop {
            if let Some(answer) = self.responses.pop_front() {
                return Some(Ok(answer));
            }
            if self.groups.is_empty() {
                match self.end.take() {
                    None => {}
                    Some(Ok(())) => return None,
                    Some(Err(status)) => {
                        self.end = Some(Ok(()));
                        return Some(Err(status));
                    }
                }
            }
            let is_reading = self.end.is_none();
            let has_capacity = self.in_flight < MAX_IN_FLIGHT;
            let oldest = async {
                match self.groups.front_mut() {
                    Some(group) => (&mut group.responses).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                responses = oldest => {
                    if let Some(done) = self.groups.pop_front() {
                        self.in_flight -= done.batches;
                    }
                    self.responses.extend(responses);
                }
                () = self.api.end_streams.cancelled(), if is_reading => {
                    self.end = Some(Err(errors::resume_elsewhere()));
                }
                request = self.requests.message(), if is_reading && has_capacity => {
                    let group = self.collect_ready(request);
                    self.start(group);
                }
            }
        }
    }

    /// Reads the batches that have already arrived, up to [`MAX_GROUP`].
    fn collect_ready(&mut self, first: Result<Option<Batch>, Status>) -> Vec<Batch> {
        let mut group = Vec::new();
        let mut next = Some(first);
        while let Some(request) = next {
            match request {
                Ok(Some(request)) => group.push(request),
                Ok(None) => self.end = Some(Ok(())),
                Err(status) => self.end = Some(Err(status)),
            }
            if self.end.is_some() || group.len() >= MAX_GROUP {
                break;
            }
            next = self.requests.message().now_or_never();
        }
        group
    }

    fn start(&mut self, group: Vec<Batch>) {
        if group.is_empty() {
            return;
        }
        let batches = group.len();
        let mut responses =
            process(self.api.clone(), self.caller.clone(), self.origin.clone(), group).boxed();
        // The first poll queues the commands, so batches keep their order.
        let responses = match (&mut responses).now_or_never() {
            Some(ready) => futures::future::ready(ready).boxed(),
            None => responses,
        };
        self.in_flight += batches;
        self.groups.push_back(Group { batches, responses });
    }
}

async fn process(
    api: Api,
    caller: Option<Caller>,
    origin: Origin,
    group: Vec<Batch>,
) -> Vec<v1::ReportStreamResponse> {
    let mut commands = Vec::with_capacity(group.len());
    // Invalid batches have their error here. The others get their response below.
    let waiting: Vec<_> = group
        .into_iter()
        .map(|Batch { sequence, request }| {
            let session = request
                .as_ref()
                .ok()
                .and_then(|request| session_id(request.session.as_ref()));
            let read = request
                .and_then(|request| command(request, caller.as_ref()))
                .inspect(|command| api.record_reporter(&origin, command))
                .map(|command| commands.push(command));
            (sequence, session, read)
        })
        .collect();
    let deadline = Instant::now() + DEFAULT_TIMEOUT;
    let replica = api.replica.with_token(caller.as_ref().and_then(Caller::token));
    let mut outcomes = replica.propose_all(commands, deadline).await.into_iter();
    let responses = waiting.into_iter().map(|(sequence, session, read)| {
        let answer = read.and_then(|()| match outcomes.next() {
            Some(Ok((Reply::Reported(reply), applied))) => {
                Ok(api.report_response(&reply, session, applied.revision))
            }
            Some(Ok((reply, _))) => Err(unexpected(&reply)),
            Some(Err(error)) => Err(errors::propose(error)),
            None => Err(Status::internal("a batch got no reply")),
        });
        v1::ReportStreamResponse {
            sequence,
            result: Some(answer.map_or_else(
                |status| Answer::Error(error_response(&api, &status)),
                Answer::Response,
            )),
        }
    });
    responses.collect()
}

fn command(request: v1::ReportRequest, caller: Option<&Caller>) -> Result<Command, Status> {
    let command = convert::report(request).map_err(errors::refusal)?;
    if let Some(caller) = caller {
        caller.count_call()?;
        caller.check(&command)?;
    }
    Ok(command)
}

pub(super) fn error_response(api: &Api, status: &Status) -> v1::ReportError {
    let info = status.get_details_error_info();
    let reason = info.map(|info| info.reason).unwrap_or_default();
    api.stats.count_error(ErrorReason::named(&reason));
    v1::ReportError {
        code: status.code().into(),
        reason,
        message: status.message().to_owned(),
    }
}
