//! Counts the entries of a request before it is decoded.
//!
//! An empty entry has two or three bytes in a request, and hundreds in memory. So the size of a
//! request does not limit what it costs. The limits here do, and every useful request is within
//! them. The exact limit of each field is checked after decoding.

use std::fmt;

use brama_core::layers::entries::Apply;
use brama_core::limits::{
    MAX_APPLIED, MAX_APPLY_BYTES, MAX_LISTED_OUTCOMES, MAX_REPORT_ITEMS, MAX_REQUEST_BYTES,
};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::read::JsonError;
use super::schema::{Field, Kind, MessageType, Shape};

/// A smaller request is cheap in any shape, and is not counted. Most requests are.
const MIN_COUNTED_BYTES: usize = 4096;
/// Messages in one list.
const MAX_LISTED_MESSAGES: usize = MAX_REPORT_ITEMS;
/// Entries of one map, or of one list of texts or numbers.
const MAX_ENTRIES: usize = MAX_LISTED_OUTCOMES;
/// Fields and entries of maps in a request. A report item with all metadata and classes has 75.
const MAX_FIELDS: usize = 100 * MAX_REPORT_ITEMS;
/// Objects and lists in JSON. A report item has about a dozen at most.
const MAX_CONTAINERS: usize = 15 * MAX_REPORT_ITEMS;
/// Objects and lists in the JSON of policy files. An entry with all classes has 23.
const MAX_ENTRY_CONTAINERS: usize = 30 * MAX_APPLIED;
/// Entries of all lists in JSON. No more outcomes fit in a request.
const MAX_LISTED_VALUES: usize = 150_000;

/// Adds to the entries of one list or map.
fn add_entries(count: &mut usize, more: usize, max: usize) -> Result<(), JsonError> {
    *count += more;
    match *count > max {
        true => Err(JsonError::new(format!("has too many entries: more than {max}"))),
        false => Ok(()),
    }
}

/// Adds one to a count of the whole request.
fn add_to_total(count: &mut usize, max: usize, what: &str) -> Result<(), JsonError> {
    *count += 1;
    match *count > max {
        true => Err(JsonError::new(format!(
            "has too many entries: a request has at most {max} {what}"
        ))),
        false => Ok(()),
    }
}

fn malformed(error: DecodeError) -> JsonError {
    JsonError::new(format!("is malformed: {error}"))
}

/// Names the whole request if the error is about no field.
fn with_subject(error: JsonError) -> JsonError {
    match error.field.is_empty() {
        true => error.within("request"),
        false => error,
    }
}

impl MessageType {
    /// Checks that an encoded request of this type takes little memory when it is decoded.
    pub fn check_counts(&self, message: &[u8]) -> Result<(), JsonError> {
        if message.len() < MIN_COUNTED_BYTES {
            return Ok(());
        }
        let counted = self.count(message, &mut 0, &mut Vec::new());
        counted.map_err(|error| self.with_advice(with_subject(error)))
    }

    /// As [`check_json_counts`], with the limits of this type.
    pub fn check_json_counts(&self, json: &[u8]) -> Result<(), JsonError> {
        let max_containers = if self.has_entries {
            MAX_ENTRY_CONTAINERS
        } else {
            MAX_CONTAINERS
        };
        count_json(json, max_containers).map_err(|error| self.with_advice(error))
    }

    /// The largest encoded request of this type, in bytes.
    pub fn max_bytes(&self) -> usize {
        if self.has_entries {
            MAX_APPLY_BYTES
        } else {
            MAX_REQUEST_BYTES
        }
    }

    /// The largest body of HTTP for this type, in bytes. Policy files have comments and
    /// indentation.
    pub fn max_body_bytes(&self) -> usize {
        if self.has_entries {
            2 * MAX_APPLY_BYTES
        } else {
            MAX_REQUEST_BYTES
        }
    }

    /// What to do about a request that is too large, to append to its error. Most types have none.
    pub fn advice(&self) -> String {
        if self.has_entries {
            format!(": {}", Apply::SPLIT)
        } else {
            String::new()
        }
    }

    fn with_advice(&self, mut error: JsonError) -> JsonError {
        if error.problem.starts_with("has too many") {
            error.problem += &self.advice();
        }
        error
    }

    /// `total`: the fields of the request so far. It also limits the lists of a message that is
    /// sent many times, which a decoder joins. `entries`: a stack with the length of each field.
    fn count(&self, mut rest: &[u8], total: &mut usize, entries: &mut Vec<usize>) -> Result<(), JsonError> {
        let first = entries.len();
        entries.resize(first + self.fields.len(), 0);
        while !rest.is_empty() {
            let (number, content) = take_field(&mut rest).map_err(malformed)?;
            match self.position(number) {
                None => add_to_total(total, MAX_FIELDS, "fields")?,
                Some(at) => {
                    let field = &self.fields[at];
                    let counted = field.count(content, total, entries, first + at);
                    counted.map_err(|error| error.within(&field.name))?;
                }
            }
        }
        entries.truncate(first);
        Ok(())
    }
}

