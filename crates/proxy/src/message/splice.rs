//! Puts bytes that hyper cannot write among those that it does.
//!
//! hyper writes no interim response, no trailer that was not announced, and no target with bytes
//! that a URL must escape. The owner of a socket adds them while hyper's buffer is empty.

use std::io::{self, IoSlice};
use std::task::{Poll, ready};

use bytes::{Buf, BytesMut};

#[derive(Debug, Default)]
pub(crate) struct Splice {
    /// These go out before hyper's next bytes.
    inserted: BytesMut,
    /// So many of the next bytes are left out.
    replaced: usize,
}

impl Splice {
    /// Sends `bytes` in place of the next `count` bytes, whether hyper or this method adds those.
    pub(crate) fn replace(&mut self, count: usize, bytes: &[u8]) {
        let left_out = self.replaced.min(bytes.len());
        self.inserted.extend_from_slice(&bytes[left_out..]);
        self.replaced = self.replaced - left_out + count;
    }

    /// The number of inserted bytes that are not written.
    pub(crate) fn waiting(&self) -> usize {
        self.inserted.len()
    }

    /// Writes the inserted bytes.
    pub(crate) fn poll_drain(
        &mut self,
        mut write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        while !self.inserted.is_empty() {
            match ready!(write(&[IoSlice::new(&self.inserted)]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.inserted.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes bytes of hyper. Those that are left out count as written.
    pub(crate) fn poll_write(
        &mut self,
        parts: &[IoSlice<'_>],
        mut write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_drain(&mut write))?;
        if self.replaced == 0 {
            return write(parts);
        }
        let left_out = self.replaced.min(parts.iter().map(|part| part.len()).sum());
        self.replaced -= left_out;
        Poll::Ready(Ok(left_out))
    }
}
