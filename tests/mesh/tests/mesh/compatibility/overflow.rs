//! Balancing between sidecars that know load reports and sidecars that do not.

use super::Releases;
use crate::open_loop::OpenLoopLoad;
use crate::overflow::fixture::{HEAVY, TwoRegions, wait_for_batch, wait_local};
use crate::overflow::{POOL, check_failing_replica, check_overflow};

#[test]
fn a_new_client_balances_old_servers() {
    let Some(Releases { old, new }) = Releases::find("a_new_client_balances_old_servers") else {
        return;
    };
    let regions = TwoRegions::start(&old.mesh, &new.mesh, &[POOL]);
    check_overflow(&regions);
    check_failing_replica(&regions);
}

#[test]
fn an_old_client_calls_a_busy_new_server() {
    let Some(Releases { old, new }) = Releases::find("an_old_client_calls_a_busy_new_server")
    else {
        return;
    };
    let regions = TwoRegions::start(&new.mesh, &old.mesh, &[POOL]);
    wait_local(&regions.addrs);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    wait_for_batch(&load, 75, "the replica sheds", |served| served.near > 0 && served.failed > 0);
    for error in load.end().into_iter().filter_map(|call| call.answer.err()) {
        assert_eq!(error, "status 503");
    }
    wait_local(&regions.addrs);
}
