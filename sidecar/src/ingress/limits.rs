//! Counts connections and open requests, in total and per client.

use super::handshakes::HandshakeFailures;
use crate::config::IngressSettings;
use causeway_http::HttpRefusal;
use causeway_model::ReasonCode;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

/// The limits and counts that all listeners share.
#[derive(Clone)]
pub(crate) struct IngressLimits {
    pub(crate) connections: Arc<ClientQuota>,
    pub(crate) requests: Arc<ClientQuota>,
    pub(crate) handshakes: Arc<HandshakeFailures>,
}

impl IngressLimits {
    pub(crate) fn new(settings: &IngressSettings) -> Self {
        let quota = |what, total: Option<u32>| {
            let total = total.unwrap_or(u32::MAX);
            let per_client = settings.max_per_client;
            Arc::new(ClientQuota { what, total, per_client, used: Mutex::default() })
        };
        // the outbound proxy limits the total of connections
        Self {
            connections: quota("connections", None),
            requests: quota("open requests", settings.max_requests),
            handshakes: Arc::default(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct ClientQuota {
    what: &'static str,
    total: u32,
    per_client: u32,
    used: Mutex<ClientCounts>,
}

#[derive(Debug, Default)]
struct ClientCounts {
    total: u32,
    by_client: HashMap<IpAddr, u32>,
}

/// Counts toward a [`ClientQuota`] until dropped.
#[derive(Debug)]
pub(crate) struct ClientPermit {
    quota: Arc<ClientQuota>,
    client: IpAddr,
}

impl ClientQuota {
    pub(crate) fn acquire(self: &Arc<Self>, ip: IpAddr) -> Result<ClientPermit, HttpRefusal> {
        let client = crate::routing::client_network(ip.to_canonical());
        let Self { what, total, per_client, .. } = **self;
        let mut used = self.used.lock();
        if used.total >= total {
            let text = format!("the ingress has {total} {what}, which is its max-requests");
            return Err(HttpRefusal { reason: ReasonCode::Overloaded, text });
        }
        let count = used.by_client.entry(client).or_default();
        if *count >= per_client {
            let text = format!(
                "{client} has {per_client} {what}, which is max-per-client; if that is a load \
                 balancer, set proxy-protocol-from or trusted-proxy"
            );
            return Err(HttpRefusal { reason: ReasonCode::RateLimited, text });
        }
        *count += 1;
        used.total += 1;
        Ok(ClientPermit { quota: Arc::clone(self), client })
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut used = self.quota.used.lock();
        used.total -= 1;
        if let Entry::Occupied(entry) =
            used.by_client.entry(self.client).and_modify(|count| *count -= 1)
            && *entry.get() == 0
        {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_client_and_nothing_stays_behind() {
        let settings =
            IngressSettings { max_per_client: 1, max_requests: Some(3), ..Default::default() };
        let quota = IngressLimits::new(&settings).requests;
        let clients = ["fd00::1", "fd00::2", "10.0.0.1", "::ffff:10.0.0.1", "fd01::1", "10.0.0.2"];
        let permits = clients.map(|ip| quota.acquire(ip.parse().unwrap()));
        let reasons =
            permits.map(|permit| permit.err().map_or("", |refusal| refusal.reason.as_str()));
        assert_eq!(reasons, ["", "rate-limited", "", "rate-limited", "", "overloaded"]);
        let used = quota.used.lock();
        assert_eq!((used.total, used.by_client.len()), (0, 0));
    }
}
