//! The service `brama.v1.History`.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use brama_core::access::Rights;
use brama_core::policy::EffectivePolicy;
use brama_core::{CircuitName, ClusterTime, Machine, Refusal};
use brama_history::trial::{CurrentCircuit, Opening, Trial, Verdict};
use brama_history::{AuditQuery, FailingSince, Gap, MINUTE_MS, TENTH_MS, Timeline, minute_of};
use brama_proto::reason::ErrorReason;
use brama_proto::v1::history_server::History;
use brama_proto::{convert, v1};

use super::suspensions::MARGIN_MS;
use super::{RpcResult, open};
use crate::api::Api;
use crate::history::{ReadProblem, part_of};
use crate::{access, errors};

const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// The longest period that a request can name.
pub(crate) const MAX_SINCE_MS: u64 = 366 * DAY_MS;
/// Periods in a response, unless the request names their length.
const DEFAULT_PERIODS: u64 = 300;
const MAX_PERIODS: u64 = 20_000;
/// The longest period with tenths of minutes.
const MAX_TENTHS_MS: u64 = 60 * MINUTE_MS;
const DEFAULT_EVENTS: u32 = 1000;
pub(crate) const MAX_EVENTS: u32 = 10_000;
/// The lengths from which one is chosen, in minutes.
const STEPS: [u64; 13] = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880];
/// How long a trial may compute, whatever the deadline of its request.
const MAX_TRIAL_TIME: Duration = Duration::from_secs(5);

/// The period of a request, in cluster time.
#[derive(Clone, Copy)]
pub(super) struct Period {
    pub(super) from: ClusterTime,
    pub(super) to: ClusterTime,
}

impl Period {
    /// With more time on both sides, but none after `now`.
    pub(super) fn widened(self, ms: u64, now: ClusterTime) -> Self {
        Self {
            from: earlier(self.from, ms),
            to: self.to.plus_ms(ms).min(now).max(self.to),
        }
    }
}

/// The history does not say which client has made a call.
const SUSPENSIONS: &str = "the trial does not model stopped clients: where it opens the circuit, the cluster \
                               may only stop the clients that fail";
const SHORT_PERIODS: &str = "the trial does not model the short open periods of a fleet: set an expiry to get \
                             the periods that it assumes";
const WINDOW_PER_CLIENT: &str = "the trial does not model window_per_client: it counts all calls as those of one \
                                 client, so a rate may open the circuit of a fleet later or not at all";

#[tonic::async_trait]
impl History for Api {
    async fn read(&self, request: Request<v1::ReadHistoryRequest>) -> RpcResult<v1::ReadHistoryResponse> {
        let (message, deadline) = open(request)?;
        let name = convert::circuit_name(message.name.as_ref()).map_err(errors::refusal)?;
        let period = self.period_of(&message, deadline).await?;
        let step = step_minutes(message.step_ms, period);
        let max_events = match message.max_events {
            0 => DEFAULT_EVENTS,
            max if max > MAX_EVENTS => {
                let problem = format!("is {max}, at most {MAX_EVENTS} are allowed");
                return Err(errors::invalid("max_events", &problem));
            }
            max => max,
        };
        access::check_circuit(&name)?;
        let around = period.widened(MARGIN_MS, self.replica.now());
        let mut timeline = (self.history.timeline(&name, around.from, around.to, deadline)).await?;
        let suspensions = self.suspensions(&name, period, &timeline, deadline).await?;
        timeline.cut(period.from, period.to);
        self.check_known(&name, &timeline)?;
        let failing = (message.length_ms == 0).then(|| self.failing_since(&name, period, &timeline));
        let failing = failing.flatten();
        let (step_ms, mut periods) = match message.tenths {
            true => (TENTH_MS, timeline.tenths()),
            false => (step * MINUTE_MS, timeline.periods(step)),
        };
        // A range that ends with a minute has nothing of the next one.
        let is_before_end = |from: &_| message.length_ms == 0 || convert::cluster_time(from) < period.to;
        periods.retain(|each| each.from.as_ref().is_some_and(is_before_end));
        if access::limited().is_some() {
            // Members are not their concern, and a profile can belong to another scope.
            timeline.events.retain(|event| {
                !matches!(
                    event.r#type(),
                    v1::EventType::ClusterChanged | v1::EventType::ProfileChanged
                )
            });
        }
        let too_many = timeline.events.len().saturating_sub(max_events as usize);
        let events = timeline.events.split_off(too_many);
        let now = self.replica.now();
        let not_stored = timeline.minutes.iter().map(|(_, minute)| minute.events_left_out);
        Ok(Response::new(v1::ReadHistoryResponse {
            header: self.current_header(),
            from: Some(convert::timestamp(period.from)),
            to: Some(convert::timestamp(period.to)),
            step_ms,
            periods,
            events,
            events_left_out: too_many as u64 + not_stored.sum::<u64>(),
            gaps: gaps(&timeline.gaps),
            stalls: self.replica.read(|machine| stalls(machine, [], now)),
            suspensions,
            failing_since: failing.map(|since| convert::timestamp(since.time)),
            failing_earlier: failing.is_some_and(|since| since.or_earlier),
        }))
    }

