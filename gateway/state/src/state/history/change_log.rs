//! A bounded list of changes, in which no namespace can displace a smaller one. No I/O.

use causeway_api::DocumentChange;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size as text, which must fit into one message.
const MAX_BYTES: usize = 1_000_000;
/// The file also has the changes that were dropped since it was replaced.
pub(super) const MAX_FILE_BYTES: u64 = 3 * MAX_BYTES as u64;

/// The first line of the text.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct LogHeader {
    /// The format version of the release that created the cluster; 0 before release 0.3.
    first_format: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ChangeKey {
    revision: u64,
    kind: String,
    name: String,
    at: u64,
}

/// Changes stay JSON text, which takes a fraction of the memory of decoded values.
#[derive(Default)]
struct NamespaceHistory {
    lines: BTreeMap<ChangeKey, Arc<str>>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct ChangeLog {
    header: LogHeader,
    /// Documents of the whole cluster have an empty namespace.
    namespaces: BTreeMap<String, NamespaceHistory>,
    /// The lines that the file lacks.
    unsaved: String,
    /// The bytes appended since the file was replaced; `None` if it must be replaced.
    appended: Option<usize>,
}

/// What brings the file up to date.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HistoryFileWrite {
    Append(String),
    Replace(String),
}

impl ChangeLog {
    pub(super) fn first_format(&self) -> u16 {
        self.header.first_format
    }

    pub(super) fn raise_first_format(&mut self, version: u16) {
        if version > self.header.first_format {
            self.header.first_format = version;
            self.mark_file_outdated();
        }
    }

    /// Adds the changes that it lacks.
    pub(super) fn extend(&mut self, changes: impl IntoIterator<Item = DocumentChange>) {
        for change in changes {
            let Ok(line) = serde_json::to_string(&change) else { continue };
            let DocumentChange { revision, kind, name, at, .. } = change;
            let namespace = name.rsplit_once('.').map_or("", |(_, namespace)| namespace);
            let log = self.namespaces.entry(namespace.to_owned()).or_default();
            log.lines.entry(ChangeKey { revision, kind, name, at }).or_insert_with(|| {
                log.bytes += line.len() + 1;
                self.unsaved.push_str(&line);
                self.unsaved.push('\n');
                line.into()
            });
        }
        self.evict();
    }

    /// Drops the oldest changes of the largest namespaces until the rest fits.
    fn evict(&mut self) {
        let mut total: usize = self.namespaces.values().map(|log| log.bytes).sum();
        while total > MAX_BYTES
            && let Some(largest) = self.namespaces.values_mut().max_by_key(|log| log.bytes)
            && let Some((_, line)) = largest.lines.pop_first()
        {
            largest.bytes -= line.len() + 1;
            total -= line.len() + 1;
        }
        self.namespaces.retain(|_, log| !log.lines.is_empty());
    }

    /// Like [`Self::extend`], for the result of [`Self::to_lines`]. Skips damaged lines.
    pub(super) fn merge(&mut self, text: &str) {
        let mut lines = text.lines();
        let header = lines.next().and_then(|line| serde_json::from_str::<LogHeader>(line).ok());
        self.raise_first_format(header.unwrap_or_default().first_format);
        self.extend(lines.filter_map(|line| serde_json::from_str(line).ok()));
    }

    pub(super) fn to_lines(&self) -> String {
        let mut text = serde_json::to_string(&self.header).unwrap_or_default() + "\n";
        for line in self.namespaces.values().flat_map(|log| log.lines.values()) {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    /// What has changed since the last call. The first update replaces the file, which may end in
    /// a partial line.
    pub(super) fn take_update(&mut self) -> Option<HistoryFileWrite> {
        let lines = std::mem::take(&mut self.unsaved);
        match self.appended {
            Some(_) if lines.is_empty() => None,
            Some(bytes) if bytes + lines.len() <= MAX_BYTES => {
                self.appended = Some(bytes + lines.len());
                Some(HistoryFileWrite::Append(lines))
            }
            _ => {
                self.appended = Some(0);
                Some(HistoryFileWrite::Replace(self.to_lines()))
            }
        }
    }

    /// Makes the next update replace the file.
    pub(super) fn mark_file_outdated(&mut self) {
        self.appended = None;
    }

    /// The changes from the Unix time `at` on, the newest first. They are decoded one by one.
    pub(super) fn since(&self, at: u64) -> impl Iterator<Item = DocumentChange> + use<> {
        let all = self.namespaces.values().flat_map(|log| &log.lines);
        let recent = all.filter(|(key, _)| key.at >= at);
        let mut lines: Vec<_> = recent.map(|(key, line)| (key.revision, line.clone())).collect();
        lines.sort_by_key(|(revision, _)| Reverse(*revision));
        lines.into_iter().filter_map(|(_, line)| serde_json::from_str(&line).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::codec::MAX_FRAME;

    fn change(revision: u64, name: &str) -> DocumentChange {
        let after = Some("x".repeat(10_000).into());
        DocumentChange { revision, name: name.into(), after, ..DocumentChange::default() }
    }

    #[test]
    fn a_busy_namespace_displaces_only_its_own_oldest_changes() {
        let mut log = ChangeLog::default();
        log.extend([change(1, "db.bank"), change(2, "phx")]);
        log.extend((3..=500).map(|revision| change(revision, "web.shop")));
        let kept: Vec<u64> = log.since(0).map(|change| change.revision).collect();
        assert_eq!((kept[0], &kept[kept.len() - 2..]), (500, &[2, 1][..]));
        assert!(kept.len() > 90 && log.to_lines().len() < MAX_FRAME - 1000);
    }

    #[test]
    fn copies_merge_without_duplicates_or_damaged_lines() {
        let [mut one, mut other] = [(); 2].map(|()| ChangeLog::default());
        one.extend([change(1, "a.b"), change(2, "a.b")]);
        one.raise_first_format(5);
        other.extend([change(2, "a.b"), change(3, "a.b")]);
        other.merge(&(one.to_lines() + "{\"revision\":9"));
        assert_eq!(Vec::from_iter(other.since(0).map(|change| change.revision)), [3, 2, 1]);
        assert_eq!(other.first_format(), 5);
        assert!(other.take_update().is_some());
        other.merge(&one.to_lines());
        assert_eq!(other.take_update(), None);
    }

    #[test]
    fn the_file_stays_bounded_and_always_has_the_kept_changes() {
        let mut log = ChangeLog::default();
        let mut file = String::from("{}\n{\"partial");
        let mut replacements = 0;
        for revision in 1..=250 {
            log.extend([change(revision, "web.shop")]);
            match log.take_update().unwrap() {
                HistoryFileWrite::Append(lines) => file.push_str(&lines),
                HistoryFileWrite::Replace(lines) => {
                    file = lines;
                    replacements += 1;
                }
            }
            assert!(file.len() as u64 <= MAX_FILE_BYTES);
            if revision % 50 == 1 {
                let mut read = ChangeLog::default();
                read.merge(&file);
                assert!(read.to_lines() == log.to_lines(), "after revision {revision}");
            }
        }
        assert_eq!(replacements, 3);
    }
}
