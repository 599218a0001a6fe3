//! Tests the link between two network namespaces with real sockets. Needs root and `ip`.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use causeway_wan::{Direction, EmulatedLink, Impairment, LINK_DEVICE};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{Read, Write, stderr};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

const SEED: u64 = 27;
const ADDRESSES: [&str; 2] = ["10.0.0.1", "10.0.0.2"];
const MS: Duration = Duration::from_millis(1);

/// Two namespaces, which exist as long as their files are open, and the link between them.
struct Linked {
    namespaces: [File; 2],
    link: EmulatedLink,
}

impl Linked {
    fn new(test: &str, impairment: Impairment) -> Option<Self> {
        let (Some(first), Some(second)) = (namespace(), namespace()) else {
            let note = format!("SKIPPED {test}: needs root, /dev/net/tun, unshare and ip\n");
            stderr().write_all(note.as_bytes()).unwrap();
            return None;
        };
        println!("seed {SEED}");
        let namespaces = [first, second];
        let files = namespaces
            .each_ref()
            .map(|file| format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file)));
        let link =
            EmulatedLink::start(files.each_ref().map(Path::new), impairment, impairment, SEED)
                .unwrap();
        let linked = Self { namespaces, link };
        for (side, address) in ADDRESSES.iter().enumerate() {
            let script = format!(
                "ip address add {address}/24 dev {LINK_DEVICE} && ip link set {LINK_DEVICE} up && \
                 echo 4096 65536 33554432 | tee /proc/sys/net/ipv4/tcp_[rw]mem"
            );
            let output = linked.inside(side, || Command::new("sh").args(["-c", &script]).output());
            assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        }
        Some(linked)
    }

    fn inside<T: Send>(&self, side: usize, run: impl FnOnce() -> T + Send) -> T {
        let enter = || {
            move_into_link_name_space(
                self.namespaces[side].as_fd(),
                Some(LinkNameSpaceType::Network),
            )
            .unwrap();
            run()
        };
        thread::scope(|scope| scope.spawn(enter).join().unwrap())
    }

    fn tcp(&self) -> (TcpStream, TcpStream) {
        let listener = self.inside(1, || TcpListener::bind((ADDRESSES[1], 0)).unwrap());
        let client = self.inside(0, || TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let server = listener.accept().unwrap().0;
        server.set_read_timeout(Some(30_000 * MS)).unwrap();
        (client, server)
    }

    fn udp(&self) -> [UdpSocket; 2] {
        let [a, b] =
            [0, 1].map(|side| self.inside(side, || UdpSocket::bind((ADDRESSES[side], 0)).unwrap()));
        a.connect(b.local_addr().unwrap()).unwrap();
        b.set_read_timeout(Some(30_000 * MS)).unwrap();
        [a, b]
    }
}

/// Creates a network namespace in a child process, and keeps it by opening its file.
fn namespace() -> Option<File> {
    let script = "test -w /dev/net/tun && ip link set lo up && echo && read line";
    let mut command = Command::new("unshare");
    command
        .args(["--net", "sh", "-c", script])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped());
    let mut child = command.spawn().ok()?;
    let ready = child.stdout.take()?.read_exact(&mut [0]).is_ok();
    let file = if ready { File::open(format!("/proc/{}/ns/net", child.id())).ok() } else { None };
    child.wait().ok()?;
    file
}

/// Sets the scheduling policy of this thread.
fn schedule(policy: &str, priority: &str) {
    let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
    let status = Command::new("chrt").args([policy, "--pid", priority, &thread]).status().unwrap();
    assert!(status.success());
}

#[test]
fn tcp_data_is_intact_after_loss_and_reordering_split_its_batches() {
    let impairment =
        Impairment { reorder: 0.01, ..Impairment::CLEAR.with_delay(MS).with_loss(0.01) };
    let Some(linked) = Linked::new("tcp_data_is_intact", impairment) else { return };
    let (mut client, mut server) = linked.tcp();
    let sent: Vec<u8> = (0..1_000_000u32).flat_map(u32::to_be_bytes).collect();
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            client.write_all(&sent).unwrap();
            drop(client);
        });
        server.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "{} of {} bytes, or changed", received.len(), sent.len());
    let counters = linked.link.counters(Direction::Forward);
    assert!(counters.lost >= 10 && counters.failed == 0, "{counters:?}");
}

