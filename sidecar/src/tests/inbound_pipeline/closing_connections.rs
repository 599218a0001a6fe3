//! A POST on a reused connection that the application closes.

use super::model::{Call, Via, Wire};
use super::world::World;
use crate::tests::mesh::{POD, SOON};
use crate::tests::requests::{one, post, text};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// How the application ends a connection after its first response.
#[derive(Clone, Copy, Debug)]
enum Ending {
    AtOnce,
    /// When the next request has arrived.
    Unread,
    /// The same, with a FIN first.
    UnreadAfterShutdown,
    /// After running the next request.
    Abort,
    /// The same, with a FIN instead of a reset.
    Exit,
}

/// Returns its address, and the number of requests that it has run.
async fn application(ending: Ending) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(POD).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let runs = Arc::default();
    let counted = Arc::clone(&runs);
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(serve(tcp, ending, Arc::clone(&counted)));
        }
    });
    (addr, runs)
}

async fn serve(mut tcp: TcpStream, ending: Ending, runs: Arc<AtomicUsize>) -> io::Result<()> {
    run_request(&mut tcp, &runs).await?;
    tcp.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    match ending {
        Ending::AtOnce => Ok(()),
        Ending::Unread => tcp.peek(&mut [0]).await.map(drop),
        Ending::UnreadAfterShutdown => {
            tcp.peek(&mut [0]).await?;
            tcp.shutdown().await
        }
        Ending::Abort => {
            run_request(&mut tcp, &runs).await?;
            tcp.set_zero_linger()
        }
        Ending::Exit => run_request(&mut tcp, &runs).await,
    }
}

async fn run_request(tcp: &mut TcpStream, runs: &AtomicUsize) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\nbody") {
        request.push(tcp.read_u8().await?);
    }
    runs.fetch_add(1, Relaxed);
    Ok(())
}

#[tokio::test]
async fn a_post_is_answered_or_sees_the_close_and_never_runs_twice() {
    for (ending, second_status, expected_runs) in [
        (Ending::AtOnce, Some(204), 2),
        (Ending::Unread, None, 1),
        (Ending::UnreadAfterShutdown, None, 1),
        (Ending::Abort, None, 2),
        (Ending::Exit, Some(502), 2),
    ] {
        let (app, runs) = application(ending).await;
        let world = World::start(app).await;
        for via in Via::ALL {
            let mut sender = one(world.addr(via, Wire::Http1)).await;
            for expected in [Some(204), second_status] {
                sender.ready().await.unwrap();
                let response = timeout(SOON, sender.send_request(post("/", text("body")))).await;
                let status = response.unwrap().ok().map(|response| response.status().as_u16());
                assert_eq!(status, expected, "{ending:?} {via:?}");
            }
            assert_eq!(runs.swap(0, Relaxed), expected_runs, "{ending:?} {via:?}");
        }
    }
}

#[tokio::test]
async fn an_http2_client_sees_the_close_as_a_reset() {
    let (app, runs) = application(Ending::Unread).await;
    let world = World::start(app).await;
    let call = Call { wire: Wire::Http2, ..Call::new(Via::Ingress, "admin") };
    assert_eq!(world.send(call, text("body")).await.unwrap().status(), 204);
    world.send(call, text("body")).await.unwrap_err();
    assert_eq!(runs.load(Relaxed), 1);
}

#[tokio::test]
async fn a_first_request_that_ends_its_connection_runs_once() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let world = World::start(listener.local_addr().unwrap()).await;
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&runs);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            if tcp.read(&mut [0; 4096]).await.is_ok_and(|count| count > 0) {
                counted.fetch_add(1, Relaxed);
            }
        }
    });
    let mut sender = one(world.addr(Via::NoSidecar, Wire::Http1)).await;
    let request = http::Request::delete("/").header("host", "a.test").body(text("")).unwrap();
    assert_eq!(timeout(SOON, sender.send_request(request)).await.unwrap().unwrap().status(), 502);
    assert_eq!(runs.load(Relaxed), 1);
}
