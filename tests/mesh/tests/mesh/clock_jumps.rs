//! The wall clock jumps and timers do not, as when suspended machines resume. Needs libfaketime.

use causeway_test_mesh::{
    Mesh, SOON, Service, Sidecar, StoredIdentity, binary, get, skip, wait_until,
};
use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

const SERVICE: &str = "web.test:80";
const HOUR: Duration = Duration::from_secs(3600);
const REFUSED: &str = "renewal refused: the certificate of this connection expired";

/// Removes the shared memory that libfaketime leaves behind for each killed process.
pub(crate) struct FakeClockCleanup(Mesh);

impl Drop for FakeClockCleanup {
    fn drop(&mut self) {
        for pid in fs::read_to_string(self.0.path("pids")).unwrap_or_default().lines() {
            let _ = fs::remove_file(format!("/dev/shm/faketime_shm_{pid}"));
            let _ = fs::remove_file(format!("/dev/shm/sem.faketime_sem_{pid}"));
        }
    }
}

/// A mesh whose processes follow [`set_clock`], or `None` if the test is skipped.
pub(crate) fn mesh_with_fake_clock(name: &str) -> Option<(Mesh, FakeClockCleanup)> {
    let dirs = fs::read_dir("/usr/lib").unwrap().map(|dir| dir.unwrap().path());
    let mut candidates = dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1"));
    let Some(library) = candidates.find(|path| path.exists()) else {
        skip(name, "libfaketime is not installed");
        return None;
    };
    let mesh = Mesh::new(name);
    set_clock(&mesh, 0);
    let script = format!(
        "#!/bin/sh\nexport LD_PRELOAD='{}' FAKETIME_TIMESTAMP_FILE='{}' FAKETIME_NO_CACHE=1 \
         FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0\n\
         echo $$ >>\"$HOME/pids\"\nexec '{}' \"$@\"\n",
        library.display(),
        mesh.path("clock").display(),
        binary().display()
    );
    let source = mesh.path("wrapper.sh");
    let wrapper = mesh.path("causeway");
    fs::write(&source, script).unwrap();
    // A file that this process wrote may be open in another test's child, and then cannot run.
    assert!(Command::new("install").args([&source, &wrapper]).status().unwrap().success());
    Some((mesh.with_binary(&wrapper), FakeClockCleanup(mesh)))
}

/// Sets the wall clock of all processes to `hours` ahead of the real one.
pub(crate) fn set_clock(mesh: &Mesh, hours: u32) {
    fs::write(mesh.path("clock.new"), format!("+{hours}h\n")).unwrap();
    fs::rename(mesh.path("clock.new"), mesh.path("clock")).unwrap();
}

/// Whether `identity` was issued while the clock was `hours` ahead.
fn is_issued_at(identity: &StoredIdentity, hours: u32) -> bool {
    let now = SystemTime::now() + hours * HOUR;
    (now - HOUR..now + HOUR).contains(&identity.svid.current().issued_at())
}

fn has_svid_from(sidecar: &Sidecar, hours: u32) -> bool {
    is_issued_at(&StoredIdentity::from_sidecar(&sidecar.state_dir), hours)
}

#[test]
fn expired_certificates_are_replaced_only_with_a_valid_credential() {
    let Some((mesh, _cleanup)) = mesh_with_fake_clock("resume") else { return };
    let mut iad = mesh.cluster("iad").start();
    iad.add_forwarder();
    let create = format!("token create --service {SERVICE} --uses 4 --ttl 7d --context iad");
    let token = mesh.ok(&create.split(' ').collect::<Vec<_>>());
    let web = Service::http("web");
    let server = mesh.sidecar(&iad, "server").token(&token).serve(SERVICE, web.addr()).start();
    let client = mesh.sidecar(&iad, "client").token(&token).listen(SERVICE).start();
    let short_token = mesh.sidecar(&iad, "short-token").listen(SERVICE).start();
    let works = || get(client.addr(SERVICE), "/").is_ok_and(|response| response.status == 200);
    wait_until(SOON, "calls work", works);

    set_clock(&mesh, 72);
    for sidecar in [&server, &client] {
        wait_until(SOON, "the sidecar joins again", || has_svid_from(sidecar, 72));
        assert!(!sidecar.process.log().contains("renewed the SVID"));
    }
    wait_until(SOON, "calls work again", works);
    iad.gateways[0].process.wait_log(REFUSED);
    short_token.process.wait_log("SVID has expired and it cannot join again");
    assert!(has_svid_from(&short_token, 0));
    let forwarder = &iad.gateways[1];
    forwarder.process.wait_log("join again with a new --data-dir");
    assert!(is_issued_at(&StoredIdentity::from_gateway(&forwarder.data_dir), 0));
}

#[test]
fn valid_certificates_are_renewed_over_connections_that_outlive_their_first() {
    let Some((mesh, _cleanup)) = mesh_with_fake_clock("clock-steps") else { return };
    let mut iad = mesh.cluster("iad").start();
    iad.add_forwarder();
    let sidecar = mesh.sidecar(&iad, "client").listen(SERVICE).start();
    for hours in [20, 40, 0] {
        set_clock(&mesh, hours);
        wait_until(SOON, &format!("all certificates are renewed at {hours} h"), || {
            let mut dirs = iad.gateways.iter().map(|gateway| &gateway.data_dir);
            dirs.all(|dir| is_issued_at(&StoredIdentity::from_gateway(dir), hours))
                && has_svid_from(&sidecar, hours)
        });
    }
    assert!(!iad.gateways[0].process.log().contains(REFUSED));
}

#[test]
fn the_admin_certificate_follows_the_clock() {
    let Some((mesh, _cleanup)) = mesh_with_fake_clock("admin-clock") else { return };
    let _iad = mesh.cluster("iad").start();
    for hours in [400 * 24, 0] {
        set_clock(&mesh, hours);
        wait_until(SOON, "the admin API is trusted", || !mesh.gateways("iad").is_empty());
    }
}
