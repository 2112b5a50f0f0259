//! The circuits, their dependencies, and who calls them.
//!
//! | circuit | when the fault begins | its dependency recovers |
//! | --- | --- | --- |
//! | `short` | open, with an expiry of 3 s | at once |
//! | `adaptive` | stopped | at once |
//! | `built-in` | not closed, with the short periods of a fleet | after rare callers have probed |
//! | `forced` | in the mode `forced_open` | it never fails |

use std::ops::Range;
use std::sync::Arc;

use brama_client::{Circuit, CircuitMode, CircuitStatus, Policy, SheddingCause, StateName};
use futures::future::try_join_all;

use super::fault::Case;
use crate::check::resumption::{Callers, Decision};
use crate::toolkit::*;

pub(super) const REPLICAS: usize = RARE.replicas.end;
const SHORT_EXPIRY: Duration = Duration::from_secs(3);
const BUILT_IN_EXPIRY: Duration = Duration::from_secs(60);
/// Failed probes let the short open periods grow, but not to this time within the scenario.
const MAX_SHORT_PERIOD: Duration = Duration::from_secs(15);
/// A fleet is established after successes over five seconds.
const WARM_UP: Duration = Duration::from_secs(6);
const MAX_OUTAGES: usize = 5;
/// The twin of a rare caller stays closed with so few failures.
const MAX_PROBE_ATTEMPTS: usize = 3;

/// How some of the replicas call.
struct Pace {
    name: &'static str,
    replicas: Range<usize>,
    interval: Duration,
    /// See [`Callers::min_calls`].
    min_calls: usize,
}

const BUSY: Pace = Pace {
    name: "busy",
    replicas: 0..3,
    interval: Duration::from_millis(100),
    min_calls: 20,
};
const RARE: Pace = Pace {
    name: "rare",
    replicas: 3..5,
    interval: Duration::from_secs(1),
    min_calls: 3,
};

/// A dependency with its callers.
struct Called {
    dependency: Arc<Dependency>,
    busy: Vec<Arc<CallLoop>>,
    rare: Vec<Arc<CallLoop>>,
}

impl Called {
    fn by(service: &Service, dependency: Arc<Dependency>) -> Self {
        let [busy, rare] = [BUSY, RARE].map(|pace| service.call(&dependency, pace.replicas, pace.interval));
        Self {
            dependency,
            busy,
            rare,
        }
    }

    fn pause_rare(&self, is_paused: bool) {
        self.rare.iter().for_each(|caller| caller.set_paused(is_paused));
    }

    fn recover(&self) {
        self.dependency.recover();
        self.pause_rare(false);
    }
}

pub(super) struct Traffic<'a> {
    service: &'a Service,
    short: Called,
    adaptive: Called,
    built_in: Called,
    forced: Called,
}

impl<'a> Traffic<'a> {
    pub(super) async fn start(service: &'a Service) -> Result<Self> {
        let policy = Policy::new().expiry(SHORT_EXPIRY);
        let short = service.dependency("short", policy.clone()).await?;
        // With the built-in expiry, the twins would excuse a minute.
        let adaptive = service.dependency("adaptive", policy.adaptive(true)).await?;
        let built_in = service.dependency("built-in", Policy::new()).await?;
        let forced = service.dependency("forced", Policy::new()).await?;
        let force = async |circuit: Circuit| circuit.set_mode(CircuitMode::ForcedOpen, None, None).await;
        service.request(forced.circuit, force).await?;
        let built_in = Called::by(service, built_in);
        // If they had successes, the circuit would wait many seconds for their next calls.
        built_in.pause_rare(true);
        Ok(Self {
            service,
            short: Called::by(service, short),
            adaptive: Called::by(service, adaptive),
            built_in,
            forced: Called::by(service, forced),
        })
    }

    /// Lets the dependencies fail, and waits until each circuit has reacted.
    pub(super) async fn begin_outages(&self) -> Result<()> {
        self.fail_when_established().await?;
        self.wait_until(&self.adaptive, "stops", |status| {
            let shedding = status.shedding.as_ref();
            shedding.is_some_and(|shedding| shedding.cause == SheddingCause::Outage)
        })
        .await?;
        let is_open = |status: &CircuitStatus| status.state == StateName::Open;
        self.wait_until(&self.short, "opens", is_open).await.map(drop)
    }

