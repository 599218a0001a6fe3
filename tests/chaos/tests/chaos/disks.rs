//! A gateway with a failed disk leaves the Raft group and reports why. Another one replaces it.

use causeway_test_chaos::{Damage, Fleet, SmallDisk, View, Writes, wait_equal};
use causeway_test_mesh::{Mesh, SOON, skip, wait_until};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;

/// The size of the disk that is filled, in bytes.
const DISK: u64 = 32 << 20;

/// Corrupts the registry of a stopped gateway, then replaces the gateway.
#[track_caller]
fn damaged(name: &str, damage: Damage) {
    let mesh = Mesh::new(name);
    let mut fleet = Fleet::builder(&mesh, "iad").start();
    let mut writes = Writes::start(&mut fleet, 2);
    wait_until(SOON, "writes are acknowledged", || writes.acknowledged() > 30);
    let index = fleet.wait_leader();
    let member = &mut fleet.members[index];
    member.process.kill();
    let before = member.said();
    let path = damage.inflict(&member.data_dir, &mut StdRng::seed_from_u64(7));
    member.restart();
    let said = member.wait_refusal(SOON, before);
    println!("{said}");
    assert!(said.contains(&path.display().to_string()), "{} is not named:\n{said}", path.display());

    // Remove the gateway and add a new one.
    fleet.remove(index);
    fleet.add(None);
    fleet.wait_voters();
    writes.use_gateways(&fleet);
    let goal = writes.acknowledged() + 30;
    wait_until(SOON, "writes go on", || writes.acknowledged() > goal);
    writes.stop();
    let verdict = writes.judge(&wait_equal(&fleet.admins(), SOON).exports);
    assert!(verdict.lost.is_empty() && verdict.ghosts.is_empty(), "{verdict:?}");
}

#[test]
fn a_truncated_registry_is_refused_by_name_and_replaced() {
    damaged("truncated", Damage::Truncated);
}

#[test]
fn a_registry_with_flipped_bits_is_refused_by_name_and_replaced() {
    damaged("flipped", Damage::Flipped);
}

/// Adds services until the gateway `index` exits. Small writes alone may fit in the free pages of
/// its database for a long time.
fn grow_until_exit(fleet: &mut Fleet, index: usize, serials: &mut impl Iterator<Item = u32>) {
    wait_until(SOON, "the gateway with the full disk exits", || {
        let documents = serials.take(50).map(|serial| {
            json!({
                "apiVersion": "causeway/v1",
                "kind": "Service",
                "metadata": {"name": format!("s{serial:060}.filler")},
                "spec": {"ports": ["80/http"]},
            })
        });
        let request = json!({"documents": documents.collect::<Vec<_>>()});
        fleet.ask("more services", |admin| admin.post("/v1/apply", &request));
        fleet.members[index].process.exit().is_some()
    });
}

#[test]
fn a_full_disk_stops_the_gateway_with_an_error_and_loses_nothing() {
    if let Some(why) = SmallDisk::refused() {
        return skip("disks::a_full_disk", &format!("a small disk cannot be mounted: {why}"));
    }
    let mesh = Mesh::new("full-disk");
    let mut fleet = Fleet::builder(&mesh, "iad").small_disk(2, DISK).start();
    let mut writes = Writes::start(&mut fleet, 2);
    wait_until(SOON, "writes are acknowledged", || writes.acknowledged() > 30);
    let member = &mut fleet.members[2];
    let before = member.said();
    member.disk.as_ref().unwrap().fill().unwrap();
    let mut serials = 0..;
    grow_until_exit(&mut fleet, 2, &mut serials);
    let member = &mut fleet.members[2];
    let said = member.wait_refusal(SOON, before);
    println!("{said}");
    let data = member.data_dir.display().to_string();
    assert!(said.contains(&data) && said.to_lowercase().contains("space"), "{said}");

    // The other gateways continue.
    let goal = writes.acknowledged() + 30;
    wait_until(SOON, "writes go on", || writes.acknowledged() > goal);
    // While the disk is full, a restart fails and logs the cause again.
    let member = &mut fleet.members[2];
    let before = member.said();
    member.restart();
    grow_until_exit(&mut fleet, 2, &mut serials);
    let member = &mut fleet.members[2];
    let ended = member.wait_refusal(SOON, before);
    println!("{ended}");
    assert!(ended.contains(&data), "{ended}");
    member.disk.as_ref().unwrap().free().unwrap();
    member.restart();
    member.wait_ready();
    writes.stop();
    let view: View = wait_equal(&fleet.admins(), SOON);
    let verdict = writes.judge(&view.exports);
    assert!(verdict.lost.is_empty() && verdict.ghosts.is_empty(), "{verdict:?}");
}
