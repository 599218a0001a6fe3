//! Compiles regular expressions and collects route compile errors.

use causeway_model::route::ValueMatch;
use regex::bytes::{Regex, RegexBuilder};
use std::sync::LazyLock;

/// Maximum compiled size of a regular expression, in bytes. Matching takes linear time.
const MAX_SIZE: usize = 256 * 1024;

/// A part of a route cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {cause}")]
pub struct CompileError {
    /// The location, relative to the route's `spec`: `rules[0].matches[1].path`.
    pub path: String,
    /// The problem.
    pub cause: String,
}

/// Tracks the current location in a route and collects errors.
#[derive(Default)]
pub(super) struct RouteCompiler {
    pub(super) path: String,
    pub(super) errors: Vec<CompileError>,
    /// Replaces each valid regular expression, if only the errors are needed.
    placeholder: Option<Regex>,
}

impl RouteCompiler {
    /// A compiler that frees each regular expression before it compiles the next.
    pub(super) fn for_errors_only() -> Self {
        static EMPTY: LazyLock<Option<Regex>> = LazyLock::new(|| build("").ok());
        Self { placeholder: EMPTY.clone(), ..Self::default() }
    }

    /// Sets the location for subsequent errors.
    pub(super) fn at(&mut self, path: String) -> &mut Self {
        self.path = path;
        self
    }

    /// Returns the value of `result`, or records its error at the current location.
    pub(super) fn record<T, E: std::fmt::Display>(&mut self, result: Result<T, E>) -> Option<T> {
        result
            .map_err(|error| {
                self.errors.push(CompileError { path: self.path.clone(), cause: error.to_string() })
            })
            .ok()
    }

    /// Compiles a regular expression that must match the whole value.
    pub(super) fn anchored_regex(&mut self, pattern: &str) -> Option<Regex> {
        // Compile it alone first: an invalid pattern could become valid once wrapped.
        self.record(build(pattern))?;
        let anchored = self.record(build(&format!(r"\A(?:{pattern})\z")))?;
        Some(self.placeholder.clone().unwrap_or(anchored))
    }

    pub(super) fn value_matcher(&mut self, value_matcher: &ValueMatch) -> Option<ValueMatcher> {
        match value_matcher {
            ValueMatch::Exact(value) => Some(ValueMatcher::Exact(value.as_bytes().into())),
            ValueMatch::Pattern(pattern) => {
                self.anchored_regex(pattern.as_str()).map(ValueMatcher::Pattern)
            }
            ValueMatch::Present => Some(ValueMatcher::Present),
        }
    }
}

/// Uses bytes and ASCII classes: headers and paths are not Unicode text, and a Unicode `\w` has
/// thousands of ranges.
fn build(pattern: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(pattern)
        .unicode(false)
        .size_limit(MAX_SIZE)
        .dfa_size_limit(MAX_SIZE)
        .build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            format!("it exceeds {} KiB when compiled: use fewer repetitions", MAX_SIZE / 1024)
        }
        error => error.to_string(),
    })
}

/// A compiled condition on a value.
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
            let built =
                compiler.anchored_regex(pattern).map(|built| built.is_match(value.as_bytes()));
            assert_eq!(built, Some(expected), "{pattern} {value:?} {:?}", compiler.errors);
        }
    }

    #[test]
    fn invalid_or_oversized_patterns_are_reported() {
        for (pattern, cause) in [
            ("a)|(?:b", "unopened"),
            ("(", "unclosed"),
            (r"\pL", "nicode"),
            ("((a{99}){99}){99}", "fewer repetitions"),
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
