//! Client for the admin API of the gateway in this pod. It uses the context file that the gateway
//! writes.

use crate::error_chain::with_causes;
use bytes::Bytes;
use causeway_api::context::ContextFile;
use causeway_api::{ApiProblem, KUBERNETES_HEADER};
use causeway_model::{MaybeKnown, ReasonCode};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use kube::client::Body;
use kube::{Client, Config};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Request timeout. A registry change may have to wait for a leader election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Why an admin API request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GatewayAdminError {
    /// The context file is missing or malformed.
    #[error("the gateway of this pod has not started yet: {0}")]
    Context(String),
    /// The context has an invalid URL, certificate or credential.
    #[error("invalid context in {path}: {cause}")]
    InvalidContext {
        /// The context file.
        path: PathBuf,
        /// What is wrong with it.
        cause: String,
    },
    /// The request failed or timed out.
    #[error("the gateway of this pod does not respond: {0}")]
    Unreachable(String),
    /// The gateway refused the request.
    #[error("{message} ({reason})")]
    Refused {
        /// The machine-readable reason.
        reason: MaybeKnown<ReasonCode>,
        /// The human-readable message.
        message: String,
        /// The response body.
        body: Bytes,
    },
    /// The response is not the expected JSON.
    #[error("cannot parse the gateway's response: {0}")]
    InvalidResponse(#[from] serde_json::Error),
}

impl GatewayAdminError {
    /// The machine-readable reason.
    pub(crate) fn reason(&self) -> MaybeKnown<ReasonCode> {
        match self {
            Self::Refused { reason, .. } => reason.clone(),
            _ => ReasonCode::Unreachable.into(),
        }
    }
}

/// Admin API client. Clones share their connections.
#[derive(Clone)]
pub(crate) struct GatewayAdminApi {
    context: PathBuf,
    client: Arc<Mutex<Option<Client>>>,
}

impl GatewayAdminApi {
    /// Creates a client for the context file at `context`, which need not exist yet.
    pub(crate) fn new(context: PathBuf) -> Self {
        Self { context, client: Arc::default() }
    }

    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<T, GatewayAdminError> {
        Ok(serde_json::from_slice(&self.send(Method::GET, path, Vec::new()).await?)?)
    }

    /// Sends `body` as JSON and parses the response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, GatewayAdminError> {
        Ok(serde_json::from_slice(&self.send(method, path, serde_json::to_vec(body)?).await?)?)
    }

    /// Sends a request and returns the response body.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Bytes, GatewayAdminError> {
        let (status, answer) = match self.exchange(&method, path, &body).await? {
            // The gateway may have replaced the credential and rewritten the context.
            (StatusCode::UNAUTHORIZED, _) => {
                self.reset_client();
                self.exchange(&method, path, &body).await?
            }
            exchanged => exchanged,
        };
        if !method.is_safe() || !status.is_success() {
            let path = path.split('?').next();
            tracing::debug!(%method, path, status = status.as_u16(), "called the gateway");
        }
        if status.is_success() {
            return Ok(answer);
        }
        let problem: ApiProblem = serde_json::from_slice(&answer).unwrap_or_else(|_| ApiProblem {
            reason: "http-error".into(),
            message: format!("{method} {path} returned status {status}"),
        });
        Err(GatewayAdminError::Refused {
            reason: problem.reason,
            message: problem.message,
            body: answer,
        })
    }

    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        body: &[u8],
    ) -> Result<(StatusCode, Bytes), GatewayAdminError> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "localhost")
            .header(KUBERNETES_HEADER, "true")
            .header(CONTENT_TYPE, "application/json")
            .body(Body::from(body.to_vec()))
            .map_err(|error| GatewayAdminError::Unreachable(error.to_string()))?;
        let exchanged = async {
            let response =
                self.client()?.send(request).await.map_err(|error| self.unreachable(&error))?;
            let status = response.status();
            let body =
                response.into_body().collect().await.map_err(|error| self.unreachable(&error))?;
            Ok((status, body.to_bytes()))
        };
        let timed_out = |_| {
            GatewayAdminError::Unreachable(format!(
                "no response to {method} {path} within {REQUEST_TIMEOUT:?}"
            ))
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchanged).await.map_err(timed_out)?
    }

    fn client(&self) -> Result<Client, GatewayAdminError> {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = &*client {
            return Ok(client.clone());
        }
        let new = connect(&self.context)?;
        *client = Some(new.clone());
        Ok(new)
    }

    /// Also drops the client, because a restarted gateway may have a new context.
    fn unreachable(&self, error: &dyn std::error::Error) -> GatewayAdminError {
        self.reset_client();
        GatewayAdminError::Unreachable(with_causes(error))
    }

    fn reset_client(&self) {
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Builds a client from a context file. It connects lazily.
fn connect(path: &Path) -> Result<Client, GatewayAdminError> {
    let context =
        ContextFile::read(path).map_err(|error| GatewayAdminError::Context(error.to_string()))?;
    let unusable =
        |cause: String| GatewayAdminError::InvalidContext { path: path.to_owned(), cause };
    let uri = context
        .admin
        .parse()
        .map_err(|error: http::uri::InvalidUri| unusable(error.to_string()))?;
    let roots: Result<Vec<Vec<u8>>, _> = CertificateDer::pem_slice_iter(context.ca.as_bytes())
        .map(|root| root.map(|root| root.to_vec()))
        .collect();
    let mut credential = HeaderValue::try_from(format!("Bearer {}", context.credential))
        .map_err(|error| unusable(error.to_string()))?;
    credential.set_sensitive(true);
    let mut config = Config::new(uri);
    config.root_cert = Some(roots.map_err(|error| unusable(error.to_string()))?);
    config.headers = vec![(AUTHORIZATION, credential)];
    config.default_retry = false;
    Client::try_from(config).map_err(|error| unusable(error.to_string()))
}

#[cfg(test)]
pub(crate) mod tests {
    use causeway_api::GatewayDetail;
    use serde_json::json;

    pub(crate) fn gateway(
        node: &str,
        name: &str,
        alive: Option<bool>,
        silent: u64,
    ) -> GatewayDetail {
        serde_json::from_value(json!({
            "node": node, "name": name, "role": "gateway", "registry": "voter", "region": "r",
            "zone": "z",
            "cluster_addrs": [], "link_addrs": [], "alive": alive, "rtt_us": null,
            "draining": false, "lag": null,
            "attached": null, "packets_per_second": null, "release": null, "up_seconds": null,
            "heard_ms_ago": silent,
        }))
        .unwrap()
    }
}
