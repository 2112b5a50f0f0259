//! Inserts bytes that hyper cannot write into hyper's output.
//!
//! hyper writes no interim response, no trailer that was not announced, and no head that it has not
//! parsed. The owner of a socket adds them while hyper's buffer is empty.

use std::io;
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

    pub(crate) fn poll_drain(
        &mut self,
        mut write: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        while !self.inserted.is_empty() {
            match ready!(write(&self.inserted))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.inserted.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes bytes of hyper. Those after a replaced part only join the inserted ones, so that
    /// [`Splice::poll_drain`] sends both in one packet.
    pub(crate) fn poll_write(
        &mut self,
        bytes: &[u8],
        mut write: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if self.replaced > 0 {
            self.replace(0, bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_drain(&mut write))?;
        write(bytes)
    }
}
