//! Converts JSON to encoded messages.

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::Timestamp;
use serde_json::{Map, Value};

use super::schema::{EnumType, Field, Kind, MessageType, Shape};

/// JSON that does not fit the message type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {problem}")]
pub struct JsonError {
    /// The path of the field, such as `items[0].name`. Empty: the whole value.
    pub field: String,
    /// Continues a sentence that begins with the field's name.
    pub problem: String,
}

impl JsonError {
    pub(super) fn new(problem: impl Into<String>) -> Self {
        Self {
            field: String::new(),
            problem: problem.into(),
        }
    }

    /// Puts a field name, or an index in brackets, before the path.
    pub(super) fn within(mut self, parent: &str) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') {
            ""
        } else {
            "."
        };
        self.field = format!("{parent}{separator}{}", self.field);
        self
    }
}

impl MessageType {
    /// Encodes the message with this JSON. Fields that are left out have their default values.
    pub fn read(&self, json: &Value) -> Result<Vec<u8>, JsonError> {
        if self.is_timestamp {
            let time = json.as_str().and_then(|text| text.parse::<Timestamp>().ok());
            let expected = "must be a time such as \"2026-12-17T14:03:22Z\"";
            return Ok(time.ok_or_else(|| JsonError::new(expected))?.encode_to_vec());
        }
        let object = json
            .as_object()
            .ok_or_else(|| JsonError::new("must be an object"))?;
        self.check_choices(object)?;
        let mut message = Vec::new();
        for (name, value) in object {
            let field = self.field(name).ok_or_else(|| self.unknown(name))?;
            let written = field.read(value, &mut message);
            written.map_err(|error| error.within(name))?;
        }
        Ok(message)
    }

    fn unknown(&self, name: &str) -> JsonError {
        let known: Vec<_> = self.fields.iter().map(|field| field.name.as_str()).collect();
        let problem = match known.is_empty() {
            true => "is unknown: there are no fields here".to_owned(),
            false => format!("is unknown; available: {}", known.join(", ")),
        };
        JsonError::new(problem).within(name)
    }

    /// Checks that the object has at most one field of each choice.
    fn check_choices(&self, object: &Map<String, Value>) -> Result<(), JsonError> {
        let mut chosen: Vec<(&str, &str)> = Vec::new();
        for field in object.keys().filter_map(|name| self.field(name)) {
            let Some(choice) = &field.choice else { continue };
            if let Some((_, other)) = chosen.iter().find(|(each, _)| each == choice) {
                let problem = format!("excludes {other}: only one of them can be set");
                return Err(JsonError::new(problem).within(&field.name));
            }
            chosen.push((choice, &field.name));
        }
        Ok(())
    }
}

impl Field {
    pub(super) fn read(&self, value: &Value, message: &mut Vec<u8>) -> Result<(), JsonError> {
        match (self.shape, value) {
            (_, Value::Null) => Err(JsonError::new("must not be null")),
            (Shape::Optional | Shape::Single, value) => self.kind.read(self.number, value, message),
            (Shape::List, Value::Array(values)) => {
                for (i, value) in values.iter().enumerate() {
                    let read = self.kind.read(self.number, value, message);
                    read.map_err(|error| error.within(&format!("[{i}]")))?;
                }
                Ok(())
            }
            (Shape::List, _) => Err(JsonError::new("must be a list")),
            (Shape::Map, Value::Object(entries)) => {
                for (key, value) in entries {
                    let mut entry = Vec::new();
                    append(1, key.as_bytes(), &mut entry);
                    let read = self.kind.read(2, value, &mut entry);
                    read.map_err(|error| error.within(&format!("[{key:?}]")))?;
                    append(self.number, &entry, message);
                }
                Ok(())
            }
            (Shape::Map, _) => Err(JsonError::new("must be an object")),
        }
    }
}

impl Kind {
    /// Appends the field `number` with this value.
    fn read(self, number: u32, value: &Value, message: &mut Vec<u8>) -> Result<(), JsonError> {
        let varint = match self {
            Self::Bool => value
                .as_bool()
                .map(u64::from)
                .ok_or("must be true or false".to_owned()),
            Self::Int32 => whole(value, i32::MIN.into(), i32::MAX.into()),
            Self::Uint32 => whole(value, 0, u32::MAX.into()),
            Self::Uint64 => whole(value, 0, u64::MAX.into()),
            Self::Enum(values) => values.read(value),
            Self::Double => {
                let value = value.as_f64().ok_or_else(|| JsonError::new("must be a number"))?;
                encode_key(number, WireType::SixtyFourBit, message);
                message.extend_from_slice(&value.to_le_bytes());
                return Ok(());
            }
            Self::Text => {
                let text = value.as_str().ok_or_else(|| JsonError::new("must be text"))?;
                append(number, text.as_bytes(), message);
                return Ok(());
            }
            Self::Bytes => {
                let bytes = value.as_str().and_then(|text| hex::decode(text).ok());
                let expected = "must be text with two hexadecimal digits for each byte";
                let bytes = bytes.ok_or_else(|| JsonError::new(expected))?;
                append(number, &bytes, message);
                return Ok(());
            }
            Self::Message(index) => {
                append(number, &MessageType::at(index).read(value)?, message);
                return Ok(());
            }
        };
        encode_key(number, WireType::Varint, message);
        encode_varint(varint.map_err(JsonError::new)?, message);
        Ok(())
    }
}

impl EnumType {
    /// A number is allowed only for values that this version does not know.
    fn read(&self, value: &Value) -> Result<u64, String> {
        let named = value
            .as_str()
            .and_then(|text| self.values.iter().find(|(_, name)| name == text))
            .map(|(number, _)| i64::from(*number));
        let unnamed = || {
            let number = value.as_i64().and_then(|number| i32::try_from(number).ok())?;
            self.name(number).is_none().then_some(i64::from(number))
        };
        let number = named.or_else(unnamed).ok_or_else(|| {
            let names: Vec<_> = self.values.iter().map(|(_, name)| name.as_str()).collect();
            format!("must be one of {}", names.join(", "))
        })?;
        Ok(number as u64)
    }
}

/// A whole number between `min` and `max`. Negative numbers are encoded with 64 bits.
///
/// JSON has only one kind of number: `5.0` is whole. Above 2^53, such a number may have been
/// rounded.
fn whole(value: &Value, min: i128, max: i128) -> Result<u64, String> {
    let exact = value.as_u64().map(i128::from).or(value.as_i64().map(i128::from));
    let is_exact = |number: &f64| number.fract() == 0.0 && number.abs() <= 9_007_199_254_740_992.0;
    let number = exact.or(value.as_f64().filter(is_exact).map(|number| number as i128));
    match number.filter(|number| (min..=max).contains(number)) {
        Some(number) => Ok(number as u64),
        None => Err(format!("must be a whole number from {min} to {max}")),
    }
}

fn append(number: u32, bytes: &[u8], message: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, message);
    encode_varint(bytes.len() as u64, message);
    message.extend_from_slice(bytes);
}
