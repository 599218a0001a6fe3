//! Connects to the application from its client's address, if the capture rules allow that.

use super::socket::connect_as;
use causeway_capture::{INBOUND_PORT, SourceSelector};
use causeway_model::VipRange;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// How often missing rules are looked for again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct ClientSourceDialer {
    pub(super) range: VipRange,
    /// For each address of this host, its selector or the time of the last failed check.
    selectors: Mutex<BTreeMap<IpAddr, Result<SourceSelector, Instant>>>,
}

impl ClientSourceDialer {
    pub(super) fn new(range: VipRange) -> Self {
        Self { range, selectors: Mutex::default() }
    }

    /// Connects to `own`, an address of this host, from the one of `sources` in its family. After
    /// `None`, an ordinary connection either works or gives the reason.
    pub(super) async fn connect(&self, own: SocketAddr, sources: &[IpAddr]) -> Option<TcpStream> {
        // the inbound listener would take the client for the original destination
        if own.port() == INBOUND_PORT {
            return None;
        }
        let mut sources = sources.iter().map(IpAddr::to_canonical);
        let client = sources.find(|ip| ip.is_ipv4() == own.is_ipv4() && !ip.is_loopback())?;
        connect_as(client, self.selector(own.ip())?, own.port())
            .await
            .inspect_err(|error| {
                tracing::debug!(%client, %error, "cannot connect from the client's address");
            })
            .ok()
    }

    fn selector(&self, own: IpAddr) -> Option<SourceSelector> {
        let mut selectors = self.selectors.lock();
        match selectors.get(&own) {
            Some(Ok(selector)) => return Some(*selector),
            Some(Err(checked)) if checked.elapsed() < RECHECK_INTERVAL => return None,
            _ => {}
        }
        let result = SourceSelector::verified(self.range, own).map_err(|error| {
            if selectors.values().all(Result::is_ok) {
                tracing::warn!(
                    %error,
                    "the application at {own} sees a local address instead of its clients': run \
                     `causeway sidecar init` with --inbound redirect and this sidecar's vip-range"
                );
            }
            Instant::now()
        });
        selectors.insert(own, result);
        result.ok()
    }
}
