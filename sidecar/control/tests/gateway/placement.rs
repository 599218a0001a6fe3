//! A workload takes its zone from the platform, unless one is configured.

use super::*;
use causeway_control::PlacementStatus;
use causeway_wire::addresses::Placement;
use causeway_wire::control::own_version;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_platform_replaces_an_assumed_zone_but_not_a_configured_one() {
    let zone = |zone: &str| Some(Locality { region: "r".to_owned(), zone: zone.to_owned() });
    for (locality, expected) in [(None, zone("node")), (zone("own"), zone("own"))] {
        let world = World::new("iad.mesh");
        *world.version.lock().unwrap() = own_version();
        let gateways = three(&world);
        let config = config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None);
        let sidecar = Sidecar::start(join(WorkloadConfig { locality, ..config }).await.unwrap());
        sidecar.connected(2).await;
        let placement = Placement {
            revision: 1,
            locality: zone("node"),
            network_policies: None,
            remote_callers: Default::default(),
            restricts_egress: false,
            member_of: Vec::new(),
        };
        world.tell(None, placement);
        let status = sidecar.control.addresses().placement();
        until("it is placed", || *status.borrow() != PlacementStatus::Pending).await;
        assert_eq!(Some(sidecar.control.locality()), expected);
        let has_zone = |_, message: &ToGateway| match message {
            ToGateway::Register(register) => register.locality == expected,
            _ => false,
        };
        until("it registers there", || world.has_heard(has_zone)).await;
        sidecar.stop().await;
    }
}
