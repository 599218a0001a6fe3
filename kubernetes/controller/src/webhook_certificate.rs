//! The webhook's certificate and its CA. The CA is in a shared Secret, which the first controller
//! creates.

use crate::error_chain::with_causes;
use crate::install_scope::InstallScope;
use crate::secrets::{SecretData, SecretStore};
use causeway_identity::{ClusterCa, IdentityError, KeyPair, web_server_config};
use causeway_model::{ParseError, TrustDomain};
use causeway_runtime::clock::{ClockWatch, is_recent};
use k8s_openapi::ClusterResourceScope;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// The Secret that holds the CA.
const SECRET: &str = "webhook";
const CERTIFICATES: &str = "ca.crt";
const KEY: &str = "ca.key";
/// Trust domain of the CA certificate. Nothing else in the mesh trusts it.
const DOMAIN: &str = "webhook.causeway.internal";
/// Lifetime of the server certificate, and how long before expiry it is renewed.
const TTL: Duration = Duration::from_secs(30 * 24 * 3600);
const RENEW_BEFORE: Duration = Duration::from_secs(10 * 24 * 3600);
/// How long before expiry the CA is replaced.
const REPLACE_CA_BEFORE: Duration = Duration::from_secs(90 * 24 * 3600);
/// Interval between checks of the Secret and the webhook configurations.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The current TLS configuration of the webhook server.
pub(crate) type WebhookTls = watch::Receiver<Arc<rustls::ServerConfig>>;

