//! Copies from other nodes what the history of this one lacks.
//!
//! Complete minutes are equal on all nodes. So a node compares which minutes the others have, and
//! copies the hours in which it has fewer. That repairs damaged and removed days, and gives a new
//! node the history of its cluster.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Code;

use brama_history::{Day, History, StoreError};
use brama_proto::internal as pb;

use super::peers::{day_minutes, headers_of, records_of};
use super::{HistoryState, Shared};
use crate::background;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long another node may take to answer, and for each part of an hour.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages of another node that wait to be written.
const MAX_WAITING: usize = 4;

/// Runs until it is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(history) = shared.history.get().cloned() else {
            continue;
        };
        maintain(&shared, &history).await;
        if *shared.state.lock() != HistoryState::Recording {
            continue;
        }
        let me = shared.replica.node_id();
        for member in shared.replica.status().members {
            if member.node_id != me
                && let Err(problem) = copy_from(&shared, &history, member.node_id).await
            {
                tracing::debug!(
                    node = member.node_id,
                    problem,
                    "cannot copy history from this node"
                );
            }
        }
    }
}

/// Keeps the limits, and finds damage.
async fn maintain(shared: &Arc<Shared>, history: &Arc<History>) {
    let (shared, history) = (shared.clone(), history.clone());
    let work = move || {
        let config = &shared.config;
        let Some(keep) = config.keep else { return };
        history.maintain(shared.replica.now(), keep, config.max_bytes);
        while !shared.is_stopping() && history.check_next() {}
        *shared.usage.lock() = history.usage();
    };
    if let Err(error) = background::run(work).await {
        tracing::warn!(%error, "the history could not be checked");
    }
}

async fn copy_from(shared: &Arc<Shared>, history: &Arc<History>, member: u64) -> Result<(), String> {
    let Some(keep) = shared.config.keep else {
        return Ok(());
    };
    let answer = match timeout(ANSWER_TIMEOUT, shared.replica.minutes_of(member)).await {
        Ok(Ok(answer)) => answer,
        // A node without history.
        Ok(Err(status)) if status.code() == Code::Unimplemented => return Ok(()),
        Ok(Err(status)) => return Err(status.to_string()),
        Err(_) => return Err("no answer in time".to_owned()),
    };
    let now = shared.replica.now();
    let missing = {
        let history = history.clone();
        let compare = move || history.missing(&day_minutes(&answer), now, keep);
        background::run(compare).await?
    };
    let (mut copied, hours) = (0, missing.len());
    for (day, hour) in missing {
        if *shared.state.lock() != HistoryState::Recording {
            return Ok(());
        }
        copied += copy_hour(shared, history, member, day, hour).await?;
    }
    if copied > 0 {
        tracing::info!(
            node = member,
            minutes = copied,
            hours,
            "copied missing history from another node"
        );
    }
    Ok(())
}

/// Returns the number of minutes that were copied.
async fn copy_hour(
    shared: &Arc<Shared>,
    history: &Arc<History>,
    member: u64,
    day: Day,
    hour: u8,
) -> Result<u64, String> {
    let request = pb::HourRequest {
        day: day.number(),
        hour: hour.into(),
    };
    let opened = timeout(ANSWER_TIMEOUT, shared.replica.hour_of(member, request)).await;
    let opened = opened.map_err(|_| "no answer in time".to_owned())?;
    let mut stream = opened.map_err(|status| status.to_string())?;
    let (send, received) = mpsc::channel(MAX_WAITING);
    let history = history.clone();
    let writing = tokio::spawn(background::run(move || write(&history, day, received)));
    let mut problem = None;
    loop {
        let next = match timeout(ANSWER_TIMEOUT, stream.message()).await {
            Ok(Ok(Some(next))) => next,
            Ok(Ok(None)) => break,
            Ok(Err(status)) => {
                problem = Some(status.to_string());
                break;
            }
            Err(_) => {
                problem = Some("the answer stopped".to_owned());
                break;
            }
        };
        if send.send(next).await.is_err() {
            // Writing has failed, and says why.
            break;
        }
    }
    drop(send);
    let written = writing.await.map_err(|error| error.to_string())?;
    let copied = written?.map_err(|error| error.to_string())?;
    match problem {
        // Minutes of which all records have arrived are complete.
        Some(problem) if copied == 0 => Err(problem),
        _ => Ok(copied),
    }
}

fn write(
    history: &History,
    day: Day,
    mut received: mpsc::Receiver<pb::HourResponse>,
) -> Result<u64, StoreError> {
    let Some(first) = received.blocking_recv() else {
        return Ok(0);
    };
    let mut copying = history.copy(day, headers_of(&first))?;
    let mut next = Some(first);
    while let Some(response) = next {
        for circuit in response.circuits {
            copying.add(records_of(circuit))?;
        }
        next = received.blocking_recv();
    }
    history.finish_copy(copying)
}
