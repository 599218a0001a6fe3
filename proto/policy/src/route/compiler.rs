//! Regular expressions, and what is wrong with them.

use causeway_model::route::ValueMatch;
use regex::bytes::{Regex, RegexBuilder};

/// The most memory that one takes when it is compiled; a match then takes time that is linear in the text.
const MAX_SIZE: usize = 256 * 1024;

/// Something in a route that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {cause}")]
pub struct CompileError {
    /// Where it stands, from the route's `spec` on: `rules[0].matches[1].path`.
    pub path: String,
    /// What is wrong with it.
    pub cause: String,
}

/// Compiles what stands in one place, and keeps what is wrong there.
#[derive(Default)]
pub(super) struct RouteCompiler {
    pub(super) path: String,
    pub(super) errors: Vec<CompileError>,
}

impl RouteCompiler {
    /// Goes on at `path`.
    pub(super) fn at(&mut self, path: String) -> &mut Self {
        self.path = path;
        self
    }

    /// What `made` has, or a mistake at this place.
    pub(super) fn record<T, E: std::fmt::Display>(&mut self, result: Result<T, E>) -> Option<T> {
        result
            .map_err(|error| {
                self.errors.push(CompileError { path: self.path.clone(), cause: error.to_string() })
            })
            .ok()
    }

    /// A regular expression that matches whole values.
    pub(super) fn anchored_regex(&mut self, pattern: &str) -> Option<Regex> {
        // alone first: what is no expression by itself could be one between these
        let alone = self.record(build(pattern));
        alone.and_then(|_| self.record(build(&format!(r"\A(?:{pattern})\z"))))
    }

    /// A condition on a value.
    pub(super) fn value_matcher(&mut self, value_matcher: &ValueMatch) -> Option<ValueMatcher> {
        match value_matcher {
            ValueMatch::Exact(value) => Some(ValueMatcher::Exact(value.as_bytes().into())),
            ValueMatch::Pattern(pattern) => self.anchored_regex(pattern.as_str()).map(ValueMatcher::Pattern),
            ValueMatch::Present => Some(ValueMatcher::Present),
        }
    }
}

/// Of bytes and ASCII classes: headers and paths are no Unicode text, and `\w` would be a table of thousands of ranges.
fn build(pattern: &str) -> Result<Regex, String> {
    let built =
        RegexBuilder::new(pattern).unicode(false).size_limit(MAX_SIZE).dfa_size_limit(MAX_SIZE).build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            format!("it takes more than {} KiB when it is compiled: repeat less in it", MAX_SIZE / 1024)
        }
        error => error.to_string(),
    })
}

/// A condition on a value, compiled.
#[derive(Clone, Debug)]
pub(super) enum ValueMatcher {
    Exact(Box<[u8]>),
    Pattern(Regex),
    Present,
}

impl ValueMatcher {
    pub(super) fn matches(&self, value: &[u8]) -> bool {
        match self {
            Self::Exact(expected) => **expected == *value,
            Self::Pattern(pattern) => pattern.is_match(value),
            Self::Present => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_values() {
        let rows = [
            ("a|ab", "ab", true),
            ("a|ab", "abc", false),
            ("/v[0-9]+/.*", "/v12/x", true),
            ("/v[0-9]+/.*", "x/v1/", false),
            ("(?i)curl.*", "CURL/8", true),
            ("a$|b", "b\n", false),
            ("(?m)^a$", "a\nb", false),
            (r"\w+", "ä", false),
        ];
        for (pattern, value, expected) in rows {
            let mut compiler = RouteCompiler::default();
            let built = compiler.anchored_regex(pattern).map(|built| built.is_match(value.as_bytes()));
            assert_eq!(built, Some(expected), "{pattern} {value:?} {:?}", compiler.errors);
        }
    }

    #[test]
    fn what_is_no_pattern_or_too_large_is_told() {
        for (pattern, cause) in [
            ("a)|(?:b", "unopened"),
            ("(", "unclosed"),
            (r"\pL", "nicode"),
            ("((a{99}){99}){99}", "repeat less"),
        ] {
            let mut compiler = RouteCompiler::default();
            assert!(compiler.at("rules[0]".to_owned()).anchored_regex(pattern).is_none());
            let [mistake] = &compiler.errors[..] else { panic!("{:?}", compiler.errors) };
            assert!(
                mistake.to_string().starts_with("rules[0]: ") && mistake.cause.contains(cause),
                "{mistake}"
            );
        }
    }
}
