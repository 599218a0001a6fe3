//! Opens one TCP connection to the application.

use super::source_port::defer_port_choice;
use crate::tcp_options::{set_tcp_options, size_local_buffers};
use causeway_capture::SourceSelector;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use tokio::net::TcpStream;

/// Connects to `addr`, from the local address `from` if there is one.
pub(super) async fn connect_to(addr: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM.nonblocking(), None)?;
    if let Some(ip) = from {
        defer_port_choice(&socket)?;
        if ip.is_ipv6() {
            // a local route is not enough to bind a virtual IPv6 address
            socket.set_freebind_v6(true)?;
        }
        socket.bind(&SocketAddr::new(ip, 0).into())?;
    }
    set_tcp_options(&socket, addr)?;
    // the path to another host needs larger buffers, as long as there is room
    if from.is_some() || addr.ip().is_loopback() || causeway_runtime::memory::is_short() {
        size_local_buffers(&socket);
    }
    connect(socket, addr).await
}

/// Connects from `client` to `port` of the address that `selector` stands for.
pub(super) async fn connect_as(
    client: IpAddr,
    selector: SourceSelector,
    port: u16,
) -> io::Result<TcpStream> {
    let addr = SocketAddr::new(client, port);
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM.nonblocking(), None)?;
    defer_port_choice(&socket)?;
    selector.bind(&socket)?;
    // the packets travel over loopback
    set_tcp_options(&socket, (Ipv4Addr::LOCALHOST, port).into())?;
    size_local_buffers(&socket);
    connect(socket, addr).await
}

/// A local handshake completes inside `connect` even though it returns `EINPROGRESS`, so a second
/// call saves an event loop iteration.
async fn connect(socket: Socket, addr: SocketAddr) -> io::Result<TcpStream> {
    let addr = addr.into();
    let connected = match socket.connect(&addr) {
        Err(error) if in_progress(&error) => match socket.connect(&addr) {
            Err(error) if in_progress(&error) => false,
            done => done.map(|()| true)?,
        },
        done => done.map(|()| true)?,
    };
    let tcp = TcpStream::from_std(socket.into())?;
    if !connected {
        tcp.writable().await?;
        tcp.take_error()?.map_or(Ok(()), Err)?;
    }
    Ok(tcp)
}

fn in_progress(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINPROGRESS | libc::EALREADY))
}
