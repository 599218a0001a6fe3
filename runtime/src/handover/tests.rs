//! Both sides in one process: handed-over sockets work, and a failed handover changes nothing.

use super::*;
use crate::bind_tcp;
use crate::files::lock_dir;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);

/// The running process: its directory, its sockets and the task that waits for a successor.
struct Old {
    dir: TempDir,
    listen: SocketAddr,
    udp: SocketAddr,
    offers: HandoverSet,
    handing: JoinHandle<Successor>,
}

fn old(more: usize) -> Old {
    let dir = tempfile::tempdir().unwrap();
    let offers = HandoverSet::new(Arc::new(lock_dir(dir.path()).unwrap()));
    let listener = bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    let listen = listener.local_addr().unwrap();
    let udp = datagrams.local_addr().unwrap();
    offers.add("listen pay.shop".to_owned(), HandoverSocket::Tcp(listener)).unwrap();
    offers.add("dns".to_owned(), HandoverSocket::Udp(datagrams)).unwrap();
    for count in 0..more {
        let other = bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        offers.add(format!("other {count}"), HandoverSocket::Tcp(other)).unwrap();
    }
    let handing = HandoverListener::bind(dir.path()).unwrap();
    let offered = offers.clone();
    let handing =
        tokio::spawn(async move { handing.hand_over(&offered, async { Vec::new() }).await });
    Old { listen, udp, offers, handing, dir }
}

async fn take(old: &Old) -> Predecessor {
    timeout(SOON, take_over(old.dir.path())).await.unwrap().unwrap().unwrap()
}

#[tokio::test]
async fn a_listener_is_handed_over_with_its_backlog() {
    let old = old(0);
    // The connection waits in the accept queue.
    let mut client = TcpStream::connect(old.listen).unwrap();
    client.write_all(b"early").unwrap();
    let mut taken = take(&old).await;
    assert_eq!(taken.pid(), std::process::id());
    let lock = taken.lock(old.dir.path()).unwrap();
    let listener = taken.tcp("listen pay.shop", "127.0.0.1:0".parse().unwrap()).unwrap();
    assert!(taken.tcp("listen pay.shop", "127.0.0.1:0".parse().unwrap()).is_none(), "once only");
    let datagrams = taken.udp("another name", old.udp).unwrap();
    assert_eq!(datagrams.local_addr().unwrap(), old.udp);
    assert!(!old.handing.is_finished());
    timeout(SOON, taken.confirm()).await.unwrap();
    let successor = timeout(SOON, old.handing).await.unwrap().unwrap();
    assert_eq!(successor.pid, std::process::id());
    // The directory stays locked after the old process drops its lock handle.
    drop(old.offers);
    lock.write_pid().unwrap();
    assert_eq!(lock_dir(old.dir.path()).unwrap_err().reason(), "dir_in_use");
    listener.set_nonblocking(false).unwrap();
    let (mut accepted, _) = listener.accept().unwrap();
    let mut said = [0; 5];
    accepted.read_exact(&mut said).unwrap();
    assert_eq!(&said, b"early");
    drop(lock);
    lock_dir(old.dir.path()).unwrap();
}

#[tokio::test]
async fn sockets_opened_during_the_handover_are_sent_last() {
    let old = old(0);
    let taken = take(&old).await;
    let listening = || bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
    let late = listening();
    let gone = listening();
    let addr = late.local_addr().unwrap();
    old.offers.add("late".to_owned(), HandoverSocket::Tcp(late)).unwrap();
    old.offers.add("gone".to_owned(), HandoverSocket::Tcp(gone)).unwrap();
    old.offers.remove("gone");
    let rest = timeout(SOON, taken.confirm()).await.unwrap().listeners;
    timeout(SOON, old.handing).await.unwrap().unwrap();
    let [(name, socket)] = &rest[..] else { panic!("{rest:?}") };
    assert_eq!((name.as_str(), socket.local_addr()), ("late", Some(addr)));
    // A socket added after the handover would have no process to serve it.
    let error = old.offers.add("later".to_owned(), HandoverSocket::Tcp(listening())).unwrap_err();
    assert_eq!(error.reason(), "handover_over");
    old.offers.clear();
    assert!(old.offers.add("later".to_owned(), HandoverSocket::Tcp(listening())).is_err());
    drop(rest);
    assert!(TcpStream::connect(addr).is_err(), "the old process has no handle of it any more");
}