    async fn audit(&self, request: Request<v1::AuditRequest>) -> RpcResult<v1::AuditResponse> {
        let (message, deadline) = open(request)?;
        let period = self.period(message.since_ms, message.length_ms, deadline).await?;
        let rights = access::current().and_then(|caller| caller.rights().cloned());
        let query = AuditQuery {
            from: period.from,
            to: period.to,
            before_revision: match message.before_revision {
                0 => u64::MAX,
                revision => revision,
            },
            max_events: match message.max_events {
                0 => DEFAULT_EVENTS,
                max => max.min(MAX_EVENTS),
            } as usize,
            rights: access::limited_rights().or(rights).unwrap_or(Rights::ALL),
            cluster_only: message.cluster_only,
            incidents: None,
        };
        let (page, missing) = self.history.audit(&query, deadline).await?;
        Ok(Response::new(v1::AuditResponse {
            header: self.current_header(),
            from: Some(convert::timestamp(period.from)),
            to: Some(convert::timestamp(period.to)),
            next_before_revision: page.next_before_revision(),
            events: page.into_events().collect(),
            gaps: gaps(&missing),
        }))
    }

    async fn try_policy(&self, request: Request<v1::TryPolicyRequest>) -> RpcResult<v1::TryPolicyResponse> {
        let (message, deadline) = open(request)?;
        let name = convert::circuit_name(message.name.as_ref()).map_err(errors::refusal)?;
        let options = convert::policy(message.policy).map_err(errors::refusal)?;
        let period = self.period(message.since_ms, message.length_ms, deadline).await?;
        let (current, revision) = self
            .replica
            .read(|machine| (CurrentCircuit::of(machine, &name), machine.revision()));
        let policy = current.policy.overlaid(&options);
        let header = self.header(revision);
        let prepare = async {
            let read = Period {
                from: Trial::warm_up_from(period.from),
                to: self.replica.now().max(period.to),
            };
            access::check_circuit(&name)?;
            let timeline = self.history.timeline(&name, read.from, read.to, deadline).await?;
            self.check_known(&name, &timeline)?;
            let deadline = part_of(deadline, MAX_TRIAL_TIME).into_std();
            let Period { from, to } = period;
            Ok::<_, Status>(move || {
                answer(
                    &Trial {
                        current: &current,
                        policy: &policy,
                        from,
                        to,
                        deadline,
                    },
                    timeline,
                )
            })
        };
        let answer = self
            .history
            .trial(deadline, prepare)
            .await?
            .map_err(errors::refusal)?;
        Ok(Response::new(v1::TryPolicyResponse { header, ..answer }))
    }
}

