//! Sends requests to a cluster. Every node can serve every request.
//!
//! - **Reads** are hedged: if a node has not responded after 400 ms, the next one gets the request
//!   too. The first response wins.
//! - **Changes** go to one node at a time. The command first looks for a node that is in contact
//!   with a majority, and sends the change to that one. After an error it sends the change again if
//!   that is idempotent, or if the error says that nothing was applied. Otherwise the command ends
//!   with "outcome unknown", and the user decides.
//!
//! No request goes to a node that would [ignore a part of it](features).

pub(crate) mod errors;
mod features;
mod security;

use std::cell::Cell;
use std::time::Duration;

use brama_proto::rpc::{Channel, Idempotency, Rpc};
use brama_proto::transport::{needs_encryption, was_cut, was_never_sent};
use brama_proto::v1;
use clap::Args;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::transport::Endpoint;
use tonic::{Code, Request, Response, Status, Streaming};

use self::errors::EndpointError;
use self::features::Feature;
use self::security::SecurityArgs;
use crate::args;
use crate::exit::{CommandError, CommandResult};
use crate::output::json::{Named, print_json};
use crate::output::outln;

/// A node on the same continent connects in much less.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A read goes to the next node as well when a node has not responded for this long.
const HEDGING_DELAY: Duration = Duration::from_millis(400);
/// After a response of a node without a quorum, other nodes have this long to give a better one.
const FALLBACK_DELAY: Duration = Duration::from_secs(1);
/// The shortest time that a node gets for an idempotent change before another node gets it.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after all nodes have been tried.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The interval and the timeout of HTTP/2 pings, which detect a stream whose node is gone.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The largest response is a page of circuits with all their metadata.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// The options that all client commands share.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection and output")]
pub(crate) struct Connection {
    /// Addresses of nodes, in order of preference; one reachable node is enough
    #[arg(
        long,
        env = "BRAMA_ENDPOINTS",
        value_name = "HOST:PORT,..",
        value_delimiter = ',',
        default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"
    )]
    pub(crate) endpoints: Vec<String>,
    /// How long to wait for a response, at most 60s
    #[arg(long, env = "BRAMA_TIMEOUT", value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    /// Print JSON with the field names of the protocol, one object per line
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) security: SecurityArgs,
    /// The index of the endpoint to try first: the one that responded last.
    #[arg(skip)]
    preferred: Cell<usize>,
}

/// The result of sending a request to one node.
enum Attempt<T> {
    Success(T),
    /// Used if no other node gives a better response.
    Fallback(T),
    /// Another node may succeed.
    Retryable(NodeError),
    /// Every node would give the same error.
    Final(Status),
}

/// Why a node gave no response.
enum NodeError {
    Unreachable(String),
    Status(Status),
    /// The node refuses such connections. Another node may not, but a retry does not help.
    Refused(CommandError),
}

impl NodeError {
    /// tonic reports the deadline of a request as `Cancelled`.
    fn is_timeout(&self) -> bool {
        matches!(self, Self::Status(status) if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded))
    }
}

impl Connection {
    /// Prints the response with `--json`, and otherwise the text.
    pub(crate) fn print(&self, response: &impl Named, text: impl std::fmt::Display) -> CommandResult {
        if self.json {
            print_json(response)
        } else {
            outln!("{text}")
        }
    }

