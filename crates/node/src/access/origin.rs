//! Where the running request comes from, also on a node without access control.

use std::net::IpAddr;
use std::sync::Arc;

use super::caller::{self, Grant};

tokio::task_local! {
    static ADDRESS: IpAddr;
}

/// The sender of a request, as the list of clients shows it. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    grant: Option<Arc<Grant>>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_encrypted: bool,
}

impl Origin {
    /// Of the running request.
    pub(crate) fn current() -> Self {
        match caller::current() {
            Some(caller) => Self {
                grant: Some(caller.grant),
                address: Some(caller.from),
                is_encrypted: caller.is_encrypted,
            },
            None => Self {
                grant: None,
                address: ADDRESS.try_with(|address| *address).ok(),
                is_encrypted: false,
            },
        }
    }

    /// The name of its token. Empty: it has none.
    pub(crate) fn token(&self) -> &str {
        self.grant
            .as_ref()
            .and_then(|grant| grant.name.as_deref())
            .unwrap_or_default()
    }
}

/// Runs a request from this address, on a node without access control.
pub(super) fn run_from<F: Future>(address: IpAddr, request: F) -> impl Future<Output = F::Output> {
    ADDRESS.scope(address, request)
}
