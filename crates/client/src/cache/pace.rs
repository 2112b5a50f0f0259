//! How much the node wants this client to send.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The parts of `brama.v1.Pace` that reports follow.
#[derive(Debug)]
pub(crate) struct Pace {
    report_ms: AtomicU32,
    /// The bits of an `f64`.
    max_share: AtomicU64,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            report_ms: AtomicU32::new(0),
            max_share: AtomicU64::new(1_f64.to_bits()),
        }
    }
}

impl Pace {
    /// The shortest interval of regular reports.
    pub(crate) fn report_interval(&self) -> Duration {
        Duration::from_millis(self.report_ms.load(Relaxed).into())
    }

    pub(crate) fn set_report_ms(&self, ms: u32) {
        self.report_ms.store(ms, Relaxed);
    }

    pub(super) fn max_share(&self) -> f64 {
        f64::from_bits(self.max_share.load(Relaxed))
    }

    /// Returns whether it has changed.
    pub(super) fn set_max_share(&self, share: f64) -> bool {
        self.max_share.swap(share.to_bits(), Relaxed) != share.to_bits()
    }
}
