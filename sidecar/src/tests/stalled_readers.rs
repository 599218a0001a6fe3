//! Stalled stream readers must not block other streams.

use super::mesh::{Pair, SOON, ask, pair_limited};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// The stream receive window, in bytes.
const WINDOW: u32 = 64 << 10;
/// The connection window holds 16 stream windows. Opening a stream may be slow next to the floods.
const ROOM: &str = "connect-timeout = \"30s\"\n\
    [transport]\nstream-receive-window = 65536\nconnection-receive-window = 1048576";
const STALLED: usize = 40;

/// A socket with a small receive buffer.
fn short() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket
}

/// Writes forever and counts the bytes written.
async fn flood(mut to: impl AsyncWrite + Unpin, moved: Arc<AtomicU64>) {
    while let Ok(count) = to.write(&[7; 4096]).await {
        moved.fetch_add(count as u64, Relaxed);
    }
}

/// An application whose behavior depends on the first byte: send forever, read nothing, or echo.
async fn application(moved: &Arc<AtomicU64>) -> SocketAddr {
    let socket = short();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1024).unwrap();
    let moved = Arc::clone(moved);
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let moved = Arc::clone(&moved);
            tokio::spawn(async move {
                match tcp.read_u8().await {
                    Ok(b'>') => flood(tcp, moved).await,
                    Ok(b'<') => {
                        std::future::pending::<()>().await;
                        drop(tcp);
                    }
                    _ => {
                        let (mut read, mut write) = tcp.split();
                        let _ = tokio::io::copy(&mut read, &mut write).await;
                        let _ = write.shutdown().await;
                    }
                }
            });
        }
    });
    addr
}

/// Waits until no more data moves.
async fn stalled(moved: &AtomicU64) {
    let wait = async {
        let mut before = 0;
        while before == 0 || moved.load(Relaxed) != before {
            before = moved.load(Relaxed);
            sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(SOON, wait).await.unwrap();
}

async fn goes_on(pair: &Pair) {
    for _ in 0..10 {
        let answer = timeout(SOON, ask(pair.listen, b"=here")).await;
        assert_eq!(answer.expect("room beside those that stand still").unwrap(), b"here");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_downloads_block_no_other_stream() {
    let moved = Arc::default();
    let pair = pair_limited(application(&moved).await, false, WINDOW, ROOM).await;
    let mut paused: Vec<TcpStream> = Vec::new();
    for _ in 0..STALLED {
        let mut tcp = short().connect(pair.listen).await.unwrap();
        tcp.write_all(b">").await.unwrap();
        paused.push(tcp);
    }
    stalled(&moved).await;
    goes_on(&pair).await;
    // The stalled downloads resume.
    for tcp in &mut paused {
        timeout(SOON, tcp.read_exact(&mut vec![0; 512 << 10])).await.unwrap().unwrap();
    }
    drop(paused);
    goes_on(&pair).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_uploads_block_no_other_stream() {
    let moved = Arc::default();
    let pair = pair_limited(application(&moved).await, false, WINDOW, ROOM).await;
    for _ in 0..STALLED {
        let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
        tcp.write_all(b"<").await.unwrap();
        tokio::spawn(flood(tcp, Arc::clone(&moved)));
    }
    stalled(&moved).await;
    goes_on(&pair).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_reader_receives_everything_when_it_resumes() {
    let socket = short();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1).unwrap();
    let pair = pair_limited(listener.local_addr().unwrap(), false, WINDOW, ROOM).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(b"hello").await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    let mut said = 5;
    let mut heard = 0;
    let mut buffer = vec![0; 1 << 20];
    for _ in 0..5 {
        // Write small pieces, so the relay has drained the socket by the time flow control blocks
        // it.
        while let Ok(written) = timeout(Duration::from_millis(200), client.write(&[7; 4096])).await
        {
            said += written.unwrap();
            tokio::task::yield_now().await;
        }
        while heard < said {
            heard +=
                timeout(SOON, server.read(&mut buffer)).await.expect("the relay hangs").unwrap();
        }
    }
}
