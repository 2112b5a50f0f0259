//! The values of options that are not set anywhere, as far as other code needs them by name. The
//! table of options has the others.

use super::{Expiry, ExpiryStrategy, Window};
use crate::status::state::StateName;

/// See [`Policy::max_attempts`](super::Policy::max_attempts).
pub const MAX_ATTEMPTS: u32 = 5;
/// See [`Policy::expiry`](super::Policy::expiry).
pub const EXPIRY: Expiry = Expiry::Ms(60_000);
/// See [`Policy::expiry_strategy`](super::Policy::expiry_strategy).
pub const EXPIRY_STRATEGY: ExpiryStrategy = ExpiryStrategy::Fixed;
/// `max_expiry` is `expiry` times this factor.
pub const MAX_EXPIRY_FACTOR: u64 = 10;
/// See [`Policy::window`](super::Policy::window).
pub const WINDOW: Window = Window::Ms(10_000);
/// See [`Policy::minimum_calls`](super::Policy::minimum_calls).
pub const MINIMUM_CALLS: u32 = 20;
/// See [`Policy::slow_call_rate_threshold`](super::Policy::slow_call_rate_threshold).
pub const SLOW_CALL_RATE_THRESHOLD: f64 = 1.0;
/// See [`Policy::half_open_timeout_to`](super::Policy::half_open_timeout_to).
pub const HALF_OPEN_TIMEOUT_TO: StateName = StateName::Open;
/// See [`GlobalOptions::inactive_threshold_ms`](super::GlobalOptions::inactive_threshold_ms).
pub const INACTIVE_THRESHOLD_MS: u64 = 24 * 3600 * 1000;
/// See [`GlobalOptions::cleanup_interval_ms`](super::GlobalOptions::cleanup_interval_ms).
pub const CLEANUP_INTERVAL_MS: u64 = 10_000;
/// See [`super::GlobalOptions::configured_inactive_threshold_ms`].
pub const CONFIGURED_INACTIVE_THRESHOLD_MS: u64 = 30 * 24 * 3600 * 1000;
