//! Runs clients of `crates/client` on the host of the clients.

use tokio::runtime::{Builder, Handle, Runtime};

use super::*;
use crate::hosts::Hosts;

/// A runtime whose threads are on the host of the clients, and so are its sockets.
pub(crate) struct ClientHost {
    pub(crate) handle: Handle,
    runtime: Option<Runtime>,
}

impl ClientHost {
    pub(crate) fn new(hosts: &Hosts) -> Result<Self> {
        // A thread inherits the network namespace of the thread that starts it.
        let start = || Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = hosts.clients().run(start)??;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for ClientHost {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
