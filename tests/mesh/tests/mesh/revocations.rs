//! Certificate revocation.

use crate::traffic::{echoes, echoing, ended};
use causeway_test_mesh::{
    Mesh, ProtocolClient, SOON, Service, Sidecar, StoredIdentity, reset, wait_until,
};
use causeway_transport::close_reason_text;
use causeway_wire::alpn;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// How long a connection may survive the revocation of its peer.
const WITHIN: Duration = Duration::from_secs(5);

/// An echo server that reports when each connection ends.
fn mourning() -> (Service, Receiver<Instant>) {
    let (tell, told) = channel();
    let tell = Mutex::new(tell);
    let service = Service::tcp(move |mut stream| {
        let end = io::copy(&mut stream.try_clone()?, &mut stream);
        tell.lock().unwrap().send(Instant::now()).map_err(io::Error::other)?;
        if end.is_err() {
            reset(stream);
        }
        Ok(())
    });
    (service, told)
}

/// The close reason that the gateway at `addr` sends to a client with the key and SVID of `stolen`.
fn verdict(addr: SocketAddr, stolen: &StoredIdentity) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        close_reason_text(
            &ProtocolClient::new().verdict(addr, stolen, Some(&stolen.svid), alpn::CTL).await,
        )
    })
}

fn id(mesh: &Mesh, at: &str, account: &str) -> String {
    let all = mesh.json(&["workloads", "--context", at]);
    let ends = format!("/sa/{account}");
    let row = all
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["identity"].as_str().unwrap().ends_with(&ends));
    row.unwrap_or_else(|| panic!("{account} in {all}"))["id"].as_str().unwrap().to_owned()
}

/// Asserts that both ends of `stream` close soon after `at`. `told` reports the server's end.
#[track_caller]
fn ends_soon(what: &str, at: Instant, stream: &TcpStream, told: &Receiver<Instant>) {
    ended(stream);
    let client = at.elapsed();
    let server = told.recv_timeout(SOON).unwrap().saturating_duration_since(at);
    println!("{what}: the client's end after {client:?}, the server's after {server:?}");
    assert!(client < WITHIN && server < WITHIN, "{what}: {client:?} and {server:?}");
}

#[test]
fn revoked_workload_and_identity_are_disconnected_in_both_clusters() {
    let mesh = Mesh::new("revoke");
    let (iad, phx) = mesh.pair(1);
    let (service, told) = mourning();
    let token = mesh.ok(&[
        "token",
        "create",
        "--service",
        "payments.shop:80",
        "--uses",
        "3",
        "--context",
        "phx",
    ]);
    let mut pay =
        mesh.sidecar(&phx, "pay").token(&token).serve("payments.shop:80", service.addr()).start();
    let mut web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let addr = web.addr("payments.shop:80");
    let caller = StoredIdentity::from_sidecar(&web.state_dir);
    let server = StoredIdentity::from_sidecar(&pay.state_dir);

    // Revoke one workload by its key. Its token is still valid, so it requests a new certificate by
    // itself.
    let open = echoing(addr);
    let workload = id(&mesh, "phx", "payments");
    mesh.ok(&["revoke", "--workload", &workload, "--context", "phx"]);
    ends_soon("the server is revoked", Instant::now(), &open, &told);
    let said = verdict(phx.gateways[0].overlay(), &server);
    assert!(said.contains("revoked"), "{said}");
    wait_until(SOON, "the server has a new certificate and is called again", || echoes(addr));
    told.recv_timeout(SOON).unwrap();
    pay.process.assert_running();

    // Revoke an identity and its tokens.
    let open = echoing(addr);
    let said = mesh.ok(&["revoke", "test/web", "--context", "iad"]);
    ends_soon("the client is revoked", Instant::now(), &open, &told);
    assert!(said.contains("/ns/test/sa/web"), "{said}");
    let subject = caller.svid.current().id().to_string();
    let list = mesh.ok(&["revocations", "--context", "iad"]);
    assert!(list.contains(&subject), "{list}");
    let said = verdict(iad.gateways[0].overlay(), &caller);
    assert!(said.contains("revoked"), "{said}");
    assert!(!echoes(addr));
    refused_start(&mut web);

    // A new token restores access, with the same state directory.
    let token = mesh.ok(&[
        "token",
        "create",
        "--namespace",
        "test",
        "--account",
        "web",
        "--context",
        "iad",
    ]);
    let mut web = mesh.sidecar(&iad, "web").token(&token).listen("payments.shop:80").start();
    wait_until(SOON, "the client calls again", || echoes(web.addr("payments.shop:80")));
    web.process.assert_running();
    // The old certificate stays revoked.
    let said = verdict(iad.gateways[0].overlay(), &caller);
    assert!(said.contains("revoked"), "{said}");
}

