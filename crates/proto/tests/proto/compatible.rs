//! Checks that clients of the last release can use the protocol of this build.
//!
//! `tests/released/COMMIT/brama.v1.binpb` has its compiled descriptors, as `FileDescriptorSet`.
//! `protoc --include_imports --descriptor_set_out` creates equal ones from the `.proto` files.
//!
//! The test converts each descriptor set to a list of facts, for example "field
//! brama.v1.Totals.failures: 2, uint64". All facts of a release must still be true. New facts are
//! compatible.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    ServiceDescriptorProto,
};

#[test]
fn the_protocol_of_the_last_release_is_supported() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let entries = fs::read_dir(released).unwrap();
    let files = entries.map(|entry| entry.unwrap().path().join("brama.v1.binpb"));
    let releases: Vec<_> = files.filter(|file| file.exists()).collect();
    assert!(!releases.is_empty(), "no release found");
    let today = facts(&today());
    for release in releases {
        let then = FileDescriptorSet::decode(fs::read(&release).unwrap().as_slice()).unwrap();
        let breaks = breaks(&facts(&then), &today);
        assert!(breaks.is_empty(), "{}:\n{}", release.display(), breaks.join("\n"));
    }
}

/// A change of the descriptor set, and the difference that must be reported.
type Case = (fn(&mut FileDescriptorSet), &'static str);

#[test]
fn each_kind_of_incompatible_change_is_reported() {
    let cases: [Case; 18] = [
        (
            |set| drop(message(set, "Totals").field.remove(1)),
            "field brama.v1.Totals.failures: was 2, uint64; is gone",
        ),
        (
            |set| field(set, "Totals", "failures").number = Some(9),
            "field brama.v1.Totals.failures: was 2, uint64; is 9, uint64",
        ),
        (
            |set| field(set, "Totals", "failures").set_type(Type::Uint32),
            "field brama.v1.Totals.failures: was 2, uint64; is 2, uint32",
        ),
        (
            |set| field(set, "Circuit", "state").type_name = Some(".brama.v1.Role".to_owned()),
            "field brama.v1.Circuit.state: was 2, .brama.v1.State; is 2, .brama.v1.Role",
        ),
        (
            |set| field(set, "ListResponse", "circuits").set_label(Label::Optional),
            "field brama.v1.ListResponse.circuits: was 2, repeated .brama.v1.Circuit; is 2, .brama.v1.Circuit",
        ),
        (
            |set| {
                let scope = field(set, "CircuitName", "scope");
                (scope.proto3_optional, scope.oneof_index) = (None, None);
            },
            "field brama.v1.CircuitName.scope: was 1, optional string; is 1, string",
        ),
        (
            |set| field(set, "Expiry", "never").oneof_index = None,
            "field brama.v1.Expiry.never: was 2, bool, of the oneof kind; is 2, bool",
        ),
        (
            |set| field(set, "CircuitName", "identifier").json_name = Some("id".to_owned()),
            "field brama.v1.CircuitName.identifier: was 2, string; is 2, string, in JSON id",
        ),
        (
            |set| drop(file(set, "events").message_type.pop()),
            "message brama.v1.WatchSynced: was in brama/v1/events.proto; is gone",
        ),
        (
            |set| {
                let synced = file(set, "events").message_type.pop();
                file(set, "types").message_type.extend(synced);
            },
            "message brama.v1.WatchSynced: was in brama/v1/events.proto; is in brama/v1/types.proto",
        ),
        (
            |set| drop(enumeration(set, "State").value.remove(2)),
            "value brama.v1.State.STATE_OPEN: was 2; is gone",
        ),
        (
            |set| enumeration(set, "State").value[2].number = Some(7),
            "value brama.v1.State.STATE_OPEN: was 2; is 7",
        ),
        (
            |set| drop(service(set, "events").method.pop()),
            "method brama.v1.Events.Watch: was .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse; is gone",
        ),
        (
            |set| service(set, "events").method[1].server_streaming = None,
            "method brama.v1.Events.Watch: was .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse; \
             is .brama.v1.WatchRequest -> .brama.v1.WatchResponse",
        ),
        (
            |set| service(set, "events").method[1].client_streaming = Some(true),
            "method brama.v1.Events.Watch: was .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse; \
             is stream .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse",
        ),
        (
            |set| service(set, "events").method[1].input_type = Some(".brama.v1.Event".to_owned()),
            "method brama.v1.Events.Watch: was .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse; \
             is .brama.v1.Event -> stream .brama.v1.WatchResponse",
        ),
        (
            |set| service(set, "events").method[1].output_type = Some(".brama.v1.Event".to_owned()),
            "method brama.v1.Events.Watch: was .brama.v1.WatchRequest -> stream .brama.v1.WatchResponse; \
             is .brama.v1.WatchRequest -> stream .brama.v1.Event",
        ),
        (
            |set| file(set, "types").package = Some("brama.v2".to_owned()),
            "file brama/v1/types.proto: was package brama.v1, proto3; is package brama.v2, proto3",
        ),
    ];
    let then = facts(&today());
    for (change, expected) in cases {
        let mut changed = today();
        change(&mut changed);
        let breaks = breaks(&then, &facts(&changed));
        let is_named = breaks.iter().any(|line| line == expected);
        assert!(is_named, "{expected}\nis not among\n{}", breaks.join("\n"));
    }
}

#[test]
fn additions_are_compatible() {
    let then = facts(&today());
    let mut later = today();
    let mut slow = field(&mut later, "Totals", "failures").clone();
    (slow.name, slow.json_name, slow.number) = (Some("slow".to_owned()), Some("slow".to_owned()), Some(77));
    message(&mut later, "Totals").field.push(slow);
    let mut forced = enumeration(&mut later, "State").value[2].clone();
    (forced.name, forced.number) = (Some("STATE_FORCED".to_owned()), Some(77));
    enumeration(&mut later, "State").value.push(forced);
    let mut count = service(&mut later, "events").method[0].clone();
    count.name = Some("Count".to_owned());
    service(&mut later, "events").method.push(count);
    let mut rates = message(&mut later, "Totals").clone();
    rates.name = Some("Rates".to_owned());
    file(&mut later, "types").message_type.push(rates);
    let later = facts(&later);
    assert_eq!(breaks(&then, &later), [] as [String; 0]);
    assert!(later.len() > then.len() + 4, "the additions must be facts");
}

/// The properties of the protocol, by kind and full name.
type Facts = BTreeMap<String, String>;

/// The facts of `then` that are no longer true.
fn breaks(then: &Facts, now: &Facts) -> Vec<String> {
    let changed = then.iter().filter(|(of, was)| now.get(*of) != Some(was));
    changed
        .map(|(of, was)| match now.get(of) {
            Some(is) => format!("{of}: was {was}; is {is}"),
            None => format!("{of}: was {was}; is gone"),
        })
        .collect()
}

fn facts(set: &FileDescriptorSet) -> Facts {
    let mut facts = Facts::new();
    for file in set.file.iter().filter(|file| file.name().starts_with("brama/")) {
        // Programs import generated code by package and, in some languages, by file.
        let about = format!("package {}, {}", file.package(), file.syntax());
        facts.insert(format!("file {}", file.name()), about);
        for message in &file.message_type {
            add_message(&mut facts, file.name(), file.package(), message);
        }
        for each in &file.enum_type {
            add_enum(&mut facts, file.name(), file.package(), each);
        }
        for service in &file.service {
            add_service(&mut facts, file, service);
        }
    }
    facts
}

fn add_message(facts: &mut Facts, file: &str, parent: &str, message: &DescriptorProto) {
    let name = format!("{parent}.{}", message.name());
    facts.insert(format!("message {name}"), format!("in {file}"));
    for field in &message.field {
        let of = format!("field {name}.{}", field.name());
        facts.insert(of, describe_field(message, field));
    }
    // They include the entries of maps.
    for nested in &message.nested_type {
        add_message(facts, file, &name, nested);
    }
    for each in &message.enum_type {
        add_enum(facts, file, &name, each);
    }
}

/// "2, optional uint64"
fn describe_field(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let kind = match field.r#type() {
        Type::Message | Type::Enum | Type::Group => field.type_name().to_owned(),
        scalar => scalar.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    let label = match field.label() {
        Label::Repeated => "repeated ",
        Label::Required => "required ",
        Label::Optional if field.proto3_optional() => "optional ",
        Label::Optional => "",
    };
    let mut about = format!("{}, {label}{kind}", field.number());
    // For an optional field, the compiler creates a oneof.
    if let (Some(index), false) = (field.oneof_index, field.proto3_optional()) {
        let oneof = &message.oneof_decl[usize::try_from(index).unwrap()];
        about += &format!(", of the oneof {}", oneof.name());
    }
    if field.json_name() != camel_case(field.name()) {
        about += &format!(", in JSON {}", field.json_name());
    }
    about
}

fn add_enum(facts: &mut Facts, file: &str, parent: &str, each: &EnumDescriptorProto) {
    let name = format!("{parent}.{}", each.name());
    facts.insert(format!("enum {name}"), format!("in {file}"));
    for value in &each.value {
        let of = format!("value {name}.{}", value.name());
        facts.insert(of, value.number().to_string());
    }
}

fn add_service(facts: &mut Facts, file: &FileDescriptorProto, service: &ServiceDescriptorProto) {
    let name = format!("{}.{}", file.package(), service.name());
    facts.insert(format!("service {name}"), format!("in {}", file.name()));
    let stream = |is: bool| if is { "stream " } else { "" };
    for method in &service.method {
        let about = format!(
            "{}{} -> {}{}",
            stream(method.client_streaming()),
            method.input_type(),
            stream(method.server_streaming()),
            method.output_type()
        );
        facts.insert(format!("method {name}.{}", method.name()), about);
    }
}

/// The default name of a field in JSON.
fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |name, part| {
        let (initial, rest) = part.split_at(part.len().min(1));
        name + &initial.to_uppercase() + rest
    })
}

