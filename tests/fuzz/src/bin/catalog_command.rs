//! Arbitrary catalog commands: no panic, replicas stay equal, and stored state reads back.
#![no_main]

use causeway_catalog::{Catalog, Command};
use causeway_fuzz::{assert_round_trips, decode_any_version, parts};
use causeway_model::Revision;
use data_encoding::HEXLOWER;
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

/// A catalog with an initialized cluster, because most commands need one.
static INITIALISED: LazyLock<Catalog> = LazyLock::new(|| {
    let golden =
        include_str!("../../../../registry/store/tests/golden/v1/command.init-cluster.hex");
    let bytes = HEXLOWER.decode(golden.replace('\n', "").as_bytes()).expect("a golden file");
    let mut catalog = Catalog::new();
    let init: Command = decode_any_version(&bytes).expect("a golden file");
    catalog.apply(Revision(1), &init).outcome.expect("the first command");
    catalog
});

fuzz_target!(|input: &[u8]| {
    let mut one = INITIALISED.clone();
    let mut two = INITIALISED.clone();
    for (part, revision) in parts(input).zip(2..) {
        let Some(command) = decode_any_version::<Command>(part) else { continue };
        assert_round_trips(&command);
        let applied = one.apply(Revision(revision), &command);
        if let Err(refusal) = &applied.outcome {
            assert!(!refusal.to_string().is_empty());
        }
        assert_round_trips(&applied);
        assert_eq!(two.apply(Revision(revision), &command), applied);
    }
    assert_eq!(one, two);
    assert_round_trips(&one);
});