#[tokio::test]
async fn a_successor_that_exits_early_leaves_the_old_process_running() {
    let old = old(0);
    for _ in 0..3 {
        let mut taken = take(&old).await;
        let lock = taken.lock(old.dir.path()).unwrap();
        drop((taken, lock));
    }
    assert_eq!(lock_dir(old.dir.path()).unwrap_err().reason(), "dir_in_use");
    TcpStream::connect(old.listen).unwrap();
    timeout(SOON, take(&old).await.confirm()).await.unwrap();
    timeout(SOON, old.handing).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_concurrent_takeover_is_refused() {
    let old = old(0);
    let first = take(&old).await;
    let error = timeout(SOON, take_over(old.dir.path())).await.unwrap().unwrap_err();
    assert_eq!(error.reason(), "handover_refused");
    assert!(
        error
            .to_string()
            .contains(&format!("process {} is already taking over", std::process::id())),
        "{error}"
    );
    timeout(SOON, first.confirm()).await.unwrap();
    timeout(SOON, old.handing).await.unwrap().unwrap();
}

#[tokio::test]
async fn many_sockets_are_handed_over_and_unused_ones_are_closed() {
    let old = old(200);
    let mut taken = take(&old).await;
    assert_eq!(taken.remaining().count(), 202);
    let kept = taken.tcp("other 150", "127.0.0.1:0".parse().unwrap()).unwrap();
    timeout(SOON, taken.confirm()).await.unwrap();
    timeout(SOON, old.handing).await.unwrap().unwrap();
    TcpStream::connect(kept.local_addr().unwrap()).unwrap();
    let refused = TcpStream::connect(old.listen).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn sockets_removed_from_the_set_are_closed() {
    let dir = tempfile::tempdir().unwrap();
    let offers = HandoverSet::new(Arc::new(lock_dir(dir.path()).unwrap()));
    let listening = || bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
    let first = listening();
    let second = listening();
    let addrs = [first.local_addr().unwrap(), second.local_addr().unwrap()];
    offers.add("first".to_owned(), HandoverSocket::Tcp(first)).unwrap();
    offers.add("second".to_owned(), HandoverSocket::Tcp(second)).unwrap();
    offers.add("x".repeat(MAX_NAME + 1), HandoverSocket::Tcp(listening())).unwrap();
    offers.remove("first");
    assert!(TcpStream::connect(addrs[0]).is_err() && TcpStream::connect(addrs[1]).is_ok());
    offers.clear();
    assert!(TcpStream::connect(addrs[1]).is_err());
    // A socket bound during shutdown is closed too.
    let late = listening();
    let addr = late.local_addr().unwrap();
    offers.add("late".to_owned(), HandoverSocket::Tcp(late)).unwrap();
    assert!(TcpStream::connect(addr).is_err());
}

#[tokio::test]
async fn without_a_process_there_is_nothing_to_take() {
    let dir = tempfile::tempdir().unwrap();
    assert!(take_over(dir.path()).await.unwrap().is_none());
    assert!(take_over(&dir.path().join("none")).await.unwrap().is_none());
    // A crashed process leaves its socket file behind.
    drop(HandoverListener::bind(dir.path()).unwrap());
    assert!(dir.path().join(SOCKET_FILE).exists());
    assert!(take_over(dir.path()).await.unwrap().is_none());
    HandoverListener::bind(dir.path()).unwrap().remove();
    assert!(!dir.path().join(SOCKET_FILE).exists());
}

#[tokio::test]
async fn the_socket_is_private_and_a_path_that_is_too_long_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let _listener = HandoverListener::bind(dir.path()).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::mode(
        &std::fs::metadata(dir.path().join(SOCKET_FILE)).unwrap().permissions(),
    );
    assert_eq!(mode & 0o777, 0o600);
    let long = dir.path().join("x".repeat(120));
    std::fs::create_dir(&long).unwrap();
    let error = HandoverListener::bind(&long).unwrap_err();
    assert!(error.to_string().contains("handover.sock"), "{error}");
}

#[tokio::test]
async fn an_invalid_message_ends_only_that_handover() {
    let old = old(0);
    let rude =
        channel::HandoverChannel::connect(&old.dir.path().join(SOCKET_FILE)).unwrap().unwrap();
    rude.send(&"what?", &[]).await.unwrap();
    assert!(
        timeout(SOON, rude.receive::<message::PredecessorMessage>())
            .await
            .unwrap()
            .unwrap()
            .is_none()
    );
    let later =
        channel::HandoverChannel::connect(&old.dir.path().join(SOCKET_FILE)).unwrap().unwrap();
    later
        .send(&message::SuccessorMessage::Hello { version: 99, forwards_flows: false }, &[])
        .await
        .unwrap();
    let heard = timeout(SOON, later.receive::<message::PredecessorMessage>())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(matches!(heard.0, message::PredecessorMessage::Refused { .. }), "{heard:?}");
    drop(later);
    timeout(SOON, take(&old).await.confirm()).await.unwrap();
    timeout(SOON, old.handing).await.unwrap().unwrap();
}
