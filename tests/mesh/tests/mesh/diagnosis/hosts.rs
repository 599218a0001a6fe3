//! Faults of the hosts and processes of gateways and sidecars.

use super::{
    Callers, NAMED, checked_state, is, wait_cause, wait_causes, wait_healthy, wait_ranked, workload,
};
use causeway_test_mesh::{
    Mesh, Process, Service, binary, is_measured, loopback, skip, uninterrupted, within,
};
use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// Runs a shell command in the mesh's directory.
fn shell(mesh: &Mesh, line: &str) -> Result<(), String> {
    let output = Command::new("sh").args(["-ec", line]).current_dir(mesh.dir()).output().unwrap();
    output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into())
}

/// Writes a script that runs the binary with `prefix` before it.
fn wrapper(mesh: &Mesh, name: &str, prefix: &str) -> PathBuf {
    let path = mesh.path(name);
    fs::write(&path, format!("#!/bin/sh\nexec {prefix} {} \"$@\"\n", binary().display())).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// A wrapper that preloads `host_faults.c`, with these further variables.
fn faulty_host(mesh: &Mesh, name: &str, variables: &str) -> PathBuf {
    fs::write(mesh.path("host_faults.c"), include_str!("host_faults.c")).unwrap();
    shell(mesh, &format!("cc -shared -fPIC -o {name}.so host_faults.c")).unwrap();
    let path = mesh.path(name).display().to_string();
    wrapper(mesh, name, &format!("env LD_PRELOAD={path}.so CLOCK_FILE={path}.clock {variables}"))
}

fn set_clock_ahead(mesh: &Mesh, host: &str, seconds: u64) {
    File::create(mesh.path(&format!("{host}.clock"))).unwrap().set_len(seconds).unwrap();
}

#[test]
fn gateway_faults_are_named_by_another_gateway() {
    let mesh = Mesh::new("diagnose-gateways");
    let mut iad = mesh.cluster("iad").gateways(2).start();
    iad.set_binary(&faulty_host(&mesh, "third", "MAX_BUFFER=212992"));
    let third = iad.add_at(loopback(), &[]).node();
    mesh.wait_voters("iad", 3);
    let cause = wait_cause(&mesh, "iad", &format!("small-socket-buffers gateway {third} iad"));
    assert_eq!(checked_state(&mesh, "iad", &cause), "warning");
    wait_healthy(&mesh, "iad");

    set_clock_ahead(&mesh, "third", 180);
    let wanted = format!("wrong-clock gateway {third} iad");
    wait_cause(&mesh, "iad", &wanted);
    wait_cause(&mesh, &iad.gateways[2].context, &wanted);
    set_clock_ahead(&mesh, "third", 0);
    wait_healthy(&mesh, "iad");

    let dead = format!("dead-gateway gateway {third} iad");
    iad.gateways[2].process.kill();
    let marked = |causes: &[_]| causes.iter().any(|cause| is(cause, &dead));
    wait_causes(&mesh, "iad", Duration::from_secs(3), &dead, marked);

    iad.gateways[1].process.kill();
    wait_ranked(&mesh, "iad", "lost-quorum registry iad iad", &dead);
    let began = Instant::now();
    wait_cause(&mesh, "iad", "lost-quorum registry iad iad");
    let is_fast = began.elapsed() < Duration::from_secs(1);
    assert!(is_fast || !is_measured(), "it waits for the dead gateways");
}

#[test]
fn a_full_disk_is_named_by_another_gateway() {
    let mesh = Mesh::new("diagnose-disk");
    if let Err(why) = shell(&mesh, "mkdir iad-2-data; unshare -m mount -t tmpfs test iad-2-data") {
        return skip("diagnosis::hosts::a_full_disk_is_named_by_another_gateway", &why);
    }
    let mut iad = mesh.cluster("iad").start();
    let data = mesh.path("iad-2-data").display().to_string();
    let mount = format!("mount -t tmpfs -o size=48m,mode=700 test {data} && exec \"$0\" \"$@\"");
    iad.set_binary(&wrapper(&mesh, "second", &format!("unshare -m sh -c '{mount}'")));
    let pid = iad.add_at(loopback(), &[]).process.pid();
    let first = iad.gateways[0].node();
    let gateways = mesh.gateways("iad");
    let mut nodes = gateways.iter().map(|gateway| gateway["node"].as_str().unwrap());
    let wanted = format!("full-disk gateway {} iad", nodes.find(|node| *node != first).unwrap());
    assert_eq!(wait_cause(&mesh, "iad", &wanted)["severity"], "warning");

    shell(&mesh, &format!("head -c 49m /dev/zero > /proc/{pid}/root{data}/filler")).unwrap_err();
    wait_causes(&mesh, "iad", NAMED, "the disk is full", |causes| {
        causes.iter().any(|cause| is(cause, &wanted) && cause["severity"] == "critical")
    });
}

#[test]
fn sidecar_faults_are_named() {
    let mesh = Mesh::new("diagnose-sidecars");
    let iad = mesh.cluster("iad").start();
    let application = Service::http("pay");
    let host = mesh.with_binary(&faulty_host(&mesh, "pay", "MAX_BUFFER=212992"));
    let serve = || host.sidecar(&iad, "pay").serve("pay.shop:80", application.addr()).start();
    let (_pay, id) = workload(&mesh, "iad", serve);
    wait_cause(&mesh, "iad", &format!("small-socket-buffers sidecar {id} iad"));

    set_clock_ahead(&mesh, "pay", 180);
    wait_cause(&mesh, "iad", &format!("wrong-clock sidecar {id} iad"));
    set_clock_ahead(&mesh, "pay", 25 * 3600);
    wait_cause(&mesh, "iad", &format!("certificate-expired sidecar {id} iad"));
}

#[test]
fn a_dns_loop_is_named() {
    let mesh = Mesh::new("diagnose-dns");
    let iad = mesh.cluster("iad").start();
    let own = (loopback(), 5353).into();
    let resolver = UdpSocket::bind((loopback(), 0)).unwrap();
    let upstream = resolver.local_addr().unwrap();
    let start = || mesh.sidecar(&iad, "web").names(own, upstream).start();
    let (_web, id) = workload(&mesh, "iad", start);
    // The upstream resolver forwards every query to the sidecar.
    resolver.set_read_timeout(Some(within(NAMED))).unwrap();
    let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x07example\x04test\0\0\x01\0\x01";
    resolver.send_to(query, own).unwrap();
    std::thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok(length) = uninterrupted(|| resolver.recv(&mut packet)) {
            let is_query = packet[2] & 0x80 == 0;
            let _ = is_query.then(|| resolver.send_to(&packet[..length], own));
        }
    });
    wait_cause(&mesh, "iad", &format!("dns-loop sidecar {id} iad"));
}

