//! Connections of an ingress itself to a backend in the mesh, for TLS on top of them.
//!
//! HTTP clients and the relay both work on sockets, so the two meet at a pair on loopback.

use crate::backend_dialer::MeshDialer;
use crate::first_bytes::DetectedProtocol;
use crate::names::ServiceDirectory;
use crate::outbound::{AcceptedConnection, ConnectionProxy};
use crate::routing::OutboundRoute;
use causeway_model::ingress::BackendEntry;
use causeway_model::{PortKey, VipName};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};

pub(super) fn through_mesh(
    proxy: &Arc<ConnectionProxy>,
    services: &dyn ServiceDirectory,
    backend: &BackendEntry,
) -> MeshDialer {
    let service = backend.service.clone();
    let name = match backend.tls.as_ref().is_some_and(|tls| tls.is_clusterset) {
        true => VipName::clusterset(service.clone()),
        false => VipName { service: service.clone(), cluster: None },
    };
    let subscribed = services.subscribe(&name);
    let port = PortKey::tcp(backend.port);
    // the proxy reaches the inbound side, which keeps this dialer
    let proxy = Arc::downgrade(proxy);
    Box::new(move |client| {
        let _stays_subscribed = &subscribed;
        let route = OutboundRoute::new(service.clone(), port, subscribed.view.clone());
        let proxy = proxy.upgrade();
        Box::pin(async move {
            let proxy = proxy.ok_or(io::ErrorKind::NotConnected)?;
            connect(proxy, OutboundRoute { client, ..route }).await
        })
    })
}

async fn connect(proxy: Arc<ConnectionProxy>, route: OutboundRoute) -> io::Result<TcpStream> {
    let (near, far, from) = socket_pair().await?;
    let service = Some((route.service.clone(), route.port.port));
    let accepted = proxy.admission.admit(far, from, Some(proxy.identity()), service);
    let AcceptedConnection { tcp, mut access, permit } =
        accepted.ok_or_else(|| io::Error::other("the ingress has too many connections"))?;
    tokio::spawn(async move {
        let relay = proxy.proxy_tcp(&tcp, Some(DetectedProtocol::Opaque), &route, &mut access);
        proxy.admission.force_close.run_until_cancelled(relay).await;
        drop(permit);
    });
    Ok(near)
}

/// Two connected sockets, and the address of the first.
async fn socket_pair() -> io::Result<(TcpStream, TcpStream, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let near = TcpStream::connect(listener.local_addr()?).await?;
    near.set_nodelay(true)?;
    loop {
        // another process must not get the identity of the ingress
        let (far, from) = listener.accept().await?;
        if from == near.local_addr()? {
            return Ok((near, far, from));
        }
    }
}
