//! Keeps the log targets of code that has moved.
//!
//! Statements log under their module path. For the modules in `target-aliases.txt`, lines show the
//! released target instead, and filters accept both names.

const TABLE: &str = include_str!("target-aliases.txt");

struct TargetAlias {
    module: &'static str,
    target: &'static str,
    /// The start of the messages that have this target. Empty for all other messages.
    message: &'static str,
}

fn aliases() -> impl Iterator<Item = TargetAlias> {
    let mut module = "";
    TABLE.lines().filter_map(move |line| {
        let Some(row) = line.strip_prefix("  ") else {
            module = line;
            return None;
        };
        let (target, message) = row.split_once(' ').unwrap_or((row, ""));
        Some(TargetAlias { module, target, message })
    })
}

/// The target to show in a `line` that `module` logs.
pub fn shown_target<'a>(module: &'a str, line: &str) -> &'a str {
    let alias = aliases().find(|alias| alias.module == module && line.contains(alias.message));
    alias.map_or(module, |alias| alias.target)
}

/// Appends directives that apply those of `filter` to the modules whose aliases they match.
pub(super) fn with_aliases(filter: &str) -> String {
    let parts = filter.split(',').map(str::trim).filter(|part| !part.is_empty());
    let mut directives: Vec<_> = std::iter::once("off").chain(parts).map(split_target).collect();
    // a later directive replaces an earlier one for the same target, so the most specific is last
    directives.sort_by_key(|(target, _)| target.len());
    let mut extended = filter.to_owned();
    for TargetAlias { module, target: alias, .. } in aliases() {
        let is_alias_only = |target| alias.starts_with(target) && !module.starts_with(target);
        if !directives.iter().any(|(target, _)| is_alias_only(*target)) {
            continue;
        }
        for (target, rest) in &directives {
            if module.starts_with(target) {
                // targets match by prefix, and the alias does not cover longer module paths
                extended += &format!(",{module}{rest},{module}:{rest},{module}_{rest}");
            } else if alias.starts_with(target) {
                extended += &format!(",{module}{rest}");
            }
        }
    }
    extended
}

/// Splits a directive into its target, which is empty for a global level, and the rest.
fn split_target(directive: &str) -> (&str, String) {
    if directive.parse::<tracing::level_filters::LevelFilter>().is_ok() {
        return ("", format!("={directive}"));
    }
    let (target, rest) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
    (target, rest.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt;

    /// Whether `filter` enables debug lines of a moved module, its submodule and its sibling.
    fn enables(filter: &str) -> [bool; 3] {
        let filter = crate::logs::parse_filter("test", filter).unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            [
                enabled!(target: "causeway_gateway_links::pairing", Level::DEBUG),
                enabled!(target: "causeway_gateway_links::pairing::new", Level::DEBUG),
                enabled!(target: "causeway_gateway_links::pairing_new", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn filters_match_the_released_target_and_the_module_path() {
        for (filter, expected) in [
            ("info", [false; 3]),
            ("info,causeway_gateway::links::pair=debug", [true, false, false]),
            ("causeway_gateway::links", [true, false, false]),
            ("causeway_gateway::links::pair=off,debug", [false, true, true]),
            ("causeway_gateway::links::pair=warn,causeway_gateway::links=debug", [false; 3]),
            ("causeway_gateway_links::pairing=debug,causeway_gateway::links=off", [true; 3]),
        ] {
            assert_eq!(enables(filter), expected, "{filter}");
        }
    }

    #[test]
    fn lines_show_the_released_target() {
        let module = "causeway_transport::overlay::socket";
        assert_eq!(shown_target(module, "send failed"), "causeway_transport::overlay::send");
        assert_eq!(shown_target("quinn", "send failed"), "quinn");
    }
}
