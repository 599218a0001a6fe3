//! The `IP_BIND_ADDRESS_NO_PORT` socket option, which no library exposes.
#![allow(unsafe_code)]

use socket2::Socket;
use std::io;
use std::os::fd::AsRawFd;

/// Defers the choice of a source port from bind to connect, so that destinations can share ports.
///
/// Otherwise each connection would hold one of about 28,000 ports of its source address, until a
/// minute after it closes.
///
/// # Errors
/// The system error.
pub(super) fn defer_port_choice(socket: &Socket) -> io::Result<()> {
    let on: libc::c_int = 1;
    // a c_int is four bytes on all supported platforms
    let length: libc::socklen_t = 4;
    // SAFETY: the descriptor is open as long as `socket` is borrowed, and the option's value is a
    // c_int that outlives the call
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            libc::IP_BIND_ADDRESS_NO_PORT,
            (&raw const on).cast(),
            length,
        )
    };
    match io::Error::last_os_error() {
        _ if result == 0 => Ok(()),
        // some emulated kernels lack the option, which only leaves fewer ports
        error if error.raw_os_error() == Some(libc::ENOPROTOOPT) => Ok(()),
        error => Err(error),
    }
}