/// Returns the number of the next field, and its bytes if it has a length.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(u32, Option<&'a [u8]>), DecodeError> {
    let (number, wire_type) = decode_key(rest)?;
    let before = *rest;
    skip_field(wire_type, number, rest, DecodeContext::default())?;
    if wire_type != WireType::LengthDelimited {
        return Ok((number, None));
    }
    let mut content = &before[..before.len() - rest.len()];
    decode_varint(&mut content)?;
    Ok((number, Some(content)))
}

impl Field {
    /// Counts one occurrence. `at`: the position of this field in `entries`.
    fn count(
        &self,
        content: Option<&[u8]>,
        total: &mut usize,
        entries: &mut Vec<usize>,
        at: usize,
    ) -> Result<(), JsonError> {
        if let (Shape::List, Kind::Enum(_) | Kind::Uint32, None) = (self.shape, self.kind, content) {
            // Some encoders do not pack numbers, and may send as many as others.
            return add_entries(&mut entries[at], 1, MAX_ENTRIES);
        }
        add_to_total(total, MAX_FIELDS, "fields")?;
        let content = content.unwrap_or_default();
        match (self.shape, self.kind) {
            (Shape::List, Kind::Message(inner)) => {
                let index = entries[at];
                add_entries(&mut entries[at], 1, MAX_LISTED_MESSAGES)?;
                let counted = MessageType::at(inner).count(content, total, entries);
                counted.map_err(|error| error.within(&format!("[{index}]")))
            }
            // No value of a map contains a list, and no message contains itself: a test checks it.
            (Shape::Map, _) | (Shape::List, Kind::Text | Kind::Bytes) => {
                add_entries(&mut entries[at], 1, MAX_ENTRIES)
            }
            (Shape::List, _) => {
                let last_bytes = content.iter().filter(|byte| **byte < 0x80);
                add_entries(
                    &mut entries[at],
                    last_bytes.take(MAX_ENTRIES + 1).count(),
                    MAX_ENTRIES,
                )
            }
            (_, Kind::Message(inner)) => MessageType::at(inner).count(content, total, entries),
            _ => Ok(()),
        }
    }
}

/// Checks that a request in JSON takes little memory when it is parsed. Invalid JSON is counted up
/// to its first mistake, at which the parser stops, too.
pub fn check_json_counts(json: &[u8]) -> Result<(), JsonError> {
    count_json(json, MAX_CONTAINERS)
}

fn count_json(json: &[u8], max_containers: usize) -> Result<(), JsonError> {
    let mut counter = JsonCounter {
        max_containers,
        ..JsonCounter::default()
    };
    if json.len() >= MIN_COUNTED_BYTES {
        let _ = (&mut counter).deserialize(&mut serde_json::Deserializer::from_slice(json));
    }
    counter.excess.map(with_subject).map_or(Ok(()), Err)
}

#[derive(Default)]
struct JsonCounter {
    fields: usize,
    containers: usize,
    max_containers: usize,
    listed: usize,
    excess: Option<JsonError>,
}

impl JsonCounter {
    /// Stops the parser if a limit is exceeded.
    fn check<E: de::Error>(&mut self, add: impl FnOnce(&mut Self) -> Result<(), JsonError>) -> Result<(), E> {
        add(self).map_err(|excess| {
            self.excess = Some(excess);
            E::custom("too many entries")
        })
    }

    fn add_container(&mut self) -> Result<(), JsonError> {
        add_to_total(&mut self.containers, self.max_containers, "objects and lists")
    }

    fn stopped_within(&mut self, parent: &str) {
        self.excess = self.excess.take().map(|excess| excess.within(parent));
    }
}

