//! Where `null` means that a field is not set.
//!
//! Many libraries write `null` for a value that is not set, and their reports must count. But a
//! command without its selector, scope, expiry, duration or expected revision changes more than its
//! sender may have meant. So `null` is an error except in reports, reasons and metadata.

use prost_reflect::FieldDescriptor;
use serde_json::Value;

use super::schema::{Kind, MessageType, Shape};

/// The requests that report calls, and the messages that no other request contains.
const REPORTS: [&str; 14] = [
    "ReportRequest",
    "SuccessRequest",
    "FailureRequest",
    "ReportItem",
    "CallResults",
    "Summary",
    "Sample",
    "Load",
    "FailureFacts",
    "MemberFacts",
    "OfflineCalls",
    "Unanswered",
    "Streams",
    "Session",
];

/// Whether `null` means "not set" for this field of a request, and for all that it contains.
pub fn accepts_null(field: &FieldDescriptor) -> bool {
    match (field.parent_message().name(), field.name()) {
        ("Selector", _) => false,
        (_, "reason" | "metadata") => true,
        (message, _) => REPORTS.contains(&message),
    }
}

impl MessageType {
    /// Removes the fields of a request for which `null` means "not set". [`MessageType::read`]
    /// refuses the others.
    pub fn remove_nulls(&self, json: &mut Value) {
        self.remove_nulls_of(json, false);
    }

    fn remove_nulls_of(&self, json: &mut Value, parent_accepts: bool) {
        let Value::Object(object) = json else { return };
        object.retain(|name, value| {
            let Some(field) = self.field(name) else {
                return true;
            };
            let accepts = parent_accepts || field.accepts_null;
            match (field.shape, field.kind, value) {
                (_, _, Value::Null) => return !accepts,
                (Shape::Map, _, Value::Object(entries)) => {
                    entries.retain(|_, value| !(accepts && value.is_null()))
                }
                (_, Kind::Message(inner), Value::Array(values)) => {
                    for value in values {
                        Self::at(inner).remove_nulls_of(value, accepts);
                    }
                }
                (_, Kind::Message(inner), value) => Self::at(inner).remove_nulls_of(value, accepts),
                _ => {}
            }
            true
        });
    }
}
