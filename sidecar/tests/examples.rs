//! Checks that the example sidecar configuration is valid.

use causeway_sidecar::SidecarConfig;
use std::path::Path;

#[test]
fn the_example_configuration_is_valid() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples/sidecar.toml");
    let config = SidecarConfig::load(Some(&path), Default::default())
        .unwrap_or_else(|errors| panic!("{errors}"));
    assert!(!config.serve.is_empty() || !config.listen.is_empty());
}
