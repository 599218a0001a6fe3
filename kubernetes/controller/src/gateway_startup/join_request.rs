//! Requests a join token from the controller of a working gateway.

use crate::gateway_join::AUDIENCE;
use crate::install_scope::InstallScope;
use crate::secrets::SecretStore;
use crate::webhook_certificate::{self, WebhookCertificateError};
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderValue, Request};
use http_body_util::BodyExt;
use kube::client::Body;
use kube::{Client, Config};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout of one attempt.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Why an attempt returned no token.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinTokenRequestError {
    #[error("there is no other gateway yet")]
    NoGateway,
    #[error("reading the service-account token for {AUDIENCE} from {}", path.display())]
    TokenFile { path: PathBuf, source: std::io::Error },
    #[error("the join request timed out")]
    TimedOut,
    /// The body of the controller's response.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Certificate(#[from] WebhookCertificateError),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Transport(#[from] kube::Error),
}

/// Exchanges the service-account token in `token_file` for a join token.
pub(super) async fn request_token(
    token_file: &Path,
    install: &InstallScope,
    secrets: &SecretStore,
) -> Result<String, JoinTokenRequestError> {
    let trusted =
        webhook_certificate::trusted(secrets).await?.ok_or(JoinTokenRequestError::NoGateway)?;
    let roots: Result<Vec<Vec<u8>>, _> = CertificateDer::pem_slice_iter(trusted.as_bytes())
        .map(|root| root.map(|root| root.to_vec()))
        .collect();
    let token = std::fs::read_to_string(token_file).map_err(|source| {
        JoinTokenRequestError::TokenFile { path: token_file.to_owned(), source }
    })?;
    let service = format!("{}.{}.svc", install.object_name("controller"), install.namespace);
    let mut config =
        Config::new(format!("https://{service}").parse::<http::Uri>().map_err(http::Error::from)?);
    config.root_cert = Some(roots.map_err(WebhookCertificateError::from)?);
    config.connect_timeout = Some(Duration::from_secs(3));
    config.default_retry = false;
    let mut credential =
        HeaderValue::try_from(format!("Bearer {}", token.trim())).map_err(http::Error::from)?;
    credential.set_sensitive(true);
    let request = Request::post("/join").header(HOST, service).header(AUTHORIZATION, credential);
    let client = Client::try_from(config)?;
    let exchange = async {
        let response = client.send(request.body(Body::empty())?).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        if status.is_success() { Ok(text) } else { Err(JoinTokenRequestError::Refused(text)) }
    };
    tokio::time::timeout(JOIN_TIMEOUT, exchange)
        .await
        .map_err(|_| JoinTokenRequestError::TimedOut)?
}
