//! The encoding of log entries, commands and answers: the feature level in a byte, then postcard.
//!
//! Every later version must be able to read what is written to a log: see [`crate::feature_level`].

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::reply::Answer;
use crate::command::{Batch, Command};
use crate::feature_level::{self, FeatureLevel};
use crate::types::time::ClusterTime;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// A newer version of Brama wrote the bytes.
    #[error(
        "of feature level {found}, and this program reads up to {}: upgrade this node",
        FeatureLevel::NEWEST
    )]
    Version {
        /// The feature level of the bytes.
        found: u8,
    },
    /// The bytes are not a valid encoding.
    #[error("damaged {what}")]
    Damaged {
        /// The expected type.
        what: &'static str,
        /// The error of postcard.
        source: feature_level::DecodeError,
    },
    /// More bytes follow than expected.
    #[error("{bytes} unexpected bytes after the {what}")]
    TooLong {
        /// The expected type.
        what: &'static str,
        /// The number of unexpected bytes.
        bytes: usize,
    },
    /// There are no bytes.
    #[error("empty {what}")]
    Empty {
        /// The expected type.
        what: &'static str,
    },
}

/// Encodes a batch at a feature level, or at a higher one if the batch needs it.
pub fn encode_batch(level: FeatureLevel, batch: &Batch) -> Vec<u8> {
    encode(level.max(batch.needs()), batch)
}

/// Decodes a batch.
pub fn decode_batch(bytes: &[u8]) -> Result<Batch, CodecError> {
    let batch: Batch = decode(bytes, "batch")?;
    check_needs(batch.needs())?;
    Ok(batch)
}

/// Encodes a command at a feature level, or at a higher one if the command needs it.
pub fn encode_command(level: FeatureLevel, command: &Command) -> Vec<u8> {
    encode(level.max(command.needs()), command)
}

/// Decodes a command.
pub fn decode_command(bytes: &[u8]) -> Result<Command, CodecError> {
    let command: Command = decode(bytes, "command")?;
    check_needs(command.needs())?;
    Ok(command)
}

/// Encodes an answer at a feature level.
pub fn encode_answer(level: FeatureLevel, answer: &Answer) -> Vec<u8> {
    encode(level, answer)
}

/// Decodes an answer.
pub fn decode_answer(bytes: &[u8]) -> Result<Answer, CodecError> {
    decode(bytes, "answer")
}

/// The initial capacity of a buffer. It fits most commands and answers: a smaller buffer would be
/// reallocated about five times.
const TYPICAL_BYTES: usize = 128;

fn encode<T: Serialize>(level: FeatureLevel, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(TYPICAL_BYTES);
    bytes.push(version(level));
    feature_level::encode(level, value, bytes)
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, CodecError> {
    let (level, rest) = split_level(bytes, what)?;
    match feature_level::decode(level, rest) {
        Ok((value, [])) => Ok(value),
        Ok((_, more)) => Err(CodecError::TooLong {
            what,
            bytes: more.len(),
        }),
        Err(source) => Err(CodecError::Damaged { what, source }),
    }
}

/// Rejects commands that need a feature level which this program does not support. If it applied a
/// command that raises the cluster to such a level, it could not read its own snapshots.
fn check_needs(level: FeatureLevel) -> Result<(), CodecError> {
    if level > FeatureLevel::NEWEST {
        let found = u8::try_from(level.number()).unwrap_or(u8::MAX);
        return Err(CodecError::Version { found });
    }
    Ok(())
}

/// The first byte of an encoding: the feature level.
fn version(level: FeatureLevel) -> u8 {
    const { assert!(FeatureLevel::NEWEST.number() <= u8::MAX as u32) };
    level.number() as u8
}

/// Splits the feature level off the encoding.
fn split_level<'a>(bytes: &'a [u8], what: &'static str) -> Result<(FeatureLevel, &'a [u8]), CodecError> {
    let (&found, rest) = bytes.split_first().ok_or(CodecError::Empty { what })?;
    let level = FeatureLevel::from_number(found.into());
    if found == 0 || level > FeatureLevel::NEWEST {
        return Err(CodecError::Version { found });
    }
    Ok((level, rest))
}

/// Checks whether this program supports the feature level of an encoded batch. Checks nothing else.
pub fn check_level(batch: &[u8]) -> Result<(), CodecError> {
    split_level(batch, "batch").map(drop)
}

/// Builds an encoded batch from encoded commands, so that a leader does not decode the commands
/// that it proposes.
#[derive(Debug)]
pub struct BatchBuilder {
    level: FeatureLevel,
    commands: u64,
    body: Vec<u8>,
}

impl BatchBuilder {
    /// An empty batch at this feature level.
    pub fn new(level: FeatureLevel) -> Self {
        Self {
            level,
            commands: 0,
            body: Vec::new(),
        }
    }

    /// Adds a command that [`encode_command`] encoded. The caller must check commands from other
    /// nodes with [`decode_command`] first: an invalid command makes the whole batch unreadable.
    ///
    /// While the feature level of the cluster is raised, nodes encode commands at both levels. The
    /// batch gets the higher one.
    ///
    /// # Errors
    /// [`CodecError`] if this program does not support the feature level of the command, or the
    /// command is empty. The batch has not changed then.
    pub fn push(&mut self, command: &[u8]) -> Result<(), CodecError> {
        let (level, body) = split_level(command, "command")?;
        if level > self.level {
            self.raise(level)?;
        }
        if level == self.level {
            self.body.extend_from_slice(body);
        } else {
            let raised = encode_command(self.level, &decode_command(command)?);
            self.body.extend_from_slice(&raised[1..]);
        }
        self.commands += 1;
        Ok(())
    }

