//! Begins and ends the incidents of a closed circuit that sheds nothing, but harms its users.

mod group;
mod lost_calls;
mod wrong_requests;

pub(crate) use lost_calls::LostCalls;
pub(crate) use wrong_requests::WrongRequests;

use crate::evaluation::Evaluation;

/// A time without calls of over this many milliseconds is a pause, as between two bursts. It does
/// not count fully for the duration of the harm.
const PAUSE_MS: u64 = 15_000;
/// The shortest silence that ends an incident, in milliseconds.
const MIN_SILENCE_MS: u64 = 30_000;
/// The longest silence that an incident outlasts, in milliseconds.
const MAX_SILENCE_MS: u64 = 30 * 60_000;
/// The silence that ends an incident is this multiple of its longest pause, because clients that
/// have paused will pause again.
const SILENCE_PER_PAUSE: u64 = 2;

/// The silence that ends an incident, in milliseconds.
fn silence_ms(longest_pause_ms: u64) -> u64 {
    (SILENCE_PER_PAUSE * longest_pause_ms).clamp(MIN_SILENCE_MS, MAX_SILENCE_MS)
}

impl Evaluation<'_> {
    /// Whether an incident for harm can begin.
    fn is_free_of_incidents(&self) -> bool {
        self.circuit.incident.is_none() && !self.circuit.has_mode && self.circuit.shed.is_none()
    }
}