fn today() -> FileDescriptorSet {
    FileDescriptorSet::decode(brama_proto::DESCRIPTORS).unwrap()
}

fn file<'a>(set: &'a mut FileDescriptorSet, name: &str) -> &'a mut FileDescriptorProto {
    let name = format!("brama/v1/{name}.proto");
    set.file.iter_mut().find(|file| file.name() == name).unwrap()
}

fn message<'a>(set: &'a mut FileDescriptorSet, name: &str) -> &'a mut DescriptorProto {
    let mut messages = set.file.iter_mut().flat_map(|file| &mut file.message_type);
    messages.find(|message| message.name() == name).unwrap()
}

fn field<'a>(set: &'a mut FileDescriptorSet, of: &str, name: &str) -> &'a mut FieldDescriptorProto {
    let mut fields = message(set, of).field.iter_mut();
    fields.find(|field| field.name() == name).unwrap()
}

fn enumeration<'a>(set: &'a mut FileDescriptorSet, name: &str) -> &'a mut EnumDescriptorProto {
    let mut enums = set.file.iter_mut().flat_map(|file| &mut file.enum_type);
    enums.find(|each| each.name() == name).unwrap()
}

fn service<'a>(set: &'a mut FileDescriptorSet, name: &str) -> &'a mut ServiceDescriptorProto {
    &mut file(set, name).service[0]
}
