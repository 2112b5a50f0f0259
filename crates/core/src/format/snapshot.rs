//! Frozen states, and their encoding in snapshots.
//!
//! ```text
//! magic (8) · version (4) · feature level (4)
//!   · head · profiles · tokens · webhooks · entries · kept settings
//!   · answers · services · circuits · sessions · events · xxh3 (8)
//! ```
//!
//! Numbers in parentheses are sizes in bytes. All integers are big-endian. The hash covers
//! everything before it. Snapshots of version 2 contain no feature level: theirs is the first. The
//! feature level of the state determines which version is written, so that all members can read it.
//!
//! The parts from the head to the events are records: a length (4) and a postcard
//! encoding. They are written and read one by one, so a snapshot is never in memory as a whole.
//!
//! A record can have any length, because a state that cannot be written would stop all nodes. The
//! largest is a circuit with all suspensions and two full windows of calls: about 8 MiB.

use std::io::{self, Read, Write};
use std::sync::Arc;

use imbl::OrdMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::access::Tokens;
use crate::circuit::Circuit;
use crate::command::Bootstrap;
use crate::command::eviction::EvictionCandidates;
use crate::event::Event;
use crate::event::event_log::EventLog;
use crate::feature_level::{self, FeatureLevel};
use crate::mutants::{self, Mutant};
use crate::policy::{GlobalOptions, Policy};
use crate::tables::bulk_queue::BulkQueue;
use crate::tables::circuit_table::Circuits;
use crate::tables::cluster_state::{ClusterState, Sweeps};
use crate::tables::name_index::NameIndex;
use crate::tables::policy_interner::PolicyInterner;
use crate::tables::profile_table::Profiles;
use crate::tables::session::Session;
use crate::types::ids::{CircuitId, ClusterId, Name};
use crate::types::stalls::Stalls;
use crate::types::time::ClusterTime;
use crate::webhook::Webhooks;

const MAGIC: &[u8; 8] = b"BRAMASTA";
/// The format versions of snapshots at the first feature level and at later ones. Builds before the
/// first release used 1, with another rolling hash.
const VERSIONS: [u32; 2] = [2, 3];
/// A record is read in pieces of this size, so a damaged length allocates little more memory than
/// the input has bytes.
const PIECE_BYTES: usize = 64 * 1024;

/// The replicated state at one moment. Its clone is O(1).
#[derive(Clone, Debug)]
pub struct Frozen {
    pub(crate) state: ClusterState,
    pub(crate) circuits: Circuits,
}

/// Why a snapshot could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// Reading the input failed.
    #[error("the snapshot cannot be read")]
    Io(#[from] io::Error),
    /// The input is not a snapshot, or a damaged one.
    #[error("the snapshot is damaged: {0}")]
    Damaged(String),
    /// A newer version of Brama wrote the snapshot.
    #[error("the snapshot has format version {found}, this program reads up to {newest}")]
    Version {
        /// The version in the snapshot.
        found: u32,
        /// The newest version that this program supports.
        newest: u32,
    },
    /// The cluster has a feature level that this program does not support.
    #[error(
        "the snapshot has feature level {found}, this program reads up to {}",
        FeatureLevel::NEWEST
    )]
    FeatureLevel {
        /// The feature level in the snapshot.
        found: u32,
    },
    /// A build before the first release wrote the snapshot.
    #[error(
        "the snapshot has format version {found}, from a build before the first release: this program cannot read it"
    )]
    Outdated {
        /// The version in the snapshot.
        found: u32,
    },
}

