//! Orders updates of cluster-wide state (trust bundles, exports) from different gateways. Pure.
//!
//! Each update has a registry revision, and the newest wins. A restarted gateway that has not
//! caught up therefore cannot restore a removed link or drop a new one, even if it is the only
//! gateway left. Service data is merged across gateways instead.

use causeway_model::Revision;

/// The revision and fingerprint of the latest accepted update.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RevisionGate {
    newest: Revision,
    /// `None` before the first update.
    fingerprint: Option<u64>,
}

impl RevisionGate {
    /// Creates a gate that accepts the next update unless it is older than `revision`.
    pub(super) fn since(revision: Revision) -> Self {
        Self { newest: revision, fingerprint: None }
    }

    /// The latest revision; 0 before the first update.
    pub(super) fn revision(&self) -> Revision {
        self.newest
    }

    /// Records an update. Returns whether it is current and has new content.
    pub(super) fn accept(&mut self, revision: Revision, fingerprint: u64) -> bool {
        if revision < self.newest {
            return false;
        }
        self.newest = revision;
        self.fingerprint.replace(fingerprint) != Some(fingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_revisions_are_ignored_and_repeated_content_is_accepted() {
        let mut words = RevisionGate::default();
        let rows = [
            (5, 1, true, "the first"),
            (7, 2, true, "a link was made"),
            (5, 1, false, "by a gateway that lags"),
            (6, 1, false, "which catches up"),
            (7, 2, false, "and says the same"),
            (9, 1, true, "the link was removed: what was so earlier is so again"),
            (7, 2, false, "by one that is cut off from the registry"),
            (9, 1, false, "again"),
            (9, 3, true, "of the same revision, for another registration"),
        ];
        for (revision, fingerprint, counts, why) in rows {
            assert_eq!(words.accept(Revision(revision), fingerprint), counts, "{why}");
        }
    }

    #[test]
    fn the_saved_revision_is_never_rolled_back() {
        let mut words = RevisionGate::since(Revision(7));
        assert!(!words.accept(Revision(6), 1));
        assert_eq!(words.revision(), Revision(7));
        assert!(words.accept(Revision(7), 1), "what was saved is not known by its fingerprint");
        assert!(!words.accept(Revision(8), 1));
        assert_eq!(words.revision(), Revision(8));
    }
}
