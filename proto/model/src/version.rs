//! Versions of configuration, and the rule for replacing one with another.

use crate::{Incarnation, Revision};
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// How far a restored registry's revision jumps ahead of its backup: more changes than a cluster
/// makes between two backups, so that no revision is reused.
pub const REVISION_GAP: u64 = 1_000_000;

/// A registry's incarnation, and those that it was restored from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// Oldest first; at most [`Lineage::MAX_ANCESTORS`].
    pub ancestors: Vec<Incarnation>,
}

impl Lineage {
    /// How many ancestors a registry remembers.
    pub const MAX_ANCESTORS: usize = 16;
}

/// A point in the history of one incarnation. Versions of different incarnations have no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{incarnation}/{revision}")]
pub struct Version {
    /// The history.
    pub incarnation: Incarnation,
    /// The position in it.
    pub revision: Revision,
}

/// Why a received version must be ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaleVersion {
    /// The receiver follows this other incarnation.
    #[error("its incarnation was replaced by {0}")]
    Replaced(Incarnation),
    /// The receiver has this later revision.
    #[error("it is older than revision {0}")]
    Older(Revision),
}

impl Version {
    /// Checks that this version may replace `held`, for a receiver that follows `current`. An equal
    /// version may, because what is sent also depends on what the receiver asks for.
    ///
    /// # Errors
    /// It is from another incarnation, or would go backwards within the current one.
    pub fn may_replace(self, held: Option<Self>, current: Incarnation) -> Result<(), StaleVersion> {
        if self.incarnation != current {
            return Err(StaleVersion::Replaced(current));
        }
        match held {
            Some(held) if held.incarnation == current && held.revision > self.revision => {
                Err(StaleVersion::Older(held.revision))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_only_compared_within_the_current_incarnation() {
        let old = |revision| Version { incarnation: Incarnation(9), revision: Revision(revision) };
        let new = |revision| Version { incarnation: Incarnation(2), revision: Revision(revision) };
        let current = Incarnation(2);
        for (received, held, expected) in [
            (new(5), None, Ok(())),
            (new(5), Some(new(4)), Ok(())),
            (new(5), Some(new(5)), Ok(())),
            (new(5), Some(new(6)), Err(StaleVersion::Older(Revision(6)))),
            (new(5), Some(old(6)), Ok(())),
            (old(7), Some(old(6)), Err(StaleVersion::Replaced(current))),
            (old(7), Some(new(6)), Err(StaleVersion::Replaced(current))),
        ] {
            assert_eq!(received.may_replace(held, current), expected, "{received} after {held:?}");
        }
    }
}