impl<'de> DeserializeSeed<'de> for &mut JsonCounter {
    /// Whether the value is an object or a list.
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut JsonCounter {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        self.check(JsonCounter::add_container)?;
        let mut entries = 0;
        loop {
            let next = list.next_element_seed(&mut *self);
            let max = match next.inspect_err(|_| self.stopped_within(&format!("[{entries}]")))? {
                None => return Ok(true),
                Some(true) => MAX_LISTED_MESSAGES,
                Some(false) => MAX_ENTRIES,
            };
            self.check(|all| {
                add_entries(&mut entries, 1, max)?;
                add_to_total(&mut all.listed, MAX_LISTED_VALUES, "entries of lists")
            })?;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<bool, A::Error> {
        self.check(JsonCounter::add_container)?;
        let mut entries = 0;
        while let Some(name) = object.next_key::<String>()? {
            self.check(|all| {
                add_entries(&mut entries, 1, MAX_ENTRIES)?;
                // With its feature `raw_value`, serde_json parses the text of such a field as JSON.
                if name.starts_with("$serde_json::") {
                    return Err(JsonError::new("has a field with a reserved name"));
                }
                add_to_total(&mut all.fields, MAX_FIELDS, "fields")
            })?;
            let value = object.next_value_seed(&mut *self);
            value.inspect_err(|_| self.stopped_within(&name))?;
        }
        Ok(true)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_str<E>(self, _: &str) -> Result<bool, E> {
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value, json};

    use super::super::POOL;
    use super::*;

    fn named(name: &str) -> &'static MessageType {
        MessageType::named(&format!("brama.v1.{name}")).unwrap()
    }

    /// The field with too many entries, which is the same in both formats.
    fn excess(name: &str, request: &Value) -> Option<String> {
        let encoded = named(name).check_counts(&named(name).read(request).unwrap());
        assert_eq!(encoded, check_json_counts(request.to_string().as_bytes()));
        encoded.err().map(|error| error.field)
    }

    fn map(entries: usize, value: &Value) -> Map<String, Value> {
        (0..entries).map(|key| (key.to_string(), value.clone())).collect()
    }

    #[test]
    fn the_fullest_reports_pass() {
        let item = json!({
            "name": { "scope": "s", "identifier": "i" }, "generation": 1, "reason": "r", "retry_after_ms": 1,
            "summary": {
                "failures": 1, "successes": 1, "leading_failures": 1, "longest_failures": 1,
                "trailing_failures": 1, "leading_successes": 1, "ignored": 1, "rejected": 1, "slow": 1,
            },
            "metadata": map(32, &json!("")), "classes": map(16, &json!(1)), "sample": {},
        });
        assert_eq!(
            excess("ReportRequest", &json!({ "items": vec![item; 1000] })),
            None
        );
        let item = json!({ "outcomes": vec!["slow"; 10_000] });
        assert_eq!(excess("ReportRequest", &json!({ "items": vec![item; 14] })), None);
    }

    #[test]
    fn long_lists_and_maps_are_named() {
        for (name, request, field) in [
            (
                "ReportRequest",
                json!({ "items": vec![json!({}); 5000] }),
                "items",
            ),
            (
                "ReportRequest",
                json!({ "items": [{}, { "outcomes": vec!["slow"; 10_001] }] }),
                "items[1].outcomes",
            ),
            (
                "CreateTokenRequest",
                json!({ "scopes": vec![""; 10_001] }),
                "scopes",
            ),
            (
                "BulkRequest",
                json!({ "selector": { "metadata": map(10_001, &json!("")) } }),
                "selector.metadata",
            ),
        ] {
            assert_eq!(excess(name, &request).as_deref(), Some(field));
        }
    }

    #[test]
    fn many_short_lists_and_hidden_ones_are_refused() {
        let profile = named("PutProfileRequest");
        let part = profile
            .read(&json!({ "profile": { "bindings": vec![json!({}); 500] } }))
            .unwrap();
        assert_eq!(
            profile.check_counts(&part.repeat(500)).unwrap_err().field,
            "profile.bindings"
        );
        // A name that goes on beyond the end of its item.
        let overlapping = [b"\x12\x02\x0a\x7f".as_slice(), &[0x12; 5000]].concat();
        assert_eq!(
            named("ReportRequest")
                .check_counts(&overlapping)
                .unwrap_err()
                .field,
            "items[0]"
        );
        let nested = json!({ "items": vec![vec![json!({ "a": 1 }); 200]; 200] });
        let quoted = json!({ "$serde_json::private::RawValue": nested.to_string() });
        for request in [nested, quoted] {
            assert!(check_json_counts(request.to_string().as_bytes()).is_err());
        }
    }

    #[test]
    fn no_request_contains_itself_or_a_list_in_a_map() {
        fn visit(message: &MessageType, depth: usize, in_map: bool) {
            assert!(depth < 10);
            for field in &message.fields {
                assert!(
                    !in_map || !matches!(field.shape, Shape::List | Shape::Map),
                    "{}",
                    field.name
                );
                if let Kind::Message(inner) = field.kind {
                    visit(
                        MessageType::at(inner),
                        depth + 1,
                        in_map || field.shape == Shape::Map,
                    );
                }
            }
        }
        for service in POOL.services() {
            service
                .methods()
                .for_each(|method| visit(named(method.input().name()), 0, false));
        }
    }
}
