//! Converts encoded messages to JSON.

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::Timestamp;
use serde_json::to_writer;

use super::schema::{Field, Kind, MessageType, Shape};
use crate::convert::system_time;

/// The bytes are not an encoded message of this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not an encoded message of this type")]
pub struct Malformed;

#[derive(Clone, Copy, Debug)]
enum Encoded<'a> {
    /// A varint, or the bits of a fixed-size number.
    Number(u64),
    Bytes(&'a [u8]),
}

impl MessageType {
    /// Appends the JSON of an encoded message to `out`. Skips fields from newer versions.
    ///
    /// # Errors
    /// [`Malformed`]. Then `out` has a part of the JSON.
    pub fn write(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        if self.is_timestamp {
            let time = Timestamp::decode(message).map_err(|_| Malformed)?;
            return json(&rfc3339(&time), out);
        }
        let mut values = self.values(message)?;
        // Stable: the values of a list stay in order.
        values.sort_by_key(|(at, _)| *at);
        let mut rest = &values[..];
        let mut separator = b'{';
        for (at, field) in self.fields.iter().enumerate() {
            let own = rest.iter().take_while(|(each, _)| *each == at).count();
            let (values, next) = rest.split_at(own);
            rest = next;
            if field.shape == Shape::Optional && values.is_empty() {
                continue;
            }
            out.push(separator);
            separator = b',';
            out.extend_from_slice(field.key.as_bytes());
            field.write(values, out)?;
        }
        if separator == b'{' {
            out.push(b'{');
        }
        out.push(b'}');
        Ok(())
    }

    /// The encoded values, each with the position of its field.
    fn values<'a>(&self, mut message: &'a [u8]) -> Result<Vec<(usize, Encoded<'a>)>, Malformed> {
        let mut values = Vec::with_capacity(self.fields.len());
        while !message.is_empty() {
            let (number, value) = take_field(&mut message)?;
            if let Some(at) = self.position(number) {
                values.push((at, value));
            }
        }
        Ok(values)
    }
}

/// Takes the first field from an encoded message: its number and its value.
fn take_field<'a>(message: &mut &'a [u8]) -> Result<(u32, Encoded<'a>), Malformed> {
    let (number, wire_type) = decode_key(message).map_err(|_| Malformed)?;
    let value = match wire_type {
        WireType::Varint => Encoded::Number(decode_varint(message).map_err(|_| Malformed)?),
        WireType::SixtyFourBit => {
            let bytes: &'a [u8] = message;
            let (bits, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
            *message = rest;
            Encoded::Number(u64::from_le_bytes(*bits))
        }
        WireType::ThirtyTwoBit => {
            let bytes: &'a [u8] = message;
            let (bits, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
            *message = rest;
            Encoded::Number(u32::from_le_bytes(*bits).into())
        }
        WireType::LengthDelimited => {
            let length = decode_varint(message).map_err(|_| Malformed)?;
            let length = usize::try_from(length).map_err(|_| Malformed)?;
            Encoded::Bytes(message.split_off(..length).ok_or(Malformed)?)
        }
        WireType::StartGroup | WireType::EndGroup => return Err(Malformed),
    };
    Ok((number, value))
}

impl Field {
    fn write(&self, values: &[(usize, Encoded<'_>)], out: &mut Vec<u8>) -> Result<(), Malformed> {
        match self.shape {
            Shape::Optional | Shape::Single => match values.last() {
                Some((_, value)) => self.kind.write(*value, out),
                None => self.kind.write_default(out),
            },
            Shape::List => {
                let mut separator = b'[';
                let mut write = |value| {
                    out.push(separator);
                    separator = b',';
                    self.kind.write(value, out)
                };
                for (_, value) in values {
                    match *value {
                        // Lists of numbers are packed.
                        Encoded::Bytes(mut packed) if self.kind.is_number() => {
                            while !packed.is_empty() {
                                let number = decode_varint(&mut packed).map_err(|_| Malformed)?;
                                write(Encoded::Number(number))?;
                            }
                        }
                        value => write(value)?,
                    }
                }
                if separator == b'[' {
                    out.push(b'[');
                }
                out.push(b']');
                Ok(())
            }
            Shape::Map => self.write_map(values, out),
        }
    }

    /// Writes a map, whose entries are encoded as messages with a key and a value.
    fn write_map(&self, values: &[(usize, Encoded<'_>)], out: &mut Vec<u8>) -> Result<(), Malformed> {
        let mut entries = Vec::with_capacity(values.len());
        for (_, value) in values {
            let Encoded::Bytes(mut entry) = *value else {
                return Err(Malformed);
            };
            let (mut key, mut value) = (&[][..], None);
            while !entry.is_empty() {
                match take_field(&mut entry)? {
                    (1, Encoded::Bytes(bytes)) => key = bytes,
                    (2, encoded) => value = Some(encoded),
                    _ => return Err(Malformed),
                }
            }
            entries.push((key, value));
        }
        entries.sort_by_key(|(key, _)| *key);
        out.push(b'{');
        for (i, (key, value)) in entries.iter().enumerate() {
            if i > 0 {
                out.push(b',');
            }
            Kind::Text.write(Encoded::Bytes(key), out)?;
            out.push(b':');
            match value {
                Some(value) => self.kind.write(*value, out)?,
                None => self.kind.write_default(out)?,
            }
        }
        out.push(b'}');
        Ok(())
    }
}

impl Kind {
    fn is_number(self) -> bool {
        !matches!(self, Self::Text | Self::Bytes | Self::Message(_) | Self::Double)
    }

    fn write(self, value: Encoded<'_>, out: &mut Vec<u8>) -> Result<(), Malformed> {
        match (self, value) {
            (Self::Bool, Encoded::Number(number)) => json(&(number != 0), out),
            // Negative numbers are encoded with 64 bits.
            (Self::Int32, Encoded::Number(number)) => json(&(number as i32), out),
            (Self::Uint32, Encoded::Number(number)) => json(&(number as u32), out),
            (Self::Uint64, Encoded::Number(number)) => json(&number, out),
            (Self::Double, Encoded::Number(bits)) => json(&f64::from_bits(bits), out),
            (Self::Enum(values), Encoded::Number(number)) => match values.name(number as i32) {
                Some(name) => json(name, out),
                // A value from a newer version.
                None => json(&(number as i32), out),
            },
            (Self::Text, Encoded::Bytes(text)) => {
                json(std::str::from_utf8(text).map_err(|_| Malformed)?, out)
            }
            (Self::Bytes, Encoded::Bytes(bytes)) => json(&hex::encode(bytes), out),
            (Self::Message(index), Encoded::Bytes(message)) => MessageType::at(index).write(message, out),
            _ => Err(Malformed),
        }
    }

    fn write_default(self, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let default = match self {
            Self::Text | Self::Bytes | Self::Message(_) => Encoded::Bytes(&[]),
            _ => Encoded::Number(0),
        };
        self.write(default, out)
    }
}

/// Appends a single value. This cannot fail: the value is no map, and the output is memory.
fn json<T: serde::Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), Malformed> {
    to_writer(out, value).map_err(|_| Malformed)
}

/// A time in UTC with microseconds: 2026-12-17T14:03:22.512345Z.
fn rfc3339(time: &Timestamp) -> String {
    humantime::format_rfc3339_micros(system_time(time)).to_string()
}
