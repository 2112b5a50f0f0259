//! Begins and ends the incidents of a closed circuit that sheds nothing, but harms its users.

mod lost_calls;
mod wrong_requests;

pub(crate) use lost_calls::LostCalls;
pub(crate) use wrong_requests::WrongRequests;

use crate::evaluation::Evaluation;

/// How long the harm must last, in milliseconds.
const LASTING_MS: u64 = 60_000;
/// A longer time without calls is a pause, in milliseconds.
const PAUSE_MS: u64 = 15_000;
/// The shortest silence that ends an incident, in milliseconds.
const SILENCE_MS: u64 = 30_000;
/// The longest such silence, in milliseconds.
const MAX_SILENCE_MS: u64 = 30 * 60_000;

/// The silence that ends an incident, in milliseconds. Clients that have paused will pause again.
fn silence_ms(longest_pause_ms: u64) -> u64 {
    (2 * longest_pause_ms).clamp(SILENCE_MS, MAX_SILENCE_MS)
}

impl Evaluation<'_> {
    /// Whether such an incident can begin.
    fn is_free_of_incidents(&self) -> bool {
        self.circuit.incident.is_none() && !self.circuit.has_mode && self.circuit.shed.is_none()
    }
}
