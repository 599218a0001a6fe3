//! What a sidecar needs to order the configuration from several gateways.

use super::access::{grant, of_release, serving};
use super::*;
use causeway_catalog::SetRoute;
use causeway_model::Route;
use causeway_wire::control::{INCARNATIONS, own_version};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_sidecars_that_can_read_them_get_the_lineage_and_the_defaults() {
    let gateway = start_gateway().await;
    let catalog = gateway.state.replica.catalog();
    for (protocol, is_sent) in [(INCARNATIONS - 1, false), (INCARNATIONS, true)] {
        let version = VersionInfo { protocol, ..own_version() };
        let mut sidecar = of_release(&gateway, version, workload(&gateway)).await;
        sidecar.send(register(1)).await;
        let lineage = sidecar.receive(|message| match message {
            ToSidecar::Welcome(welcome) => Some(welcome.lineage),
            _ => None,
        });
        assert_eq!(lineage.await, is_sent.then(|| catalog.lineage().unwrap()));
        let defaults = sidecar.receive(|message| match message {
            ToSidecar::Defaults(sent) => Some(Some(sent.defaults)),
            ToSidecar::Registered(_) => Some(None),
            _ => None,
        });
        assert_eq!(defaults.await, is_sent.then(|| catalog.defaults()));
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_routes_and_exports_are_confirmed_for_later_revisions() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    let mut sidecar = of_release(&gateway, own_version(), workload(&gateway)).await;
    sidecar.send(serving(1)).await;
    sidecar.receive(|message| matches!(message, ToSidecar::ExportedTo(_)).then_some(())).await;
    let route = Route::from_json(r#"{"parentRefs":[{"name":"orders.shop"}],"rules":[{}]}"#);
    let other = SetRoute { name: "other.shop".parse().unwrap(), route: route.unwrap().into() };
    let revision = gateway.state.replica.propose("test", other).await.unwrap().revision;
    let confirmed = sidecar.receive(|message| match message {
        ToSidecar::RoutesKnown(known) if known.revision >= revision => Some(known.services),
        _ => None,
    });
    assert_eq!(confirmed.await, ["payments.shop".parse().unwrap()]);
    sidecar.send(serving(2)).await;
    let exports = sidecar.receive(|message| match message {
        ToSidecar::ExportedTo(sent) if sent.revision >= revision => Some(sent.services.len()),
        _ => None,
    });
    assert_eq!(exports.await, 1);
    gateway.stop().await;
}
