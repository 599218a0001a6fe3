//! The original destination of a redirected TCP connection.

use rustix::net::{getsockname, sockopt};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

/// Returns the address that the application connected to before a rule redirected it.
///
/// # Errors
/// `NotConnected` if the client connected directly to the listener; proxying that would loop.
/// Otherwise the OS error. `NotFound` means that the connection is not tracked, so it was not
/// redirected.
pub fn original_destination(socket: &impl AsFd) -> io::Result<SocketAddr> {
    let local = SocketAddr::try_from(getsockname(socket)?)?;
    let original = match local.ip().to_canonical() {
        IpAddr::V4(_) => sockopt::ip_original_dst(socket)?.into(),
        IpAddr::V6(_) => sockopt::ipv6_original_dst(socket)?.into(),
    };
    if is_same_address(original, local) {
        let problem = format!("the connection to {local} was not redirected by a rule");
        return Err(io::Error::new(io::ErrorKind::NotConnected, problem));
    }
    Ok(original)
}

fn is_same_address(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port() && one.ip().to_canonical() == other.ip().to_canonical()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn an_unredirected_connection_has_no_original_destination() {
        for bind in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(bind) else { continue };
            let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (accepted, _) = listener.accept().unwrap();
            // The error depends on whether this host tracks connections.
            let error = original_destination(&accepted).unwrap_err();
            let kinds = [io::ErrorKind::NotConnected, io::ErrorKind::NotFound];
            let unsupported = error.raw_os_error() == Some(libc::ENOPROTOOPT);
            assert!(kinds.contains(&error.kind()) || unsupported, "{bind}: {error:?}");
        }
    }
}
