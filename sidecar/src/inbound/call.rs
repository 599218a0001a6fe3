//! One inbound connection, flow or request, and the kind of caller that makes it.

use super::InboundProxy;
use super::refusal::StreamRefusal;
use super::silence_hold::CallPath;
use super::unmeshed_caller::{DialedApplication, UnmeshedCaller};
use crate::config::SourceAddressMode;
use crate::peer::{LocalIngress, PeerConnection, StreamPeer};
use causeway_model::{PortKey, ServiceName, ServicePort};
use causeway_policy::{Caller, InboundPolicy};
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Who calls, and what it has asked for.
#[derive(Clone, Copy)]
pub(super) enum InboundCaller<'a> {
    /// Another sidecar, which has proved its identity and names a service.
    Meshed(&'a PeerConnection, &'a StreamHeader),
    /// A client of the ingress in this process. Policies see the identity of the ingress.
    Ingress(&'a LocalIngress, &'a StreamHeader),
    /// A caller without a sidecar, which has only an address and names only a port.
    Unmeshed(&'a UnmeshedCaller),
}

/// A call to the application.
#[derive(Clone, Copy)]
pub(super) struct InboundCall<'a> {
    pub(super) inbound: &'a InboundProxy,
    pub(super) caller: InboundCaller<'a>,
}

impl<'a> InboundCall<'a> {
    /// The call on a stream of `peer` that began with `header`.
    pub(super) fn on_stream(
        inbound: &'a InboundProxy,
        peer: &'a StreamPeer,
        header: &'a StreamHeader,
    ) -> Self {
        let caller = match peer {
            StreamPeer::Sidecar(peer) => InboundCaller::Meshed(peer, header),
            StreamPeer::Ingress(ingress) => InboundCaller::Ingress(ingress, header),
        };
        Self { inbound, caller }
    }

    /// The caller as policies see it.
    pub(super) fn principal(&self) -> &'a Caller {
        match self.caller {
            InboundCaller::Meshed(peer, _) => &peer.caller,
            InboundCaller::Ingress(ingress, _) => &ingress.caller,
            InboundCaller::Unmeshed(unmeshed) => &unmeshed.caller,
        }
    }

    /// The client for which the caller says that it calls.
    pub(super) fn client(&self) -> Option<IpAddr> {
        match self.caller {
            InboundCaller::Meshed(_, header) | InboundCaller::Ingress(_, header) => header.client,
            InboundCaller::Unmeshed(_) => None,
        }
    }

    /// The caller with that client, for access rules.
    pub(super) fn principal_for_rules(&self, policy: &InboundPolicy) -> Cow<'a, Caller> {
        match self.client() {
            Some(ip) => Cow::Owned(self.principal().for_client(ip, policy.defaults())),
            None => Cow::Borrowed(self.principal()),
        }
    }

    /// The addresses of the caller and the application, as far as they are certain.
    pub(super) fn addresses(&self) -> [Option<SocketAddr>; 2] {
        let (source, header) = match self.caller {
            InboundCaller::Meshed(peer, header) => (peer.source_ips().first().copied(), header),
            InboundCaller::Ingress(_, header) => (header.client, header),
            InboundCaller::Unmeshed(unmeshed) => return [Some(unmeshed.from), Some(unmeshed.to)],
        };
        let destination = self.inbound.app.addr(&header.service, header.port);
        [source.map(|ip| SocketAddr::new(ip, 0)), destination]
    }

    /// The service and port that the caller has named.
    pub(super) fn named(&self) -> Option<(&'a ServiceName, PortKey)> {
        match self.caller {
            InboundCaller::Meshed(_, header) | InboundCaller::Ingress(_, header) => {
                Some((&header.service, port_of(header)))
            }
            InboundCaller::Unmeshed(_) => None,
        }
    }

    pub(super) fn path(&self) -> CallPath {
        match self.caller {
            InboundCaller::Meshed(peer, _) => self.inbound.path_from(peer),
            InboundCaller::Ingress(..) | InboundCaller::Unmeshed(_) => CallPath::OutsideOverlay,
        }
    }

    pub(super) fn is_unmeshed(&self) -> bool {
        matches!(self.caller, InboundCaller::Unmeshed(_))
    }

    /// The addresses that the application sees for a meshed caller; empty for the default source.
    pub(super) fn source_ips(&self) -> &'a [IpAddr] {
        if let InboundCaller::Meshed(peer, StreamHeader { member_of: Some(_), .. }) = self.caller
            && let Some(ips) = peer.member_ips.get()
        {
            return ips;
        }
        match (self.caller, self.inbound.config.source_address) {
            (InboundCaller::Meshed(peer, _), SourceAddressMode::Client) => peer.source_ips(),
            _ => &[],
        }
    }

    /// Dials the application, or the `outside_server` of an ingress, within the caller's deadline.
    pub(super) async fn dial(
        &self,
        outside_server: Option<SocketAddr>,
    ) -> Result<DialedApplication, StreamRefusal> {
        let header @ StreamHeader { service, port, deadline_ms, .. } = match self.caller {
            InboundCaller::Meshed(_, header) | InboundCaller::Ingress(_, header) => header,
            InboundCaller::Unmeshed(unmeshed) => return Box::pin(unmeshed.dial()).await,
        };
        let inbound = self.inbound;
        let began = Instant::now();
        let descriptor = inbound
            .descriptors
            .try_acquire()
            .map_err(|error| StreamRefusal::new(CloseCode::Overloaded, &error))?;
        let own = inbound.limits.upstream_connect_timeout.get();
        let limit = match *deadline_ms {
            0 => own,
            ms => own.min(Duration::from_millis(ms.into())),
        };
        let dialed = match outside_server {
            Some(server) => Box::pin(inbound.app.dial_server(header, server, limit)).await,
            None => inbound.app.dial_from(service, *port, self.source_ips(), limit).await,
        };
        let tcp = dialed.map_err(|error| match error.code() {
            CloseCode::UpstreamTimeout if limit < own => {
                StreamRefusal::new(CloseCode::DeadlineExceeded, &error)
            }
            code => StreamRefusal::new(code, &error),
        })?;
        inbound.metrics.proxy.upstream_seconds.observe(began.elapsed().as_secs_f64());
        Ok((tcp, descriptor))
    }
}

/// The service port in `header`.
pub(super) fn port_of(header: &StreamHeader) -> PortKey {
    ServicePort { port: header.port, protocol: header.protocol }.key()
}
