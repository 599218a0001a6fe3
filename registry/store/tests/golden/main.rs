//! Golden files for everything the registry stores or sends, as each release wrote it: log
//! commands, a whole catalog and presence messages. The crates that define these types have no
//! encoding, so they are tested with the codec here. Records and their checksums are tested in
//! `format`.
//!
//! `UPDATE_GOLDEN=1 cargo test -p causeway-store --test golden` rewrites the files of the current
//! version.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test code outside test functions"
)]

mod commands;
mod federation;
#[path = "../../../../proto/wire/tests/golden/folder.rs"]
mod folder;
mod presence;
#[path = "../../../../proto/wire/tests/golden/statements.rs"]
mod statements;
mod values;

use causeway_catalog::{Catalog, Command, CommandBody, CommandRefusal};
use causeway_model::{ClaimName, IssuerKeys, Revision, format};
use causeway_wire::codec::{from_slice_unlimited, to_vec_unlimited};
use folder::{Golden, Sample};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;
use std::sync::LazyLock;

/// Rewrites the files at most once, however many tests use them.
static UPDATED: LazyLock<()> = LazyLock::new(|| drop(golden()));

/// A sample of `value` in the store's encoding. It must decode to the same value.
fn stored<T>(name: String, value: T) -> Sample
where
    T: Serialize + DeserializeOwned + PartialEq + Debug + 'static,
{
    let (version, bytes) = format::encode(|| to_vec_unlimited(&value).unwrap());
    Sample::bytes(name, bytes, move |bytes| {
        match format::decode(version, || from_slice_unlimited::<T>(bytes)).unwrap() {
            Ok(read) if read == value => Ok(()),
            Ok(read) => Err(format!("reads as {read:?}")),
            Err(error) => Err(error.to_string()),
        }
    })
}

/// A sample of a whole catalog. One from an earlier release only has to round-trip, because its
/// audit texts may differ.
fn snapshot(name: &str, catalog: &Catalog) -> Sample {
    let written = |catalog: &Catalog| {
        format::in_oldest_version(format::OLDEST_RELEASED, || to_vec_unlimited(catalog).unwrap())
    };
    let (version, bytes) = written(catalog);
    Sample::bytes(name, bytes, move |bytes| {
        let read = format::in_version(version, || from_slice_unlimited(bytes));
        (written(&read.map_err(|error| error.to_string())?).1 == bytes)
            .then_some(())
            .ok_or_else(|| "is written in another way".to_owned())
    })
}

/// A catalog with every command applied, some of them refused.
fn catalog() -> Catalog {
    let mut catalog = Catalog::new();
    for (revision, (_, command)) in (1..).zip(commands::all()) {
        let _ = catalog.apply(Revision(revision), &command);
    }
    catalog
}

/// A catalog with a named gateway, which the main sample predates.
fn named() -> Catalog {
    let mut catalog = Catalog::new();
    let all = commands::all();
    let first = all.iter().take(2);
    let later = commands::later();
    let name = later.iter().filter(|(name, _)| *name == "name-gateway");
    for (revision, (_, command)) in (1..).zip(first.chain(name)) {
        catalog.apply(Revision(revision), command).outcome.unwrap();
    }
    catalog
}

fn samples() -> Vec<Sample> {
    let mut samples: Vec<Sample> = commands::all()
        .into_iter()
        .chain(commands::later())
        .chain(federation::commands())
        .chain([commands::client_limit(), commands::cloud()])
        .map(|(name, command)| stored(format!("command.{name}"), command))
        .collect();
    samples.push(snapshot("catalog", &catalog()));
    samples.push(snapshot("catalog-with-a-named-gateway", &named()));
    samples.push(snapshot("catalog-in-a-federation", &federation::catalog()));
    // The audit log stores a refusal starting with its index in this list.
    let refusals: Vec<String> = CommandRefusal::REASONS.iter().map(ToString::to_string).collect();
    samples.push(Sample::list("refusals", &refusals));
    samples
        .extend(presence::all().into_iter().map(|(name, message)| presence::sample(name, message)));
    samples
}

fn golden() -> Golden {
    Golden::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden"), samples())
}

#[test]
fn everything_is_written_as_its_golden_file_has_it() {
    LazyLock::force(&UPDATED);
    golden().check_written();
}

#[test]
fn the_golden_files_of_every_release_are_read() {
    LazyLock::force(&UPDATED);
    let read = golden().check_read();
    println!("{read} golden files read");
}

#[test]
fn every_command_has_a_sample() {
    let all = [commands::all(), commands::later(), federation::commands()].concat();
    let sampled: BTreeSet<u16> = all.iter().map(|(_, command)| command.body.number()).collect();
    assert_eq!(sampled, CommandBody::KNOWN.iter().copied().collect(), "commands without a sample");
}

#[test]
fn the_sample_catalog_has_every_kind_of_resource() {
    let catalog = catalog();
    assert!(catalog.cluster().is_some());
    assert!(catalog.services().count() > 0 && catalog.exports().count() > 0);
    assert!(
        catalog.links().count() > 0
            && catalog.tokens().count() > 0
            && catalog.invites().count() > 0
    );
    assert_eq!((catalog.vip_count(), catalog.access_policies_after(None).count()), (2, 1));
    assert_eq!((catalog.routes_after(None).count(), catalog.attestors_after(None).count()), (1, 1));
    let refused = catalog.audit().filter(|entry| entry.refused.is_some()).count();
    assert!(refused > 0 && refused < commands::all().len() / 2, "{refused} commands were refused");
}

#[test]
fn a_stored_catalog_goes_on_where_it_was() {
    let all = commands::all();
    for cut in 0..=all.len() {
        let mut resumed = Catalog::new();
        for (revision, (_, command)) in (1..).zip(&all) {
            if revision == cut as u64 {
                resumed = from_slice_unlimited(&to_vec_unlimited(&resumed).unwrap()).unwrap();
            }
            let command: Command =
                from_slice_unlimited(&to_vec_unlimited(command).unwrap()).unwrap();
            let _ = resumed.apply(Revision(revision), &command);
        }
        assert_eq!(resumed, catalog(), "stored before command {cut}");
    }
}

/// Some stored policies predate nested claims and published issuer keys.
#[test]
fn stored_policies_round_trip_and_are_readable_without_uri_support() {
    let claim: ClaimName = from_slice_unlimited(&to_vec_unlimited(&"a]").unwrap()).unwrap();
    assert_eq!(claim.as_str(), "a]");
    let uri = "https://login.example/keys";
    let keys: IssuerKeys = uri.parse().unwrap();
    assert_eq!(
        to_vec_unlimited(&keys).unwrap(),
        to_vec_unlimited(&uri).unwrap(),
        "a key set is a text"
    );
}
