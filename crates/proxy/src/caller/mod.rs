//! Serves the connection of one caller.
//!
//! hyper reads and writes through the [`socket`], and calls the [`exchange`] for each request. The
//! two [`bodies`] pass on what arrives. All of them note their progress in one [`state`], from
//! which the [`connection`] derives its next deadline and who is to blame for an end.

mod state;

pub(crate) mod bodies;
mod socket;

mod exchange;

pub(crate) mod connection;
pub(crate) mod linger;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::caller::bodies::Upload;
use crate::guard::Guard;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::upstream::pool::Pool;

/// What the connections of all callers share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) guard: Guard,
    pub(crate) pool: Pool<Upload>,
    pub(crate) metrics: Arc<Metrics>,
    /// Cancelled when the proxy begins to stop.
    pub(crate) stopping: CancellationToken,
}
