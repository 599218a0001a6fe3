//! The blocking HTTP client that posts to the collector.

use crate::config::OtlpConfig;
use crate::error::OtlpError;
use crate::roots;
use causeway_runtime::Secret;
use http::{HeaderName, HeaderValue, Request, Response};
use opentelemetry_http::{Bytes, HttpClient, HttpError};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use ureq::Agent;
use ureq::tls::{TlsConfig, TlsProvider};

/// The limit for one request, and for the retries of a batch of spans.
pub(crate) const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for a response body, which only reports rejected items.
const MAX_RESPONSE_BYTES: u64 = 64 * 1024;
/// The size of each of a connection's two buffers.
const BUFFER_BYTES: usize = 32 * 1024;

/// Adds the configured headers to requests, and logs when they start and stop failing.
#[derive(Clone, Debug)]
pub(crate) struct CollectorClient {
    agent: Agent,
    headers: Vec<(HeaderName, Secret<HeaderValue>)>,
    /// The URLs whose last request failed.
    failing: Arc<Mutex<BTreeSet<String>>>,
}

impl CollectorClient {
    pub(crate) fn new(config: &OtlpConfig, endpoint: &str) -> Result<Self, OtlpError> {
        let mut agent = Agent::config_builder()
            .http_status_as_error(false)
            // a redirect or a proxy would pass the headers to a host that nobody configured here
            .max_redirects(0)
            .proxy(None)
            .input_buffer_size(BUFFER_BYTES)
            .output_buffer_size(BUFFER_BYTES)
            .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")))
            .timeout_global(Some(EXPORT_TIMEOUT));
        if endpoint.starts_with("https:") {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let tls = TlsConfig::builder()
                .provider(TlsProvider::Rustls)
                .unversioned_rustls_crypto_provider(provider)
                .root_certs(roots::load(config.ca_file.as_deref())?);
            agent = agent.tls_config(tls.build());
        }
        let headers = config.headers.clone();
        Ok(Self { agent: agent.build().new_agent(), headers, failing: Arc::default() })
    }

    /// Sends a request. A response with any status is `Ok`.
    pub(crate) fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let url = request.uri().to_string();
        let outcome = self.exchange(request);
        let failure = match &outcome {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("status {}", response.status())),
            Err(error) => Some(error.to_string()),
        };
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            Some(cause) if failing.insert(url.clone()) => tracing::warn!(
                url,
                cause,
                "cannot export telemetry; check otlp-endpoint, otlp-header and that the collector \
                 accepts OTLP over HTTP, usually on port 4318"
            ),
            None if failing.remove(&url) => tracing::info!(url, "exporting telemetry again"),
            _ => {}
        }
        outcome
    }

    fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (mut head, body) = request.into_parts();
        for (name, value) in &self.headers {
            head.headers.insert(name, value.expose().clone());
        }
        let (head, mut body) = self.agent.run(Request::from_parts(head, &body[..]))?.into_parts();
        // the status decides: an error here would make a delivered batch be sent again
        let body = body.with_config().limit(MAX_RESPONSE_BYTES).read_to_vec().unwrap_or_default();
        Ok(Response::from_parts(head, body.into()))
    }
}

#[async_trait::async_trait]
impl HttpClient for CollectorClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        Ok(self.send(request)?)
    }
}
