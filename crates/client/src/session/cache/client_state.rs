//! What the circuits and the background tasks of one client share.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use brama_core::command::Caller;
use brama_core::policy::EffectivePolicy;
use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::CachedCircuit;
use super::cluster_clock::ClusterClock;
use super::connectivity::Connectivity;
use super::registry::MAX_CIRCUITS;
use super::rejection_log::RejectionLog;
use super::short_interval::ShortInterval;
use super::timers::Timers;
use super::view_needs::ViewNeeds;
use crate::admission::{Follows, OnUnreachable, Outcomes, Settings};
use crate::base::stalls::Stalls;
use crate::outcome::failure::{Failure, Reasons};
use crate::outcome::origin::Fingerprint;
use crate::outcome::secrets::{Reason, fitting_reason};
use crate::outcome::{class, facts, type_reason};
use crate::session::hooks::Hooks;

/// The longest texts of an error that [`LAST_ERROR`] keeps.
const MAX_REMEMBERED_BYTES: usize = 4096;

type Reported = (Outcomes, Option<Reason>);

thread_local! {
    /// This thread's last error, and how it was reported. An outage repeats the same error.
    static LAST_ERROR: RefCell<Option<(Failure, Reasons, Reported)>> = const { RefCell::new(None) };
}

#[derive(Debug, Default)]
pub(crate) struct ClientState {
    /// The settings that new circuits get.
    pub(crate) settings: Settings,
    /// Who sends the requests, for events.
    pub(crate) caller: Caller,
    pub(crate) info: v1::ClientInfo,
    /// Whether the program has stated its service. Unrelated programs can share a default name.
    pub(crate) has_service: bool,
    pub(crate) stalls: Stalls,
    pub(crate) hooks: Hooks,
    pub(crate) reasons: Reasons,
    /// The types of streams of which the client has warned. `None`: it does not warn.
    pub(crate) unseen_types: Option<Mutex<BTreeSet<&'static str>>>,
    /// Set if the client has no cluster: the options that it ignores, as far as the log names them.
    pub(crate) standalone: Option<Mutex<Vec<&'static str>>>,
    pub(crate) pace: Pace,
    /// Whether the views of the cluster have holds. Set by the pool of connections.
    pub(crate) has_holds: Arc<AtomicBool>,
    /// Whether the node must not delay the next batch.
    pub(crate) cannot_wait: AtomicBool,
    pub(crate) connectivity: Connectivity,
    /// Whether the log says that the client decides without the cluster.
    pub(super) decides_alone: AtomicBool,
    /// Circuits with outcomes that are reported at once.
    urgent: Mutex<Vec<Arc<CachedCircuit>>>,
    pub(crate) urgent_added: Notify,
    /// Notified when a registration of the program got no answer.
    pub(crate) registration_unanswered: Notify,
    /// Notified when a circuit wants a request for a permit for which no call waits.
    pub(crate) permit_wanted: Notify,
    pub(crate) view_needs: ViewNeeds,
    pub(crate) reports: ReportCounters,
    /// The interval for circuits that need regular reports more often than the others.
    pub(crate) short_interval: ShortInterval,
    /// The sessions in which all circuits report.
    pub(crate) sessions: Arc<SessionIds>,
    pub(crate) timers: Timers,
    pub(crate) rejection_log: RejectionLog,
    /// The cluster whose circuits are cached, and its default policy.
    cluster: Mutex<ClusterInfo>,
    /// `None` until the first message with a time has arrived.
    clock: Mutex<Option<ClusterClock>>,
    known_revision: AtomicU64,
}

/// What the client knows of its cluster, beside the circuits.
#[derive(Debug, Default)]
struct ClusterInfo {
    /// Empty before the first snapshot.
    id: String,
    defaults: Option<Arc<EffectivePolicy>>,
}

#[derive(Debug, Default)]
pub(crate) struct ReportCounters {
    /// All outcomes, including those below.
    pub(crate) counted: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
    pub(crate) dropped: AtomicU64,
    pub(crate) unknown: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) not_found: AtomicU64,
    /// `counted` when the client last gave up. Those of them that still wait count as dropped.
    pub(crate) given_up_at: AtomicU64,
    pub(crate) batches: AtomicU64,
}

