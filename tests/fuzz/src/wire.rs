//! Decodes the messages of `brama.v1` and of the protocol between nodes, and converts them to core
//! types and back.

use std::sync::{Arc, LazyLock};

use brama_client::fuzzing as client;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::reply::Reply;
use brama_core::command::{Bootstrap, Caller, Configure, PutProfile, Register, RemoveProfile, SetMode};
use brama_core::format::codec;
use brama_core::layers::profile::ProfileStatus;
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine, Refusal};
use brama_proto::{DESCRIPTORS, VOCABULARY, convert, internal, v1};
use brama_raft::fuzzing as raft;
use prost::Message;
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

use crate::{Input, Target, assert_readable, input, pinned};

pub(crate) const TARGET: Target = Target {
    name: "wire",
    seeds,
    run,
};

const REGISTER: u8 = 0;
const CONFIGURE: u8 = 1;
const REPORT: u8 = 2;
const OPEN: u8 = 3;
const CIRCUIT: u8 = 7;
const APPEND: u8 = 12;
const SET_MODE: u8 = 17;
const BULK: u8 = 18;
const PUT_PROFILE: u8 = 19;
const REMOVE_PROFILE: u8 = 20;

fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    let bytes = input.bytes;
    let outcome = match input.kind(21) {
        kind @ (0..=6 | SET_MODE..) => return request(kind, bytes),
        CIRCUIT => read(bytes, client::circuit),
        8 => read(bytes, client::event),
        9 => read(bytes, client::admission),
        10 => read(bytes, client::availability),
        11 => read(bytes, client::report),
        APPEND => read(bytes, raft::append_request),
        13 => read(bytes, raft::append_response),
        14 => read(bytes, |message: internal::VoteRequest| raft::vote(message.vote)),
        15 => read(bytes, |message: internal::SnapshotHead| {
            raft::snapshot_meta(&message.meta)
        }),
        _ => read(bytes, |message: internal::TransferResponse| {
            raft::transfer_response(&message.result)
        }),
    };
    if let Some(Err(error)) = outcome {
        assert_readable(&error);
    }
}

/// Decodes a message, checks that it can be encoded and decoded again, and passes it to `make`.
fn read<M: Message + Default, T>(bytes: &[u8], make: impl FnOnce(M) -> T) -> Option<T> {
    let message = M::decode(bytes).ok()?;
    let written = message.encode_to_vec();
    let again = M::decode(&*written).expect("an encoded message must be readable");
    // Compares bytes instead of values, because NaN is not equal to itself.
    assert_eq!(again.encode_to_vec(), written);
    Some(make(message))
}

/// Checks that the log accepts every command that a request is converted to.
fn request(kind: u8, bytes: &[u8]) {
    let (name, command) = match command(kind, bytes) {
        None => return,
        Some((name, Err(refusal))) => return assert_names_a_field(name, &refusal),
        Some((name, Ok(command))) => (name, command),
    };
    let written = codec::encode_command(FeatureLevel::NEWEST, &command);
    assert_eq!(codec::decode_command(&written).ok().as_ref(), Some(&command));
    if let Some((kind, bytes)) = written_as_request(&command) {
        let again = self::command(kind, &bytes).map(|(_, again)| again);
        assert_eq!(again, Some(Ok(command.clone())));
    }
    if let Err(refusal @ Refusal::InvalidArgument { .. }) = NEWEST_MACHINE.precheck(&command) {
        assert_names_a_field(name, &refusal);
    }
}

/// Converts a request to a command. Also returns the name of the request.
fn command(kind: u8, bytes: &[u8]) -> Option<(&'static str, Result<Command, Refusal>)> {
    Some(match kind {
        REGISTER => ("RegisterRequest", read(bytes, convert::register)?),
        CONFIGURE => ("ConfigureRequest", read(bytes, convert::configure)?),
        REPORT => ("ReportRequest", read(bytes, convert::report)?),
        OPEN => ("OpenCircuitRequest", read(bytes, open)?),
        4 => ("SuccessRequest", read(bytes, convert::success)?),
        5 => ("FailureRequest", read(bytes, convert::failure)?),
        SET_MODE => ("SetModeRequest", read(bytes, convert::set_mode)?),
        BULK => {
            let bulk = |message| convert::bulk(message, 1);
            let command = read(bytes, bulk)?.map(|bulk| Command::Bulk(Box::new(bulk)));
            ("BulkRequest", command)
        }
        PUT_PROFILE => ("PutProfileRequest", read(bytes, convert::put_profile)?),
        REMOVE_PROFILE => {
            let command = read(bytes, convert::remove_profile)?;
            ("RemoveProfileRequest", Ok(command))
        }
        _ => {
            let refusal = read(bytes, selected)?.err()?;
            ("ListRequest", Err(refusal))
        }
    })
}