#[test]
fn revoked_identity_is_reinstated_by_the_same_name() {
    let mesh = Mesh::new("reinstate");
    let _iad = mesh.cluster("iad").start();
    mesh.ok(&["token", "create", "--namespace", "test", "--account", "web", "--context", "iad"]);
    let is_revoked = || mesh.ok(&["revocations", "--context", "iad"]).contains("/ns/test/sa/web");
    mesh.ok(&["revoke", "test/web", "--context", "iad"]);
    assert!(is_revoked());
    mesh.ok(&["reinstate", "test/web", "--context", "iad"]);
    assert!(!is_revoked());
}

/// Revocation covers both the connection made with the first certificate and the renewed
/// certificate, without waiting for a lease, although each gateway has seen only part of that
/// history.
#[test]
fn revoking_a_renewed_workload_revokes_all_its_keys() {
    let mesh = Mesh::new("revoke-renewed");
    let iad = mesh.cluster("iad").gateways(2).start();
    let (service, told) = mourning();
    let token = mesh.ok(&["token", "create", "--service", "payments.shop:80", "--context", "iad"]);
    let mut pay =
        mesh.sidecar(&iad, "pay").token(&token).serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the client calls", || echoes(addr));
    told.recv_timeout(SOON).unwrap();
    let open = echoing(addr);
    let first = StoredIdentity::from_sidecar(&pay.state_dir);
    mesh.ok(&["ca", "rotate", "--keep", "1h", "--context", "iad"]);
    let renewed = || StoredIdentity::from_sidecar(&pay.state_dir);
    wait_until(SOON * 2, "it has renewed, and knows the new root on disk, too", || {
        let now = renewed();
        now.svid.current().key_hash() != first.svid.current().key_hash()
            && now.bundle != first.bundle
    });
    let second = renewed();

    let workload = id(&mesh, "iad", "payments");
    let said = mesh.ok(&["revoke", "--workload", &workload, "--context", "iad"]);
    let revoked = Instant::now();
    assert_eq!(said.matches("key:").count(), 2, "{said}");
    let here =
        |at: &str| mesh.json(&["workloads", "--context", at]).to_string().contains(&workload);
    for at in ["iad", "iad-2"] {
        wait_until(SOON, "it is in no answer any more", || !here(at));
        // It was deregistered. A workload whose lease expired would be listed as lost.
        let checked = mesh.run(&["check", "-o", "json", "--context", at]).stdout;
        assert!(checked.contains("lost sidecars") && !checked.contains(&workload), "{checked}");
    }
    ends_soon("the server that had renewed is revoked", revoked, &open, &told);
    let said = verdict(iad.gateways[0].overlay(), &second);
    assert!(said.contains("revoked"), "{said}");
    // Its token pins a root that no longer signs, so it exits and logs the reason.
    let exit = pay.process.wait_exit(SOON);
    assert!(exit.code().is_some_and(|code| code != 0), "{exit}");
    assert!(pay.process.tail().contains("SVID was revoked"), "{}", pay.process.tail());
}

/// Asserts that a start with the old certificate and token is refused with a reason.
#[track_caller]
fn refused_start(web: &mut Sidecar) {
    web.restart();
    let exit = web.process.wait_exit(SOON);
    assert!(exit.code().is_some_and(|code| code != 0), "{exit}");
    let tail = web.process.tail();
    assert!(tail.contains("revoked") && tail.contains("causeway token create"), "{tail}");
}
