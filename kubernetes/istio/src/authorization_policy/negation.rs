//! Inverts policies of the form "deny everything except X".

use serde_json::{Map, Value, json};

/// The rule that allows what `rules` do not deny, if they consist of a single negation. The two are
/// equivalent when nothing else is allowed.
pub(super) fn invert_negation(rules: &[(String, Value)]) -> Option<Value> {
    let [(_, rule)] = rules else { return None };
    let (part, items) = single_field(rule)?;
    let [item] = items.as_array()?.as_slice() else { return None };
    if part == "when" {
        let fields = item.as_object().filter(|fields| fields.len() == 2)?;
        return Some(
            json!({ "when": [{ "key": fields.get("key")?, "values": fields.get("notValues")? }] }),
        );
    }
    let (inner, fields) = single_field(item)?;
    let (name, values) = single_field(fields)?;
    let mut letters = name.strip_prefix("not")?.chars();
    let positive: String = letters.next()?.to_lowercase().chain(letters).collect();
    let fields = Map::from_iter([(positive, values.clone())]);
    Some(json!({ part: [{ inner: fields }] }))
}

/// The name and the value of the only field.
fn single_field(value: &Value) -> Option<(&str, &Value)> {
    let mut fields = value.as_object()?.iter();
    let (name, value) = fields.next()?;
    if fields.next().is_some() {
        return None;
    }
    Some((name.as_str(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_negation_can_be_inverted() {
        let of = |rules: &[Value]| {
            let rules: Vec<(String, Value)> =
                rules.iter().map(|rule| (String::new(), rule.clone())).collect();
            invert_negation(&rules)
        };
        let denied = json!({ "from": [{ "source": { "notNamespaces": ["shop"] } }] });
        let allowed = json!({ "from": [{ "source": { "namespaces": ["shop"] } }] });
        assert_eq!(of(std::slice::from_ref(&denied)), Some(allowed));
        let denied_methods = json!({ "to": [{ "operation": { "notMethods": ["GET"] } }] });
        assert_eq!(
            of(&[denied_methods]),
            Some(json!({ "to": [{ "operation": { "methods": ["GET"] } }] }))
        );
        let when = json!({ "when": [{ "key": "a", "notValues": ["b"] }] });
        assert_eq!(of(&[when]), Some(json!({ "when": [{ "key": "a", "values": ["b"] }] })));
        let more = [
            json!({ "from": [{ "source": { "notNamespaces": ["shop"], "namespaces": ["s*"] } }] }),
            json!({ "from": [{ "source": { "notNamespaces": ["shop"] } }], "to": [] }),
            json!({ "from": [{ "source": { "namespaces": ["shop"] } }] }),
            json!({ "when": [{ "key": "a", "notValues": ["b"], "values": ["c"] }] }),
            json!({}),
        ];
        for rule in more {
            assert_eq!(of(std::slice::from_ref(&rule)), None, "{rule}");
        }
        assert_eq!(of(&[denied.clone(), denied]), None);
    }
}
