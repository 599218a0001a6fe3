//! A backend to which an ingress connects itself: one outside the mesh, or one that expects TLS.

use super::backend_tls::BackendTlsClient;
use super::outside_servers::OutsideServers;
use crate::backend_dialer::MeshDialer;
use causeway_model::ingress::BackendEntry;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;

enum BackendServers {
    Outside(OutsideServers),
    Meshed(MeshDialer),
}

pub(super) struct IngressBackend {
    pub(super) entry: BackendEntry,
    servers: BackendServers,
    pub(super) tls: Option<Arc<BackendTlsClient>>,
}

impl IngressBackend {
    /// Keeps the connections from `before`, if they were verified in the same way.
    pub(super) fn new(
        entry: BackendEntry,
        before: Option<&Self>,
        through_mesh: &dyn Fn(&BackendEntry) -> MeshDialer,
    ) -> Self {
        let tls = match before {
            Some(before) if before.entry.tls == entry.tls => before.tls.clone(),
            _ => entry.tls.as_ref().map(|spec| Arc::new(BackendTlsClient::new(spec))),
        };
        let servers = match entry.addresses.is_empty() {
            true => BackendServers::Meshed(through_mesh(&entry)),
            false => BackendServers::Outside(OutsideServers::new(entry.addresses.clone())),
        };
        Self { entry, servers, tls }
    }

    pub(super) fn is_meshed(&self) -> bool {
        matches!(self.servers, BackendServers::Meshed(_))
    }

    /// The server for `session`. In the mesh, each connection finds its own.
    pub(super) fn pick(&self, session: Option<u64>) -> Option<SocketAddr> {
        match &self.servers {
            BackendServers::Outside(servers) => servers.pick(session),
            BackendServers::Meshed(_) => Some((Ipv4Addr::UNSPECIFIED, self.entry.port).into()),
        }
    }

    pub(super) async fn connect(
        &self,
        server: SocketAddr,
        client: Option<IpAddr>,
    ) -> io::Result<TcpStream> {
        match &self.servers {
            BackendServers::Outside(servers) => servers.connect(server).await,
            BackendServers::Meshed(dial) => dial(client).await,
        }
    }
}

impl fmt::Debug for IngressBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entry.key())
    }
}