fn selected(message: v1::ListRequest) -> Result<(), Refusal> {
    convert::states(&message.states)?;
    let selector = message.selector.unwrap_or_default();
    convert::selector(selector)
        .map(drop)
        .map_err(convert::within("selector"))
}

fn open(message: v1::OpenCircuitRequest) -> Result<Command, Refusal> {
    Ok(Command::Open {
        name: convert::circuit_name(message.name.as_ref())?,
        expiry: convert::expiry(message.expiry, "expiry")?,
        reason: convert::reason(message.reason),
        caller: convert::caller(message.actor, message.origin),
    })
}

/// A state machine that has everything that requests can contain.
static NEWEST_MACHINE: LazyLock<Machine> = LazyLock::new(|| {
    let first = Bootstrap {
        first_token: None,
        feature_level: FeatureLevel::NEWEST,
        ..Bootstrap::default()
    };
    let mut machine = Machine::new();
    let batch = Batch {
        time: ClusterTime::from_micros(1),
        random: 0,
        commands: vec![Command::Bootstrap(Box::new(first))],
    };
    machine.apply(1, &batch);
    machine
});

/// The texts of a caller in a request.
fn caller_texts(caller: &Caller) -> (Option<String>, Option<String>) {
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    (text(&caller.actor), text(&caller.origin))
}

/// The request for a command, if this target can create one.
fn written_as_request(command: &Command) -> Option<(u8, Vec<u8>)> {
    Some(match command {
        Command::Register(register) => {
            let Register {
                name,
                policy,
                metadata,
                if_exists,
                caller,
                // The node sets them.
                knows_added_options: _,
                is_restricted: _,
                registrant: _,
            } = &**register;
            let (actor, origin) = caller_texts(caller);
            let message = v1::RegisterRequest {
                default_deployment: None,
                name: Some(name.into()),
                policy: Some(policy.into()),
                metadata: convert::metadata_message(metadata),
                // Both enums begin with the default, refusal.
                if_exists: *if_exists as i32,
                vocabulary: VOCABULARY,
                actor,
                origin,
                deployment: None,
            };
            (REGISTER, message.encode_to_vec())
        }
        Command::Configure(configure) => {
            let Configure {
                name,
                set,
                clear,
                global,
                caller,
                if_revision,
                release,
                manual_only,
                reason,
            } = &**configure;
            let clear = convert::option_names(clear);
            let (actor, origin) = caller_texts(caller);
            let message = v1::ConfigureRequest {
                name: name.as_ref().map(Into::into),
                policy: Some(set.into()),
                clear,
                global: Some((*global).into()),
                actor,
                origin,
                if_revision: *if_revision,
                release: *release,
                manual_only: *manual_only,
                reason: reason.as_deref().map(str::to_owned),
            };
            (CONFIGURE, message.encode_to_vec())
        }
        Command::Report(batch) => {
            let message = v1::ReportRequest {
                items: batch.items.iter().map(Into::into).collect(),
                session: batch.session.map(|stamp| v1::Session {
                    id: stamp.id.to_be_bytes().to_vec(),
                    sequence: stamp.sequence,
                }),
            };
            (REPORT, message.encode_to_vec())
        }
        Command::Open {
            name,
            expiry,
            reason,
            caller,
        } => {
            let (actor, origin) = caller_texts(caller);
            let message = v1::OpenCircuitRequest {
                name: Some(name.into()),
                expiry: expiry.map(Into::into),
                reason: reason.as_deref().map(str::to_owned),
                actor,
                origin,
            };
            (OPEN, message.encode_to_vec())
        }
        Command::SetMode(set_mode) => {
            let SetMode {
                name,
                mode,
                duration_ms,
                reason,
                caller,
            } = &**set_mode;
            let (actor, origin) = caller_texts(caller);
            let message = v1::SetModeRequest {
                name: Some(name.into()),
                mode: v1::Mode::from(*mode).into(),
                duration_ms: *duration_ms,
                reason: reason.as_deref().map(str::to_owned),
                actor,
                origin,
            };
            (SET_MODE, message.encode_to_vec())
        }
        Command::Bulk(bulk) => {
            let Bulk {
                id,
                selector,
                action,
                reason,
                caller,
                manual_only,
            } = &**bulk;
            let (actor, origin) = caller_texts(caller);
            let message = v1::BulkRequest {
                selector: Some(selector.into()),
                action: Some(bulk_action(action, *manual_only)?),
                unregister: None,
                reason: reason.as_deref().map(str::to_owned),
                command_id: id.to_be_bytes().to_vec(),
                actor,
                origin,
            };
            (BULK, message.encode_to_vec())
        }
        Command::PutProfile(put) => {
            let PutProfile {
                name,
                profile,
                if_revision,
                caller,
            } = &**put;
            let (actor, origin) = caller_texts(caller);
            let status = ProfileStatus {
                name: name.clone(),
                profile: profile.clone(),
                revision: 0,
                changed_at: ClusterTime::ZERO,
            };
            let message = v1::PutProfileRequest {
                profile: Some((&status).into()),
                if_revision: *if_revision,
                actor,
                origin,
            };
            (PUT_PROFILE, message.encode_to_vec())
        }
        Command::RemoveProfile(remove) => {
            let RemoveProfile {
                name,
                if_revision,
                caller,
            } = &**remove;
            let (actor, origin) = caller_texts(caller);
            let message = v1::RemoveProfileRequest {
                name: name.to_string(),
                if_revision: *if_revision,
                actor,
                origin,
            };
            (REMOVE_PROFILE, message.encode_to_vec())
        }
        _ => return None,
    })
}

