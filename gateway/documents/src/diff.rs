//! Compares two specs field by field.

use causeway_api::FieldChange;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the fields in which `to` differs from `from`. Objects are compared field by field, other
/// values as a whole.
pub fn diff_fields(path: &str, from: Option<&Value>, to: &Value) -> Vec<FieldChange> {
    let mut found = Vec::new();
    compare(path, from, Some(to), &mut found);
    found
}

fn compare(path: &str, from: Option<&Value>, to: Option<&Value>, found: &mut Vec<FieldChange>) {
    match (from.and_then(Value::as_object), to.and_then(Value::as_object)) {
        (Some(from), Some(to)) => {
            let names: BTreeSet<&String> = from.keys().chain(to.keys()).collect();
            for name in names {
                compare(&format!("{path}.{name}"), from.get(name), to.get(name), found);
            }
        }
        (None, Some(to)) if from.is_none() => {
            for (name, value) in to {
                compare(&format!("{path}.{name}"), None, Some(value), found);
            }
        }
        _ if from == to => {}
        _ => found.push(FieldChange {
            path: path.to_owned(),
            from: from.cloned().unwrap_or_default(),
            to: to.cloned().unwrap_or_default(),
        }),
    }
}
