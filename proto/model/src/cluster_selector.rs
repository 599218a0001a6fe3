//! Selects clusters by their labels.

use crate::cluster_labels::{is_label_key, is_label_value};
use crate::text::text_form;
use crate::{ClusterLabels, ParseError, format};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// Requirements that a cluster's labels must all meet, in the syntax of Kubernetes label selectors:
/// `env=prod,region in (eu,us),!legacy`. Spacing and order do not affect equality.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct ClusterSelector(BTreeSet<ClusterRequirement>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ClusterRequirement {
    key: String,
    /// Empty for any value.
    values: BTreeSet<String>,
    is_negated: bool,
}

impl ClusterSelector {
    /// Maximum length in bytes.
    const MAX_LEN: usize = 512;

    /// Whether `labels` meet every requirement. A missing label meets a negated one.
    pub fn matches(&self, labels: &ClusterLabels) -> bool {
        self.0.iter().all(|required| {
            let is_listed = |value| required.values.is_empty() || required.values.contains(value);
            labels.get(&required.key).is_some_and(is_listed) != required.is_negated
        })
    }

    /// The labels that it refers to, as `KEY` or `KEY=VALUE`.
    pub fn mentioned_labels(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|ClusterRequirement { key, values, .. }| {
            let with_values = values.iter().map(move |value| format!("{key}={value}"));
            with_values.chain(values.is_empty().then(|| key.clone()))
        })
    }
}

impl ClusterRequirement {
    fn parse(text: &str) -> Option<Self> {
        let (key, values, is_negated) = if let Some((head, list)) = text.split_once('(') {
            let (key, operator) = head.trim_end().rsplit_once(' ')?;
            let is_negated = ["in", "notin"].contains(&operator).then_some(operator == "notin")?;
            (key, list.strip_suffix(')')?.split(',').collect(), is_negated)
        } else if let Some((key, value)) = text.split_once("!=") {
            (key, vec![value], true)
        } else if let Some((key, value)) = text.split_once("==").or(text.split_once('=')) {
            (key, vec![value], false)
        } else {
            (text.strip_prefix('!').unwrap_or(text), Vec::new(), text.starts_with('!'))
        };
        let key = key.trim().to_owned();
        let values: BTreeSet<_> = values.into_iter().map(|value| value.trim().to_owned()).collect();
        let is_valid = is_label_key(&key) && values.iter().all(|value| is_label_value(value));
        is_valid.then_some(Self { key, values, is_negated })
    }
}

impl FromStr for ClusterSelector {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use up to 512 bytes of comma-separated requirements such as env=prod, \
            env!=dev, region in (eu,us), region notin (eu,us), pci or !pci";
        let error = || ParseError::new("cluster selector", text, RULE);
        if text.len() > Self::MAX_LEN {
            return Err(error());
        }
        let mut in_list = false;
        let parts = text.split(|c| {
            in_list = c == '(' || in_list && c != ')';
            c == ',' && !in_list
        });
        let parsed: Option<_> = parts.map(|part| ClusterRequirement::parse(part.trim())).collect();
        // The stored form can have more spaces, and must parse again.
        parsed.map(Self).filter(|all| all.to_string().len() <= Self::MAX_LEN).ok_or_else(error)
    }
}

impl fmt::Display for ClusterRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let values = Vec::from_iter(self.values.iter().map(String::as_str));
        let (sign, operator) = if self.is_negated { ("!", "notin") } else { ("", "in") };
        match values[..] {
            [] => write!(f, "{sign}{key}"),
            [value] => write!(f, "{key}{sign}={value}"),
            _ => write!(f, "{key} {operator} ({})", values.join(",")),
        }
    }
}

impl fmt::Display for ClusterSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(ToString::to_string)).join(","))
    }
}

impl Serialize for ClusterSelector {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Earlier releases cannot read anything that contains a selector.
        format::require(4);
        serializer.collect_str(self)
    }
}

text_form!(ClusterSelector);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operator_selects_as_in_kubernetes() {
        let clusters = ["env=prod,region=eu", "env=dev,region=us", ""];
        for (text, expected) in [
            ("env=prod", [true, false, false]),
            ("env == prod", [true, false, false]),
            ("env!=prod", [false, true, true]),
            ("env", [true, true, false]),
            ("!env", [false, false, true]),
            ("region in (us, eu), env=dev", [false, true, false]),
            ("region notin(ap,us)", [true, false, true]),
            ("env=prod,env=dev", [false, false, false]),
        ] {
            let selector: ClusterSelector = text.parse().unwrap();
            let matched = clusters.map(|labels| selector.matches(&labels.parse().unwrap()));
            assert_eq!(matched, expected, "{text}");
        }
    }

    #[test]
    fn malformed_selectors_are_refused() {
        for text in ["", " ", "a=", "a,", "!a=b", "a in ()", "a in (b", "a is (b)", "a b", "*"] {
            assert!(text.parse::<ClusterSelector>().is_err(), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn the_stored_form_parses_to_the_same_selector(
            text in r"(!?[ab]( ?[!=]?=[cé]| (not)?in ?\([cd](, ?[de])?\))?,?){1,3}"
        ) {
            if let Ok(selector) = text.parse::<ClusterSelector>() {
                assert_eq!(selector.to_string().parse(), Ok(selector));
            }
        }
    }
}