impl ClientState {
    /// The client has no cluster: the offline breakers decide from the start.
    pub(crate) fn set_standalone(&mut self) {
        self.settings.on_unreachable = OnUnreachable::LocalBreaker;
        self.standalone = Some(Mutex::default());
        *self.decides_alone.get_mut() = true;
        self.connectivity.enter_standalone();
    }

    /// Whether a declared policy follows the deployment. `choice`: what the program says.
    pub(crate) fn follows(&self, choice: Option<bool>) -> Follows {
        match choice {
            Some(true) => Follows::Yes,
            None if self.has_service => Follows::ByDefault,
            _ => Follows::No,
        }
    }

    /// The client has every event of its circuits up to this revision.
    pub(crate) fn advance_revision(&self, revision: u64) {
        self.known_revision.fetch_max(revision, Ordering::Release);
    }

    pub(crate) fn known_revision(&self) -> u64 {
        self.known_revision.load(Ordering::Acquire)
    }

    /// The id of the cluster whose circuits are cached. Empty before the first snapshot.
    pub(crate) fn cluster_id(&self) -> String {
        self.cluster.lock().id.clone()
    }

    /// From now on the circuits of this cluster are cached. Forgets the revision and the clock of
    /// the one before.
    pub(super) fn set_cluster(&self, id: String) {
        self.known_revision.store(0, Ordering::Release);
        *self.clock.lock() = None;
        *self.cluster.lock() = ClusterInfo { id, defaults: None };
    }

    pub(super) fn defaults(&self) -> Option<Arc<EffectivePolicy>> {
        self.cluster.lock().defaults.clone()
    }

    pub(super) fn set_defaults(&self, defaults: Arc<EffectivePolicy>) {
        self.cluster.lock().defaults = Some(defaults);
    }

    /// Updates the clock with the time of a message that arrived now. Returns the cluster time, as
    /// far as the client knows it.
    pub(crate) fn observe_time(&self, time: ClusterTime) -> ClusterTime {
        let (at, mut clock) = (Instant::now(), self.clock.lock());
        clock.get_or_insert(ClusterClock { time, at }).observe(time, at)
    }

    /// The cluster time, as far as the client knows it.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.observe_time(ClusterTime::ZERO)
    }

    /// Logs the first decision without the cluster. Once the cluster has sent a state, the next one
    /// is logged again.
    pub(super) fn log_decision_alone(&self) {
        self.connectivity.log_if_stopped();
        if !self.decides_alone.load(Ordering::Relaxed) && !self.decides_alone.swap(true, Ordering::Relaxed) {
            let on_unreachable = self.settings.on_unreachable;
            tracing::warn!(
                ?on_unreachable,
                "this client decides about calls without the cluster"
            );
        }
    }

    /// What the cluster gets of a failure, and the text for this process's log. The caller holds no
    /// lock.
    pub(crate) fn reported(&self, circuit: &CircuitName, failure: Failure) -> Reported {
        let is_short = |fields: &String| fields.len() + failure.reason.len() <= MAX_REMEMBERED_BYTES;
        if self.hooks.describe_failure.is_some() || !failure.unread_fields.as_ref().is_some_and(is_short) {
            return self.describe(circuit, failure.read());
        }
        let known = LAST_ERROR.try_with(|last| match &*last.borrow() {
            Some((error, reasons, reported)) if *error == failure && *reasons == self.reasons => {
                Some(reported.clone())
            }
            _ => None,
        });
        known.ok().flatten().unwrap_or_else(|| {
            let reported = self.describe(circuit, failure.clone().read());
            let _ = LAST_ERROR.try_with(|last| last.replace(Some((failure, self.reasons, reported.clone()))));
            reported
        })
    }

    fn describe(&self, circuit: &CircuitName, failure: Failure) -> Reported {
        let may_be_timeout = class::may_be_timeout(&failure.reason);
        let error_type = failure.error_type;
        let own_class = class::of_reason(&failure.reason);
        let mut facts = facts::of_failure(&failure.reason, own_class.as_deref(), error_type);
        facts.codes.extend(failure.codes.iter().cloned());
        let refusal = facts::databases::refusal(&facts, error_type)
            .map(|text| (Fingerprint::of(&failure.reason), text));
        let mut failure = self.hooks.describe(circuit, failure);
        // A reason that the program's hook has chosen stays.
        let refusal = refusal.filter(|(original, _)| *original == Fingerprint::of(&failure.reason));
        let text = Reason::of_text(match &refusal {
            Some((_, text)) => text,
            None => facts::databases::without_values(&failure.reason),
        });
        let is_stated = failure.origin.is_none() && error_type.is_none();
        let reason = match failure.origin.take() {
            Some(mut origin) if self.reasons == Reasons::Type => {
                origin.error_type = error_type.or(origin.error_type);
                let reason = type_reason::of(&origin, &failure.reason, &facts);
                Some(Reason::Public(fitting_reason(&reason)))
            }
            _ => text.clone(),
        };
        let retry_hint = failure
            .retry_hint
            .or(failure.retry_after.filter(|time| !time.is_zero()));
        facts.retry_after_ms =
            (retry_hint.and_then(|time| time.as_millis().try_into().ok())).or(facts.retry_after_ms);
        let has_facts = facts::are_worth_sending(&facts)
            && failure.class == own_class
            && own_class != Some(class::TIMEOUT);
        let outcomes = Outcomes {
            reason,
            is_stated,
            facts: has_facts.then(|| Box::new(facts)),
            may_be_timeout: may_be_timeout && failure.class.is_none(),
            ..Outcomes::failure("", failure.class, failure.retry_after)
        };
        (outcomes, text)
    }

    /// Tells the report task to report the outcomes of this circuit at once.
    pub(super) fn add_urgent(&self, circuit: Arc<CachedCircuit>) {
        self.urgent.lock().push(circuit);
        self.urgent_added.notify_one();
    }

    pub(crate) fn take_urgent(&self) -> Vec<Arc<CachedCircuit>> {
        std::mem::take(&mut *self.urgent.lock())
    }

    pub(crate) fn has_urgent(&self) -> bool {
        !self.urgent.lock().is_empty()
    }

    /// Whether another circuit that has left the registry may wait for its last report.
    pub(super) fn has_capacity_for_evicted(&self) -> bool {
        self.urgent.lock().len() < MAX_CIRCUITS
    }
}

