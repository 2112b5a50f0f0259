//! The memory budget that all requests on the client port share.
//!
//! ```text
//! a request arrives   ->   is decoded and processed   ->   a read has a large response
//!   the bytes so far         an estimate of its cost         the bytes, until they are written
//!   [upload]                 [cost]                          [large_response]
//! ```
//!
//! A request that does not fit is refused at once. Two rules keep large requests from locking out
//! others: a request takes at most half of what is free, and reports have a part of their own.
//!
//! [upload]: super::upload
//! [cost]: super::cost
//! [large_response]: super::large_response

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use brama_proto::status;
use tonic::Status;

use crate::overloaded::RETRY_AFTER;

/// For the requests of a part that are still arriving. The largest body fits into half of it.
const RECEIVING_BYTES: usize = 32 << 20;
/// For the requests of a part that are complete.
const PROCESSING_BYTES: usize = 128 << 20;
/// No request counts as more, so each one fits on a node that has little else to do. The limits of
/// a request keep its real cost near this.
pub(crate) const MAX_COST: usize = 40 << 20;

/// The methods that a fleet needs for its reports, permits and views.
const OF_FLEET: [&str; 7] = [
    "/brama.v1.Circuits/Acquire",
    "/brama.v1.Circuits/Failure",
    "/brama.v1.Circuits/Report",
    "/brama.v1.Circuits/ReportStream",
    "/brama.v1.Circuits/Success",
    "/brama.v1.Fleet/Sync",
    "/brama.v1.Fleet/Watch",
];

/// The budget of a node.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    of_fleet: Part,
    of_others: Part,
}

impl Budget {
    /// The part for the method with this path.
    pub(crate) fn part(&self, path: &str) -> Part {
        match OF_FLEET.contains(&path) {
            true => self.of_fleet.clone(),
            false => self.of_others.clone(),
        }
    }
}

/// A part of the budget. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Part(Arc<Used>);

#[derive(Debug, Default)]
struct Used {
    receiving: AtomicUsize,
    processing: AtomicUsize,
}

impl Part {
    /// An empty reservation.
    pub(crate) fn reservation(&self) -> Reservation {
        Reservation {
            part: self.clone(),
            receiving: 0,
            processing: 0,
        }
    }
}

/// The budget has no room for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverBudget;

impl From<OverBudget> for Status {
    fn from(_: OverBudget) -> Self {
        let text = "other requests use the memory that this node has for them; nothing was changed";
        status::overloaded(text, RETRY_AFTER)
    }
}

/// The bytes that a request holds, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    part: Part,
    receiving: usize,
    processing: usize,
}

impl Reservation {
    /// Holds this many bytes in all for a message that is still arriving.
    pub(crate) fn receive(&mut self, bytes: usize) -> Result<(), OverBudget> {
        let used = &self.part.0.receiving;
        resize(used, RECEIVING_BYTES, &mut self.receiving, bytes, bytes)
    }

    /// Holds the cost of a complete request, in place of all that it held before.
    pub fn process(&mut self, cost: usize) -> Result<(), OverBudget> {
        self.end_receiving();
        let (used, cost) = (&self.part.0.processing, cost.min(MAX_COST));
        resize(used, PROCESSING_BYTES, &mut self.processing, cost, cost)
    }

    /// Also holds the cost of a further message of a stream. Returns the bytes to release later.
    pub(crate) fn process_further(&mut self, cost: usize) -> Result<usize, OverBudget> {
        let (used, cost) = (&self.part.0.processing, cost.min(MAX_COST));
        let total = self.processing + cost;
        resize(used, PROCESSING_BYTES, &mut self.processing, total, cost)?;
        Ok(cost)
    }

    /// Releases the cost of a message of a stream.
    pub(crate) fn release(&mut self, cost: usize) {
        let rest = self.processing.saturating_sub(cost);
        shrink(&self.part.0.processing, &mut self.processing, rest);
    }

    /// Releases what [`Self::receive`] holds.
    pub fn end_receiving(&mut self) {
        shrink(&self.part.0.receiving, &mut self.receiving, 0);
    }

    /// The bytes for complete messages.
    pub(crate) fn processing(&self) -> usize {
        self.processing
    }

    /// Whether the budget has no room to receive a request of the maximum size.
    pub(crate) fn is_receiving_scarce(&self) -> bool {
        self.part.0.receiving.load(Relaxed) > RECEIVING_BYTES / 2
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.end_receiving();
        self.release(self.processing);
    }
}

/// Changes `held`, which is a part of `used`. It grows only if `spare` bytes stay free.
fn resize(
    used: &AtomicUsize,
    max: usize,
    held: &mut usize,
    wanted: usize,
    spare: usize,
) -> Result<(), OverBudget> {
    if wanted <= *held {
        shrink(used, held, wanted);
        return Ok(());
    }
    let grown = |used: usize| Some(used + wanted - *held).filter(|used| used + spare <= max);
    used.try_update(Relaxed, Relaxed, grown).map_err(|_| OverBudget)?;
    *held = wanted;
    Ok(())
}

fn shrink(used: &AtomicUsize, held: &mut usize, rest: usize) {
    if rest < *held {
        used.fetch_sub(std::mem::replace(held, rest) - rest, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use brama_core::limits::MAX_APPLY_BYTES;

    use super::*;

    /// As many requests with this cost as fit.
    fn fill(part: &Part, cost: usize) -> Vec<Reservation> {
        let next = || {
            let mut reservation = part.reservation();
            reservation.process(cost).ok().map(|()| reservation)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn large_requests_leave_room_for_smaller_ones_and_for_reports() {
        let budget = Budget::default();
        let others = budget.part("/brama.v1.Policies/Diff");
        let held = [usize::MAX, 1 << 20, 1 << 10].map(|cost| fill(&others, cost));
        assert_eq!(held.each_ref().map(Vec::len), [2, 47, 1023]);
        assert_eq!(fill(&budget.part("/brama.v1.Fleet/Sync"), usize::MAX).len(), 2);
        drop(held);
        assert_eq!(others.0.processing.load(Relaxed), 0);
    }

    #[test]
    fn the_largest_body_fits_unless_slow_senders_have_to_give_way() {
        let part = Part::default();
        let mut slow = [(); 2].map(|()| part.reservation());
        for reservation in &mut slow {
            reservation.receive(RECEIVING_BYTES / 4).unwrap();
        }
        let mut largest = part.reservation();
        assert!(!largest.is_receiving_scarce());
        largest.receive(2 * MAX_APPLY_BYTES).unwrap();
        assert!(largest.is_receiving_scarce());
        largest.process(usize::MAX).unwrap();
        drop(slow);
        assert_eq!(part.0.receiving.load(Relaxed), 0);
    }
}
