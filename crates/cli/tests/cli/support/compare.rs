//! Compares the JSON output of an earlier release with that of this build.

use serde_json::Value;

/// Makes a failing circuit healthy. No restart keeps the recent calls that decide between them.
pub(crate) fn remove_measured(circuit: &mut Value) {
    let Some(fields) = circuit.as_object_mut() else {
        return;
    };
    if fields
        .get("condition")
        .is_some_and(|condition| condition == "failing")
    {
        fields.insert("condition".to_owned(), "healthy".into());
    }
}

/// Describes the differences between two values. Fields that only `new` has are not a difference.
/// `same` compares values that are neither objects nor arrays.
pub(crate) fn differences(old: &Value, new: &Value, same: fn(&Value, &Value) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    compare(old, new, same, String::new(), &mut found);
    found
}

fn compare(
    old: &Value,
    new: &Value,
    same: fn(&Value, &Value) -> bool,
    path: String,
    found: &mut Vec<String>,
) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, old) in old {
                let path = format!("{path}.{key}");
                match new.get(key) {
                    Some(new) => compare(old, new, same, path, found),
                    None => found.push(format!("{path} is missing; it was {old}")),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (i, (old, new)) in old.iter().zip(new).enumerate() {
                compare(old, new, same, format!("{path}[{i}]"), found);
            }
        }
        _ if same(old, new) => {}
        _ => found.push(format!("{path} was {old}, is {new}")),
    }
}
