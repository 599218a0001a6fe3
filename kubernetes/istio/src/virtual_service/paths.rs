//! Sets of paths that a route match can express.

use super::pattern::{escape, literal_prefix, matches};
use causeway_model::route::{AbsolutePath, Pattern};
use serde_json::{Value, json};

/// A set of paths.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum PathSet {
    /// Exactly this path.
    Exact(AbsolutePath),
    /// This path, which has no trailing slash, and everything below it.
    Below(AbsolutePath),
    /// Paths that continue this prefix within the same segment: `/apis` and `/apis/a` for `/api`.
    Longer(AbsolutePath),
    /// Paths that match this regular expression.
    Pattern(Pattern),
}

impl PathSet {
    /// The form used in a route.
    pub(super) fn to_json(&self) -> Value {
        let (kind, value) = match self {
            Self::Exact(path) => ("Exact", path.to_string()),
            Self::Below(path) => ("PathPrefix", path.to_string()),
            Self::Longer(path) => ("RegularExpression", format!("{}[^/].*", escape(path.as_str()))),
            Self::Pattern(pattern) => ("RegularExpression", pattern.to_string()),
        };
        json!({ "type": kind, "value": value })
    }

    /// Its precedence in a route, as `causeway-policy` computes it.
    pub(super) fn rank(&self) -> (u8, usize) {
        match self {
            Self::Below(path) => (1, path.as_str().len()),
            Self::Longer(_) | Self::Pattern(_) => (2, 0),
            Self::Exact(_) => (3, 0),
        }
    }

    /// Whether `path` is in the set.
    pub(super) fn contains(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => exact.as_str() == path,
            Self::Below(above) => path
                .strip_prefix(above.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Self::Longer(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/')),
            Self::Pattern(pattern) => matches(pattern, path),
        }
    }

    /// A subset that covers the overlap with `other` and ranks at least as high as `other`; `None`
    /// if they are disjoint.
    pub(super) fn overlap(&self, other: &Self) -> Option<Self> {
        use PathSet::{Below, Exact, Longer};
        match (self, other) {
            (Exact(path), other) => other.contains(path.as_str()).then(|| self.clone()),
            (_, Exact(path)) => self.contains(path.as_str()).then(|| other.clone()),
            (Below(a) | Longer(a), Below(b) | Longer(b)) => {
                if is_within(other, self, b.as_str()) {
                    return Some(other.clone());
                }
                let whole = is_within(self, other, a.as_str()).then(|| self.clone());
                whole.map(
                    |paths| if other.rank() > paths.rank() { paths.as_pattern() } else { paths },
                )
            }
            _ if !(self.known_prefix().starts_with(&other.known_prefix())
                || other.known_prefix().starts_with(&self.known_prefix())) =>
            {
                None
            }
            _ => Some(self.as_pattern()),
        }
    }

    /// The exact intersection; `None` if it is empty or cannot be expressed.
    pub(super) fn intersection(&self, other: &Self) -> Option<Self> {
        let is_pattern = |paths: &Self| matches!(paths, Self::Pattern(_));
        let is_exact = |paths: &Self| matches!(paths, Self::Exact(_));
        let unknown =
            (is_pattern(self) || is_pattern(other)) && !is_exact(self) && !is_exact(other);
        if unknown && self != other { None } else { self.overlap(other) }
    }

    /// All paths, as a regular expression.
    pub(super) fn all() -> Option<Self> {
        "/.*".parse().ok().map(Self::Pattern)
    }

    /// The same set as a regular expression, which outranks a prefix.
    pub(super) fn as_pattern(&self) -> Self {
        let Self::Below(path) = self else { return self.clone() };
        // Keep the prefix if the pattern would be too long.
        let pattern = format!("{}(/.*)?", escape(path.as_str())).parse();
        pattern.map_or_else(|_| self.clone(), Self::Pattern)
    }

    /// The known common prefix of all paths in the set, in lower case.
    fn known_prefix(&self) -> String {
        match self {
            Self::Exact(path) | Self::Below(path) | Self::Longer(path) => {
                path.as_str().to_ascii_lowercase()
            }
            Self::Pattern(pattern) => literal_prefix(pattern).to_ascii_lowercase(),
        }
    }
}

/// Whether `inner`, whose path is `text`, is a subset of `outer`. Neither is a regular expression.
fn is_within(inner: &PathSet, outer: &PathSet, text: &str) -> bool {
    match inner {
        // Continuations of the last segment all lie below its parent.
        PathSet::Longer(_) if matches!(outer, PathSet::Below(_)) => {
            text.rsplit_once('/').is_some_and(|(above, _)| outer.contains(above))
        }
        _ => inner == outer || outer.contains(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_sets_are_intersected() {
        let path = |text: &str| text.parse().unwrap();
        let below = |text| PathSet::Below(path(text));
        let longer = |text| PathSet::Longer(path(text));
        let exact = |text| PathSet::Exact(path(text));
        let pattern = |text: &str| PathSet::Pattern(text.parse().unwrap());
        let rows = [
            (below("/a"), below("/a/b"), Some(below("/a/b"))),
            (below("/a/b"), below("/a"), Some(below("/a/b"))),
            (below("/a"), below("/ab"), None),
            (below("/a"), longer("/a"), None),
            (below("/a"), longer("/a/b"), Some(longer("/a/b"))),
            (below("/ab/c"), longer("/a"), Some(pattern("/ab/c(/.*)?"))),
            (longer("/a"), below("/ab/c"), Some(below("/ab/c"))),
            (longer("/a"), longer("/ab"), Some(longer("/ab"))),
            (longer("/a"), longer("/a/b"), None),
            (longer("/a"), longer("/a"), Some(longer("/a"))),
            (exact("/a/b"), below("/a"), Some(exact("/a/b"))),
            (pattern("/a.*"), exact("/ab"), Some(exact("/ab"))),
            (pattern("/a.*"), exact("/b"), None),
            (below("/a"), pattern("/a/[0-9]+"), Some(pattern("/a(/.*)?"))),
            (below("/a"), pattern("/b/[0-9]+"), None),
            (below("/a"), pattern("(?i)/B.*"), None),
            (below("/a"), pattern("(?i)/A.*"), Some(pattern("/a(/.*)?"))),
            (pattern("/a/[0-9]+"), below("/a"), Some(pattern("/a/[0-9]+"))),
        ];
        for (one, other, expected) in rows {
            assert_eq!(one.overlap(&other), expected, "{one:?} {other:?}");
        }
    }
}
