//! The thread-local buffer for TCP reads.
//!
//! A large read splits off its part of the slab without copying, so quinn gets big chunks. A small
//! read is copied, so that a few unacknowledged bytes do not pin the whole slab.

use bytes::buf::BufMut;
use bytes::{Bytes, BytesMut};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use tokio::io::Interest;
use tokio::net::TcpStream;

const SLAB_SIZE: usize = 256 << 10;
/// Minimum free capacity before a read.
const MIN_READ_CAPACITY: usize = 64 << 10;
/// Reads up to this size are copied.
const MAX_COPIED_BYTES: usize = 4 << 10;

thread_local! {
    static BUFFER: RefCell<BytesMut> = RefCell::new(BytesMut::new());
}

/// Reads once. A short read has drained the socket, so readiness is cleared immediately, which
/// saves an empty system call later. Events for new data and EOF are not cleared.
fn read_into(tcp: &TcpStream, slab: &mut BytesMut, most: usize) -> io::Result<usize> {
    let mut slab = slab.limit(most);
    let capacity = slab.chunk_mut().len();
    let mut result = Err(ErrorKind::WouldBlock.into());
    let cleared: io::Result<()> = tcp.try_io(Interest::READABLE, || {
        result = tcp.try_read_buf(&mut slab);
        match &result {
            Ok(count) if (1..capacity).contains(count) => Err(ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        }
    });
    // `WouldBlock` only serves to clear readiness
    drop(cleared);
    result
}

/// Reads up to `most` bytes without waiting; empty at EOF.
pub(super) fn try_read_slab(tcp: &TcpStream, most: usize) -> io::Result<Bytes> {
    BUFFER.with_borrow_mut(|slab| {
        if slab.capacity() < MIN_READ_CAPACITY && !slab.try_reclaim(SLAB_SIZE) {
            *slab = BytesMut::with_capacity(SLAB_SIZE);
        }
        let count = read_into(tcp, slab, most)?;
        if count > MAX_COPIED_BYTES {
            return Ok(slab.split().freeze());
        }
        let copy = Bytes::copy_from_slice(slab);
        slab.clear();
        Ok(copy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    fn is_readable(tcp: &TcpStream) -> bool {
        pin!(tcp.readable()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn a_short_read_clears_readiness_and_later_data_is_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (near, _) = listener.accept().await.unwrap();
        for text in [b"one", b"two"] {
            far.write_all(text).await.unwrap();
            near.readable().await.unwrap();
            let got = loop {
                match try_read_slab(&near, usize::MAX) {
                    // an accepted connection is taken for readable until the first event
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        near.readable().await.unwrap()
                    }
                    got => break got.unwrap(),
                }
            };
            assert_eq!(got, &text[..]);
            assert!(!is_readable(&near));
        }
        // a read that was bounded may have left something
        far.write_all(b"three").await.unwrap();
        near.readable().await.unwrap();
        assert_eq!(try_read_slab(&near, 2).unwrap(), &b"th"[..]);
        assert!(is_readable(&near));
        assert_eq!(try_read_slab(&near, 10).unwrap(), &b"ree"[..]);
        drop(far);
        near.readable().await.unwrap();
        assert!(try_read_slab(&near, 10).unwrap().is_empty());
    }
}
