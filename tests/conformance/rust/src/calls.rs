//! The command `calls`.

use std::cell::Cell;
use std::fmt::Display;
use std::time::Duration;

use brama_client::{CallError, Circuit, CircuitName, Client, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Fallible;

#[derive(Deserialize)]
pub(crate) struct Calls {
    name: CircuitName,
    outcomes: String,
    error: Option<String>,
    nested: Option<bool>,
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
    not_made: Cell<Option<Error>>,
}

impl Calls {
    pub(crate) async fn make(self, client: &Client) -> Fallible<Value> {
        let caller = Caller {
            circuit: client.named(self.name),
            limit: self.timeout_ms.map(Duration::from_millis),
            admitted: Cell::new(0),
            rejected: Cell::new(0),
            message: Cell::default(),
            not_made: Cell::new(None),
        };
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
            if let Some(error) = caller.not_made.take() {
                return Err(error.into());
            }
        }
        let (admitted, rejected) = (caller.admitted.get(), caller.rejected.get());
        Ok(json!({ "admitted": admitted, "rejected": rejected, "message": caller.message.take() }))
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
            Err(CallError::Cluster(error)) => self.not_made.set(Some(error)),
        }
        is_success
    }
}