/// The state without profiles, tokens, circuits, sessions and events, and their numbers.
#[derive(Serialize, Deserialize)]
struct Head {
    bootstrap: Option<Arc<Bootstrap>>,
    global_policy: Arc<Policy>,
    global_options: GlobalOptions,
    time: ClusterTime,
    hash: u64,
    next_circuit: u64,
    generation_floor: u64,
    sweeps: Sweeps,
    revision: u64,
    circuits: u64,
    sessions: u64,
    events: u64,
    #[serde(with = "crate::feature_level::since_4")]
    profiles: u64,
    #[serde(with = "crate::feature_level::since_4")]
    policy_revision: u64,
    #[serde(with = "crate::feature_level::since_4")]
    bulk: Arc<BulkQueue>,
    #[serde(with = "crate::feature_level::since_5")]
    tokens: u64,
    /// The number of older changes, which come before the events, and their `complete_after`.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    older_changes: (u64, u64),
    #[serde(with = "crate::feature_level::since_7")]
    webhooks: u64,
    #[serde(with = "crate::feature_level::since_8")]
    entries: u64,
    #[serde(with = "crate::feature_level::since_12")]
    kept: u64,
    #[serde(with = "crate::feature_level::since_12")]
    stalls: Arc<Stalls>,
    #[serde(with = "crate::feature_level::since_13")]
    answers: u64,
    #[serde(with = "crate::feature_level::since_14")]
    lineage: Option<ClusterId>,
    #[serde(with = "crate::feature_level::since_14")]
    services: u64,
    #[serde(with = "crate::feature_level::since_14")]
    candidates: Arc<EvictionCandidates>,
}

impl Frozen {
    /// Removes the newest event, which is an intended fault: see [`crate::mutants`].
    #[cfg(feature = "mutants")]
    pub fn lose_newest_event(&mut self) {
        self.state.events.lose_newest();
    }

