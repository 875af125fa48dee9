//! Compares a state of this checkout with one that the engine of a release has computed.

use serde_json::Value;

/// Removes what may differ because no decision depends on it: the wording of events and answers. Releases before 0.3
/// kept no names of events.
pub(crate) fn without_wording(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            let wording: &[&str] = match ["severity", "code"].map(|key| fields.contains_key(key)) {
                [true, _] => &["text", "severity", "name"],
                [_, true] => &["reason"],
                _ => &[],
            };
            fields.retain(|key, _| !wording.contains(&key.as_str()));
            fields.values_mut().for_each(|field| *field = without_wording(field.take()));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = without_wording(item.take())),
        _ => {}
    }
    value
}

/// The first difference, with its path.
pub(crate) fn difference(ours: &Value, theirs: &Value) -> Option<String> {
    match (ours, theirs) {
        (Value::Object(one), Value::Object(other)) => {
            let mut keys = one.keys().chain(other.keys().filter(|key| !one.contains_key(*key)));
            keys.find_map(|key| match (one.get(key), other.get(key)) {
                (Some(one), Some(other)) => Some(format!("/{key}{}", difference(one, other)?)),
                (one, other) => Some(format!("/{key} is {one:?} here, and {other:?} in the release")),
            })
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => one
            .iter()
            .zip(other)
            .enumerate()
            .find_map(|(at, (one, other))| Some(format!("/{at}{}", difference(one, other)?))),
        _ => (ours != theirs)
            .then(|| format!(" is {:.300} here, and {:.300} in the release", ours.to_string(), theirs.to_string())),
    }
}
