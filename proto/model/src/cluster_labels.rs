//! The labels of a federation member.

use crate::ParseError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The labels of a cluster. They are serialized as a map, and written as `env=prod,region=us`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct ClusterLabels(BTreeMap<String, String>);

impl ClusterLabels {
    /// Maximum number of labels of one cluster.
    pub const MAX_LABELS: usize = 16;

    /// The value of the label `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The values by key.
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// Whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn is_word(text: &str, punctuation: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric();
    text.len() <= 63
        && text.starts_with(is_letter)
        && text.ends_with(is_letter)
        && text.chars().all(|c| is_letter(c) || punctuation.contains(c))
}

pub(crate) fn is_label_key(text: &str) -> bool {
    is_word(text, "-_./")
}

pub(crate) fn is_label_value(text: &str) -> bool {
    is_word(text, "-_.")
}

impl TryFrom<BTreeMap<String, String>> for ClusterLabels {
    type Error = ParseError;

    fn try_from(labels: BTreeMap<String, String>) -> Result<Self, ParseError> {
        const RULE: &str = "a key and a value each have 1 to 63 letters, digits, hyphens, \
            underscores and dots, and start and end with a letter or digit; a key may also contain \
            slashes";
        if labels.len() > Self::MAX_LABELS {
            let rule = "a cluster has at most 16 labels: remove some";
            return Err(ParseError::new("number of labels", &labels.len().to_string(), rule));
        }
        match labels.iter().find(|(key, value)| !is_label_key(key) || !is_label_value(value)) {
            Some((key, value)) => Err(ParseError::new("label", &format!("{key}={value}"), RULE)),
            None => Ok(Self(labels)),
        }
    }
}

impl FromStr for ClusterLabels {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut labels = BTreeMap::new();
        for label in text.split_terminator(',').map(str::trim) {
            let error = |rule| ParseError::new("label", label, rule);
            let (key, value) = label
                .split_once('=')
                .ok_or_else(|| error("use KEY=VALUE, for example env=prod"))?;
            if labels.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(error("its key is given twice: keep one value"));
            }
        }
        labels.try_into()
    }
}

impl fmt::Display for ClusterLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels: Vec<_> = self.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
        f.write_str(&labels.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_sorted_and_validated() {
        let parse = |text: &str| text.parse::<ClusterLabels>().map(|labels| labels.to_string());
        assert_eq!(parse("x.io/tier=1, env=prod").unwrap(), "env=prod,x.io/tier=1");
        assert_eq!(parse("").unwrap(), "");
        let many: String = (0..17).map(|n| format!("k{n}=v,")).collect();
        let long = format!("env={}", "a".repeat(64));
        for wrong in ["env", "env=", "=a", "a=b=c", "a=b,a=c", "a=b/c", "-a=b", ",", &many, &long] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
