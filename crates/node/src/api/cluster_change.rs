//! Changes members, leadership or the feature level, and records who did it.
//!
//! These changes are no commands, so their event is a command of its own. It follows the change,
//! and a refused change has none.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

use brama_core::command::RecordAction;
use brama_core::{Command, Machine};
use brama_raft::{AdminError, ProposeError, Replica};

use super::{Api, MAX_CATCH_UP};
use crate::access::{self, Caller};
use crate::errors;

/// How long a record waits for a leader. The change itself may cause an election.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Api {
    /// Makes a change in the name of the caller, and records it. `action`: for people. `change`
    /// must end by `deadline`.
    pub(super) async fn change_cluster<T, F>(
        &self,
        action: String,
        deadline: Instant,
        change: impl FnOnce(Replica) -> F,
    ) -> Result<T, Status>
    where
        T: Clone + Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let of_caller = self.replica.with_token(access::token());
        let change = change(of_caller.clone());
        let Some(caller) = self.recorded_caller() else {
            return change.await.map_err(errors::admin);
        };
        let of_node = self.replica.clone();
        let (send_result, result) = tokio::sync::oneshot::channel();
        // A task, because a client that disconnects must not prevent the record. It ends at its
        // deadlines, or when the replica stops.
        let recording = tokio::spawn(async move {
            let result = change.await;
            // The client may have given up.
            let _ = send_result.send(result.clone());
            match result {
                // The leader has accepted the token, even if it is revoked by now.
                Ok(_) => record_or_log(&of_node, &caller, &action).await,
                Err(AdminError::Unknown(_)) => {
                    record_or_log(&of_caller, &caller, &format!("outcome unknown: {action}")).await
                }
                Err(_) => {}
            }
        });
        // A late record does not change the result.
        let _ = tokio::time::timeout_at(deadline, recording).await;
        let stopped = |_| Err(AdminError::Unknown("this node is stopping".to_owned()));
        result.await.unwrap_or_else(stopped).map_err(errors::admin)
    }

    /// Removes a member in the name of the caller, and records it.
    pub(super) async fn remove_member(&self, id: u64, deadline: Instant) -> Result<(), Status> {
        let action = format!("remove node {id}");
        let Some(caller) = self.recorded_caller().filter(|_| id == self.replica.node_id()) else {
            let remove = move |replica: Replica| async move { replica.remove(id, deadline).await };
            return self.change_cluster(action, deadline, remove).await;
        };
        // A removed node cannot write. So it makes the leader's checks, records first, and corrects
        // the record if the leader refuses after all.
        self.replica.check_removal(id).await.map_err(errors::admin)?;
        let of_node = self.replica.clone();
        let of_caller = of_node.with_token(caller.token());
        let removal = tokio::spawn(async move {
            record(&of_caller, &caller, &action, deadline)
                .await
                .map_err(errors::propose)?;
            let Err(error) = of_caller.remove(id, deadline).await else {
                return Ok(());
            };
            let outcome = match error {
                AdminError::Unknown(_) => "outcome unknown",
                _ => "not done",
            };
            record_or_log(&of_node, &caller, &format!("{outcome}: {action}")).await;
            Err(errors::admin(error))
        });
        match tokio::time::timeout_at(deadline, removal).await {
            Ok(Ok(result)) => result,
            _ => Err(errors::admin(AdminError::Unknown(
                "no response before the deadline".to_owned(),
            ))),
        }
    }

    /// `None`: the node has no access control, or the cluster has no such events yet.
    fn recorded_caller(&self) -> Option<Caller> {
        access::current().filter(|_| self.replica.read(Machine::feature_level).has_tokens())
    }
}

async fn record_or_log(replica: &Replica, caller: &Caller, action: &str) {
    if let Err(error) = record(replica, caller, action, Instant::now() + RECORD_TIMEOUT).await {
        tracing::warn!(%error, action, %caller, "the audit may lack a change of the cluster");
    }
}

/// Repeats the command while its outcome is unknown: two events are better than none.
async fn record(
    replica: &Replica,
    caller: &Caller,
    action: &str,
    deadline: Instant,
) -> Result<(), ProposeError> {
    let mut record = RecordAction {
        action: action.into(),
        caller: Default::default(),
    };
    caller.sign(&mut record.caller);
    let command = Command::RecordAction(Box::new(record));
    loop {
        match replica.propose(command.clone(), deadline).await {
            Ok((_, applied)) => {
                replica.catch_up(applied, MAX_CATCH_UP).await;
                return Ok(());
            }
            Err(ProposeError::Unknown { .. } | ProposeError::Overloaded) if Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}
