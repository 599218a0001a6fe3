//! Links that must be refused, and link removal.

use crate::traffic::{echo, echoes, echoing};
use causeway_test_mesh::{Mesh, SOON, Service, get, loopback, uninterrupted, wait_until, within};
use causeway_wire::join_token::LinkToken;
use std::io::Read;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long a removed link may still forward traffic.
const REMOVED: Duration = Duration::from_secs(5);

#[test]
fn invalid_link_tokens_are_refused() {
    let mesh = Mesh::new("link-tokens");
    let clusters = ["iad", "phx", "fra"].map(|name| mesh.cluster(name).start());
    let invite = |flags: &[&str]| {
        let args: Vec<&str> =
            ["link", "invite", "--context", "iad"].iter().chain(flags).copied().collect();
        mesh.ok(&args)
    };
    let accept = |token: &str, at: &str| mesh.run(&["link", "accept", token, "--context", at]);

    let token = invite(&[]);
    accept("nonsense", "phx").refused(&["token", "causeway link invite"]);
    accept(&token[..token.len() - 5], "phx").refused(&["token"]);
    accept(&token, "iad").refused(&["link-own-token", "iad"]);
    let join = mesh.ok(&["token", "create", "--role", "gateway", "--context", "iad"]);
    accept(&join, "phx").refused(&["token"]);

    accept(&invite(&["--for", "fra"]), "phx").refused(&["invite-for-another", "fra", "phx"]);
    let mut renamed: LinkToken = invite(&["--for", "fra"]).parse().unwrap();
    renamed.for_cluster = None;
    accept(&renamed.to_string(), "phx").refused(&["invite-for-another", "fra", "phx"]);

    let short = invite(&["--ttl", "1s"]);
    let mut stretched: LinkToken = short.parse().unwrap();
    let expires = UNIX_EPOCH + Duration::from_secs(stretched.core.expires_at);
    wait_until(SOON, "the token expires", || expires <= SystemTime::now());
    accept(&short, "phx").refused(&[
        "invite-expired",
        &stretched.core.id_text(),
        "causeway link invite",
    ]);
    stretched.core.expires_at += 3600;
    accept(&stretched.to_string(), "phx").refused(&["invite-expired"]);

    let mut forged: LinkToken = token.parse().unwrap();
    forged.core.secret[0] ^= 1;
    accept(&forged.to_string(), "phx").refused(&["token-refused", "causeway link invite"]);

    accept(&token, "phx").ok();
    accept(&token, "fra").refused(&["invite-used"]);
    let links = mesh.json(&["link", "list", "--context", "fra"]);
    assert_eq!(links.as_array().unwrap().len(), 0, "{links}");
    drop(clusters);
}

#[test]
fn clusters_with_the_same_id_or_trust_domain_cannot_link() {
    let mesh = Mesh::new("link-clash");
    let _iad = mesh
        .cluster("iad")
        .flag("--cluster-id", "77")
        .flag("--trust-domain", "one.example")
        .start();
    let _phx = mesh.cluster("phx").flag("--cluster-id", "77").start();
    let _fra = mesh
        .cluster("fra")
        .flag("--trust-domain", "one.example")
        .flag("--cluster-id", "78")
        .start();
    let token = mesh.ok(&["link", "invite", "--context", "iad"]);
    let accept = |at: &str| mesh.run(&["link", "accept", &token, "--context", at]);
    accept("phx").refused(&["link-id-clash", "iad", "phx", "77", "--cluster-id"]);
    accept("fra").refused(&["link-trust-domain-clash", "iad", "fra", "one.example"]);
    for context in ["iad", "phx", "fra"] {
        let links = mesh.json(&["link", "list", "--context", context]);
        assert_eq!(links.as_array().unwrap().len(), 0, "{context}: {links}");
    }
}

