//! Histories of backups, restores and rebuilds in three clusters. After each disaster, the operator
//! does only what `causeway diagnose` prints, and then all calls must work.

mod operator;
mod site;
mod steps;

use crate::changes::seeded;
use crate::incarnations::destroy;
use causeway_test_mesh::{SOON, wait_until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use site::Fleet;
use std::sync::Mutex;
use steps::{Step, StepKind};

const IAD: usize = 0;
const PHX: usize = 1;
const LHR: usize = 2;
const STEPS: usize = 7;

fn run(name: &str, steps: impl IntoIterator<Item = (StepKind, usize)>) {
    let mut fleet = Fleet::start(name);
    steps::wait_for_calls(&mut fleet);
    for (kind, site) in steps {
        Step { kind, site }.run(&mut fleet);
    }
}

const RESTORE: StepKind = StepKind::Restore { backup: 0, moves: false };

#[test]
fn a_restore_loses_a_service_a_root_and_revocations() {
    use StepKind::{AddService, Revoke, RotateRoot};
    let rotate = RotateRoot { drops_old: true };
    run("lost-root", [AddService, RESTORE, Revoke, rotate, RESTORE].map(|kind| (kind, PHX)));
}

#[test]
fn the_only_admitter_is_rebuilt_and_a_member_is_restored_from_before_that() {
    run("lost-admitter", [(StepKind::Rebuild, IAD), (RESTORE, PHX), (StepKind::Rejoin, LHR)]);
}

#[test]
fn the_new_admitter_is_restored_from_before_its_takeover() {
    let rotate = StepKind::RotateRoot { drops_old: false };
    run("lost-takeover", [(StepKind::Rebuild, IAD), (rotate, PHX), (RESTORE, LHR)]);
}

#[test]
fn a_member_follows_a_takeover_only_once_it_confirms_it() {
    let mut fleet = Fleet::start("takeover");
    let takeover = "federation promote lhr --takeover";
    fleet.run(LHR, takeover).refused(&["admitter iad is available"]);
    destroy(&mut fleet.sites[IAD].cluster);
    wait_until(SOON, "lhr takes over", || fleet.run(LHR, takeover).code == Some(0));
    fleet.run(LHR, "federation remove iad").ok();
    // Its next export arrives after these statements.
    fleet.add_service(LHR);
    fleet.mesh.wait_offer("phx", "lhr1.shop", "lhr", 1);
    assert_eq!(fleet.member(PHX, LHR)["admitter"], false);
    assert!(!fleet.member(PHX, IAD).is_null());

    wait_until(SOON, "phx confirms", || fleet.run(PHX, takeover).code == Some(0));
    wait_until(SOON, "phx applies the removal", || fleet.member(PHX, IAD).is_null());
    assert_eq!(fleet.member(PHX, LHR)["admitter"], true);
}

#[test]
fn a_restore_that_loses_the_confirmation_of_a_takeover_is_reported() {
    let mut fleet = Fleet::start("lost-confirmation");
    let takeover = "federation promote lhr --takeover";
    fleet.sites[IAD].cluster.gateways[0].process.kill();
    for site in [LHR, PHX] {
        wait_until(SOON, "it accepts the takeover", || fleet.run(site, takeover).code == Some(0));
    }
    fleet.run(LHR, "federation remove iad").ok();
    fleet.sites[IAD].cluster.gateways[0].restart();
    let phx = &mut fleet.sites[PHX];
    let ip = phx.cluster.gateways[0].ip;
    destroy(&mut phx.cluster);
    phx.cluster.restore_at(ip, &phx.backups[0].file, &phx.backups[0].seal_key);

    fleet.mesh.wait_member("phx", "iad", "up");
    wait_until(SOON, "phx reports it", || {
        fleet.json(PHX, "diagnose").to_string().contains(takeover)
    });
    fleet.run(PHX, takeover).ok();
    wait_until(SOON, "phx removes iad again", || fleet.member(PHX, IAD).is_null());
}

/// `HISTORIES` sets their number, and `HISTORY` repeats the one with that seed.
#[test]
#[ignore = "slow: run by .ci/slow"]
fn calls_work_after_generated_histories() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let count = number("HISTORIES").unwrap_or(200);
    let mut random = seeded();
    let generated = || (0..count).map(|_| random.random()).collect();
    let seeds: Mutex<Vec<u64>> =
        Mutex::new(number("HISTORY").map_or_else(generated, |one| vec![one]));
    let total = seeds.lock().unwrap().len();
    let failed = Mutex::new(Vec::new());
    let next = || seeds.lock().unwrap().pop();
    // A history mostly waits.
    let workers = 4 * std::thread::available_parallelism().unwrap().get();
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    if std::panic::catch_unwind(|| run_generated(seed)).is_err() {
                        failed.lock().unwrap().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "of {total} histories, these failed: {failed:?}");
    println!("{total} histories passed");
}

fn run_generated(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut steps: Vec<_> =
        (1..STEPS).map(|_| (StepKind::random(&mut random), random.random_range(0..3))).collect();
    // The last restore undoes what the first step has done.
    steps.push((RESTORE, steps[0].1));
    println!("HISTORY={seed}: {steps:?}");
    run(&format!("history-{seed}"), steps);
}
