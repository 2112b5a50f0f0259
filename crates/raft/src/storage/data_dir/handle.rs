//! The data directory, as the tasks of a running node use it.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{DataDir, DataDirError};
use crate::storage::threads::{Threads, Unfinished};

/// Keeps the directory locked until [`DataDirHandle::close`]. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DataDirHandle {
    data_dir: Arc<Mutex<Option<Arc<DataDir>>>>,
    threads: Arc<dyn Threads>,
}

/// Why the data directory could not be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("this node is stopping")]
    Closed,
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

impl DataDirHandle {
    pub(crate) fn new(data_dir: DataDir, threads: Arc<dyn Threads>) -> Self {
        Self {
            data_dir: Arc::new(Mutex::new(Some(Arc::new(data_dir)))),
            threads,
        }
    }

    /// Runs `work` on a thread that may block.
    pub(crate) async fn write<T, W>(&self, work: W) -> Result<T, WriteError>
    where
        T: Send + 'static,
        W: FnOnce(&DataDir) -> Result<T, DataDirError> + Send + 'static,
    {
        let data_dir = self.data_dir.lock().clone().ok_or(WriteError::Closed)?;
        Ok(self.threads.blocking(move || work(&data_dir)).await??)
    }

    /// Releases the lock, once no write uses the directory any more.
    pub(crate) fn close(&self) {
        self.data_dir.lock().take();
    }
}
