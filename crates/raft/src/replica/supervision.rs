//! Tasks without which a node cannot work.
//!
//! When a task ends, nothing shows it: its messages are lost, and everything else continues. So the
//! node fails if one of these tasks returns or panics before it was asked to stop. Its health
//! checks fail at once, it hands over leadership, and the process exits to be started again.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{AbortHandle, Abortable, Aborted};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::context::NodeContext;

/// Fails the node when one of its tasks ends too early. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Supervisor {
    node: Arc<NodeContext>,
    running: Arc<Mutex<BTreeMap<&'static str, AbortHandle>>>,
}

impl Supervisor {
    pub(crate) fn new(node: Arc<NodeContext>) -> Self {
        Self {
            node,
            running: Arc::default(),
        }
    }

    /// The names of all running tasks.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.running.lock().keys().copied().collect()
    }

    /// Ends a task at its next await.
    pub(crate) fn abort(&self, name: &str) {
        if let Some(task) = self.running.lock().get(name) {
            task.abort();
        }
    }

    /// Wraps a task that must run until `stop` is cancelled.
    pub(crate) fn supervise<T: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        stop: CancellationToken,
        task: T,
    ) -> impl Future<Output = ()> + Send + use<T> {
        let task = task.map(|()| Some("it returned".to_owned()));
        self.wrap(name, stop, task)
    }

    /// Wraps a task that may return when its work is done, but must not panic.
    pub(crate) fn supervise_until_done<T: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        task: T,
    ) -> impl Future<Output = ()> + Send + use<T> {
        self.wrap(name, self.node.stop.clone(), task.map(|()| None))
    }

    /// `task` returns why it should not have ended, or `None`.
    fn wrap<T: Future<Output = Option<String>> + Send>(
        &self,
        name: &'static str,
        stop: CancellationToken,
        task: T,
    ) -> impl Future<Output = ()> + Send + use<T> {
        let (handle, registration) = AbortHandle::new_pair();
        self.running.lock().insert(name, handle);
        let task = Abortable::new(AssertUnwindSafe(task).catch_unwind(), registration);
        let (node, running) = (self.node.clone(), self.running.clone());
        async move {
            let problem = match task.await {
                Ok(Ok(problem)) => problem,
                Ok(Err(panic)) => Some(format!("it panicked: {}", panic_message(&*panic))),
                Err(Aborted) => Some("it was aborted".to_owned()),
            };
            running.lock().remove(name);
            if let Some(problem) = problem
                && !stop.is_cancelled()
            {
                node.fail(format!(
                    "the task {name:?} ended unexpectedly ({problem}), and the node cannot work without it: start the node again"
                ));
            }
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("no message")
}