    /// Sends a request and returns the first response.
    pub(crate) async fn call<Q: Rpc + 'static>(&self, message: Q) -> Result<Q::Response, CommandError> {
        self.call_as(message.idempotency(), message).await
    }

    /// As [`Connection::call`], for a command that handles the errors of a repetition itself.
    pub(crate) async fn call_as<Q: Rpc + 'static>(
        &self,
        idempotency: Idempotency,
        message: Q,
    ) -> Result<Q::Response, CommandError> {
        let deadline = Instant::now() + self.timeout;
        let features = features::of(&message);
        if idempotency != Idempotency::ReadOnly {
            return self.send_change(idempotency, message, &features, deadline).await;
        }
        if !features.is_empty() {
            let ask = async |endpoint: &str| match self.connect_and_ask_status(endpoint, deadline).await {
                Ok((_, status)) => Attempt::Success(status),
                Err(error) => Attempt::Retryable(error),
            };
            if let Some(status) = self.first_success(deadline, false, ask).await? {
                features::check(&features, &status)?;
            }
        }
        let attempt = async |endpoint: &str| {
            let channel = match self.connect(endpoint).await {
                Ok(channel) => channel,
                Err(problem) => return Attempt::Retryable(NodeError::Unreachable(problem)),
            };
            let mut request = Request::new(message.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            match Q::send(channel, request, MAX_MESSAGE_BYTES).await {
                Ok(response) => Attempt::Success(response.into_inner()),
                Err(status) => Attempt::failed(status),
            }
        };
        self.first_success(deadline, false, attempt).await
    }

    /// Sends a change to a node that is in contact with a majority.
    async fn send_change<Q: Rpc>(
        &self,
        idempotency: Idempotency,
        message: Q,
        features: &[Feature],
        deadline: Instant,
    ) -> Result<Q::Response, CommandError> {
        let find_quorum = async |endpoint: &str| match self.connect_and_ask_status(endpoint, deadline).await {
            Ok((channel, status)) if has_quorum(status.as_ref()) => Attempt::Success((channel, status)),
            Ok(_) => Attempt::Retryable(NodeError::Status(errors::no_leader())),
            Err(error) => Attempt::Retryable(error),
        };
        let mut attempts = 0;
        // The last error after which the change may have been applied.
        let mut unknown: Option<Status> = None;
        loop {
            let found = self.first_success(deadline, false, find_quorum).await;
            let (channel, status) = found.map_err(|error| match &unknown {
                Some(status) => errors::to_command_error(status, idempotency),
                None => error,
            })?;
            if let Some(status) = &status {
                features::check(features, status)?;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let timeout = match idempotency {
                Idempotency::NotIdempotent => remaining,
                _ => attempt_timeout(remaining, self.endpoints.len()),
            };
            let mut request = Request::new(message.clone());
            request.set_timeout(timeout);
            let status = match timeout_at(
                Instant::now() + timeout,
                Q::send(channel, request, MAX_MESSAGE_BYTES),
            )
            .await
            {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => timed_out(),
            };
            attempts += 1;
            let delay = match attempts % self.endpoints.len() {
                0 => RETRY_DELAY,
                _ => Duration::ZERO,
            };
            if !errors::is_retryable(&status, idempotency) {
                return Err(errors::to_command_error(&status, idempotency));
            }
            if !errors::is_not_applied(&status) {
                unknown = Some(status.clone());
            }
            if Instant::now() + delay >= deadline {
                let status = unknown.as_ref().unwrap_or(&status);
                return Err(errors::to_command_error(status, idempotency));
            }
            self.preferred
                .set((self.preferred.get() + 1) % self.endpoints.len());
            tokio::time::sleep(delay).await;
        }
    }

    /// Opens a stream and reads its first message. A node without a majority is used only if there
    /// is no other. `reconnect`: the stream was open before, so unreachable nodes are retried until
    /// the timeout.
    pub(crate) async fn open_stream<M, F, A>(
        &self,
        reconnect: bool,
        send: F,
    ) -> Result<(M, Streaming<M>), CommandError>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<Streaming<M>>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        let attempt = async |endpoint: &str| {
            let (channel, status) = match self.connect_and_ask_status(endpoint, deadline).await {
                Ok(connected) => connected,
                Err(error) => return Attempt::Retryable(error),
            };
            let opened = async {
                let mut stream = send(channel).await?.into_inner();
                let first = stream.message().await?;
                let ended = || Status::unavailable("the stream ended before it began");
                Ok((first.ok_or_else(ended)?, stream))
            };
            match opened.await {
                Ok(opened) if has_quorum(status.as_ref()) => Attempt::Success(opened),
                Ok(opened) => Attempt::Fallback(opened),
                Err(status) => Attempt::failed(status),
            }
        };
        self.first_success(deadline, reconnect, attempt).await
    }

    /// Sends a request to one endpoint only.
    pub(crate) async fn call_endpoint<Q: Rpc>(
        &self,
        endpoint: &str,
        message: Q,
    ) -> Result<Q::Response, String> {
        let deadline = Instant::now() + self.timeout;
        let attempt = async {
            let channel = self.connect(endpoint).await?;
            let mut request = Request::new(message);
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let response = Q::send(channel, request, MAX_MESSAGE_BYTES).await;
            response.map_err(|status| match needs_encryption(&status) {
                true => "the node accepts only encrypted connections, and --ca is missing".to_owned(),
                false => status.message().to_owned(),
            })
        };
        match timeout_at(deadline, attempt).await {
            Ok(response) => response.map(Response::into_inner),
            Err(_) => Err(timed_out().message().to_owned()),
        }
    }

    /// Tries the endpoints in order until one succeeds. The next one is tried when the one before
    /// has failed, or has not responded for [`HEDGING_DELAY`]; earlier attempts continue meanwhile.
    ///
    /// After all endpoints have failed, the next round begins, until the deadline. If no node was
    /// reachable, the first round is the only one, unless `reconnect` is set.
    async fn first_success<T>(
        &self,
        deadline: Instant,
        reconnect: bool,
        attempt: impl AsyncFn(&str) -> Attempt<T>,
    ) -> Result<T, CommandError> {
        self.security.check_files()?;
        let count = self.endpoints.len();
        // The deadline can end a round before any node has said again what is wrong.
        let mut earlier = Vec::new();
        loop {
            let first = self.preferred.get();
            let mut untried = (0..count).map(|offset| (first + offset) % count).peekable();
            let mut running = FuturesUnordered::new();
            let mut failed: Vec<(usize, NodeError)> = Vec::new();
            let mut fallback = None;
            let (mut next_at, mut give_up_at) = (Instant::now(), deadline);
            while untried.peek().is_some() || !running.is_empty() {
                tokio::select! {
                    biased;
                    Some((index, result)) = running.next() => match result {
                        Attempt::Success(response) => {
                            self.preferred.set(index);
                            return Ok(response);
                        }
                        Attempt::Fallback(response) => {
                            fallback.get_or_insert((index, response));
                            (next_at, give_up_at) = (Instant::now(), Instant::now() + FALLBACK_DELAY);
                        }
                        Attempt::Retryable(error) => {
                            failed.push((index, error));
                            next_at = Instant::now();
                        }
                        Attempt::Final(status) => {
                            return Err(errors::to_command_error(&status, Idempotency::ReadOnly));
                        }
                    },
                    () = sleep_until(give_up_at.min(deadline)) => break,
                    () = sleep_until(next_at), if untried.peek().is_some() => {
                        let next = untried.next().and_then(|index| Some((index, self.endpoints.get(index)?)));
                        if let Some((index, endpoint)) = next {
                            let attempt = &attempt;
                            running.push(async move { (index, self.diagnose(endpoint, attempt(endpoint).await).await) });
                        }
                        next_at = Instant::now() + HEDGING_DELAY;
                    }
                }
            }
            if let Some((index, response)) = fallback {
                self.preferred.set(index);
                return Ok(response);
            }
            let is_reachable = |(_, error): &(usize, NodeError)| matches!(error, NodeError::Status(_));
            let retry = reconnect || !running.is_empty() || failed.iter().any(is_reachable);
            if !retry || Instant::now() + RETRY_DELAY >= deadline {
                if !running.is_empty()
                    || untried.peek().is_some()
                    || failed.iter().any(|(_, error)| error.is_timeout())
                {
                    failed.append(&mut earlier);
                }
                return Err(self.all_failed(failed));
            }
            earlier = failed;
            drop(running);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The error after all endpoints have failed: the most informative error of a node, or if no
    /// node was reachable, the problem with each endpoint.
    fn all_failed(&self, failed: Vec<(usize, NodeError)>) -> CommandError {
        let statuses = failed.iter().filter_map(|(_, error)| match error {
            NodeError::Status(status) => Some(status),
            NodeError::Unreachable(_) | NodeError::Refused(_) => None,
        });
        if let Some(status) = statuses.max_by_key(|status| errors::is_not_applied(status)) {
            return errors::to_command_error(status, Idempotency::ReadOnly);
        }
        let problem = |(index, endpoint): (usize, &String)| {
            let problem = match failed.iter().find(|(failed, _)| *failed == index) {
                Some((_, NodeError::Unreachable(problem))) => problem.clone(),
                _ => timed_out().message().to_owned(),
            };
            (endpoint.clone(), problem)
        };
        let problems: Vec<EndpointError> = self.endpoints.iter().enumerate().map(problem).collect();
        let refusal = failed.into_iter().find_map(|(_, error)| match error {
            NodeError::Refused(error) => Some(error),
            _ => None,
        });
        refusal.unwrap_or_else(|| self.security.explain(errors::unreachable(&problems)))
    }

    /// The error of a command after [`Connection::call_endpoint`] has failed for all endpoints.
    pub(crate) async fn unreachable(&self, problems: &[EndpointError]) -> CommandError {
        if let Err(error) = self.security.check_files() {
            return error;
        }
        let refusals = join_all(self.endpoints.iter().map(|endpoint| self.refusal(endpoint))).await;
        let refusal = refusals.into_iter().flatten().next();
        refusal.unwrap_or_else(|| self.security.explain(errors::unreachable(problems)))
    }

    /// Finds out whether a connection broke because the node refuses it.
    async fn diagnose<T>(&self, endpoint: &str, attempt: Attempt<T>) -> Attempt<T> {
        let refusal = match &attempt {
            Attempt::Retryable(NodeError::Status(status)) if needs_encryption(status) => {
                Some(errors::to_command_error(status, Idempotency::ReadOnly))
            }
            Attempt::Retryable(NodeError::Status(status)) if was_cut(status) || was_never_sent(status) => {
                self.refusal(endpoint).await
            }
            _ => None,
        };
        refusal.map_or(attempt, |error| Attempt::Retryable(NodeError::Refused(error)))
    }

    async fn refusal(&self, endpoint: &str) -> Option<CommandError> {
        let (target, _) = target(endpoint).ok()?;
        tokio::time::timeout(CONNECT_TIMEOUT, self.security.refusal(&target))
            .await
            .ok()?
    }

    /// Connects to a node and asks for its status. There is none after an error that cannot be
    /// retried: a proxy may block this request.
    async fn connect_and_ask_status(
        &self,
        endpoint: &str,
        deadline: Instant,
    ) -> Result<(Channel, Option<v1::ClusterStatusResponse>), NodeError> {
        let channel = self.connect(endpoint).await.map_err(NodeError::Unreachable)?;
        let mut request = Request::new(v1::ClusterStatusRequest {});
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        match Rpc::send(channel.clone(), request, MAX_MESSAGE_BYTES).await {
            Ok(status) => Ok((channel, Some(status.into_inner()))),
            Err(status) if errors::is_retryable(&status, Idempotency::ReadOnly) => {
                Err(NodeError::Status(status))
            }
            Err(_) => Ok((channel, None)),
        }
    }

    async fn connect(&self, endpoint: &str) -> Result<Channel, String> {
        let (target, needs_tls) = target(endpoint)?;
        let tls = self.security.tls(needs_tls)?;
        // `connect_timeout` covers TCP only, and the kernel accepts connections for a stopped
        // process.
        match tokio::time::timeout(CONNECT_TIMEOUT, self.security.connect(&target, tls)).await {
            Ok(connected) => connected,
            Err(_) => Err("no connection in time".to_owned()),
        }
    }
}

/// The settings of a connection, and whether the user has asked for encryption.
fn target(endpoint: &str) -> Result<(Endpoint, bool), String> {
    let address = endpoint.trim().trim_end_matches('/');
    let (address, needs_tls) = match address.strip_prefix("https://") {
        Some(address) => (address, true),
        None => (address.strip_prefix("http://").unwrap_or(address), false),
    };
    let has_port = address.contains(':') && !address.ends_with(']');
    let port = if needs_tls && !has_port { ":443" } else { "" };
    let target = Endpoint::from_shared(format!("http://{address}{port}"))
        .map_err(|_| "invalid address; use host:port".to_owned())?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true);
    Ok((target, needs_tls))
}

impl<T> Attempt<T> {
    /// The result of a read that got an error.
    fn failed(status: Status) -> Self {
        if errors::is_retryable(&status, Idempotency::ReadOnly) {
            Self::Retryable(NodeError::Status(status))
        } else {
            Self::Final(status)
        }
    }
}

/// Whether a node is in contact with a majority. Without a status, it may be.
fn has_quorum(status: Option<&v1::ClusterStatusResponse>) -> bool {
    status.is_none_or(is_current)
}

/// Whether a node has the state of a majority. In a stalled cluster, a change is still worth a try.
pub(crate) fn is_current(status: &v1::ClusterStatusResponse) -> bool {
    status.has_quorum || status.problems.iter().any(|problem| problem.kind == "stalled")
}

fn timed_out() -> Status {
    Status::deadline_exceeded("no response in time")
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let expected = "expected a duration such as 500ms, 5s or 1m, at most 60s";
    match args::parse_duration(text) {
        Some(timeout) if !timeout.is_zero() && timeout <= Duration::from_secs(60) => Ok(timeout),
        _ => Err(expected.to_owned()),
    }
}

/// An equal share of the remaining time, but at least [`MIN_ATTEMPT_TIMEOUT`].
fn attempt_timeout(remaining: Duration, endpoints: usize) -> Duration {
    let shares = u32::try_from(endpoints).unwrap_or(u32::MAX).max(1);
    (remaining / shares).max(MIN_ATTEMPT_TIMEOUT.min(remaining))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    fn connection(endpoints: &str) -> Connection {
        let command = Connection::augment_args(clap::Command::new("brama"));
        let matches = command.get_matches_from(["brama", "--endpoints", endpoints, "--timeout", "5s"]);
        Connection::from_arg_matches(&matches).expect("valid flags")
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_of_the_last_round_does_not_hide_an_earlier_error() {
        let connection = connection("proxy");
        let deadline = Instant::now() + Duration::from_secs(2);
        let is_first = Cell::new(true);
        let attempt = async |_: &str| -> Attempt<()> {
            if is_first.replace(false) {
                return Attempt::failed(Status::unavailable("a proxy answered 503"));
            }
            sleep_until(deadline - RETRY_DELAY / 2).await;
            Attempt::Retryable(NodeError::Status(Status::cancelled("Timeout expired")))
        };
        let error = connection.first_success(deadline, false, attempt).await;
        assert!(format!("{error:?}").contains("a proxy answered 503"), "{error:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_nodes_delay_a_command_briefly_and_never_beyond_its_timeout() {
        let attempt = async |endpoint: &str| match endpoint {
            "good" => Attempt::Success(()),
            _ => std::future::pending().await,
        };
        for (endpoints, succeeds, ms) in [("silent,good", true, 400), ("silent,silent,silent", false, 5000)] {
            let (connection, began) = (connection(endpoints), Instant::now());
            let deadline = began + connection.timeout;
            let result = connection.first_success(deadline, false, attempt).await;
            assert_eq!((result.is_ok(), began.elapsed().as_millis()), (succeeds, ms));
        }
    }
}