#[test]
fn blocked_udp_and_the_mtu_change_at_runtime() {
    let blocked = Impairment { block_udp: true, ..Impairment::CLEAR };
    let Some(linked) = Linked::new("blocked_udp_and_the_mtu", blocked) else { return };
    let [a, b] = linked.udp();
    a.send(b"blocked").unwrap();
    // TCP passes, and it follows the datagram through the same queue.
    drop(linked.tcp());
    linked.link.set(Direction::Forward, Impairment { mtu: Some(1000), ..Impairment::CLEAR });
    a.send(&[0; 973]).unwrap();
    a.send(&[0; 972]).unwrap();
    assert_eq!(b.recv(&mut [0; 2000]).unwrap(), 972);
    assert_eq!(linked.link.counters(Direction::Forward).filtered, 2);
}

#[test]
#[ignore = "measures timing, so it needs an idle machine and an optimized build"]
fn delays_are_accurate_while_the_link_carries_over_two_gigabits() {
    let Some(runs) = (0..5).map(|_| measure_under_load()).collect::<Option<Vec<_>>>() else {
        return;
    };
    let (mut gigabits, mut p99): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
    gigabits.sort_by(f64::total_cmp);
    p99.sort();
    println!("medians: {:.2} Gbit/s, p99 {:?}", gigabits[2], p99[2]);
    assert!(gigabits[2] > 2.0 && p99[2] <= MS / 2);
}

/// Returns the throughput of a TCP connection in Gbit/s, and the p99 error of the delay next to it.
fn measure_under_load() -> Option<(f64, Duration)> {
    let delay = 2 * MS;
    let impairment = Impairment::CLEAR.with_delay(delay);
    let linked = Linked::new("delays_are_accurate", impairment)?;
    // The datagrams travel back, where no bottleneck queue adds to their delay.
    linked.link.set(
        Direction::Forward,
        impairment.with_rate(NonZeroU64::new(2_500_000_000).unwrap(), 16 << 20),
    );
    let [receiver, sender] = linked.udp();
    let (mut client, mut server) = linked.tcp();
    sender.connect(receiver.local_addr().unwrap()).unwrap();
    receiver.set_read_timeout(Some(5_000 * MS)).unwrap();
    let start = Instant::now();
    let length = 5_000 * MS;
    let (bytes, mut errors) = thread::scope(|scope| {
        // A hypervisor can take milliseconds to wake a core that has halted.
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(move || {
                schedule("--idle", "0");
                while start.elapsed() < length {}
            });
        }
        scope.spawn(move || {
            while start.elapsed() < length {
                client.write_all(&[0; 1 << 18]).unwrap();
            }
        });
        let bytes = scope.spawn(|| {
            let mut buffer = vec![0; 1 << 20];
            let mut total = 0;
            while let count @ 1.. = server.read(&mut buffer).unwrap() {
                total += count as u64;
            }
            total
        });
        schedule("--fifo", "2");
        let mut errors = Vec::new();
        while start.elapsed() < length {
            let sent = Instant::now();
            sender.send(b"x").unwrap();
            receiver.recv(&mut [0]).unwrap();
            errors.push(sent.elapsed().abs_diff(delay));
        }
        // The threads of the next run would inherit it.
        schedule("--other", "0");
        (bytes.join().unwrap(), errors)
    });
    let gigabits = bytes as f64 * 8.0 / start.elapsed().as_secs_f64() / 1e9;
    errors.sort();
    let [p50, p99] = [50, 99].map(|percent| errors[errors.len() * percent / 100]);
    println!("{gigabits:.2} Gbit/s; error of {} delays: p50 {p50:?}, p99 {p99:?}", errors.len());
    Some((gigabits, p99))
}
