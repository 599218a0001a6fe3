//! A value with the version at which a gateway last sent it.

use causeway_model::{Incarnation, NodeId, Revision, StaleVersion, Version};
use serde::{Deserialize, Serialize};

/// Where a received value comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) gateway: NodeId,
    pub(crate) version: Version,
    /// The incarnation that the sidecar follows.
    pub(crate) current: Incarnation,
}

/// The effect of an accepted value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// Neither the value nor its version is new.
    Repeated,
    /// Only the version is new.
    Confirmed,
    /// The value is new.
    Changed,
}

/// What the store did with a received value.
pub(crate) type Decision = Result<Accepted, StaleVersion>;

/// A value that never goes backwards within an incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versioned<T> {
    /// `None` if any version may replace the value.
    version: Option<Version>,
    value: T,
}

impl<T: PartialEq> Versioned<T> {
    pub(crate) fn new(version: Version, value: T) -> Self {
        Self { version: Some(version), value }
    }

    pub(crate) fn value(&self) -> &T {
        &self.value
    }

    /// The value's revision, if it is from `incarnation`.
    pub(crate) fn revision_in(&self, incarnation: Incarnation) -> Option<Revision> {
        let version = self.version?;
        (version.incarnation == incarnation).then_some(version.revision)
    }

    /// Whether [`Versioned::offer`] would accept `delivery`.
    pub(crate) fn check(&self, delivery: Delivery) -> Result<(), StaleVersion> {
        delivery.version.may_replace(self.version, delivery.current)
    }

    /// Takes `value` unless it is stale. An equal value is not replaced, so an `Arc` keeps its
    /// address.
    pub(crate) fn offer(&mut self, delivery: Delivery, value: T) -> Decision {
        self.check(delivery)?;
        let previous = self.version.replace(delivery.version);
        if self.value != value {
            self.value = value;
            return Ok(Accepted::Changed);
        }
        Ok(if previous == self.version { Accepted::Repeated } else { Accepted::Confirmed })
    }

    /// Keeps the value until any other arrives, because the history of its revision has ended.
    pub(crate) fn forget_version(&mut self) {
        self.version = None;
    }

    /// The same, if the value has `version`.
    pub(crate) fn forget(&mut self, version: Version) {
        self.version.take_if(|held| *held == version);
    }
}
