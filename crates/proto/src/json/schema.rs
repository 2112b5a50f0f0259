//! The tables that reader and writer follow: each message type with its fields.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost_reflect::{
    Cardinality, EnumDescriptor, EnumValueDescriptor, FieldDescriptor, Kind as ProtoKind, MessageDescriptor,
};

use super::{POOL, accepts_null};

/// A message type.
#[derive(Debug)]
pub struct MessageType {
    /// Sorted by name, which is their order in JSON.
    pub(super) fields: Vec<Field>,
    /// The positions in `fields`, by the number of the field.
    positions: Vec<Option<usize>>,
    /// `google.protobuf.Timestamp` is a string.
    pub(super) is_timestamp: bool,
    /// It has the entries of policy files, so it has higher limits than other requests.
    pub(super) has_entries: bool,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    /// The name in quotes, and a colon.
    pub(super) key: String,
    pub(super) number: u32,
    pub(super) kind: Kind,
    pub(super) shape: Shape,
    /// The name of the choice (`oneof`) to which the field belongs.
    pub(super) choice: Option<String>,
    pub(super) accepts_null: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Left out if it is not set.
    Optional,
    /// Always present.
    Single,
    List,
    /// From text to a value of the field's kind.
    Map,
}

/// The kinds of values in `brama.v1`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Bool,
    Int32,
    Uint32,
    Uint64,
    Double,
    Text,
    Bytes,
    Enum(&'static EnumType),
    /// The index in [`TYPES`].
    Message(usize),
}

#[derive(Debug)]
pub(super) struct EnumType {
    pub(super) values: Vec<(i32, String)>,
}

impl EnumType {
    pub(super) fn name(&self, number: i32) -> Option<&str> {
        let value = self.values.iter().find(|(each, _)| *each == number);
        value.map(|(_, name)| name.as_str())
    }
}

struct Types {
    messages: Vec<MessageType>,
    by_name: HashMap<String, usize>,
}

static TYPES: LazyLock<Types> = LazyLock::new(|| {
    let messages: Vec<_> = POOL.all_messages().filter(is_used).collect();
    let names = messages.iter().map(|message| message.full_name().to_owned());
    let by_name: HashMap<_, _> = names.zip(0..).collect();
    let messages = messages.iter().map(|message| MessageType::new(message, &by_name));
    Types {
        messages: messages.collect(),
        by_name,
    }
});

/// Other messages never become JSON.
fn is_used(message: &MessageDescriptor) -> bool {
    message.package_name() == "brama.v1" || message.full_name() == "google.protobuf.Timestamp"
}

impl MessageType {
    /// The type with this full name, such as `brama.v1.Circuit`.
    pub fn named(full_name: &str) -> Option<&'static Self> {
        let types = &*TYPES;
        types.by_name.get(full_name).map(|at| &types.messages[*at])
    }

    pub(super) fn at(index: usize) -> &'static Self {
        &TYPES.messages[index]
    }

    fn new(message: &MessageDescriptor, by_name: &HashMap<String, usize>) -> Self {
        let is_timestamp = message.full_name() == "google.protobuf.Timestamp";
        let fields = message.fields().filter(|_| !is_timestamp);
        let mut fields: Vec<_> = fields.map(|field| Field::new(&field, by_name)).collect();
        fields.sort_by(|a, b| a.name.cmp(&b.name));
        let numbers = fields.iter().map(|field| field.number as usize);
        let mut positions = vec![None; numbers.max().map_or(0, |newest| newest + 1)];
        for (at, field) in fields.iter().enumerate() {
            positions[field.number as usize] = Some(at);
        }
        Self {
            fields,
            positions,
            has_entries: matches!(message.name(), "ApplyPoliciesRequest" | "DiffPoliciesRequest"),
            is_timestamp,
        }
    }

    /// The position of the field with this number. `None`: it is from a newer version.
    pub(super) fn position(&self, number: u32) -> Option<usize> {
        self.positions.get(number as usize).copied().flatten()
    }

    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        let found = self
            .fields
            .binary_search_by(|field| field.name.as_str().cmp(name));
        found.ok().map(|at| &self.fields[at])
    }
}

impl Field {
    fn new(field: &FieldDescriptor, by_name: &HashMap<String, usize>) -> Self {
        let (shape, value) = if field.is_map() {
            let entry = field
                .kind()
                .as_message()
                .map(MessageDescriptor::map_entry_value_field);
            (Shape::Map, entry.unwrap_or_else(|| field.clone()))
        } else if field.cardinality() == Cardinality::Repeated {
            (Shape::List, field.clone())
        } else if field.supports_presence() {
            (Shape::Optional, field.clone())
        } else {
            (Shape::Single, field.clone())
        };
        let choice = field.containing_oneof().filter(|choice| !choice.is_synthetic());
        Self {
            name: field.name().to_owned(),
            key: format!("\"{}\":", field.name()),
            number: field.number(),
            kind: Kind::new(&value.kind(), by_name),
            shape,
            accepts_null: accepts_null(field),
            choice: choice.map(|choice| choice.name().to_owned()),
        }
    }
}

impl Kind {
    fn new(kind: &ProtoKind, by_name: &HashMap<String, usize>) -> Self {
        match kind {
            ProtoKind::Bool => Self::Bool,
            ProtoKind::Int32 => Self::Int32,
            ProtoKind::Uint32 => Self::Uint32,
            ProtoKind::Uint64 => Self::Uint64,
            ProtoKind::Double => Self::Double,
            ProtoKind::String => Self::Text,
            ProtoKind::Bytes => Self::Bytes,
            ProtoKind::Enum(each) => Self::Enum(enum_type(each)),
            ProtoKind::Message(message) => Self::Message(by_name[message.full_name()]),
            other => panic!("brama.v1 has no {other:?} so far: add it to reader and writer"),
        }
    }
}

/// The types live as long as the program.
fn enum_type(descriptor: &EnumDescriptor) -> &'static EnumType {
    let values = descriptor
        .values()
        .map(|value| (value.number(), enum_name(&value)));
    Box::leak(Box::new(EnumType {
        values: values.collect(),
    }))
}

/// The name of an enum value in JSON: `half_open` for `STATE_HALF_OPEN`.
pub fn enum_name(value: &EnumValueDescriptor) -> String {
    let default = value.parent_enum().default_value();
    let prefix = default.name().trim_end_matches("UNSPECIFIED");
    let name = value.name();
    name.strip_prefix(prefix).unwrap_or(name).to_lowercase()
}
