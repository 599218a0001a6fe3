//! What can happen to a cluster.

use super::operator;
use super::site::{Fleet, NAMES};
use crate::incarnations::destroy;
use causeway_test_mesh::{SOON, loopback, wait_until};
use rand::RngExt;
use rand::rngs::StdRng;
use std::fs;

#[derive(Clone, Copy, Debug)]
pub(super) enum StepKind {
    BackUp,
    Rehearse,
    AddService,
    /// Revokes a workload, and a credential if one is left.
    Revoke,
    RotateRoot {
        drops_old: bool,
    },
    RotateSealKey,
    Promote,
    /// An admitter removes the member, which then joins again.
    Rejoin,
    /// `backup` is an index, modulo the number of backups. The gateway may get a new address.
    Restore {
        backup: usize,
        moves: bool,
    },
    Rebuild,
}

impl StepKind {
    pub(super) fn random(random: &mut StdRng) -> Self {
        match random.random_range(0..14) {
            0 | 1 => Self::BackUp,
            2 => Self::Rehearse,
            3 => Self::AddService,
            4 | 5 => Self::Revoke,
            6 | 7 => Self::RotateRoot { drops_old: random.random() },
            8 => Self::RotateSealKey,
            9 => Self::Promote,
            10 => Self::Rejoin,
            11 => Self::Rebuild,
            _ => {
                Self::Restore { backup: random.random_range(0..6), moves: random.random_bool(0.3) }
            }
        }
    }
}

pub(super) struct Step {
    pub(super) kind: StepKind,
    pub(super) site: usize,
}

impl Step {
    /// Only a restore, a rebuild or a new member key may need the operator.
    pub(super) fn run(&self, fleet: &mut Fleet) {
        let Self { kind, site } = *self;
        let name = NAMES[site];
        println!("{}: {kind:?} in {name}", fleet.name);
        match kind {
            StepKind::BackUp => fleet.back_up(site),
            StepKind::Rehearse => rehearse(fleet, site),
            StepKind::AddService if fleet.sites[site].sidecars.len() > 1 => {}
            StepKind::AddService => fleet.add_service(site),
            StepKind::Revoke => revoke(fleet, site),
            StepKind::RotateRoot { drops_old } => rotate_root(fleet, site, drops_old),
            StepKind::RotateSealKey => drop(fleet.run(site, "ca rotate-seal-key").ok()),
            StepKind::Promote => {
                let Some(admitter) = fleet.admitter(site) else { return };
                fleet.run(admitter, &format!("federation promote {name}")).ok();
            }
            StepKind::Rejoin => rejoin(fleet, site),
            StepKind::Restore { backup, moves } => restore(fleet, site, backup, moves),
            StepKind::Rebuild => rebuild(fleet, site),
        }
        wait_for_calls(fleet);
    }
}

pub(super) fn wait_for_calls(fleet: &mut Fleet) {
    let what = format!("{}: all calls work", fleet.name);
    wait_until(SOON, &what, || fleet.failed_call().is_none() && fleet.is_connected());
}

fn rehearse(fleet: &mut Fleet, site: usize) {
    let peer = (site + 1) % NAMES.len();
    let followed =
        || fleet.json(peer, &format!("link show {}", NAMES[site]))["gateways"][0]["node"].clone();
    let before = followed();
    assert!(before.is_string());
    let unused = fleet.mesh.path("unused");
    for backup in &fleet.sites[site].backups {
        let [file, key, dir] =
            [&backup.file, &backup.seal_key, &unused].map(|path| path.to_str().unwrap());
        fleet.mesh.ok(&["restore", file, "--seal-key-file", key, "--data-dir", dir, "--dry-run"]);
    }
    assert!(!unused.exists() && followed() == before);
    assert_eq!(fleet.failed_call(), None);
}

fn revoke(fleet: &mut Fleet, site: usize) {
    let account = format!("old{}", rand::random::<u32>());
    fleet.run(site, &format!("token create --namespace test --account {account}")).ok();
    fleet.run(site, &format!("revoke test/{account}")).ok();
    fleet.sites[site].revoked_accounts.push(account);
    // A restore may have lost it.
    if let Some(name) = fleet.sites[site].credentials.pop()
        && fleet.run(site, &format!("credential revoke {name}")).code == Some(0)
    {
        fleet.sites[site].revoked_credentials.push(name);
    }
}

fn rotate_root(fleet: &mut Fleet, site: usize, drops_old: bool) {
    let has_rotated = std::mem::replace(&mut fleet.sites[site].has_rotated, true);
    let ca = || fleet.json(site, "ca show");
    if has_rotated || ca()["rotating"] == true {
        return;
    }
    if drops_old {
        fleet.run(site, "ca rotate --keep 0s --wait 55s").ok();
        return;
    }
    fleet.run(site, "ca rotate").ok();
    wait_until(2 * SOON, &format!("{}: the old root is unused", fleet.name), || {
        let ca = ca();
        let mut roots = ca["roots"].as_array().into_iter().flatten();
        roots.any(|root| root["state"] == "kept" && root["in_use"] == false)
    });
}

fn rejoin(fleet: &mut Fleet, site: usize) {
    let Some(admitter) = fleet.admitter(site) else { return };
    fleet.run(admitter, &format!("federation remove {}", NAMES[site])).ok();
    wait_until(SOON, "it learns of its removal", || fleet.member(site, site).is_null());
    let token = fleet.run(admitter, "federation invite").ok();
    fleet.run(site, &format!("federation join {token} --existing-exports share")).ok();
    operator::recover(fleet);
}

fn restore(fleet: &mut Fleet, index: usize, backup: usize, moves: bool) {
    let site = &mut fleet.sites[index];
    let ip = if moves { loopback() } else { site.cluster.gateways[0].ip };
    destroy(&mut site.cluster);
    let backup = &site.backups[backup % site.backups.len()];
    site.cluster.restore_at(ip, &backup.file, &backup.seal_key);
    let reported = operator::recover(fleet);

    let site = &fleet.sites[index];
    let credentials = fleet.json(index, "credential list");
    for name in &site.revoked_credentials {
        let mut all = credentials.as_array().unwrap().iter();
        if all.any(|one| one["name"] == name.as_str() && one["state"] != "revoked") {
            assert!(reported.contains(name), "{}: {name} is not in {reported}", fleet.name);
            fleet.run(index, &format!("credential revoke {name}")).ok();
        }
    }
    for account in &site.revoked_accounts {
        let what = format!("{}: the revocation of {account} is kept or reported", fleet.name);
        wait_until(SOON, &what, || {
            operator::repeat_denials(fleet, index);
            fleet.run(index, "revocations").ok().contains(account)
        });
    }
}

fn rebuild(fleet: &mut Fleet, index: usize) {
    let site = &mut fleet.sites[index];
    let ip = site.cluster.gateways[0].ip;
    destroy(&mut site.cluster);
    fs::remove_file(fleet.mesh.path(&format!("contexts/{}.toml", NAMES[index]))).unwrap();
    site.cluster.add_at(ip, &[]);
    site.backups.clear();
    site.credentials.clear();
    site.revoked_credentials.clear();
    site.revoked_accounts.clear();
    operator::recover(fleet);
    fleet.back_up(index);
}
