//! Reads the requests of deciding clients leniently: a newer client works with an older node, and
//! one bad entry does not lose a batch.

use std::collections::BTreeMap;

use brama_core::types::text::cut;
use serde_json::Value;

use super::JsonError;
use super::schema::{Kind, MessageType, Shape};

/// The unknown options that [`Repairs`] keeps, and the bytes of each name.
const MAX_UNKNOWN_OPTIONS: usize = 8;
const MAX_OPTION_BYTES: usize = 64;

/// What [`MessageType::repair`] has removed from a request, and its sender must learn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repairs {
    /// By the name of the list and the position in it.
    invalid_entries: BTreeMap<String, BTreeMap<usize, JsonError>>,
    /// The first unknown fields in policies, such as `circuits[0].register.policy.maxAttempts`.
    pub unknown_options: Vec<String>,
}

impl Repairs {
    /// The first error of an entry. Its field has the whole path, such as `items[3].summary`.
    pub fn error(&self, list: &str, position: usize) -> Option<&JsonError> {
        self.invalid_entries.get(list)?.get(&position)
    }
}

/// The place of a value in a request. It becomes text only for a warning.
#[derive(Clone, Copy)]
enum Path<'a> {
    Request,
    Field(&'a Path<'a>, &'a str),
    Entry(&'a Path<'a>, usize),
}

impl Path<'_> {
    fn text(self) -> String {
        match self {
            Self::Request => String::new(),
            Self::Field(Self::Request, name) => cut(name, MAX_OPTION_BYTES).to_owned(),
            Self::Field(parent, name) => format!("{}.{}", parent.text(), cut(name, MAX_OPTION_BYTES)),
            Self::Entry(parent, position) => format!("{}[{position}]", parent.text()),
        }
    }

    fn is_in_policy(self) -> bool {
        match self {
            Self::Request => false,
            Self::Field(parent, name) => name == "policy" || parent.is_in_policy(),
            Self::Entry(parent, _) => parent.is_in_policy(),
        }
    }
}

impl MessageType {
    /// Removes unknown fields and nulls. From the entries of lists, it also removes the fields that
    /// cannot be [read](MessageType::read). The service must refuse these entries.
    pub fn repair(&self, json: &mut Value) -> Repairs {
        let mut repairs = Repairs::default();
        self.remove_unknown(json, Path::Request, &mut repairs.unknown_options);
        for (list, value) in json.as_object_mut().into_iter().flatten() {
            let (Some(Kind::Message(inner)), Value::Array(entries)) =
                (self.field(list).map(|field| field.kind), value)
            else {
                continue;
            };
            let inner = Self::at(inner);
            for (position, entry) in entries.iter_mut().enumerate() {
                let Err(error) = inner.read(entry) else { continue };
                inner.keep_readable(entry);
                let errors = repairs.invalid_entries.entry(list.clone()).or_default();
                errors.insert(position, error.within(&format!("{list}[{position}]")));
            }
        }
        repairs
    }

    /// Afterwards `entry` can be read.
    fn keep_readable(&self, entry: &mut Value) {
        let mut fields = entry.as_object_mut().map(std::mem::take).unwrap_or_default();
        fields.retain(|name, value| {
            let field = self.field(name).filter(|field| field.choice.is_none());
            field.is_some_and(|field| field.read(value, &mut Vec::new()).is_ok())
        });
        *entry = fields.into();
    }

    fn remove_unknown(&self, json: &mut Value, path: Path<'_>, options: &mut Vec<String>) {
        let Value::Object(object) = json else { return };
        object.retain(|name, value| {
            let field_path = Path::Field(&path, name);
            let Some(field) = self.field(name) else {
                if path.is_in_policy() && !value.is_null() && options.len() < MAX_UNKNOWN_OPTIONS {
                    options.push(field_path.text());
                }
                return false;
            };
            let mut descend = |value: &mut Value, path: Path<'_>| {
                if let Kind::Message(inner) = field.kind {
                    Self::at(inner).remove_unknown(value, path, options);
                }
                !value.is_null()
            };
            match (field.shape, value) {
                (Shape::Map, Value::Object(entries)) => {
                    entries.retain(|key, value| descend(value, Path::Field(&field_path, key)));
                }
                (_, Value::Array(values)) => {
                    for (position, value) in values.iter_mut().enumerate() {
                        descend(value, Path::Entry(&field_path, position));
                    }
                }
                (_, value) => return descend(value, field_path),
            }
            true
        });
    }
}

/// The JSON text with U+FFFD for invalid UTF-8 and for halves of surrogate pairs. Cutting a reason
/// produces them.
pub fn with_valid_unicode(json: &[u8]) -> Vec<u8> {
    let mut text = String::from_utf8_lossy(json).into_owned().into_bytes();
    let mut at = 0;
    while at < text.len() {
        at += match escaped_unit(&text[at..]) {
            Some(0xd800..=0xdbff) if matches!(escaped_unit(&text[at + 6..]), Some(0xdc00..=0xdfff)) => 12,
            Some(0xd800..=0xdfff) => {
                text[at..at + 6].copy_from_slice(br"\ufffd");
                6
            }
            _ if text[at] == b'\\' => 2,
            _ => 1,
        };
    }
    text
}

/// The value of `\uXXXX` at the start.
fn escaped_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(br"\u")?.get(..4)?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
