//! A model of what a node does besides the state machine: it paces its clients, chooses the share
//! of picked calls, and holds reports that can wait.

use brama_core::command::ReportBatch;
use brama_proto::view::{Sampling, calls_per_pick, wanted_picks};

/// Up to this many clients of a node are a small fleet.
const SMALL_FLEET: usize = 8;

/// What a node tells its clients, in seconds.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// The interval of regular reports.
    pub(super) report: f64,
    /// The time within which the clients begin to ask for permits.
    pub(super) spread: f64,
    /// The pause after a refused permit.
    pub(super) permit_pause: f64,
}

pub(super) struct Node {
    clients: usize,
    is_adaptive: bool,
    sampling: Option<Sampling>,
    pub(super) is_share_raised: bool,
    /// Whether the circuit admits only a share of the calls.
    pub(super) sheds: bool,
    /// Whether views are on their way to the clients.
    pub(super) is_pushing: bool,
    /// With their clients.
    pub(super) held: Vec<(usize, ReportBatch)>,
    calls: Rate,
    reports: Rate,
}

impl Node {
    pub(super) fn new(clients: usize, is_adaptive: bool) -> Self {
        Self {
            clients,
            is_adaptive,
            sampling: (clients > SMALL_FLEET || is_adaptive).then_some(Sampling::ALL),
            is_share_raised: false,
            sheds: false,
            is_pushing: false,
            held: Vec::new(),
            calls: Rate::new(1.5),
            reports: Rate::new(0.2),
        }
    }

    pub(super) fn pace(&self) -> Pace {
        let clients = if self.clients > SMALL_FLEET {
            self.clients as f64
        } else {
            0.0
        };
        Pace {
            report: (clients / 50.0).clamp(1.0, 20.0),
            spread: if clients >= 100.0 { clients / 500.0 } else { 0.0 },
            permit_pause: (clients / 200.0).clamp(0.02, 5.0),
        }
    }

    pub(super) fn sampling(&self) -> Option<Sampling> {
        let raise = |sampling: Sampling| {
            if self.is_share_raised {
                sampling.raised()
            } else {
                sampling
            }
        };
        self.sampling.map(raise)
    }

    /// Takes a report. `picks`: the share and the failure factor of its client. Returns after which
    /// time all held reports are due. `None`: they have a time already.
    pub(super) fn hold(
        &mut self,
        client: usize,
        mut batch: ReportBatch,
        can_wait: bool,
        (share, factor): (f64, f64),
        now: f64,
    ) -> Option<f64> {
        let mut is_urgent = !can_wait;
        for item in &batch.items {
            is_urgent |= item.picked().is_some_and(|picked| picked.failures > 0);
            let calls = match item.picked() {
                _ if self.sheds => (item.summary.calls() + item.summary.rejected) as f64,
                Some(picked) => (picked.successes as f64 + picked.failures.min(1) as f64 / factor) / share,
                None => 0.0,
            };
            self.calls.add(calls, now);
        }
        for details in batch.items.iter_mut().filter_map(|item| item.details.as_mut()) {
            details.calls_per_pick = if self.is_adaptive {
                calls_per_pick(share)
            } else {
                0
            };
        }
        self.reports.add(f64::from(can_wait), now);
        self.held.push((client, batch));
        let reports = self.reports.at(now);
        if is_urgent || reports < 40.0 {
            return Some(0.0);
        }
        (self.held.len() == 1).then(|| (0.0002 * (reports + self.clients as f64)).min(0.1))
    }

    /// Returns whether the share has changed.
    pub(super) fn update_share(&mut self, now: f64) -> bool {
        let (calls, picks) = (self.calls.at(now), wanted_picks(self.clients));
        self.sampling
            .as_mut()
            .is_some_and(|sampling| sampling.update(calls, picks))
    }
}

/// A moving average of a count a second.
struct Rate {
    value: f64,
    at: f64,
    memory: f64,
}

impl Rate {
    fn new(memory: f64) -> Self {
        Self {
            value: 0.0,
            at: 0.0,
            memory,
        }
    }

    fn at(&self, now: f64) -> f64 {
        self.value * ((self.at - now) / self.memory).exp()
    }

    fn add(&mut self, count: f64, now: f64) {
        (self.value, self.at) = (self.at(now) + count / self.memory, now);
    }
}
