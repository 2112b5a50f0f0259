//! Reads the requests of deciding clients leniently: a newer client works with an older node, and
//! one bad entry does not lose a batch.

use serde_json::{Map, Value};

use super::schema::{Kind, MessageType, Shape};

impl MessageType {
    /// Removes unknown fields and nulls, and empties the entries of lists that still cannot be
    /// [read](MessageType::read). The service then refuses only these entries.
    pub fn repair(&self, json: &mut Value) {
        self.remove_unknown(json);
        for (name, value) in json.as_object_mut().into_iter().flatten() {
            let (Some(Kind::Message(inner)), Value::Array(entries)) =
                (self.field(name).map(|field| field.kind), value)
            else {
                continue;
            };
            let inner = Self::at(inner);
            for entry in entries.iter_mut().filter(|entry| inner.read(entry).is_err()) {
                *entry = Map::new().into();
            }
        }
    }

    fn remove_unknown(&self, json: &mut Value) {
        let Value::Object(object) = json else { return };
        object.retain(|name, value| {
            let Some(field) = self.field(name) else {
                return false;
            };
            let descend = |value: &mut Value| {
                if let Kind::Message(inner) = field.kind {
                    Self::at(inner).remove_unknown(value);
                }
                !value.is_null()
            };
            match (field.shape, value) {
                (Shape::Map, Value::Object(entries)) => entries.retain(|_, value| descend(value)),
                (_, Value::Array(values)) => values.iter_mut().for_each(|value| _ = descend(value)),
                (_, value) => return descend(value),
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