    /// Writes a snapshot.
    pub fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        let mut out = Hashing {
            inner: out,
            hash: Xxh3::new(),
        };
        let Self { state, circuits } = self;
        let level = state.feature_level;
        out.write_all(MAGIC)?;
        out.write_all(&VERSIONS[usize::from(level > FeatureLevel::FIRST)].to_be_bytes())?;
        if level > FeatureLevel::FIRST {
            out.write_all(&level.number().to_be_bytes())?;
        }
        let no_sessions = OrdMap::new();
        let sessions = if mutants::active(Mutant::SessionsNotInSnapshot) {
            &no_sessions
        } else {
            &*state.sessions
        };
        let head = Head {
            bootstrap: state.bootstrap.clone(),
            global_policy: state.global_policy.clone(),
            global_options: state.global_options,
            time: state.time,
            hash: state.hash,
            next_circuit: circuits.next_id(),
            generation_floor: circuits.generation_floor(),
            sweeps: state.sweeps,
            revision: state.events.revision(),
            circuits: circuits.len() as u64,
            sessions: sessions.len() as u64,
            events: state.events.len() as u64,
            profiles: state.profiles.iter().len() as u64,
            policy_revision: state.policy_revision,
            bulk: state.bulk.clone(),
            tokens: state.tokens.iter().len() as u64,
            older_changes: (state.events.older.len() as u64, state.events.older.complete_after),
            webhooks: state.webhooks.iter().len() as u64,
            entries: state.entries.len() as u64,
            kept: state.kept.len() as u64,
            stalls: state.stalls.clone(),
            answers: state.answers.iter().len() as u64,
            lineage: state.lineage,
            services: state.services.iter().len() as u64,
            candidates: state.candidates.clone(),
        };
        write_records(&mut out, level, [head])?;
        write_records(&mut out, level, state.profiles.iter())?;
        write_records(&mut out, level, state.tokens.iter())?;
        write_records(&mut out, level, state.webhooks.iter())?;
        write_records(&mut out, level, &state.entries)?;
        write_records(&mut out, level, state.kept.after(None))?;
        write_records(&mut out, level, state.answers.iter())?;
        write_records(&mut out, level, state.services.iter())?;
        write_records(&mut out, level, circuits.iter())?;
        write_records(&mut out, level, sessions)?;
        write_records(
            &mut out,
            level,
            state.events.older.after(0).chain(state.events.iter()),
        )?;
        let digest = out.hash.digest();
        out.inner.write_all(&digest.to_be_bytes())
    }

    /// Reads a snapshot, and no bytes after it.
    ///
    /// No input makes it panic, or allocate much more memory than the size of the input.
    pub fn read_from(input: &mut impl Read) -> Result<Self, SnapshotError> {
        let mut input = Hashing {
            inner: input,
            hash: Xxh3::new(),
        };
        let level = read_start(&mut input)?;
        let head: Head = read_record(&mut input, level)?;
        let mut state = ClusterState {
            bootstrap: head.bootstrap,
            global_policy: head.global_policy,
            global_options: head.global_options,
            time: head.time,
            hash: head.hash,
            feature_level: level,
            sweeps: head.sweeps,
            policy_revision: head.policy_revision,
            bulk: head.bulk,
            stalls: head.stalls,
            lineage: head.lineage,
            candidates: head.candidates,
            ..ClusterState::default()
        };
        let profiles = (0..head.profiles).map(|_| read_record(&mut input, level));
        let profiles = Profiles::restore(profiles.collect::<Result<_, _>>()?);
        state.profiles = profiles.ok_or_else(|| damaged("a profile is not unique"))?.into();
        let tokens = (0..head.tokens).map(|_| read_record(&mut input, level));
        let tokens = Tokens::restore(tokens.collect::<Result<_, _>>()?);
        state.tokens = tokens.ok_or_else(|| damaged("a token is not unique"))?.into();
        let webhooks = (0..head.webhooks).map(|_| read_record(&mut input, level));
        let webhooks = Webhooks::restore(webhooks.collect::<Result<_, _>>()?);
        state.webhooks = webhooks.ok_or_else(|| damaged("a webhook is not unique"))?;
        for _ in 0..head.entries {
            let (target, entry) = read_record(&mut input, level)?;
            if state.entries.insert(target, entry).is_some() {
                return Err(damaged("an entry is not unique"));
            }
        }
        for _ in 0..head.kept {
            let (name, settings) = read_record(&mut input, level)?;
            state.kept.insert(&name, settings);
        }
        for _ in 0..head.answers {
            let (name, answers) = read_record(&mut input, level)?;
            state.answers.insert(&name, answers);
        }
        for _ in 0..head.services {
            let (id, service): (CircuitId, Name) = read_record(&mut input, level)?;
            state.services.insert(id, &service);
        }
        let mut circuits = Circuits::restore(head.next_circuit, head.generation_floor);
        let mut policies = PolicyInterner::default();
        let mut index = NameIndex::default();
        let mut last_mode = None;
        for _ in 0..head.circuits {
            let (id, mut circuit): (CircuitId, Circuit) = read_record(&mut input, level)?;
            circuit.policy_source = circuit
                .overrides()
                .and_then(|overrides| policies.intern(overrides));
            circuit.share_mode(&mut last_mode);
            index.insert(&circuit.name, id);
            if !circuits.restore_circuit(id, circuit) {
                return Err(damaged("a circuit is not unique"));
            }
        }
        for _ in 0..head.sessions {
            let (id, session): (u128, Session) = read_record(&mut input, level)?;
            if !session.is_readable() {
                return Err(damaged("cannot decode the reply of a session"));
            }
            state.sessions.insert(id, Arc::new(session));
        }
        let (mut older, mut events) = (Vec::new(), Vec::new());
        for (count, events) in [(head.older_changes.0, &mut older), (head.events, &mut events)] {
            for _ in 0..count {
                let mut event = read_record::<Event>(&mut input, level)?;
                circuits.share_texts(&index, &mut event);
                events.push(event);
            }
        }
        let digest = input.hash.digest();
        let mut end = [0; 8];
        read_all(&mut input, &mut end)?;
        if u64::from_be_bytes(end) != digest {
            return Err(damaged("wrong checksum"));
        }
        // After the checksum: a damaged revision gets the same error as other damage.
        state.events = EventLog::restore(head.revision, events.into_iter()).map_err(damaged)?;
        if level.keeps_older_changes() {
            state
                .events
                .restore_older(head.older_changes.1, older)
                .map_err(damaged)?;
        }
        Ok(Self { state, circuits })
    }

    /// Checks whether this program supports the version and the feature level of a snapshot. Reads
    /// only its first bytes.
    pub fn check_level(input: &mut impl Read) -> Result<(), SnapshotError> {
        read_start(input).map(drop)
    }

    /// The hash of the whole state. Equal states have equal hashes. O(n).
    pub fn content_hash(&self) -> u64 {
        let mut out = Hashing {
            inner: io::sink(),
            hash: Xxh3::new(),
        };
        // Writing to a sink never fails.
        let _ = self.write_to(&mut out);
        out.hash.digest()
    }
}