impl Api {
    /// Waits until the node has its state: before that, it does not know the cluster time.
    pub(super) async fn period(
        &self,
        since_ms: u64,
        length_ms: u64,
        deadline: Instant,
    ) -> Result<Period, Status> {
        let since_ms = if since_ms == 0 { DAY_MS } else { since_ms };
        if since_ms > MAX_SINCE_MS {
            let problem = format!("is {since_ms}, at most {MAX_SINCE_MS} (366 days) are allowed");
            return Err(errors::invalid("since_ms", &problem));
        }
        self.check_joined()?;
        self.replica.recovered(deadline).await.map_err(errors::read)?;
        // The clock of a follower can be a moment behind its newest event.
        let now = self.replica.now().max(self.replica.read(Machine::time));
        let from = earlier(now, since_ms);
        let to = match length_ms {
            0 => now,
            length_ms => from.plus_ms(length_ms).min(now),
        };
        Ok(Period { from, to })
    }

    async fn period_of(&self, request: &v1::ReadHistoryRequest, deadline: Instant) -> Result<Period, Status> {
        let period = match request.from_ms {
            0 => self.period(request.since_ms, request.length_ms, deadline).await?,
            from_ms => {
                let longest = self.period(MAX_SINCE_MS, 0, deadline).await?;
                let from = ClusterTime::from_micros(from_ms.saturating_mul(1000)).min(longest.to);
                if from < longest.from {
                    return Err(errors::invalid("from_ms", "is more than 366 days ago"));
                }
                let to = match request.length_ms {
                    0 => longest.to,
                    length_ms => from.plus_ms(length_ms).min(longest.to),
                };
                Period { from, to }
            }
        };
        if request.tenths && period.from.ms_until(period.to) > MAX_TENTHS_MS {
            return Err(errors::invalid("tenths", "needs a range of at most an hour"));
        }
        Ok(period)
    }

    /// The start of the incident of a circuit, or else of its failures.
    fn failing_since(&self, name: &CircuitName, period: Period, timeline: &Timeline) -> Option<FailingSince> {
        let (incident, stalls) = self.replica.read(|machine| {
            let incident = machine.health(name).and_then(|circuit| circuit.incident());
            (incident, machine.stalls().clone())
        });
        match incident {
            Some(incident) => Some(FailingSince {
                time: incident.started_at,
                or_earlier: false,
            }),
            None => timeline.failing_since((period.from, self.monitor.known_until()), &stalls),
        }
    }

    /// Fails if the circuit is neither registered nor in the timeline.
    fn check_known(&self, name: &CircuitName, timeline: &Timeline) -> Result<(), Status> {
        let is_known = !timeline.minutes.is_empty()
            || timeline.events.iter().any(|event| event.name.is_some())
            || self
                .replica
                .read(|machine| machine.circuit_config(name).is_some());
        if !is_known {
            let name = name.to_string();
            return Err(errors::refusal(Refusal::CircuitNotFound { name }));
        }
        Ok(())
    }
}

impl From<ReadProblem> for Status {
    fn from(problem: ReadProblem) -> Self {
        let text = problem.to_string();
        match problem {
            ReadProblem::Off => errors::plain(Code::FailedPrecondition, ErrorReason::Refused, text),
            _ => errors::plain(Code::Unavailable, ErrorReason::NotCaughtUp, text),
        }
    }
}

fn earlier(time: ClusterTime, ms: u64) -> ClusterTime {
    ClusterTime::from_micros(time.as_micros().saturating_sub(ms.saturating_mul(1000)))
}

fn step_minutes(step_ms: u64, period: Period) -> u64 {
    let minutes = u64::from(minute_of(period.to) - minute_of(period.from)) + 1;
    if step_ms > 0 {
        let step = step_ms.min(MAX_SINCE_MS).div_ceil(MINUTE_MS);
        return step.max(minutes.div_ceil(MAX_PERIODS));
    }
    let fits = |step: &&u64| minutes.div_ceil(**step) <= DEFAULT_PERIODS;
    STEPS.iter().find(fits).copied().unwrap_or(STEPS[STEPS.len() - 1])
}

