//! Applications that accept requests and never respond, and sidecars that are frozen.

use super::{Callers, OF_THIS_MACHINE, diagnose, wait_cause, wait_causes, wait_healthy, workload};
use causeway_test_mesh::{Mesh, SOON, Service, Sidecar, get, is_measured, wait_until, within};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PORT: &str = "pay.shop:80";

/// While it hangs, it keeps each connection with a request open.
#[derive(Default)]
struct HangSwitch {
    is_on: AtomicBool,
    held: Mutex<Vec<TcpStream>>,
}

fn application() -> (Service, Arc<HangSwitch>) {
    let switch = Arc::<HangSwitch>::default();
    let hang = Arc::clone(&switch);
    let service = Service::tcp(move |mut stream| {
        for line in BufReader::new(stream.try_clone()?).lines() {
            if !line?.is_empty() {
                continue;
            }
            if hang.is_on.load(Relaxed) {
                hang.held.lock().unwrap().push(stream);
                break;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
        }
        Ok(())
    });
    (service, switch)
}

fn send(addr: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: pay\r\n\r\n").unwrap();
    stream
}

fn descriptors(sidecar: &Sidecar) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", sidecar.process.pid())).unwrap().count()
}

#[track_caller]
fn assert_one_finding(mesh: &Mesh) {
    let mut causes = diagnose(mesh, "iad");
    causes.retain(|cause| !OF_THIS_MACHINE.contains(&cause["reason"].as_str().unwrap()));
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    assert!(causes.len() == 1 && causes[0]["summary"].to_string().contains(&host), "{causes:#?}");
}

#[test]
fn abandoned_requests_are_released() {
    const AT_ONCE: usize = 100;
    let mesh = Mesh::new("abandoned");
    let iad = mesh.cluster("iad").start();
    let (service, hang) = application();
    let pay = mesh.sidecar(&iad, "pay").serve(PORT, service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PORT).start();
    wait_until(SOON, "it responds", || get(web.addr(PORT), "/").is_ok());
    let sidecars = [&web, &pay];
    let before = sidecars.map(descriptors);
    hang.is_on.store(true, Relaxed);
    let abandon = || {
        let clients: Vec<_> = (0..AT_ONCE).map(|_| send(web.addr(PORT))).collect();
        wait_until(SOON, "all have arrived", || hang.held.lock().unwrap().len() == AT_ONCE);
        drop(clients);
        wait_until(within(Duration::from_secs(1)), "all are released", || {
            let open = |sidecar: &&Sidecar| {
                sidecar.scrape().sum("causeway_sidecar_requests_open", "") > 0.0
            };
            sidecars
                .iter()
                .zip(before)
                .all(|(sidecar, before)| descriptors(sidecar) <= before && !open(sidecar))
        });
        hang.held.lock().unwrap().clear();
    };
    // The allocator keeps the memory for one round.
    let memory = || sidecars.map(|sidecar| sidecar.process.anonymous_pss() >> 10);
    let cold = memory();
    let () = abandon();
    let warm = memory();
    let count = if is_measured() { 10_000 } else { 1000 };
    (0..count / AT_ONCE).for_each(|_| abandon());
    let after = memory();
    println!("{count} abandoned; descriptors {before:?}, then {:?}", sidecars.map(descriptors));
    println!("KiB: {cold:?} at first, {warm:?} after one round, {after:?} at the end");
    assert!(after.iter().zip(warm).all(|(after, warm)| *after < warm + 2048));
}

#[test]
fn requests_without_a_timeout_show_while_they_wait() {
    let mesh = Mesh::new("waiting");
    let iad = mesh.cluster("iad").start();
    let (service, hang) = application();
    let _pay = mesh.sidecar(&iad, "pay").serve(PORT, service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PORT).start();
    wait_until(SOON, "it responds", || get(web.addr(PORT), "/").is_ok());
    hang.is_on.store(true, Relaxed);
    let _clients = [(); 4].map(|()| send(web.addr(PORT)));
    wait_causes(&mesh, "iad", Duration::from_secs(15), "the hang is critical", |causes| {
        let mut critical = causes.iter().filter(|cause| cause["severity"] == "critical");
        critical.any(|cause| cause["summary"] == "pay.shop in iad does not respond")
    });
    let traffic = &mesh.json(&["stat", "--context", "iad"])["services"][0]["traffic"];
    assert_eq!(traffic["waiting_requests"], 4);
    assert!(traffic["oldest_waiting_ms"].as_u64() >= Some(5000), "{traffic}");
}

#[test]
fn a_hung_endpoint_of_three_stops_getting_requests() {
    let mesh = Mesh::new("hung-endpoint");
    let iad = mesh.cluster("iad").start();
    let applications = [(); 3].map(|()| application());
    let servers = [0, 1, 2].map(|at| {
        let builder = mesh.sidecar(&iad, &format!("pay-{at}"));
        workload(&mesh, "iad", || builder.serve(PORT, applications[at].0.addr()).start())
    });
    let web = mesh.sidecar(&iad, "web").listen(PORT).start();
    let addr = web.addr(PORT);
    (0..100).for_each(|_| drop(get(addr, "/").unwrap()));
    applications[0].1.is_on.store(true, Relaxed);
    let call = move || {
        let mut stream = send(addr);
        let mut status = [0; 12];
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        stream.read_exact(&mut status).is_ok() && status.ends_with(b"200")
    };
    // 50 calls a second, whatever became of the earlier ones
    let began = Instant::now();
    let seconds = if is_measured() { 50 } else { 18 };
    let start = |number| {
        std::thread::sleep((Duration::from_millis(20) * number).saturating_sub(began.elapsed()));
        std::thread::spawn(call)
    };
    let calls: Vec<_> = (0..50 * seconds).map(start).collect();
    let results: Vec<bool> = calls.into_iter().map(|call| call.join().unwrap()).collect();
    let (first, later) = results.split_at(500);
    let failed = |calls: &[bool]| calls.iter().filter(|worked| !**worked).count();
    println!("failed: {} in 10 s, then {} of {}", failed(first), failed(later), later.len());
    assert!(failed(first) > 0 && failed(later) * 100 < later.len());
    let _callers = Callers::start(addr);
    wait_cause(&mesh, "iad", &format!("failing-endpoint endpoint {} iad", servers[0].1));
    assert_one_finding(&mesh);
}

#[test]
fn a_frozen_sidecar_of_two_is_named_until_it_resumes() {
    let mesh = Mesh::new("frozen-sidecar");
    let iad = mesh.cluster("iad").start();
    let service = Service::http("pay");
    let serve = |name| mesh.sidecar(&iad, name).serve(PORT, service.addr()).start();
    let [_other, (frozen, id)] = ["a", "b"].map(|name| workload(&mesh, "iad", || serve(name)));
    wait_until(SOON, "both have reported", || {
        mesh.run(&["check", "--context", "iad"]).stdout.contains("and 2 sidecars")
            || diagnose(&mesh, "iad").iter().any(|cause| cause.to_string().contains(&id))
    });
    for _ in 0..2 {
        frozen.process.signal(Signal::STOP);
        let cause = wait_cause(&mesh, "iad", &format!("lost-sidecar sidecar {id} iad"));
        assert_eq!([&cause["party"], &cause["severity"]], ["mesh", "warning"]);
        assert_one_finding(&mesh);
        frozen.process.signal(Signal::CONT);
        wait_healthy(&mesh, "iad");
    }
}