    /// Encodes the commands again, at a higher feature level.
    fn raise(&mut self, level: FeatureLevel) -> Result<(), CodecError> {
        let mut raised = Self::new(level);
        for command in &decode_batch(&self.encode(ClusterTime::ZERO, 0))?.commands {
            raised.push(&encode_command(level, command))?;
        }
        *self = raised;
        Ok(())
    }

    /// The number of commands.
    pub fn len(&self) -> u64 {
        self.commands
    }

    /// Whether the batch has no commands.
    pub fn is_empty(&self) -> bool {
        self.commands == 0
    }

    /// The size of the encoded commands.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    /// The encoded batch, as [`encode_batch`] would encode it. `time`: when it is applied.
    /// `random`: see [`Batch::random`].
    pub fn finish(self, time: ClusterTime, random: u64) -> Vec<u8> {
        self.encode(time, random)
    }

    fn encode(&self, time: ClusterTime, random: u64) -> Vec<u8> {
        let head = BatchHead {
            time,
            random,
            commands: self.commands,
        };
        let mut bytes = Vec::with_capacity(self.body.len() + 32);
        bytes.push(version(self.level));
        bytes = feature_level::encode(self.level, &head, bytes);
        bytes.extend_from_slice(&self.body);
        bytes
    }
}

/// The start of an encoded [`Batch`], before its commands.
#[derive(Serialize)]
struct BatchHead {
    time: ClusterTime,
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    random: u64,
    /// Their number.
    commands: u64,
}

/// Decodes only the time of an encoded batch.
pub fn peek_time(bytes: &[u8]) -> Result<ClusterTime, CodecError> {
    let what = "batch";
    let (level, rest) = split_level(bytes, what)?;
    feature_level::decode(level, rest)
        .map(|(time, _)| time)
        .map_err(|source| CodecError::Damaged { what, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::caller::Caller;

    #[test]
    fn truncated_and_extended_commands_are_rejected() {
        let reset = Command::Reset {
            name: crate::CircuitName::new(None, "a").unwrap(),
            reason: Some("x".into()),
            caller: Caller::default(),
        };
        let command = encode_command(FeatureLevel::NEWEST, &reset);
        decode_command(&command).unwrap();
        for shorter in 0..command.len() {
            decode_command(&command[..shorter]).unwrap_err();
        }
        let longer = [command.as_slice(), &[0, 0]].concat();
        let error = decode_command(&longer).unwrap_err();
        assert_eq!(error.to_string(), "2 unexpected bytes after the command");
    }

    #[test]
    fn a_built_batch_equals_an_encoded_one_for_all_levels_of_commands() {
        let name = crate::CircuitName::new(Some("s"), "a").unwrap();
        let commands = [
            Command::Unregister {
                name: name.clone(),
                reason: None,
                caller: Caller::default(),
            },
            Command::Reset {
                name: name.clone(),
                reason: Some("x".into()),
                caller: Caller::default(),
            },
            Command::RaiseFeatureLevel {
                level: FeatureLevel::SECOND,
            },
            Command::Unregister {
                name,
                reason: None,
                caller: Caller::default(),
            },
        ];
        let levels = [FeatureLevel::FIRST, FeatureLevel::SECOND, FeatureLevel::THIRD];
        for (n, batch_level) in (0..=commands.len()).flat_map(|n| levels.map(|level| (n, level))) {
            // The levels of the commands alternate.
            for first in 0..levels.len() {
                let mut builder = BatchBuilder::new(batch_level);
                let mut highest = batch_level;
                for (i, command) in commands[..n].iter().enumerate() {
                    let level = levels[(i + first) % levels.len()];
                    highest = highest.max(level).max(command.needs());
                    builder.push(&encode_command(level, command)).unwrap();
                }
                let time = ClusterTime::from_micros(1_700_000_000_000_000);
                let bytes = builder.finish(time, 7);
                let batch = Batch {
                    time,
                    random: if highest < FeatureLevel::THIRD { 0 } else { 7 },
                    commands: commands[..n].to_vec(),
                };
                assert_eq!(bytes, encode_batch(highest, &batch));
                assert_eq!(peek_time(&bytes).unwrap(), time);
                assert_eq!(decode_batch(&bytes).unwrap(), batch);
            }
        }
    }

    #[test]
    fn raising_the_cluster_to_an_unsupported_level_is_rejected() {
        let raise = Command::RaiseFeatureLevel {
            level: FeatureLevel::NEWEST,
        };
        let mut command = encode_command(FeatureLevel::NEWEST, &raise);
        let mut builder = BatchBuilder::new(FeatureLevel::NEWEST);
        builder.push(&command).unwrap();
        let mut batch = builder.finish(ClusterTime::ZERO, 0);
        let newer = FeatureLevel::NEWEST.number() as u8 + 1;
        // The last byte of both is the new level.
        for bytes in [&mut command, &mut batch] {
            *bytes.last_mut().unwrap() = newer;
        }
        let assert_rejected = |found: Result<(), CodecError>| {
            assert!(
                matches!(found, Err(CodecError::Version { found }) if found == newer),
                "{found:?}"
            );
        };
        assert_rejected(decode_command(&command).map(drop));
        assert_rejected(decode_batch(&batch).map(drop));
    }

    #[test]
    fn the_error_for_a_newer_feature_level_says_what_to_do() {
        let newest = FeatureLevel::NEWEST.number() as u8;
        let newer = [newest + 1, 0];
        let message = decode_batch(&newer).unwrap_err().to_string();
        let expected = format!(
            "of feature level {}, and this program reads up to {newest}: upgrade this node",
            newest + 1
        );
        assert_eq!(message, expected);
        check_level(&newer).unwrap_err();
        check_level(&[]).unwrap_err();
        check_level(&[FeatureLevel::FIRST.number() as u8]).unwrap();
    }
}
