//! Collects a message that arrives in parts, within the [budget](super::budget).
//!
//! It counts as what has arrived, and not as what its sender has announced. A slow sender keeps
//! that memory only while nobody else needs it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Sleep};

use crate::budget::{OverBudget, Reservation};
use crate::test_timers::lengthened;

/// A message up to this size does not count, and always arrives. Its connection takes more.
const FREE_BYTES: usize = 4096;
/// How long a message may take while memory is scarce.
const MAX_TIME_IF_SCARCE: Duration = Duration::from_secs(2);

/// The beginning of a message.
#[derive(Default)]
pub struct Upload {
    bytes: Vec<u8>,
    /// When to look at the budget next. Set while the bytes count.
    check: Option<Pin<Box<Sleep>>>,
}

impl Upload {
    /// What has arrived.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds a part. The whole message has at most `max_bytes`.
    pub fn append(
        &mut self,
        part: &[u8],
        max_bytes: usize,
        reservation: &mut Reservation,
    ) -> Result<(), OverBudget> {
        let length = self.bytes.len() + part.len();
        if length > self.bytes.capacity() {
            let capacity = length.next_power_of_two().min(max_bytes).max(length);
            self.count(capacity, reservation)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(part);
        Ok(())
    }

    /// Counts this many bytes as waiting for the sender.
    pub(crate) fn count(&mut self, bytes: usize, reservation: &mut Reservation) -> Result<(), OverBudget> {
        if bytes > FREE_BYTES {
            reservation.receive(bytes)?;
            self.check
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(lengthened(MAX_TIME_IF_SCARCE))));
        }
        Ok(())
    }

    /// Whether the message has taken long, and others need its memory.
    pub(crate) fn must_give_way(&self, reservation: &Reservation) -> bool {
        let is_due = |check: &Pin<Box<Sleep>>| check.deadline() <= Instant::now();
        self.check.as_ref().is_some_and(is_due) && reservation.is_receiving_scarce()
    }

    /// Ready when the message must give way. Poll it while the next part is missing.
    pub fn poll_give_way(&mut self, cx: &mut Context<'_>, reservation: &Reservation) -> Poll<OverBudget> {
        let Some(check) = &mut self.check else {
            return Poll::Pending;
        };
        loop {
            ready!(check.as_mut().poll(cx));
            if reservation.is_receiving_scarce() {
                return Poll::Ready(OverBudget);
            }
            check.as_mut().reset(Instant::now() + MAX_TIME_IF_SCARCE);
        }
    }

    /// Takes what has arrived. It counts until the reservation changes.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(self).bytes.into()
    }

    /// Frees all but the first bytes, which must be few.
    pub(crate) fn truncate(&mut self, length: usize, reservation: &mut Reservation) {
        self.bytes.truncate(length);
        self.bytes.shrink_to_fit();
        self.check = None;
        reservation.end_receiving();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::timeout;

    use super::super::budget::Part;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_sender_gives_way_only_when_memory_is_scarce() {
        let (part, megabyte) = (Part::default(), vec![0; 1 << 20]);
        let begin = || {
            let (mut upload, mut reservation) = (Upload::default(), part.reservation());
            upload.append(&megabyte, usize::MAX, &mut reservation).ok()?;
            Some((upload, reservation))
        };
        let (mut upload, reservation) = begin().unwrap();
        let mut gives_way = async |time| {
            let refusal = poll_fn(|cx| upload.poll_give_way(cx, &reservation));
            timeout(time, refusal).await.is_ok()
        };
        assert!(!gives_way(100 * MAX_TIME_IF_SCARCE).await);
        let _others: Vec<_> = std::iter::from_fn(begin).collect();
        assert!(gives_way(2 * MAX_TIME_IF_SCARCE).await);
        let small = Upload::default().append(&[0; 100_000], usize::MAX, &mut part.reservation());
        assert_eq!(small, Ok(()));
    }
}