#[test]
fn traffic_uses_whichever_address_of_a_gateway_answers() {
    let mesh = Mesh::new("link-addresses");
    let iad = mesh.cluster("iad").start();
    let ip = loopback();
    let nobody = loopback();
    let advertised =
        [format!("cluster={ip}:7443"), format!("link={nobody}:7443"), format!("link={ip}:7443")];
    let phx = advertised
        .iter()
        .fold(mesh.cluster("phx"), |phx, address| phx.flag("--advertise", address));
    let phx = phx.at(&[ip]).start();
    mesh.link(&iad, &phx);
    let orders = Service::echo();
    let payments = Service::echo();
    let web = mesh
        .sidecar(&iad, "web")
        .serve("orders.shop:80", orders.addr())
        .listen("payments.shop:80")
        .start();
    let pay = mesh
        .sidecar(&phx, "pay")
        .serve("payments.shop:80", payments.addr())
        .listen("orders.shop:80")
        .start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.ok(&["export", "orders.shop", "--context", "iad"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    mesh.wait_offer("phx", "orders.shop", "iad", 1);
    assert!(echoes(web.addr("payments.shop:80")) && echoes(pay.addr("orders.shop:80")));
}

#[test]
fn a_token_for_an_imported_service_does_not_shadow_the_import() {
    let mesh = Mesh::new("imported-token");
    let (iad, phx) = mesh.pair(1);
    let orders = Service::echo();
    let _orders = mesh.sidecar(&phx, "orders").serve("orders.shop:80", orders.addr()).start();
    mesh.ok(&["export", "orders.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "orders.shop", "phx", 1);
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").start();
    let open = echoing(web.addr("orders.shop:80"));
    mesh.ok(&["token", "create", "--service", "orders.shop", "--context", "iad"]);
    wait_until(SOON, "iad has the service", || {
        let page = mesh.json(&["services", "orders.shop", "--context", "iad"]);
        page["services"][0]["offers"].as_array().is_some_and(|offers| offers.len() == 2)
    });
    echo(&open).unwrap();
    assert!(echoes(web.addr("orders.shop:80")), "{}", web.process.tail());
}

#[test]
fn a_removed_link_carries_nothing_in_either_direction() {
    let mesh = Mesh::new("link-remove");
    let (iad, phx) = mesh.pair(1);
    let orders = Service::echo();
    let payments = Service::echo();
    let web = mesh
        .sidecar(&iad, "web")
        .serve("orders.shop:80", orders.addr())
        .listen("payments.shop:80")
        .start();
    let pay = mesh
        .sidecar(&phx, "pay")
        .serve("payments.shop:80", payments.addr())
        .listen("orders.shop:80")
        .start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.ok(&["export", "orders.shop", "--context", "iad"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    mesh.wait_offer("phx", "orders.shop", "iad", 1);
    let addrs = [web.addr("payments.shop:80"), pay.addr("orders.shop:80")];
    let open = addrs.map(echoing);

    mesh.ok(&["link", "remove", "phx", "--context", "iad"]);
    let removed = Instant::now();
    for mut stream in open {
        let end = uninterrupted(|| stream.read(&mut [0; 1]));
        assert!(matches!(end, Err(_) | Ok(0)), "an open stream goes on: {end:?}");
        assert!(
            removed.elapsed() < within(REMOVED),
            "an open stream lived for {:?}",
            removed.elapsed()
        );
    }
    for addr in addrs {
        let answer = get(addr, "/");
        assert!(!answer.is_ok_and(|answer| answer.status == 200), "a new call over a removed link");
    }
    let services = mesh.json(&["services", "--context", "iad"]);
    assert!(!services.to_string().contains("payments.shop"), "{services}");
    // The other side is notified and removes the link too.
    wait_until(SOON, "phx has no link", || {
        mesh.json(&["link", "list", "--context", "phx"]).as_array().unwrap().is_empty()
    });
    for (at, to) in [("iad", "phx"), ("phx", "iad")] {
        mesh.run(&["link", "show", to, "--context", at]).refused(&["link-unknown", to]);
        mesh.run(&["link", "remove", to, "--context", at]).refused(&["link-unknown", to]);
    }

    // The clusters can be linked again.
    mesh.link(&phx, &iad);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    wait_until(SOON, "calls work over the new link", || echoes(addrs[0]));
}

#[test]
fn unexport_closes_open_streams() {
    let mesh = Mesh::new("unexport");
    let (iad, phx) = mesh.pair(1);
    let payments = Service::echo();
    let _pay = mesh.sidecar(&phx, "pay").serve("payments.shop:80", payments.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let mut open = echoing(web.addr("payments.shop:80"));
    mesh.ok(&["unexport", "payments.shop", "--context", "phx"]);
    let began = Instant::now();
    let end = uninterrupted(|| open.read(&mut [0; 1]));
    assert!(
        matches!(end, Err(_) | Ok(0)) && began.elapsed() < REMOVED,
        "{end:?} after {:?}",
        began.elapsed()
    );
    let answer = get(web.addr("payments.shop:80"), "/");
    assert!(!answer.as_ref().is_ok_and(|answer| answer.status == 200), "{answer:?}");
}

#[test]
fn silent_addresses_in_an_invitation_are_tried_together() {
    let mesh = Mesh::new("link-silent-addresses");
    let ip = loopback();
    let silent = [(); 7].map(|()| std::net::UdpSocket::bind((ip, 0)).unwrap());
    let addrs = silent.iter().map(|socket| socket.local_addr().unwrap()).chain([(ip, 7443).into()]);
    let iad = mesh.cluster("iad").at(&[ip]).flag("--advertise", &format!("cluster={ip}:7443"));
    let iad = addrs.fold(iad, |iad, addr| iad.flag("--advertise", &format!("link={addr}")));
    let _clusters = (iad.start(), mesh.cluster("phx").start());
    let token = mesh.ok(&["link", "invite", "--context", "iad"]);
    let began = Instant::now();
    mesh.ok(&["link", "accept", token.trim(), "--context", "phx"]);
    assert!(began.elapsed() < 7 * Duration::from_secs(3), "each address timed out in turn");
}