#[test]
fn a_silent_dns_resolver_is_named() {
    let mesh = Mesh::new("diagnose-resolver");
    let iad = mesh.cluster("iad").start();
    let own = (loopback(), 5353).into();
    let resolver = UdpSocket::bind((loopback(), 0)).unwrap();
    let start = || mesh.sidecar(&iad, "web").names(own, resolver.local_addr().unwrap()).start();
    let (_web, id) = workload(&mesh, "iad", start);
    let client = UdpSocket::bind((loopback(), 0)).unwrap();
    for name in *b"abc" {
        let query = [b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x01", &[name][..], b"\x04test\0\0\x01\0\x01"];
        client.send_to(&query.concat(), own).unwrap();
    }
    wait_cause(&mesh, "iad", &format!("dns-unavailable sidecar {id} iad"));
}

fn own_release() -> String {
    let printed = Command::new(binary()).arg("--version").output().unwrap().stdout;
    String::from_utf8(printed).unwrap().trim().strip_prefix("causeway ").unwrap().to_owned()
}

#[test]
fn gateways_report_the_release_of_their_binary() {
    let mesh = Mesh::new("own-release");
    let own = own_release();
    let iad = mesh.cluster("iad").start();
    assert_eq!(mesh.gateways("iad")[0]["release"], own.as_str());
    assert_eq!(mesh.json(&["status", "--context", "iad"])["release"], own.as_str());
    let (version, commit) = own.split_once('+').unwrap_or((&own, "unknown"));
    let expected = format!(r#"causeway_build_info{{version="{version}",commit="{commit}"}} 1"#);
    assert!(iad.gateways[0].scrape().text().contains(&expected), "{expected}");
}

#[test]
fn mixed_releases_are_named() {
    let mesh = Mesh::new("diagnose-releases");
    let own = own_release();
    let binary = binary().display();
    let other = own.replace(|digit: char| digit.is_ascii_digit(), "9");
    let pattern = own.replace('.', "\\.");
    shell(&mesh, &format!("LC_ALL=C sed 's/{pattern}/{other}/g' {binary} >other; chmod +x other"))
        .unwrap();
    let mut iad = mesh.cluster("iad").start();
    iad.set_binary(&mesh.path("other"));
    iad.add_at(loopback(), &[]);
    let cause = wait_cause(&mesh, "iad", "mixed-releases cluster iad iad");
    assert!(cause["detail"].as_str().unwrap().contains(&format!("runs {other}")), "{cause}");
}

#[test]
fn a_starved_sidecar_is_named() {
    if !is_measured() {
        let why = "it occupies a CPU: set CAUSEWAY_SLOW=1";
        return skip("diagnosis::hosts::a_starved_sidecar_is_named", why);
    }
    let mesh = Mesh::new("diagnose-cpu");
    let iad = mesh.cluster("iad").start();
    let application = Service::http("pay");
    let host = mesh.with_binary(&wrapper(&mesh, "pay", "taskset -c 0"));
    let serve = || host.sidecar(&iad, "pay").serve("pay.shop:80", application.addr()).start();
    let (pay, id) = workload(&mesh, "iad", serve);
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let _callers = Callers::start(web.addr("pay.shop:80"));

    let _load = starve(&mesh, &pay.process);
    wait_cause(&mesh, "iad", &format!("cpu-starvation sidecar {id} iad"));
}

#[test]
fn a_starved_forwarder_is_named_by_a_gateway() {
    if !is_measured() {
        let why = "it occupies a CPU: set CAUSEWAY_SLOW=1";
        return skip("diagnosis::hosts::a_starved_forwarder_is_named_by_a_gateway", why);
    }
    let mesh = Mesh::new("diagnose-forwarder-cpu");
    let mut iad = mesh.cluster("iad").start();
    iad.set_binary(&wrapper(&mesh, "forwarder", "taskset -c 0"));
    let forwarder = iad.add_forwarder();

    let _load = starve(&mesh, &forwarder.process);
    wait_cause(&mesh, "iad", &format!("cpu-starvation gateway {} iad", forwarder.node()));
}

/// Lowers the priority of `process`, which must run on CPU 0, and keeps that CPU busy.
fn starve(mesh: &Mesh, process: &Process) -> [Process; 2] {
    shell(mesh, &format!("renice -n 19 -p $(ls /proc/{}/task)", process.pid())).unwrap();
    let spin = "exec taskset -c 0 sh -c 'while :; do :; done'";
    ["a", "b"].map(|name| Process::shell(mesh.dir(), name, spin))
}
