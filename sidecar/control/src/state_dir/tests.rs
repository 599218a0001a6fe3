use super::*;
use causeway_identity::{ClusterCa, KeyPair};
use causeway_model::{
    ClusterId, Epoch, Health, Locality, NodeId, PortSet, Revision, Revocation, WorkloadId,
};
use causeway_wire::view::{EndpointView, Offer};
use causeway_wire::{Cid, CidKeys};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

fn ca() -> ClusterCa {
    ClusterCa::create(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap()
}

fn svid(ca: &ClusterCa) -> Svid {
    let key = KeyPair::generate().unwrap();
    let id = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
    let chain = ca
        .sign_svid(&key.csr().unwrap(), &id, SystemTime::now(), Duration::from_secs(3600))
        .unwrap();
    Svid::new(chain, key).unwrap()
}

const ACCESS: &str = r#"{
    "revision": 12,
    "services": { "payments.shop": {
        "service": "payments.shop",
        "policies": [["callers.shop", {
            "service": "payments.shop",
            "rules": [{ "action": "allow", "to": [{ "ports": [80] }] }]
        }]],
        "clusters": []
    }}
}"#;

const ROUTES: &str = r#"{
    "payments.shop": [{
        "name": "canary.shop", "created": 12,
        "route": {
            "parentRefs": [{ "name": "payments.shop" }],
            "rules": [{ "timeouts": { "request": "1s" } }]
        }
    }]
}"#;

const ASSIGNED: &str = r#"{
    "revision": 9,
    "services": [{
        "name": "web.shop",
        "ports": [{ "port": { "port": 80, "protocol": "http" }, "target": "127.0.0.1:8080" }],
        "health": "healthy"
    }]
}"#;

fn known(ca: &ClusterCa) -> StateSnapshot {
    let id = ClusterId::new(7).unwrap();
    let locality = Locality { region: "us-ashburn-1".to_owned(), zone: "AD-1".to_owned() };
    let cluster = ClusterFacts {
        name: "iad".parse().unwrap(),
        id,
        trust_domain: "iad.mesh".parse().unwrap(),
        locality: locality.clone(),
    };
    let cid: Cid = CidKeys::new(id, [(Epoch(1), [1; 16])]).encode(WorkloadId(u64::MAX), 4).unwrap();
    let endpoint = EndpointView {
        instance: WorkloadId(u64::MAX),
        cid,
        locality: locality.clone(),
        weight: 100,
        health: Health::Healthy,
    };
    let offer = Offer {
        cluster: cluster.clone(),
        handle: None,
        ports: PortSet::try_from(vec!["80/http".parse().unwrap()]).unwrap(),
        identities: vec!["spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap()],
        healthy: 1,
        total: 1,
        stale_for: Some(3),
        endpoints: vec![endpoint],
        evacuated: Default::default(),
        policy_digest: None,
        has_silent: false,
        scope: Default::default(),
        listing: Default::default(),
    };
    let gateway = GatewayFacts {
        node: NodeId(u64::MAX - 1),
        role: causeway_model::GatewayRole::Gateway,
        locality,
        cluster_addrs: vec!["gw.example.org:7443".parse().unwrap()],
        link_addrs: Vec::new(),
    };
    let services =
        vec![ServiceView { name: "payments.shop".parse().unwrap(), offers: vec![offer] }];
    let vip = |name: &str, n| (name.parse().unwrap(), causeway_model::Vip::new(n).unwrap());
    let vips = vec![vip("payments.shop", 7), vip("payments.shop@phx", 8)];
    let revoked = Revocation {
        subject: "spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap(),
        issued_before: 9,
    };
    let bundles = vec![ca.bundle().with_revoked(vec![revoked]).unwrap()];
    let access = serde_json::from_str(ACCESS).unwrap();
    let routes = serde_json::from_str(ROUTES).unwrap();
    let assigned = Some(serde_json::from_str(ASSIGNED).unwrap());
    let gateways = vec![gateway];
    StateSnapshot {
        egress: Some(Default::default()),
        store: SavedStore::default(),
        cluster,
        bundles,
        trust: Revision(12),
        addresses: SavedAddresses::default(),
        gateways,
        services,
        access,
        routes,
        assigned,
        vips,
    }
}

#[test]
fn saved_state_round_trips_and_is_private() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca();
    let path = dir.path().join("state");
    let svid = svid(&ca);
    let known = known(&ca);
    {
        let (state, saved) = StateDir::open(&path, None).unwrap();
        assert!(saved.identity.is_none() && saved.snapshot.is_none());
        state.save_identity(&svid).unwrap();
        state.save_snapshot(&known).unwrap();
    }
    let (_state, saved) = StateDir::open(&path, None).unwrap();
    assert_eq!(saved.snapshot, Some(known));
    assert_eq!(saved.identity.unwrap().chain(), svid.chain());
    for (file, mode) in
        [(path.join(IDENTITY_FILE), 0o600), (path.join(STATE_FILE), 0o600), (path.clone(), 0o700)]
    {
        assert_eq!(
            std::fs::metadata(&file).unwrap().permissions().mode() & 0o777,
            mode,
            "{file:?}"
        );
    }
}

