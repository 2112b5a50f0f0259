//! Reports with one wrong field, as a faulty client sends them.

use brama_core::command::ReportItem;

/// What is wrong in each report of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nonsense {
    /// `success_us` is the time since 1970, and `timeout_ms` is missing.
    LongCalls,
    /// `success_us` is in seconds.
    ShortCalls,
    /// `timeout_ms` is in seconds.
    ShortTimeout,
    /// `running` has wrapped around.
    Running,
    /// `rejected` is a million.
    Rejected,
}

impl Nonsense {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::LongCalls,
        Self::ShortCalls,
        Self::ShortTimeout,
        Self::Running,
        Self::Rejected,
    ];

    pub(super) fn spoil(self, item: &mut ReportItem) {
        let Some(load) = item.details.as_mut().and_then(|details| details.load.as_mut()) else {
            return;
        };
        match self {
            Self::LongCalls => (load.success_us, load.timeout_ms) = (1_700_000_000_000_000, 0),
            Self::ShortCalls => load.success_us = load.success_us.div_ceil(1_000_000),
            Self::ShortTimeout => load.timeout_ms = load.timeout_ms.div_ceil(1000),
            Self::Running => load.running = u32::MAX,
            Self::Rejected => item.summary.rejected = 1_000_000,
        }
    }
}
