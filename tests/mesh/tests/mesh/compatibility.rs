//! Compatibility with the previous release: mixed clusters, upgrades, stored data and the user
//! interface.
//!
//! `CAUSEWAY_PREVIOUS_RELEASE` names the binary of that release. `.ci/slow releases` runs the tests
//! with each earlier release. Without it, only the comparison with the recorded interface runs.

mod cluster_labels;
mod company_ca;
mod defaults;
mod edges;
mod evacuation;
mod fixture;
mod incarnations;
mod interface;
mod mixed;
mod overflow;
mod raft;
mod rollback_notice;
mod statistics;
mod stored_data;
mod upgrade;

use causeway_test_mesh::{Mesh, binary, skip};
use std::path::PathBuf;

/// One of the two binaries, and a handle that runs it in the test's mesh.
struct Release {
    /// `old` or `new`.
    name: &'static str,
    binary: PathBuf,
    mesh: Mesh,
}

impl Release {
    /// Whether it is one of the two releases before format 4, which lack federations, evacuations,
    /// egress policies, compression and the rotation of the seal key.
    fn is_0_1(&self) -> bool {
        is_0_1(&self.mesh)
    }
}

fn is_0_1(mesh: &Mesh) -> bool {
    mesh.ok(&["--version"]).starts_with("causeway 0.1.")
}

/// The previous release and the binary under test, in one mesh.
struct Releases {
    old: Release,
    new: Release,
}

impl Releases {
    /// Reports `test` as skipped if the previous release is not available.
    fn find(test: &str) -> Option<Self> {
        let previous = std::env::var_os("CAUSEWAY_PREVIOUS_RELEASE");
        let Some(previous) = previous.filter(|path| !path.is_empty()) else {
            let why = "set CAUSEWAY_PREVIOUS_RELEASE, or run `.ci/slow releases`";
            skip(&format!("compatibility::{test}"), why);
            return None;
        };
        let mesh = Mesh::new("releases");
        let release =
            |name, binary: PathBuf| Release { name, mesh: mesh.with_binary(&binary), binary };
        Some(Self { old: release("old", previous.into()), new: release("new", binary().into()) })
    }
}
