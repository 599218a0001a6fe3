//! Cluster labels on the command line.

use crate::commands::usage_error;
use anyhow::Result;
use causeway_api::MemberUpdateRequest;
use causeway_model::{ClusterLabels, ParseError};
use std::collections::BTreeMap;
use std::str::FromStr;

/// An argument of `causeway federation label`, in the syntax of `kubectl label`.
#[derive(Clone, Debug)]
pub(super) enum LabelEdit {
    Set(ClusterLabels),
    Remove(String),
}

impl FromStr for LabelEdit {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match text.strip_suffix('-').filter(|key| !key.contains('=')) {
            Some(key) => Ok(Self::Remove(key.to_owned())),
            None => text.parse().map(Self::Set),
        }
    }
}

pub(super) fn update(edits: &[LabelEdit]) -> Result<MemberUpdateRequest> {
    let mut set = Vec::new();
    let mut remove_labels = Vec::new();
    for edit in edits.iter().cloned() {
        match edit {
            LabelEdit::Set(labels) => set.push(labels),
            LabelEdit::Remove(key) => remove_labels.push(key),
        }
    }
    Ok(MemberUpdateRequest { labels: combine(&set)?, remove_labels, ..Default::default() })
}

/// Combines the values of a repeated argument.
pub(super) fn combine(values: &[ClusterLabels]) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for (key, value) in values.iter().flat_map(ClusterLabels::as_map) {
        if all.insert(key.clone(), value.clone()).is_some() {
            return Err(usage_error(format!("the label {key} is given twice: keep one value")));
        }
    }
    Ok(all)
}

pub(super) fn format(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}
