//! Members: the endpoints of a service that have names of their own, such as database replicas.

use crate::{ClusterName, Label};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum number of members that one cluster lists for a service.
pub const MAX_MEMBERS: usize = 64;

/// Maximum number of ports that one workload reports as closed.
pub const MAX_CLOSED_PORTS: usize = 16;

/// A hash of the platform's name for an instance, which is smaller than that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceDigest([u8; 8]);

impl InstanceDigest {
    /// The hash of `name`.
    pub fn of(name: &str) -> Self {
        let hash = Sha256::digest(name);
        Self(std::array::from_fn(|index| hash[index]))
    }
}

/// Identifies a member among those of its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberName {
    /// Its name in its cluster: `db-0`.
    pub host: Label,
    /// That cluster.
    pub cluster: ClusterName,
}

/// What the clusterset name of a service resolves to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceAddressing {
    /// One address for all endpoints.
    #[default]
    Balanced,
    /// The addresses of its members.
    Headless,
    /// One address, which stands for the one member that the service selects by name.
    SingleMember,
}
