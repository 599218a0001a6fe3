//! Asks the registry what a platform address is. An address that may be in the mesh is never
//! dialed in plaintext: without an answer, the connection fails.

use super::kubernetes_ips::ServiceRanges;
use crate::outbound::error::OutboundError;
use causeway_control::{AddressStatus, AddressWatch, ControlClient};
use causeway_wire::addresses::{AddressListing, AddressSummary};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout, timeout_at};

const NO_SUMMARY: &str = "no gateway has listed the cluster's addresses since the sidecar started";
pub(super) const NO_ANSWER: &str = "no gateway responded in time";
const TOO_MANY: &str = "too many addresses are in use";

/// Looks up addresses through the gateways.
pub(crate) struct RegistryAddresses {
    control: SetOnce<ControlClient>,
    /// From then on, destinations that are evidently outside the mesh wait for no gateway.
    waits_until: Instant,
    /// The summary from before a restart.
    saved: Option<AddressSummary>,
    services: Option<ServiceRanges>,
    /// The addresses of this pod.
    own: Vec<IpAddr>,
}

impl RegistryAddresses {
    /// The first summary is expected `within` this time.
    pub(crate) fn new(saved: Option<AddressSummary>, own: Vec<IpAddr>, within: Duration) -> Self {
        let control = SetOnce::new();
        let services = ServiceRanges::from_environment();
        Self { control, waits_until: Instant::now() + within, saved, services, own }
    }

    pub(super) fn set_control(&self, control: ControlClient) {
        // a sidecar joins once
        let _ = self.control.set(control);
    }

    /// Whether `addr` must be looked up. Only waits until the first summary has arrived.
    pub(super) async fn status(
        &self,
        addr: SocketAddr,
        deadline: Instant,
    ) -> Result<AddressStatus, OutboundError> {
        let outside_from = self.outside_from(addr);
        let status = async { self.control.wait().await.addresses().status(addr).await };
        // unconstrained, so that a known status wins over an expired timer
        let status = tokio::task::unconstrained(status);
        let status = timeout_at(outside_from.unwrap_or(deadline), status).await;
        if status.is_err() {
            tracing::debug!("no gateway has listed the meshed addresses in time");
        }
        status.or(match outside_from {
            Some(_) => Ok(AddressStatus::Outside),
            None => Err(OutboundError::AddressUnresolved { addr, why: NO_SUMMARY }),
        })
    }

    /// Gives the gateways time to list `addr`, which is vacant but has accepted a connection. It
    /// may also be a host whose network overlaps that of services, so half the time is left to ask.
    pub(super) async fn wait_listed(&self, addr: SocketAddr, deadline: Instant) {
        let limit = deadline.saturating_duration_since(Instant::now()) / 2;
        let _ = timeout(limit, self.control.wait().await.addresses().wait_listed(addr)).await;
    }

    /// Follows the answer about `addr`, once there is one.
    pub(super) async fn look_up(
        &self,
        addr: SocketAddr,
        deadline: Instant,
    ) -> Result<AddressWatch, OutboundError> {
        let failed = |why| OutboundError::AddressUnresolved { addr, why };
        let answer = self.control.wait().await.addresses().destination(addr);
        let answer = timeout_at(deadline, answer).await.map_err(|_| failed(NO_ANSWER))?;
        answer.ok_or_else(|| failed(TOO_MANY))
    }

    /// From when `addr` counts as outside the mesh if no summary arrives.
    fn outside_from(&self, addr: SocketAddr) -> Option<Instant> {
        let ip = addr.ip();
        let services = self.services.as_ref();
        if is_link_local(ip) || services.is_some_and(|services| services.api_server == ip) {
            return Some(Instant::now());
        }
        let is_outside = match &self.saved {
            Some(saved) => {
                matches!(saved.listing(addr), AddressListing::Outside | AddressListing::Closed)
            }
            None => {
                is_public(ip)
                    && services.is_some_and(|services| !services.contains(ip))
                    && !self.own.iter().any(|own| is_near(*own, ip))
            }
        };
        is_outside.then_some(self.waits_until)
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Whether `ip` is outside the private and reserved ranges (RFC 6890) that clusters use.
fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let is_reserved =
                matches!(ip.octets(), [100, 64..=127, ..] | [198, 18 | 19, ..] | [240..=255, ..]);
            !ip.is_private() && !is_reserved
        }
        IpAddr::V6(ip) => !ip.is_unique_local(),
    }
}

/// Whether `ip` could be another pod of a cluster that gives pods public addresses.
fn is_near(own: IpAddr, ip: IpAddr) -> bool {
    IpNet::new(own, if own.is_ipv4() { 8 } else { 32 }).is_ok_and(|network| network.contains(&ip))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::addresses::AddressFlags;

    async fn passes(addresses: &RegistryAddresses, ip: &str) -> bool {
        let addr = SocketAddr::new(ip.parse().unwrap(), 80);
        addresses.status(addr, Instant::now()).await == Ok(AddressStatus::Outside)
    }

    #[tokio::test]
    async fn without_gateways_only_addresses_that_cannot_be_meshed_pass() {
        let own = vec!["2001:db8:1::7".parse().unwrap()];
        let mut addresses = RegistryAddresses::new(None, own, Duration::ZERO);
        addresses.services = Some(ServiceRanges::new("192.0.2.1".parse().unwrap(), ""));
        for ip in ["192.0.2.1", "203.0.113.9", "fe80::1"] {
            assert!(passes(&addresses, ip).await, "{ip}");
        }
        for ip in ["192.0.2.9", "10.1.2.3", "100.64.0.1", "242.0.0.1", "2001:db8:2::1", "fd00::1"] {
            assert!(!passes(&addresses, ip).await, "{ip}");
        }
        addresses.services = None;
        assert!(!passes(&addresses, "192.0.2.9").await, "missing variables open nothing");

        let flags = AddressFlags { meshed: true, ..AddressFlags::default() };
        addresses.saved.get_or_insert_default().set("10.1.2.3".parse().unwrap(), flags);
        assert!(!passes(&addresses, "10.1.2.3").await && passes(&addresses, "10.1.2.4").await);
    }
}
