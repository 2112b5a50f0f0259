//! Writes the evidence of a run to its folder, and reads it again, so that other or later versions
//! of the checks can be applied to it.
//!
//! The files contain one JSON object a line: `circuits.jsonl`, `history.jsonl`, `events.jsonl`,
//! `faults.jsonl`, `spans.jsonl`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use brama_proto::v1;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::check::Evidence;
use crate::circuits::{Circuits, Opening, Spec};
use crate::history::Action;
use crate::ledger::SeenEvent;
use crate::time::Micros;

const CIRCUITS: &str = "circuits.jsonl";
const HISTORY: &str = "history.jsonl";
const EVENTS: &str = "events.jsonl";
const FAULTS: &str = "faults.jsonl";
const SPANS: &str = "spans.jsonl";

#[derive(Serialize, Deserialize)]
struct Circuit {
    scope: Option<String>,
    identifier: String,
    /// A readable form of the policy.
    policy: String,
    /// The policy in the protocol's encoding, in hexadecimal.
    encoded: String,
    opening: Opening,
    max_probes: u32,
}

#[derive(Serialize, Deserialize)]
struct Event {
    revision: u64,
    /// When the event first arrived at a subscriber.
    arrived: Micros,
    /// A readable form of the event.
    event: String,
    /// The event in the protocol's encoding, in hexadecimal.
    encoded: String,
}

/// Writes the evidence to a folder.
///
/// # Errors
/// If a file cannot be written.
pub fn write(folder: &Path, evidence: &Evidence) -> anyhow::Result<()> {
    let circuits = evidence.circuits.iter().map(|(_, spec)| Circuit {
        scope: spec.name.scope.clone(),
        identifier: spec.name.identifier.clone(),
        policy: format!("{:?}", spec.policy),
        encoded: hex::encode(spec.policy.encode_to_vec()),
        opening: spec.opening,
        max_probes: spec.max_probes,
    });
    let events = evidence.events.values().map(|seen| Event {
        revision: seen.event.revision,
        arrived: seen.arrived,
        event: format!("{:?}", seen.event),
        encoded: hex::encode(seen.event.encode_to_vec()),
    });
    write_lines(&folder.join(CIRCUITS), circuits)?;
    write_lines(&folder.join(HISTORY), evidence.ops.iter())?;
    write_lines(&folder.join(EVENTS), events)?;
    write_lines(&folder.join(FAULTS), &evidence.faults)?;
    write_lines(&folder.join(SPANS), &evidence.spans)
}

fn decode<M: Message + Default>(hexadecimal: &str) -> anyhow::Result<M> {
    Ok(M::decode(hex::decode(hexadecimal)?.as_slice())?)
}

/// Reads the evidence that [`write()`] wrote to a folder.
///
/// # Errors
/// If a file is missing, or a line of it is invalid.
pub fn read(folder: &Path) -> anyhow::Result<Evidence> {
    let mut circuits = Circuits::default();
    for line in read_lines::<Circuit>(&folder.join(CIRCUITS))? {
        let policy = decode(&line.encoded)
            .with_context(|| format!("{} in {CIRCUITS} has no valid policy", line.identifier))?;
        circuits.extend([Spec {
            name: v1::CircuitName {
                scope: line.scope,
                identifier: line.identifier,
            },
            policy,
            opening: line.opening,
            max_probes: line.max_probes,
        }]);
    }
    let mut events = BTreeMap::new();
    for line in read_lines::<Event>(&folder.join(EVENTS))? {
        let event = decode(&line.encoded)
            .with_context(|| format!("revision {} in {EVENTS} is not a valid event", line.revision))?;
        events.insert(line.revision, SeenEvent::new(event, line.arrived));
    }
    let ops: Vec<crate::history::Op> = read_lines(&folder.join(HISTORY))?;
    let kinds = Action::KINDS
        .into_iter()
        .filter(|kind| ops.iter().any(|op| op.action.kind() == *kind));
    Ok(Evidence {
        circuits: Arc::new(circuits),
        kinds: kinds.collect(),
        ops: ops.into(),
        events,
        faults: read_lines(&folder.join(FAULTS))?,
        spans: read_lines(&folder.join(SPANS))?,
    })
}

/// Writes one JSON object a line.
///
/// # Errors
/// If the file cannot be written.
pub fn write_lines<T: Serialize>(path: &Path, lines: impl IntoIterator<Item = T>) -> anyhow::Result<()> {
    let write = || {
        let mut file = BufWriter::new(std::fs::File::create(path)?);
        for line in lines {
            serde_json::to_writer(&mut file, &line)?;
            file.write_all(b"\n")?;
        }
        file.flush()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

fn read_lines<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Vec<T>> {
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut lines = Vec::new();
    for (n, line) in BufReader::new(file).lines().enumerate() {
        let read = line
            .map_err(anyhow::Error::from)
            .and_then(|line| Ok(serde_json::from_str(&line)?));
        lines.push(read.with_context(|| format!("line {} of {}", n + 1, path.display()))?);
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::EventType;

    use super::*;
    use crate::check;
    use crate::check::samples::{Sample, outcome};

    #[test]
    fn written_evidence_is_read_unchanged() {
        let mut story = Sample::new(2);
        let batch = story.report("FS", Some(9));
        story.event(outcome(EventType::Failure, 1, &batch));
        let evidence = story.evidence();
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), &evidence).unwrap();
        let again = read(folder.path()).unwrap();
        assert_eq!(format!("{:?}", again.ops), format!("{:?}", evidence.ops));
        assert_eq!(format!("{:?}", again.events), format!("{:?}", evidence.events));
        let circuits = |evidence: &Evidence| format!("{:?}", evidence.circuits.iter().collect::<Vec<_>>());
        assert_eq!(circuits(&again), circuits(&evidence));
        let found = |evidence| format!("{:?}", check::all(evidence));
        assert_eq!(found(&again), found(&evidence));
    }

    #[test]
    fn a_file_that_is_missing_or_torn_is_named() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), &Sample::new(1).evidence()).unwrap();
        std::fs::write(folder.path().join(HISTORY), "{\"id\":0").unwrap();
        let torn = format!("{:#}", read(folder.path()).unwrap_err());
        assert!(torn.contains("line 1 of") && torn.contains(HISTORY), "{torn}");
        std::fs::remove_file(folder.path().join(CIRCUITS)).unwrap();
        let missing = format!("{:#}", read(folder.path()).unwrap_err());
        assert!(missing.contains(CIRCUITS), "{missing}");
    }
}