#[test]
fn a_released_directory_stays_locked_but_is_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca();
    let lock = Arc::new(files::lock_dir(dir.path()).unwrap());
    let (state, _) = StateDir::open(dir.path(), Some(lock)).unwrap();
    assert_eq!(StateDir::open(dir.path(), None).unwrap_err().reason(), "dir_in_use");
    state.save_snapshot(&known(&ca)).unwrap();
    let written = std::fs::metadata(dir.path().join(STATE_FILE)).unwrap().modified().unwrap();
    state.release();
    state.save_snapshot(&known(&ca)).unwrap();
    state.save_identity(&svid(&ca)).unwrap();
    assert_eq!(
        std::fs::metadata(dir.path().join(STATE_FILE)).unwrap().modified().unwrap(),
        written
    );
    assert!(!dir.path().join(IDENTITY_FILE).exists());
}

#[test]
fn a_second_process_gets_the_lock_holder_in_its_error() {
    let dir = tempfile::tempdir().unwrap();
    let _first = StateDir::open(dir.path(), None).unwrap();
    let error = StateDir::open(dir.path(), None).unwrap_err();
    assert_eq!(error.reason(), "dir_in_use");
    assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
}

#[test]
fn a_damaged_file_is_reported_with_a_remedy() {
    let ca = ca();
    for (file, cut) in
        [(IDENTITY_FILE, 200), (STATE_FILE, 100), (IDENTITY_FILE, 0), (STATE_FILE, 0)]
    {
        let dir = tempfile::tempdir().unwrap();
        {
            let (state, _) = StateDir::open(dir.path(), None).unwrap();
            state.save_identity(&svid(&ca)).unwrap();
            state.save_snapshot(&known(&ca)).unwrap();
        }
        let path = dir.path().join(file);
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..cut]).unwrap();
        let error = StateDir::open(dir.path(), None).unwrap_err();
        assert_eq!(error.reason(), "state-damaged");
        let text = error.to_string();
        assert!(text.contains(path.to_str().unwrap()) && text.contains("delete it"), "{text}");
    }
}

#[test]
fn the_state_of_another_release_is_not_reported_as_damaged() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(STATE_FILE), r#"{"format":2,"known":{"new":true}}"#).unwrap();
    let error = StateDir::open(dir.path(), None).unwrap_err();
    assert_eq!(error.reason(), "state-format");
    assert!(error.to_string().contains("format 2"), "{error}");
}

/// Saves `known` with `change` applied, and loads it as a starting sidecar does.
fn read_after(
    known: &StateSnapshot,
    change: impl FnOnce(&mut Value),
) -> Result<StateSnapshot, StateDirError> {
    let dir = tempfile::tempdir().unwrap();
    let mut written = json!({ "format": FORMAT_VERSION, "known": known });
    change(&mut written["known"]);
    std::fs::write(dir.path().join(STATE_FILE), written.to_string()).unwrap();
    StateDir::open(dir.path(), None).map(|(_, saved)| saved.snapshot.unwrap())
}

#[test]
fn unknown_parts_of_another_releases_state_are_skipped() {
    let known = known(&ca());
    let without = |field| match field {
        "access" => StateSnapshot { access: ServedPolicies::default(), ..known.clone() },
        "assigned" => StateSnapshot { assigned: None, ..known.clone() },
        "routes" => StateSnapshot { routes: RouteCache::default(), ..known.clone() },
        "services" => StateSnapshot { services: Vec::new(), ..known.clone() },
        _ => StateSnapshot { vips: Vec::new(), ..known.clone() },
    };
    for (place, value) in [
        ("/access/services/payments.shop/policies/0/1/rules/0/action", json!("teleport")),
        ("/routes/payments.shop/0/route/rules/0", json!({ "teleport": {} })),
        ("/services/0/offers/0/ports/0", json!("80/teleport")),
        ("/assigned/services/0/ports/0/port", json!("80/teleport")),
        ("/vips/0/1", json!("teleport")),
    ] {
        let read = read_after(&known, |all| *all.pointer_mut(place).expect(place) = value).unwrap();
        assert_eq!(read, without(place.split('/').nth(1).unwrap()), "{place}");
    }
    for field in ["cluster", "bundles", "gateways", "trust"] {
        let read = read_after(&known, |all| all[field] = json!("teleport"));
        assert_eq!(read.unwrap_err().reason(), "state-damaged", "{field}");
    }
}

#[test]
fn a_uri_saved_as_jwks_is_read_as_jwks_uri() {
    let mut known = known(&ca());
    let issuer = |keys: &str| {
        let jwt =
            format!(r#""jwt": [{{ "issuer": "https://a", "{keys}": "https://a/keys" }}], "rules""#);
        ACCESS.replace(r#""rules""#, &jwt)
    };
    known.access = serde_json::from_str(&issuer("jwksUri")).unwrap();
    let earlier: Value = serde_json::from_str(&issuer("jwks")).unwrap();
    assert_eq!(read_after(&known, |all| all["access"] = earlier).unwrap(), known);
}

#[test]
fn the_state_of_an_earlier_release_passes_through_the_store_unchanged() {
    let known = known(&ca());
    let earlier = read_after(&known, |all| drop(all.as_object_mut().unwrap().remove("store")));
    let (store, lookups) = earlier.unwrap().into_store();
    let saved = StateSnapshot::new(known.cluster.clone(), known.bundles.clone(), &store, lookups);
    assert_eq!(StateSnapshot { store: SavedStore::default(), ..saved.clone() }, known);

    let unreadable = read_after(&saved, |all| all["routes"] = json!("teleport")).unwrap();
    for without_routes in [unreadable, saved.without_services()] {
        let (store, _) = without_routes.into_store();
        assert_eq!(store.routes.iter().count(), 0, "dropped routes are unknown, not deleted");
    }
}
