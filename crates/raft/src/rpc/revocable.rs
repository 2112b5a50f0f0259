//! A stream that can be taken back from its reader.

use std::sync::Arc;
use std::task::{Poll, Waker};

use futures::{Stream, StreamExt};
use parking_lot::Mutex;

struct Shared<S> {
    stream: Option<S>,
    reader: Option<Waker>,
}

/// When this is dropped, it drops the original stream, even if the reader never polls again.
pub(crate) struct RevokeOnDrop<S>(Arc<Mutex<Shared<S>>>);

/// Returns the items of `stream` until the guard is dropped.
pub(crate) fn revocable<S: Stream + Unpin>(stream: S) -> (impl Stream<Item = S::Item>, RevokeOnDrop<S>) {
    let shared = Arc::new(Mutex::new(Shared {
        stream: Some(stream),
        reader: None,
    }));
    let guard = RevokeOnDrop(shared.clone());
    let items = futures::stream::poll_fn(move |context| {
        let mut shared = shared.lock();
        let Some(stream) = &mut shared.stream else {
            return Poll::Ready(None);
        };
        let item = stream.poll_next_unpin(context);
        if item.is_pending() {
            shared.reader = Some(context.waker().clone());
        }
        item
    });
    (items, guard)
}

impl<S> Drop for RevokeOnDrop<S> {
    fn drop(&mut self) {
        let mut shared = self.0.lock();
        shared.stream = None;
        if let Some(reader) = shared.reader.take() {
            reader.wake();
        }
    }
}
