//! How an ingress's inbound proxy reaches a backend through the outbound one.

use futures_util::future::BoxFuture;
use std::io;
use std::net::IpAddr;
use tokio::net::TcpStream;

/// Opens a connection through the mesh, for the given client.
pub(crate) type MeshDialer =
    Box<dyn Fn(Option<IpAddr>) -> BoxFuture<'static, io::Result<TcpStream>> + Send + Sync>;