/// A reader or writer that hashes all bytes.
struct Hashing<T> {
    inner: T,
    hash: Xxh3,
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.inner.write(bytes)?;
        self.hash.update(&bytes[..n]);
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(bytes)?;
        self.hash.update(&bytes[..n]);
        Ok(n)
    }
}

fn write_records(
    out: &mut impl Write,
    level: FeatureLevel,
    values: impl IntoIterator<Item: Serialize>,
) -> io::Result<()> {
    values.into_iter().try_for_each(|value| {
        let bytes = feature_level::encode(level, &value, Vec::new());
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        out.write_all(&length.to_be_bytes())?;
        out.write_all(&bytes)
    })
}

fn damaged(problem: &str) -> SnapshotError {
    SnapshotError::Damaged(problem.into())
}

/// Reads everything before the head, and returns the feature level.
fn read_start(input: &mut impl Read) -> Result<FeatureLevel, SnapshotError> {
    let mut start = [0; 12];
    read_all(input, &mut start)?;
    let (magic, version) = start.split_at(8);
    if magic != MAGIC {
        return Err(damaged("missing snapshot header"));
    }
    let [first, newest] = VERSIONS;
    match number(version) {
        found if found == first => Ok(FeatureLevel::FIRST),
        found if found == newest => read_level(input),
        found if found < first => Err(SnapshotError::Outdated { found }),
        found => Err(SnapshotError::Version { found, newest }),
    }
}

/// Reads the feature level of a snapshot whose version has one.
fn read_level(input: &mut impl Read) -> Result<FeatureLevel, SnapshotError> {
    let mut level = [0; 4];
    read_all(input, &mut level)?;
    let found = number(&level);
    let level = FeatureLevel::from_number(found);
    if level > FeatureLevel::NEWEST {
        return Err(SnapshotError::FeatureLevel { found });
    }
    if found <= FeatureLevel::FIRST.number() {
        return Err(SnapshotError::Damaged(format!("invalid feature level {found}")));
    }
    Ok(level)
}

fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |n, &byte| n << 8 | u32::from(byte))
}

fn read_record<T: DeserializeOwned>(input: &mut impl Read, level: FeatureLevel) -> Result<T, SnapshotError> {
    let mut length = [0; 4];
    read_all(input, &mut length)?;
    let (length, mut bytes) = (u32::from_be_bytes(length) as usize, Vec::new());
    for start in (0..length).step_by(PIECE_BYTES) {
        bytes.resize(length.min(start + PIECE_BYTES), 0);
        read_all(input, &mut bytes[start..])?;
    }
    match feature_level::decode(level, &bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(damaged("unexpected bytes in a record")),
        Err(error) => Err(SnapshotError::Damaged(format!(
            "cannot decode a record ({error})"
        ))),
    }
}

/// Fills `bytes`. The end of the input is damage, not an I/O error.
fn read_all(input: &mut impl Read, bytes: &mut [u8]) -> Result<(), SnapshotError> {
    input.read_exact(bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("unexpected end"),
        _ => SnapshotError::Io(error),
    })
}
