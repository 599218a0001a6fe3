//! Test applications that are unaware of the mesh: WebSocket, gRPC and UDP clients and servers, and
//! a server for server-sent events. Clients use the system resolver. Exit code 0 means success.
//! Measurements are printed to standard output as one line of JSON.

mod datagrams;
mod events;
mod grpc;
mod websocket;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::process::ExitCode;

const USAGE: &str = "causeway-test-application websocket-server IP:PORT | websocket NAME:PORT 4|6 \
    | events-server IP:PORT | grpc-server IP:PORT | grpc NAME:PORT | datagrams-echo IP:PORT | \
    datagrams NAME:PORT 4|6 BYTES PACKETS-PER-SECOND SECONDS";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args[..] {
        ["websocket-server", addr] => websocket::serve(addr),
        ["websocket", addr, family] => find(addr, family).and_then(|to| websocket::talk(to, addr)),
        ["events-server", addr] => events::serve(addr),
        ["grpc-server", addr] => grpc::serve(addr),
        ["grpc", addr] => grpc::call(addr),
        ["datagrams-echo", addr] => datagrams::echo(addr),
        ["datagrams", addr, family, bytes, rate, seconds] => {
            find(addr, family).and_then(|to| datagrams::send(to, [bytes, rate, seconds]))
        }
        _ => Err(io::Error::other(USAGE)),
    };
    if let Err(error) = done {
        eprintln!("{}: {error}", args.join(" "));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// The first address of `name` in `family`.
fn find(name: &str, family: &str) -> io::Result<SocketAddr> {
    let mut all = name.to_socket_addrs()?;
    all.find(|addr| addr.is_ipv4() == (family == "4"))
        .ok_or_else(|| io::Error::other(format!("{name} has no IPv{family} address")))
}