/// The stalls that the cluster has recorded, the times in `others`, and the stall that lasts.
pub(super) fn stalls(
    machine: &Machine,
    others: impl IntoIterator<Item = Range<ClusterTime>>,
    now: ClusterTime,
) -> Vec<v1::HistoryGap> {
    let lasting = machine.resumption(now, false).map(|_| machine.time()..now);
    let all = machine.stalls().iter().chain(others).chain(lasting);
    all.map(|stall| gap(stall.start, stall.end)).collect()
}

pub(super) fn gaps(gaps: &[Gap]) -> Vec<v1::HistoryGap> {
    gaps.iter().map(|each| gap(each.from, each.to)).collect()
}

fn gap(from: ClusterTime, to: ClusterTime) -> v1::HistoryGap {
    let [from, to] = [from, to].map(|time| Some(convert::timestamp(time)));
    v1::HistoryGap { from, to }
}

/// Runs a trial. The response has no header.
fn answer(trial: &Trial<'_>, mut timeline: Timeline) -> Result<v1::TryPolicyResponse, Refusal> {
    let answer = trial.run(&timeline)?;
    timeline.gaps.retain_mut(|gap| {
        (gap.from, gap.to) = (gap.from.max(trial.from), gap.to.min(trial.to));
        gap.from < gap.to
    });
    Ok(v1::TryPolicyResponse {
        notes: notes(trial),
        header: None,
        from: Some(convert::timestamp(trial.from)),
        to: Some(convert::timestamp(trial.to)),
        policy: Some((&EffectivePolicy::resolve_values(trial.current.level, &[trial.policy])).into()),
        openings: answer.openings.into_iter().map(opening_message).collect(),
        recorded_openings: answer.recorded_openings,
        calls: calls(&timeline, trial.from, answer.cut_at.unwrap_or(trial.to)),
        gaps: gaps(&timeline.gaps),
        cut_at: answer.cut_at.map(convert::timestamp),
    })
}

/// What the trial does not model.
fn notes(trial: &Trial<'_>) -> Vec<String> {
    let (level, policy) = (trial.current.level, trial.policy);
    let notes = [
        level.has_fleet_rules().then_some(SUSPENSIONS),
        (level.has_controller() && !policy.sets_open_periods()).then_some(SHORT_PERIODS),
        (policy.window_per_client == Some(true)).then_some(WINDOW_PER_CLIENT),
    ];
    notes.into_iter().flatten().map(str::to_owned).collect()
}

fn calls(timeline: &Timeline, from: ClusterTime, to: ClusterTime) -> u64 {
    let period = minute_of(from)..=minute_of(to);
    let minutes = timeline
        .minutes
        .iter()
        .filter(|(minute, _)| period.contains(minute));
    let outcomes = minutes.flat_map(|(_, minute)| &minute.outcomes);
    outcomes
        .map(|outcomes| outcomes.summary.calls())
        .fold(0, u64::saturating_add)
}

fn opening_message(opening: Opening) -> v1::TriedOpening {
    let verdict = match opening.verdict {
        Verdict::Opens => v1::Verdict::Opens,
        Verdict::MayOpen => v1::Verdict::MayOpen,
        Verdict::StaysClosed => v1::Verdict::StaysClosed,
    };
    v1::TriedOpening {
        verdict: verdict.into(),
        time: Some(convert::timestamp(opening.at)),
        expires_at: opening.expires_at.map(convert::timestamp),
        until: (opening.verdict == Verdict::MayOpen).then(|| convert::timestamp(opening.until)),
        cause: opening.cause.into(),
        rule: opening.rule,
        recorded: opening.recorded,
    }
}
