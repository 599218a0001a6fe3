//! Applies a namespace's access policies to `/metrics`, which names its services and their callers.

use super::plaintext::PlaintextProxy;
use crate::config::ScraperSource;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use causeway_model::PortKey;
use http::StatusCode;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the scrapers' addresses are reused, so that denied callers cause few lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct MetricsGuard {
    plaintext: Arc<PlaintextProxy>,
    port: PortKey,
    scrapers: Vec<ScraperSource>,
    resolved: Mutex<Option<(Instant, Vec<IpAddr>)>>,
    warned: Once,
}

impl MetricsGuard {
    pub(crate) fn new(
        plaintext: Arc<PlaintextProxy>,
        port: u16,
        scrapers: &[ScraperSource],
    ) -> Self {
        Self {
            plaintext,
            port: PortKey::tcp(port),
            scrapers: scrapers.to_vec(),
            resolved: Mutex::default(),
            warned: Once::new(),
        }
    }

    pub(crate) fn protect(self, metrics: MethodRouter) -> MethodRouter {
        metrics.layer(from_fn_with_state(Arc::new(self), authorize))
    }

    async fn is_scraper(&self, from: IpAddr) -> bool {
        let contains = |one: &ScraperSource| match one {
            ScraperSource::Network(network) => network.contains(from),
            ScraperSource::Host(_) => false,
        };
        if self.scrapers.iter().any(contains) {
            return true;
        }
        let mut resolved = self.resolved.lock().await;
        if resolved.as_ref().is_none_or(|(at, _)| at.elapsed() >= LOOKUP_INTERVAL) {
            let addresses = self.resolve().await;
            *resolved = Some((Instant::now(), addresses));
        }
        resolved.iter().any(|(_, addresses)| addresses.contains(&from))
    }

    async fn resolve(&self) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for scraper in &self.scrapers {
            let ScraperSource::Host(host) = scraper else { continue };
            match lookup_host((host.as_str(), 0)).await {
                Ok(found) => addresses.extend(found.map(|addr| addr.ip().to_canonical())),
                Err(error) => tracing::debug!(host, %error, "cannot resolve a scraper"),
            }
        }
        addresses
    }
}

async fn authorize(
    State(guard): State<Arc<MetricsGuard>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let from = from.ip().to_canonical();
    if from.is_loopback()
        || !guard.plaintext.denies(from, guard.port)
        || guard.is_scraper(from).await
    {
        return next.run(request).await;
    }
    let text = format!(
        "access policies deny {from} this sidecar's metrics: if that is your monitoring, add it \
         to inbound.metrics-from"
    );
    guard.warned.call_once(|| tracing::warn!("{text}"));
    (StatusCode::FORBIDDEN, text).into_response()
}
