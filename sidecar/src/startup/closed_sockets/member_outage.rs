//! Decides what happens to `connect` at a member that takes no calls.

use causeway_model::{Health, Transport};
use causeway_wire::view::{Offer, ServiceView};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long after a handover the successor may appear in a view. Less than the second after which
/// a client repeats its SYN.
const SUCCESSOR_DELAY: Duration = Duration::from_millis(500);

/// Why `connect` to a member would not succeed without the mesh.
#[derive(Debug, PartialEq)]
pub(super) enum MemberOutage {
    /// Its sidecar or its cluster may respond again.
    Silent,
    /// Its sidecar takes no new calls, but it or a successor may be about to.
    Draining,
    /// It has no sidecar that takes this one's calls, so all of these TCP ports are closed.
    Absent(Vec<u16>),
    /// Its application does not listen there.
    ClosedPorts(Vec<u16>),
}

impl MemberOutage {
    fn absent(offer: &Offer) -> Self {
        let keys = offer.ports.iter().map(|port| port.key());
        let tcp = keys.filter(|key| key.transport == Transport::Tcp);
        Self::Absent(tcp.map(|key| key.port).collect())
    }

    /// Such attempts do not reach the sidecar, so they are not in the access log.
    pub(super) fn log(&self, view: &ServiceView) {
        let effect = match self {
            Self::Silent => "wait: it or its cluster does not respond",
            Self::Draining => "wait: its sidecar is stopping, or does not serve it yet",
            Self::Absent(_) => "are refused: it has no sidecar that takes calls from this one",
            Self::ClosedPorts(_) => "are refused at the ports where it does not listen",
        };
        if let Some(offer) = view.offers.first()
            && let Some(member) = offer.listing.members.first()
        {
            let name = format!("{}.{}.{}", member.host, offer.cluster.name, view.name);
            tracing::info!("new connections to the member {name} {effect}");
        }
    }
}

/// Whether the sidecar of a host is stopping.
#[derive(Clone, Copy, Default)]
enum HostDrain {
    #[default]
    None,
    AwaitsSuccessor(Instant),
    Final,
}

/// Derives the outage of one member from its successive views.
#[derive(Default)]
pub(super) struct MemberOutageTracker {
    drain: HostDrain,
}

impl MemberOutageTracker {
    pub(super) fn update(&mut self, view: &ServiceView) -> Option<MemberOutage> {
        let drain = std::mem::take(&mut self.drain);
        let offer = view.offers.first()?;
        let member = offer.listing.members.first()?;
        if offer.listing.is_unreachable || offer.has_silent {
            return Some(MemberOutage::Silent);
        }
        let Some(endpoint) = &member.endpoint else {
            return Some(MemberOutage::absent(offer));
        };
        if !member.closed_ports.is_empty() {
            return Some(MemberOutage::ClosedPorts(member.closed_ports.clone()));
        }
        if endpoint.health != Health::Draining {
            return None;
        }
        // a pod has this state until its sidecar has learned of the service
        if member.is_pod {
            return Some(MemberOutage::Draining);
        }
        self.drain = match drain {
            HostDrain::None => HostDrain::AwaitsSuccessor(Instant::now() + SUCCESSOR_DELAY),
            begun => begun,
        };
        match self.drain {
            HostDrain::Final => Some(MemberOutage::absent(offer)),
            _ => Some(MemberOutage::Draining),
        }
    }

    /// Completes when the last view has come to mean another outage. Cancel safe.
    pub(super) async fn expired(&mut self) {
        let HostDrain::AwaitsSuccessor(deadline) = self.drain else {
            return std::future::pending().await;
        };
        sleep_until(deadline).await;
        self.drain = HostDrain::Final;
    }
}