    /// Returns when `built-in` has opened for a short period. If a busy machine delays the
    /// controller, that circuit opens for a minute instead. Then it gets another outage.
    async fn fail_when_established(&self) -> Result<()> {
        let called = &self.built_in;
        for _ in 0..MAX_OUTAGES {
            let mut first = None;
            self.wait_until(called, "has an established fleet", |status| {
                let newest = status.last_success_at.filter(|at| *at > status.changed_at);
                newest.is_some_and(|at| at.since(*first.get_or_insert(at)) >= WARM_UP)
            })
            .await?;
            for failing in [called, &self.adaptive, &self.short] {
                failing.dependency.fail();
            }
            let has_opened = |status: &CircuitStatus| status.state != StateName::Closed;
            let status = self.wait_until(called, "opens", has_opened).await?;
            if (status.expires_at).is_none_or(|end| end.since(status.changed_at) < MAX_SHORT_PERIOD) {
                return Ok(());
            }
            called.dependency.recover();
            let reset = async |circuit: Circuit| circuit.reset(None).await;
            self.service.request(called.dependency.circuit, reset).await?;
        }
        bail!("the circuit with the built-in policy gets no short open period")
    }

    async fn wait_until(
        &self,
        called: &Called,
        what: &str,
        mut holds: impl FnMut(&CircuitStatus) -> bool,
    ) -> Result<CircuitStatus> {
        let name = called.dependency.circuit;
        let look = async || {
            sleep(BUSY.interval).await;
            let read = async |circuit: Circuit| circuit.status().await;
            self.service.request(name, read).await.ok().filter(&mut holds)
        };
        wait_for(&format!("the circuit `{name}` {what}"), look).await
    }

    /// Lets the dependencies of `short` and `adaptive` recover, once each of their busy callers
    /// has rejected a call after this time.
    pub(super) async fn recover_after_rejections(&self, time: Micros) -> Result<()> {
        let has_rejected = |caller: &Arc<CallLoop>| {
            let mut attempts = caller.attempts().into_iter();
            attempts.any(|attempt| attempt.at > time && attempt.decision != Decision::Made)
        };
        for called in [&self.short, &self.adaptive] {
            let what = format!("the callers of `{}` reject calls", called.dependency.circuit);
            wait(&what, async || called.busy.iter().all(has_rejected)).await?;
            called.recover();
        }
        Ok(())
    }

    /// Lets the rare callers of `built-in` try a probe, and then lets its dependency recover.
    /// Returns whether each of them has made one.
    pub(super) async fn recover_after_probes(&self) -> Result<bool> {
        let probe = async |caller: &Arc<CallLoop>| {
            for _ in 0..MAX_PROBE_ATTEMPTS {
                match caller.attempt_once().await? {
                    Some(retry_after) => sleep(retry_after.min(MAX_SHORT_PERIOD) + RARE.interval).await,
                    None => return Ok(true),
                }
            }
            anyhow::Ok(false)
        };
        let made = try_join_all(self.built_in.rare.iter().map(probe)).await?;
        self.built_in.recover();
        Ok(!made.contains(&false))
    }

    /// The attempts until now. `is_short` leaves out the callers whose twins wait for a minute.
    pub(super) fn record(&self, case: Case, is_short: bool) -> Result<Vec<Callers>> {
        let mut record = Vec::new();
        for (called, expiry) in [
            (&self.short, SHORT_EXPIRY),
            (&self.adaptive, SHORT_EXPIRY),
            (&self.built_in, BUILT_IN_EXPIRY),
        ] {
            let has_busy = !is_short || expiry == SHORT_EXPIRY;
            let busy = has_busy.then_some((BUSY, &called.busy));
            for (pace, callers) in busy.into_iter().chain([(RARE, &called.rare)]) {
                record.push(Callers {
                    name: format!("{case}: {} callers of `{}`", pace.name, called.dependency.circuit),
                    expiry: micros(expiry),
                    recovered_at: called.dependency.up_since().context("a dependency is down")?,
                    min_calls: pace.min_calls,
                    attempts: callers.iter().map(|caller| caller.attempts()).collect(),
                });
            }
        }
        Ok(record)
    }

    /// Checks that no call of `forced` has passed. A client knows the mode from its first rejection
    /// on: before that, it can still be waiting for its first view.
    pub(super) fn check_forced(&self, case: Case) -> Findings {
        let mut findings = Findings::default();
        let mut rejected = 0;
        for caller in self.forced.busy.iter().chain(&self.forced.rare) {
            let decisions = caller.attempts().into_iter().map(|attempt| attempt.decision);
            let known: Vec<_> = decisions
                .skip_while(|decision| *decision == Decision::Made)
                .collect();
            findings.require(
                !known.is_empty() && !known.contains(&Decision::Made),
                "G13",
                || format!("{case}: a client has made calls of a circuit that is forced open"),
            );
            rejected += known.len();
        }
        findings.checked(
            "G13",
            format!("{case}: a forced circuit rejected all {rejected} calls"),
        );
        findings
    }
}