/// `None`: an action that this target does not know.
fn bulk_action(action: &BulkAction, manual_only: bool) -> Option<v1::bulk_request::Action> {
    use v1::bulk_request::Action;
    Some(match action {
        BulkAction::Open { expiry } => Action::Open(v1::BulkOpen {
            expiry: expiry.map(Into::into),
        }),
        BulkAction::Close => Action::Close(v1::BulkClose {}),
        BulkAction::Reset => Action::Reset(v1::BulkReset {}),
        BulkAction::SetMode { mode, duration_ms } => Action::SetMode(v1::BulkSetMode {
            mode: v1::Mode::from(*mode).into(),
            duration_ms: *duration_ms,
        }),
        BulkAction::Configure { set, clear } => Action::Configure(v1::BulkConfigure {
            policy: Some((&**set).into()),
            clear: convert::option_names(clear),
            manual_only,
        }),
        _ => return None,
    })
}

/// Checks that a refusal names an existing field of the request.
fn assert_names_a_field(request: &str, refusal: &Refusal) {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("descriptors"));
    let Refusal::InvalidArgument { field, problem } = refusal else {
        panic!("{refusal}");
    };
    assert_readable(problem);
    let mut message = POOL.get_message_by_name(&format!("brama.v1.{request}"));
    for part in field.split('.') {
        let name = part.split('[').next().unwrap_or_default();
        let is_choice = |message: &MessageDescriptor| message.oneofs().any(|choice| choice.name() == name);
        let found = message
            .as_ref()
            .and_then(|message| message.get_field_by_name(name));
        message = match found.map(|found| found.kind()) {
            None if message.as_ref().is_some_and(is_choice) => None,
            None => panic!("{request} has no field {field}"),
            Some(Kind::Message(message)) => Some(message),
            Some(_) => None,
        };
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let commands = pinned("command").into_iter().filter_map(|bytes| {
        let command = codec::decode_command(&bytes).expect("a command");
        written_as_request(&command)
    });
    let answers = pinned("answer").into_iter().filter_map(|bytes| {
        match codec::decode_answer(&bytes).expect("an answer") {
            Ok(Reply::Changed { circuit }) => Some((CIRCUIT, v1::Circuit::from(&*circuit).encode_to_vec())),
            _ => None,
        }
    });
    let entries = pinned("command").into_iter().take(1).map(|bytes| {
        let log_id = Some(internal::LogId { term: 1, index: 1 });
        let message = internal::AppendRequest {
            vote: Some(internal::Vote::default()),
            prev_log_id: Some(internal::LogId { term: 1, index: 0 }),
            entries: vec![internal::Entry {
                log_id,
                payload: Some(internal::entry::Payload::Batch(bytes.into())),
            }],
            leader_commit: log_id,
            leader_has_quorum: true,
            acknowledged: vec![internal::Acknowledged {
                node_id: 2,
                log_index: 1,
            }],
        };
        (APPEND, message.encode_to_vec())
    });
    let all = commands.chain(answers).chain(entries);
    all.map(|(kind, bytes)| input(kind, false, &bytes)).collect()
}
