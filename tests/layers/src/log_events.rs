//! Lists the log targets and field names that a crate's code emits.
//!
//! Operators filter by target and query by field, so both are part of the product's interface. The
//! target of an event is its module path unless it has an alias or names another one.

use crate::modules::{ModuleTree, each_group, is_punct};
use causeway_runtime::logs::shown_target;
use proc_macro2::TokenTree;
use quote::ToTokens;
use std::collections::{BTreeMap, BTreeSet};

const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];

/// The field names of each log target.
pub type LogFields = BTreeMap<String, BTreeSet<String>>;

/// Adds the events of `tree`, the crate `package`, to `found`.
pub fn add_log_fields(found: &mut LogFields, package: &str, tree: &ModuleTree) {
    for (path, module) in &tree.0 {
        let module_path = [&[package.replace('-', "_")], path.as_slice()].concat().join("::");
        let mut visit = |tokens: &[TokenTree]| {
            for arguments in tokens.windows(3).filter_map(event_arguments) {
                let mut arguments = arguments.split(|token| is_punct(token, ',')).peekable();
                let named = arguments.next_if(|a| a.get(1).is_some_and(|t| is_punct(t, ':')));
                let message = arguments.clone().find(|argument| field_name(argument).is_none());
                let message = message.and_then(<[_]>::first).map(string).unwrap_or_default();
                let target = named.and_then(<[_]>::last).map(string);
                let target = target.unwrap_or_else(|| shown_target(&module_path, &message).into());
                found.entry(target).or_default().extend(arguments.map_while(field_name));
            }
        };
        for item in &module.items {
            each_group(item.to_token_stream(), &mut visit);
        }
    }
}

fn event_arguments(tokens: &[TokenTree]) -> Option<Vec<TokenTree>> {
    let [TokenTree::Ident(name), bang, TokenTree::Group(arguments)] = tokens else { return None };
    let is_event = is_punct(bang, '!') && LEVELS.iter().any(|level| name == level);
    is_event.then(|| arguments.stream().into_iter().collect())
}

fn string(literal: &TokenTree) -> String {
    literal.to_string().trim_matches('"').to_owned()
}

/// The name in `name`, `%name`, `?name` or `name = value`; `None` for the message.
fn field_name(argument: &[TokenTree]) -> Option<String> {
    if matches!(argument.first()?, TokenTree::Literal(_)) {
        return None;
    }
    let name = argument.iter().take_while(|token| !is_punct(token, '='));
    Some(name.map(ToString::to_string).collect::<String>().replace(['%', '?'], ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_and_fields_are_read_from_events() {
        let source = r#"
            mod a { fn f() { tracing::warn!(%peer, took = ?x.y(1, 2), flag, "text {}", no_field) } }
            mod b { fn f() { info!(target: "old::name", n = 1, "text") } }"#;
        let mut found = LogFields::new();
        add_log_fields(&mut found, "my-crate", &ModuleTree::of_source(source));
        let expected = r#"{"my_crate::a": {"flag", "peer", "took"}, "old::name": {"n"}}"#;
        assert_eq!(format!("{found:?}"), expected);
    }
}
