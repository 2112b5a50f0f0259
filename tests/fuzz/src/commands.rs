//! Decodes the content of log entries: commands, batches of commands, and answers. Batches are also
//! applied to two state machines, which must stay equal.

mod scenarios;

use brama_core::format::codec::{self, BatchBuilder, CodecError};
use brama_core::format::snapshot::Frozen;
use brama_core::{ClusterTime, Command, FeatureLevel, Machine};

use crate::{Input, Target, assert_readable, input, part, pinned, split};

pub(crate) const TARGET: Target = Target {
    name: "commands",
    seeds,
    run,
};

const COMMAND: u8 = 0;
const ANSWER: u8 = 1;
const BATCHES: u8 = 2;
/// The term of all entries in this target, and of the commands in the recorded bytes.
const TERM: u64 = 7;
/// The time of the first entry of each seed.
const START: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);

fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    let error = match input.kind(3) {
        COMMAND => command(input.bytes).err(),
        ANSWER => answer(input.bytes).err(),
        _ => batches(input.bytes).err(),
    };
    if let Some(error) = error {
        assert_readable(&error.to_string());
    }
}

fn command(bytes: &[u8]) -> Result<(), CodecError> {
    let command = codec::decode_command(bytes)?;
    // Compares bytes instead of values, because NaN is not equal to itself.
    let write = |command: &_| codec::encode_command(FeatureLevel::NEWEST, command);
    let written = write(&command);
    assert_eq!(write(&codec::decode_command(&written)?), written);
    // Puts the command into a batch, as a leader does with forwarded commands.
    let mut batch = BatchBuilder::new(FeatureLevel::FIRST);
    batch.push(bytes)?;
    let batch = codec::decode_batch(&batch.finish(ClusterTime::ZERO, 0))?;
    assert_eq!(batch.commands.iter().map(write).collect::<Vec<_>>(), [written]);
    Ok(())
}

fn answer(bytes: &[u8]) -> Result<(), CodecError> {
    let answer = codec::decode_answer(bytes)?;
    let level = FeatureLevel::NEWEST;
    let written = codec::encode_answer(level, &answer);
    let again = codec::decode_answer(&written)?;
    assert_eq!(codec::encode_answer(level, &again), written);
    Ok(())
}

/// Applies entries one after the other, to one machine and to a second one that restarts from a
/// snapshot before each entry.
fn batches(mut bytes: &[u8]) -> Result<(), CodecError> {
    let mut machine = Machine::new();
    while !bytes.is_empty() {
        let (entry, rest) = split(bytes);
        bytes = rest;
        let mut restarted = Machine::thaw(restored(&machine));
        let answers = machine.apply_entry(TERM, entry)?;
        assert_eq!(codec::peek_time(entry)?, codec::decode_batch(entry)?.time);
        assert_eq!(restarted.apply_entry(TERM, entry)?, answers);
        assert_eq!(restarted.state_hash(), machine.state_hash());
        assert_eq!(
            restored(&restarted).content_hash(),
            machine.freeze().content_hash()
        );
        let now = machine.time();
        assert_eq!(restarted.due(now, 100), machine.due(now, 100));
    }
    Ok(())
}

fn restored(machine: &Machine) -> Frozen {
    let mut snapshot = Vec::new();
    let written = machine.freeze().write_to(&mut snapshot);
    written.expect("writing to memory cannot fail");
    Frozen::read_from(&mut &*snapshot).expect("a written snapshot must be readable")
}

fn seeds() -> Vec<Vec<u8>> {
    let commands = pinned("command");
    let some = commands.chunks(6).map(|some| {
        let entries = some.iter().flat_map(|command| entry(&[command]));
        entries.collect::<Vec<u8>>()
    });
    let after_registration = commands.iter().map(|command| {
        // The first byte is the level of the encoding. A lower level could refuse the command.
        let level = FeatureLevel::from_number(command[0].into());
        let raise = codec::encode_command(level, &Command::RaiseFeatureLevel { level });
        [entry(&[&raise, &commands[1]]), entry(&[command])].concat()
    });
    // The long ones begin with an empty cluster, and set its level.
    let recorded = pinned("batch").into_iter().filter(|batch| {
        u32::from(batch[0]) == FeatureLevel::NEWEST.number()
            && codec::decode_batch(batch).is_ok_and(|batch| batch.commands.len() > 1)
    });
    let batches = some
        .chain(after_registration)
        .chain(recorded.map(|batch| part(&batch)))
        .chain(scenarios::all())
        .map(|bytes| input(BATCHES, false, &bytes));
    let commands = commands.iter().map(|bytes| input(COMMAND, false, bytes));
    let answers = pinned("answer");
    let answers = answers.iter().map(|bytes| input(ANSWER, false, bytes));
    batches.chain(commands).chain(answers).collect()
}

/// The part of an input that has one log entry with these encoded commands.
fn entry(commands: &[&Vec<u8>]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(FeatureLevel::FIRST);
    for command in commands {
        batch.push(command).expect("a command");
    }
    part(&batch.finish(START, 0))
}
