//! The system calls and lookups of an application that is unaware of the mesh.

use crate::accounts::{APPLICATION, Account};
use crate::mesh::Clusters;
use causeway_test_mesh::CommandOutput;

/// An IP address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    /// The digit for flags such as `-4` and `-6`.
    pub(crate) fn digit(self) -> &'static str {
        match self {
            Self::V4 => "4",
            Self::V6 => "6",
        }
    }
}

/// Runs a command line as the application user on the client host.
#[track_caller]
pub(crate) fn application(clusters: &Clusters, line: &str) -> CommandOutput {
    clusters.run("client", Account::User(APPLICATION), line)
}

/// Resolves `name` in `family` with the system resolver.
#[track_caller]
pub(crate) fn address(clusters: &Clusters, name: &str, family: Family) -> String {
    let said = application(clusters, &format!("getent ahostsv{} {name}", family.digit())).ok();
    said.split_whitespace().next().unwrap_or_else(|| panic!("{name}: {said:?}")).to_owned()
}
