//! The commands `calls` and `fan_out`.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::time::Duration;

use brama_client::{CallError, Circuit, CircuitName, Client, Error};
use futures::FutureExt;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Fallible;

#[derive(Deserialize)]
pub(crate) struct Calls {
    name: CircuitName,
    outcomes: String,
    error: Option<String>,
    nested: Option<bool>,
    inside: Option<bool>,
    timeout_ms: Option<u64>,
    takes_ms: Option<u64>,
}

/// The calls of one command.
struct Caller {
    circuit: Circuit,
    limit: Option<Duration>,
    admitted: Cell<u64>,
    rejected: Cell<u64>,
    /// The text of the last rejection.
    message: Cell<String>,
    not_made: RefCell<Option<Error>>,
}

impl Calls {
    pub(crate) async fn make(self, client: &Client) -> Fallible<Value> {
        let caller = Caller {
            circuit: client.named(self.name.clone()),
            limit: self.timeout_ms.map(Duration::from_millis),
            admitted: Cell::new(0),
            rejected: Cell::new(0),
            message: Cell::default(),
            not_made: RefCell::new(None),
        };
        if self.inside == Some(true) {
            caller.call(self.make_each(&caller).map(Ok)).await;
        } else {
            self.make_each(&caller).await;
        }
        if let Some(error) = caller.not_made.take() {
            return Err(error.into());
        }
        let (admitted, rejected) = (caller.admitted.get(), caller.rejected.get());
        Ok(json!({ "admitted": admitted, "rejected": rejected, "message": caller.message.take() }))
    }

    async fn make_each(&self, caller: &Caller) {
        let error = self.error.as_deref().unwrap_or_default();
        for letter in self.outcomes.chars() {
            let work = async {
                if let Some(ms) = self.takes_ms {
                    tokio::time::sleep(Duration::from_millis(ms)).await;
                }
                if letter == 'f' { Err(error) } else { Ok(()) }
            };
            if self.nested == Some(true) {
                caller
                    .call(async { caller.call(work).await.then_some(()).ok_or(error) })
                    .await;
            } else {
                caller.call(work).await;
            }
            if caller.not_made.borrow().is_some() {
                break;
            }
        }
    }
}

#[derive(Deserialize)]
pub(crate) struct FanOut {
    name: CircuitName,
    count: usize,
    takes_ms: u64,
    timeout_ms: u64,
}

impl FanOut {
    pub(crate) async fn make(self, client: &Client) -> Value {
        let (circuit, admitted, succeeded) = (client.named(self.name), Cell::new(0), Cell::new(0));
        let work = async || {
            admitted.set(admitted.get() + 1);
            tokio::time::sleep(Duration::from_millis(self.takes_ms)).await;
            succeeded.set(succeeded.get() + 1);
            Ok::<_, &str>(())
        };
        let calls =
            (0..self.count).map(|_| circuit.call_within(Duration::from_millis(self.timeout_ms), work()));
        let _ = futures::future::try_join_all(calls).await;
        json!({ "admitted": admitted.get(), "succeeded": succeeded.get() })
    }
}

impl Caller {
    /// Returns whether the call has succeeded.
    async fn call(&self, work: impl Future<Output = Result<(), &str>>) -> bool {
        match self.limit {
            Some(limit) => self.count(self.circuit.call_within(limit, work).await),
            None => self.count(self.circuit.call(work).await),
        }
    }

    fn count<E: Display>(&self, result: Result<(), CallError<E>>) -> bool {
        let is_success = result.is_ok();
        match result {
            Ok(()) | Err(CallError::Inner(_)) => self.admitted.set(self.admitted.get() + 1),
            Err(error @ CallError::Rejected { .. }) => {
                self.rejected.set(self.rejected.get() + 1);
                self.message.set(error.to_string());
            }
            Err(CallError::Cluster(error)) => *self.not_made.borrow_mut() = Some(error),
        }
        is_success
    }
}
