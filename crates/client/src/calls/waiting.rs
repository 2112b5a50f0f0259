//! Does what the gate of a circuit asks of a call that needs an answer of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use brama_proto::convert::escaped;
use futures::FutureExt;

use crate::admission::{Inside, Next, NoAnswer, Verdict, Wait};
use crate::base::clock::{self, sleep_until};
use crate::client::Client;
use crate::session::cache::CachedCircuit;
use crate::session::cache::fast_path::CallKey;
use crate::session::requester::permits::{Answer, send_acquire, why_unanswered};
use crate::session::requester::registration::register_again;
use crate::types::call_error::{NotMade, Rejection};
use crate::types::error::Error;

/// The verdict about a call, or what it does next.
type Step = Result<Result<CallKey, Rejection>, Next>;

/// Decides with the help of the cluster. `limit`: the time limit of the call.
pub(super) async fn ask_cluster(
    client: &Client,
    cached: &Arc<CachedCircuit>,
    limit: Option<Duration>,
    inside: Inside,
) -> Result<CallKey, NotMade> {
    // The circuit may have been looked up outside of a runtime.
    client.start_tasks();
    let mut wait = Wait::new(limit, clock::now()).inside(inside);
    let mut answered = None;
    loop {
        let (changed, is_down) = (cached.changed.notified(), client.pool().is_down());
        let poll = || cached.decide(|gate, now| decided(gate.poll(&mut wait, is_down, now)));
        // A change can have come before `changed` existed, so an earlier wait is not used.
        let step = answered.take().filter(|step| !matches!(step, Err(Next::Wait(_))));
        match step.unwrap_or_else(poll) {
            Ok(verdict) => return Ok(verdict?),
            Err(Next::Decided(_)) => unreachable!("`decided` makes it a verdict"),
            // The call waits for a probe of the offline breaker.
            Err(Next::Wait(until)) if is_down => _ = tokio::time::timeout_at(until.into(), changed).await,
            Err(Next::Wait(until)) => _ = unless_down(client, Some(until), changed).await,
            Err(Next::Acquire {
                permit,
                until,
                deadline,
            }) => {
                let request = PermitRequest {
                    cached: cached.clone(),
                    permit: Some(permit),
                };
                let mut sent = request.send(client.clone(), permit, deadline).boxed();
                answered = Some(match unless_down(client, until, &mut sent).await {
                    Some((request, answer)) => request.finish(answer, &mut wait),
                    None => {
                        // A circuit has at most as many requests in progress as it has permits.
                        tokio::spawn(sent.map(|(request, answer)| request.finish_late(answer)));
                        give_up(cached)
                    }
                });
            }
            Err(Next::Register {
                register,
                until,
                deadline,
            }) => {
                let registered = register_again(client.pool(), cached, &register, deadline.into());
                if let Some(Err(error)) = unless_down(client, Some(until), registered).await
                    && !error.is_temporary()
                    && cached.change(|gate, now| gate.registration.on_refused(now))
                {
                    tracing::warn!(
                        %error,
                        circuit = escaped(cached.name()),
                        "the cluster refused to register a circuit; this client decides about its calls alone"
                    );
                }
            }
        }
    }
}

fn decided(next: Next) -> Result<Verdict, Next> {
    match next {
        Next::Decided(verdict) => Ok(verdict),
        next => Err(next),
    }
}

fn give_up(cached: &CachedCircuit) -> Step {
    cached.decide(|gate, now| Ok(Err(gate.give_up(now))))
}

/// Waits for `answer`. `None`: it is `until`, or no node can be reached.
async fn unless_down<T>(
    client: &Client,
    until: Option<Instant>,
    answer: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = client.pool().down() => None,
        () = sleep_until(until.map(Into::into)) => None,
    }
}

/// A request for a permit in progress. The gate learns of its end, also if it is dropped.
struct PermitRequest {
    cached: Arc<CachedCircuit>,
    /// `None` once it has ended.
    permit: Option<PermitId>,
}

impl PermitRequest {
    async fn send(mut self, client: Client, permit: PermitId, deadline: Instant) -> (Self, Answer) {
        let cached = &*self.cached;
        let answer = send_acquire(
            client.pool(),
            client.registry(),
            Some(cached),
            cached.name(),
            permit,
            deadline,
        )
        .await;
        if let Err(failed) = &answer {
            tracing::debug!(error = %failed.error, name = %cached.name(), "the request for a permit failed");
            self.end_without_answer(why_unanswered(failed));
        }
        (self, answer)
    }

    fn finish(mut self, answer: Answer, wait: &mut Wait) -> Step {
        self.permit = None;
        let cached = &*self.cached;
        match answer.map_err(|failed| failed.error) {
            Ok((admission, pause)) => {
                cached.decide(|gate, now| decided(gate.on_permit(admission, pause, wait, now)))
            }
            // The cluster was replaced, or somebody has unregistered the circuit. The client will
            // know soon.
            Err(Error::NotFound { .. }) => cached.decide(|gate, now| Ok(gate.decide_offline(wait, now))),
            Err(_) => give_up(cached),
        }
    }

    /// The call has stopped waiting.
    fn finish_late(mut self, answer: Answer) {
        self.permit = None;
        if let Ok((admission, pause)) = answer {
            self.cached
                .change(|gate, now| gate.on_late_permit(&admission, pause, now));
        }
    }

    fn end_without_answer(&mut self, why: NoAnswer) {
        if let Some(permit) = self.permit.take() {
            self.cached
                .change(|gate, now| gate.on_no_answer(permit, why, now));
        }
    }
}

impl Drop for PermitRequest {
    fn drop(&mut self) {
        self.end_without_answer(NoAnswer::Cancelled);
    }
}