/// The parts of `brama.v1.Pace` that reports follow.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    report_ms: AtomicU32,
    /// `None`: no node has sent one.
    pub(super) max_share: Mutex<Option<f64>>,
}

impl Pace {
    /// The shortest interval of regular reports.
    pub(crate) fn report_interval(&self) -> Duration {
        Duration::from_millis(self.report_ms.load(Ordering::Relaxed).into())
    }

    pub(crate) fn set_report_ms(&self, ms: u32) {
        self.report_ms.store(ms, Ordering::Relaxed);
    }
}

/// The ids of the newest session and of the one before it. The cluster names clients by them.
#[derive(Debug, Default)]
pub(crate) struct SessionIds(Mutex<[u128; 2]>);

impl SessionIds {
    pub(crate) fn begin(&self, id: u128) {
        let mut ids = self.0.lock();
        *ids = [id, ids[0]];
    }

    /// The current session, for a request without items. `None`: none has begun.
    pub(crate) fn current(&self) -> Option<v1::Session> {
        let id = self.0.lock()[0];
        (id != 0).then(|| v1::Session {
            id: id.to_be_bytes().to_vec(),
            sequence: 0,
        })
    }

    /// 0 stands for no session.
    pub(crate) fn get(&self) -> [u128; 2] {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Displays the same text for each status.
    #[derive(Debug, thiserror::Error)]
    #[error("the call of db-7 has failed")]
    struct ApiError {
        status: u16,
    }

    #[test]
    fn a_repeated_error_is_reported_like_the_first_and_a_similar_one_is_not() {
        let name = CircuitName::new(None, "a").unwrap();
        let report = |status, reasons| {
            let (error, client) = (
                ApiError { status },
                ClientState {
                    reasons,
                    ..Default::default()
                },
            );
            let (outcomes, _) = client.reported(&name, Failure::unread(&error, error.to_string()));
            assert_eq!(outcomes.facts.unwrap().status, u32::from(error.status));
            outcomes.reason.and_then(Reason::into_public).unwrap()
        };
        for status in [404, 404, 503, 503, 404] {
            assert!(report(status, Reasons::Type).ends_with(&format!("HTTP status {status}")));
        }
        assert!(report(404, Reasons::Text).contains("db-7"));
        assert!(!report(404, Reasons::Type).contains("db-7"));
    }
}
