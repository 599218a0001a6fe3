//! Service name patterns and the range of names they can match.

use crate::scope::NamespaceScope;
use crate::wildcard::wildcard_matches;
use causeway_model::{Label, ServiceName};
use std::ops::Bound;
use std::str::FromStr;

/// The label that sorts first.
const MIN_LABEL: &str = "0";

/// Patterns for the service and the namespace, in which `*` matches any characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceNamePattern {
    service: String,
    namespace: String,
    /// Names outside it never match.
    pub(super) scope: NamespaceScope,
}

impl Default for ServiceNamePattern {
    fn default() -> Self {
        Self { service: "*".into(), namespace: "*".into(), scope: NamespaceScope::default() }
    }
}

/// An invalid service name pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid name pattern: use SERVICE.NAMESPACE or SERVICE, with lowercase letters, \
     digits, hyphens and * as a wildcard"
)]
pub(super) struct ServicePatternError(String);

impl FromStr for ServiceNamePattern {
    type Err = ServicePatternError;

    fn from_str(text: &str) -> Result<Self, ServicePatternError> {
        let (service, namespace) = text.split_once('.').unwrap_or((text, "*"));
        let plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-*".contains(&byte);
        let is_valid = |part: &str| (1..=64).contains(&part.len()) && part.bytes().all(plain);
        if is_valid(service) && is_valid(namespace) {
            Ok(Self {
                service: service.to_owned(),
                namespace: namespace.to_owned(),
                ..Self::default()
            })
        } else {
            Err(ServicePatternError(text.chars().take(160).collect()))
        }
    }
}

impl ServiceNamePattern {
    /// Restricts the pattern to `namespace`. Returns `None` if nothing can match.
    pub(super) fn within(self, namespace: &Label) -> Option<Self> {
        let fits = wildcard_matches(&self.namespace, namespace.as_str());
        fits.then(|| Self { namespace: namespace.as_str().to_owned(), ..self })
    }

    pub(super) fn limited_to(self, scope: &NamespaceScope) -> Self {
        Self { scope: scope.clone(), ..self }
    }

    pub(super) fn matches(&self, name: &ServiceName) -> bool {
        self.scope.contains_service(name)
            && wildcard_matches(&self.namespace, name.namespace().as_str())
            && wildcard_matches(&self.service, name.service().as_str())
    }

    /// Returns a lower bound for the matching names.
    pub(super) fn lower_bound(&self) -> Bound<ServiceName> {
        let service = literal_prefix(&self.service);
        let namespace = literal_prefix(&self.namespace);
        // A prefix that ends in a hyphen is not a valid label. Without the hyphen it is, and it
        // sorts earlier.
        let label = |text: &str| text.trim_end_matches('-').parse::<Label>().ok();
        let Some(namespace_label) = label(namespace) else { return Bound::Unbounded };
        let service = if namespace == self.namespace { label(service) } else { None };
        match service.or_else(|| label(MIN_LABEL)) {
            Some(service) => Bound::Included(ServiceName::new(service, namespace_label)),
            None => Bound::Unbounded,
        }
    }

    /// Whether `name` and all later names are past the matching range.
    pub(super) fn is_past(&self, name: &ServiceName) -> bool {
        let beyond = |part: &str, pattern: &str| {
            let prefix = literal_prefix(pattern);
            if prefix == pattern {
                part > pattern
            } else {
                part > prefix && !part.starts_with(prefix)
            }
        };
        let service = name.service().as_str();
        let namespace = name.namespace().as_str();
        beyond(namespace, &self.namespace)
            || (namespace == self.namespace && beyond(service, &self.service))
    }
}

/// Returns the part before the first `*`.
fn literal_prefix(pattern: &str) -> &str {
    pattern.split('*').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pattern(text: &str) -> ServiceNamePattern {
        text.parse().unwrap()
    }

    fn name(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    #[test]
    fn a_wildcard_matches_any_characters() {
        for (text, fits, not) in [
            ("pay*.shop", "payments.shop", "payments.web"),
            ("*.shop", "a.shop", "a.shops"),
            ("*ment*", "payments.web", "orders.web"),
            ("payments.shop", "payments.shop", "payment.shop"),
            ("a*b*c.x", "aabbc.x", "aabb.x"),
            ("p*.s*", "p.s", "o.s"),
        ] {
            assert!(
                pattern(text).matches(&name(fits)) && !pattern(text).matches(&name(not)),
                "{text}"
            );
        }
        for wrong in ["", ".", "a.", "A.b", "a.b.c", "ä", "a b", &"a".repeat(65)] {
            assert!(wrong.parse::<ServiceNamePattern>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_namespace_narrows_a_pattern() {
        let shop: Label = "shop".parse().unwrap();
        assert_eq!(pattern("pay*").within(&shop), Some(pattern("pay*.shop")));
        assert_eq!(pattern("pay*.s*").within(&shop), Some(pattern("pay*.shop")));
        assert_eq!(pattern("pay*.web").within(&shop), None);
    }

    proptest! {
        #[test]
        fn every_matching_name_is_within_the_bounds(
            text in "([ab*-]{1,4}\\.)?[ab0*-]{1,4}",
            names in proptest::collection::vec(
                "[ab0]([ab0-]{0,2}[ab0])?\\.[ab0]([ab0-]{0,2}[ab0])?", 1..20
            ),
        ) {
            let pattern = pattern(&text);
            for name in names.iter().map(|text| name(text)) {
                if pattern.matches(&name) {
                    prop_assert!(!pattern.is_past(&name), "{name} {text}");
                    let begins = match pattern.lower_bound() {
                        Bound::Included(first) => first <= name,
                        _ => true,
                    };
                    prop_assert!(begins, "{name} {text}");
                }
            }
        }

        #[test]
        fn no_name_matches_past_the_upper_bound(
            text in "[ab*]{1,3}\\.[ab*]{1,3}", a in "[ab0]{1,3}\\.[ab0]{1,3}",
            b in "[ab0]{1,3}\\.[ab0]{1,3}"
        ) {
            let pattern = pattern(&text);
            let mut names = [name(&a), name(&b)];
            names.sort();
            prop_assert!(!pattern.is_past(&names[0]) || !pattern.matches(&names[1]));
        }
    }
}
