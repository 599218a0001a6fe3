//! TCP reads that need no further system call to find the socket empty.

use bytes::BufMut;
use std::io::{self, ErrorKind};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Reads once without waiting. A short read has drained the socket, so readiness is cleared
/// immediately. Events for new data and EOF are not cleared.
///
/// # Errors
/// [`ErrorKind::WouldBlock`] if there is no data, or the connection's error.
pub fn try_read_draining(tcp: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
    let capacity = buffer.chunk_mut().len();
    let mut result = Err(ErrorKind::WouldBlock.into());
    let cleared: io::Result<()> = tcp.try_io(Interest::READABLE, || {
        result = tcp.try_read_buf(buffer);
        match &result {
            Ok(count) if (1..capacity).contains(count) => Err(ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        }
    });
    // `WouldBlock` only serves to clear readiness
    drop(cleared);
    result
}
