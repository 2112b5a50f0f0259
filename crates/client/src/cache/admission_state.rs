//! The locked state that admits calls: holds, pauses after refused permits, and calls in progress.

use std::sync::Arc;

use brama_core::Name;
use slab::Slab;
use tokio::time::Instant;

use super::admitted_call::AdmittedCall;
use super::permit_backoff::PermitBackoff;

#[derive(Debug, Default)]
pub(super) struct AdmissionState {
    /// Calls that hold a [`Permit`](crate::Permit) and were not admitted by a closed circuit.
    pub(super) calls: Slab<AdmittedCall>,
    pub(super) permit_backoff: PermitBackoff,
    /// See [`super::spare_permit`].
    pub(super) spare_permit: Option<AdmittedCall>,
    /// When the first call began to wait for a view.
    pub(super) first_wait: Option<Instant>,
    /// The failures of this client since its last success that have begun no hold, by rule.
    runs: Vec<OwnRun>,
    hold: Option<Hold>,
}

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(super) struct OwnRun {
    class: Option<Name>,
    failures: u32,
    /// See [`super::picker`].
    pub(super) unpicked: u64,
    pub(super) began: Instant,
}

/// Calls wait for the answer to a report, see [`super::hold`].
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) until: Instant,
    pub(super) reason: Arc<str>,
    /// Whether the failures are in the batch in flight.
    is_sent: bool,
}

impl AdmissionState {
    /// Counts a failure. Removes and returns its run when that has `limit` failures. `class`: set
    /// if it has a rule of its own.
    pub(super) fn count_failure(
        &mut self,
        class: Option<Name>,
        is_unpicked: bool,
        limit: u32,
    ) -> Option<OwnRun> {
        let runs = &mut self.runs;
        let index = runs.iter().position(|run| run.class == class).unwrap_or_else(|| {
            runs.push(OwnRun {
                class,
                failures: 0,
                unpicked: 0,
                began: Instant::now(),
            });
            runs.len() - 1
        });
        runs[index].failures += 1;
        runs[index].unpicked += u64::from(is_unpicked);
        (runs[index].failures >= limit).then(|| runs.swap_remove(index))
    }

    pub(super) fn end_runs(&mut self) {
        self.runs.clear();
    }

    pub(super) fn hold(&self) -> Option<&Hold> {
        self.hold.as_ref()
    }

    /// Begins a hold, unless there is one.
    pub(super) fn begin_hold(&mut self, until: Instant, reason: Arc<str>) {
        self.hold.get_or_insert(Hold {
            until,
            reason,
            is_sent: false,
        });
    }

    /// All outcomes so far are in the batch in flight.
    pub(super) fn on_sent(&mut self) {
        if let Some(hold) = &mut self.hold {
            hold.is_sent = true;
        }
    }

    /// The batch in flight is done. Returns whether that ends a hold.
    pub(super) fn on_answered(&mut self) -> bool {
        self.hold.take_if(|hold| hold.is_sent).is_some()
    }

    /// Returns whether there was a hold.
    pub(super) fn end_hold(&mut self) -> bool {
        self.hold.take().is_some()
    }

    pub(super) fn end_permit_pause(&mut self) {
        self.permit_backoff = PermitBackoff::default();
    }
}