/// Why the webhook's certificate cannot be loaded, issued or published.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookCertificateError {
    #[error("cannot load the webhook's certificate authority")]
    Load(#[source] Box<Self>),
    #[error("{0} is missing")]
    MissingKey(&'static str),
    #[error(transparent)]
    Encoding(#[from] std::string::FromUtf8Error),
    #[error(transparent)]
    Pem(#[from] rustls_pki_types::pem::Error),
    #[error(transparent)]
    Domain(#[from] ParseError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
}

/// The signing CA and the bundle that clients trust.
struct WebhookCa {
    ca: ClusterCa,
    /// PEM: the certificate of `ca`, then that of the previous CA.
    trusted: String,
}

impl WebhookCa {
    fn read(data: impl Fn(&str) -> Option<Vec<u8>>) -> Result<Self, WebhookCertificateError> {
        let required = |key| data(key).ok_or(WebhookCertificateError::MissingKey(key));
        let trusted = String::from_utf8(required(CERTIFICATES)?)?;
        let root = CertificateDer::from_pem_slice(trusted.as_bytes())?;
        let ca = ClusterCa::from_parts(&root, &required(KEY)?)?;
        Ok(Self { ca, trusted })
    }

    /// Creates a CA. The previous one, `before`, stays in the bundle.
    fn create(before: Option<&Self>) -> Result<Self, WebhookCertificateError> {
        let ca = ClusterCa::create(&DOMAIN.parse::<TrustDomain>()?, SystemTime::now())?;
        let own = causeway_identity::certificate_pem(ca.root_der());
        let before = before.map(|before| causeway_identity::certificate_pem(before.ca.root_der()));
        Ok(Self { ca, trusted: own + &before.unwrap_or_default() })
    }

    fn expires_soon(&self) -> bool {
        self.ca.expires() < SystemTime::now() + REPLACE_CA_BEFORE
    }

    fn data(&self) -> SecretData {
        [(CERTIFICATES, self.trusted.clone().into_bytes()), (KEY, self.ca.export_key().to_vec())]
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    fn server_config(
        &self,
        names: &[String],
    ) -> Result<Arc<rustls::ServerConfig>, WebhookCertificateError> {
        let key = KeyPair::generate()?;
        let chain = self.ca.sign_web(&key.csr()?, names, SystemTime::now(), TTL)?;
        Ok(web_server_config(chain, &key)?)
    }
}

/// Loads the shared CA, creating or replacing it if necessary.
async fn authority(secrets: &SecretStore) -> Result<WebhookCa, WebhookCertificateError> {
    loop {
        let stored = secrets.get(SECRET).await?;
        let mut known = match &stored {
            Some(stored) => match WebhookCa::read(|key| stored.get(key).map(<[u8]>::to_vec)) {
                Ok(known) => Some(known),
                Err(error) => {
                    tracing::warn!(
                        "replacing the webhook's unreadable certificate authority: {}",
                        with_causes(&error)
                    );
                    None
                }
            },
            None => None,
        };
        if let Some(known) = known.take_if(|known| !known.expires_soon()) {
            return Ok(known);
        }
        let new = WebhookCa::create(known.as_ref())?;
        if secrets.put(SECRET, stored, new.data()).await? {
            return Ok(new);
        }
        // Another controller created one first.
    }
}

/// The CA bundle in PEM; `None` until the first controller has created it.
pub(crate) async fn trusted(
    secrets: &SecretStore,
) -> Result<Option<String>, WebhookCertificateError> {
    let Some(stored) = secrets.get(SECRET).await? else { return Ok(None) };
    Ok(Some(WebhookCa::read(|key| stored.get(key).map(<[u8]>::to_vec))?.trusted))
}

/// Keeps the server certificate and the webhook configurations up to date.
pub(crate) struct CertificateManager {
    client: Client,
    secrets: SecretStore,
    names: Vec<String>,
    webhook: String,
    authority: WebhookCa,
    signed_at: SystemTime,
    tls: watch::Sender<Arc<rustls::ServerConfig>>,
}

impl CertificateManager {
    /// Issues a server certificate for the Service `PREFIX-controller`.
    pub(crate) async fn start(
        client: &Client,
        install: &InstallScope,
    ) -> Result<(Self, WebhookTls), WebhookCertificateError> {
        let secrets = SecretStore::new(client, install);
        let service = format!("{}.{}.svc", install.object_name("controller"), install.namespace);
        let names = vec![service];
        let authority = authority(&secrets)
            .await
            .map_err(|error| WebhookCertificateError::Load(error.into()))?;
        let (tls, server) = watch::channel(authority.server_config(&names)?);
        let webhook = format!("{}-{}", install.prefix, install.namespace);
        let signed_at = SystemTime::now();
        Ok((
            Self { client: client.clone(), secrets, names, webhook, authority, signed_at, tls },
            server,
        ))
    }

    /// Reconciles periodically and when the clock jumps, forever.
    pub(crate) async fn run(mut self) {
        let mut clock = ClockWatch::start();
        loop {
            if let Err(error) = self.reconcile().await {
                tracing::warn!(
                    "cannot check the webhook's certificate, retrying: {}",
                    with_causes(&error)
                );
            }
            clock.sleep(CHECK_INTERVAL).await;
        }
    }

    async fn reconcile(&mut self) -> Result<(), WebhookCertificateError> {
        let authority = authority(&self.secrets).await?;
        let is_new = authority.trusted != self.authority.trusted;
        if is_new || !is_recent(self.signed_at, TTL - RENEW_BEFORE) {
            self.tls.send_replace(authority.server_config(&self.names)?);
            self.authority = authority;
            self.signed_at = SystemTime::now();
        }
        set_ca_bundle::<MutatingWebhookConfiguration>(
            &self.client,
            &self.webhook,
            &self.authority.trusted,
        )
        .await?;
        set_ca_bundle::<ValidatingWebhookConfiguration>(
            &self.client,
            &self.webhook,
            &self.authority.trusted,
        )
        .await
    }
}

/// A mutating or validating webhook configuration.
trait WebhookConfiguration:
    Resource<DynamicType = (), Scope = ClusterResourceScope> + Clone + DeserializeOwned + Debug
{
    /// The name and CA bundle of each webhook.
    fn bundles(&self) -> Vec<(&str, Option<&[u8]>)>;
}

impl WebhookConfiguration for MutatingWebhookConfiguration {
    fn bundles(&self) -> Vec<(&str, Option<&[u8]>)> {
        self.webhooks
            .iter()
            .flatten()
            .map(|webhook| (webhook.name.as_str(), bundle(&webhook.client_config)))
            .collect()
    }
}

impl WebhookConfiguration for ValidatingWebhookConfiguration {
    fn bundles(&self) -> Vec<(&str, Option<&[u8]>)> {
        self.webhooks
            .iter()
            .flatten()
            .map(|webhook| (webhook.name.as_str(), bundle(&webhook.client_config)))
            .collect()
    }
}

fn bundle(client: &WebhookClientConfig) -> Option<&[u8]> {
    client.ca_bundle.as_ref().map(|bundle| &*bundle.0)
}

/// Sets the CA bundle of every webhook in a configuration.
async fn set_ca_bundle<C: WebhookConfiguration>(
    client: &Client,
    name: &str,
    certificates: &str,
) -> Result<(), WebhookCertificateError> {
    let api = Api::<C>::all(client.clone());
    let Some(configuration) = api.get_opt(name).await? else { return Ok(()) };
    let webhooks = configuration.bundles();
    if webhooks.iter().all(|(_, bundle)| *bundle == Some(certificates.as_bytes())) {
        return Ok(());
    }
    let bundle = data_encoding::BASE64.encode(certificates.as_bytes());
    let each =
        |(name, _): &(&str, _)| json!({ "name": name, "clientConfig": { "caBundle": bundle } });
    let patch = json!({ "webhooks": webhooks.iter().map(each).collect::<Vec<_>>() });
    api.patch(name, &PatchParams::default(), &Patch::Strategic(patch)).await?;
    tracing::info!(configuration = name, kind = %C::kind(&()), "set the CA bundle of the webhooks");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_round_trips_and_stays_trusted_after_rotation() {
        let first = WebhookCa::create(None).unwrap();
        assert!(!first.expires_soon());
        let read = WebhookCa::read(|key| first.data().remove(key)).unwrap();
        assert_eq!(read.trusted, first.trusted);
        assert!(read.server_config(&["a.b.svc".to_owned()]).is_ok());
        let next = WebhookCa::create(Some(&first)).unwrap();
        assert!(next.trusted.ends_with(&first.trusted) && next.trusted != first.trusted);
        assert!(WebhookCa::read(|_| None).is_err());
    }
}
