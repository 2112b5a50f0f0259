//! Lets tests lengthen the timers of requests, which a busy machine would otherwise race.

use std::sync::LazyLock;
use std::time::Duration;

/// Returns `time * TIMER_FACTOR`. Only a build with the feature `failpoints` reads that variable.
pub fn lengthened(time: Duration) -> Duration {
    static FACTOR: LazyLock<u32> = LazyLock::new(|| {
        let factor = std::env::var("TIMER_FACTOR").ok();
        factor.and_then(|text| text.parse().ok()).unwrap_or(1)
    });
    if cfg!(feature = "failpoints") {
        time.saturating_mul(*FACTOR)
    } else {
        time
    }
}
