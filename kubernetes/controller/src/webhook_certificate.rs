//! The certificate of the webhook, and the authority that signs it: a Secret that all controllers
//! share and whoever is first makes.

use crate::install_scope::InstallScope;
use crate::secrets::{SecretData, SecretStore};
use anyhow::{Context, Result};
use causeway_identity::{ClusterCa, KeyPair, web_server_config};
use causeway_model::TrustDomain;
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

const LOG_TARGET: &str = "causeway_controller::certificate";

/// The Secret with the authority.
const SECRET: &str = "webhook";
const CERTIFICATES: &str = "ca.crt";
const KEY: &str = "ca.key";
/// The trust domain that the authority's certificate names; nothing else of the mesh believes it.
const DOMAIN: &str = "webhook.causeway.internal";
/// How long a server's certificate is good, and when it is replaced.
const TTL: Duration = Duration::from_secs(30 * 24 * 3600);
const RENEW_BEFORE: Duration = Duration::from_secs(10 * 24 * 3600);
/// How long before its end the authority is replaced.
const REPLACE_CA_BEFORE: Duration = Duration::from_secs(90 * 24 * 3600);
/// How often the Secret and the webhook's configuration are compared with what is in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The TLS configuration of a server, which changes.
pub(crate) type WebhookTls = watch::Receiver<Arc<rustls::ServerConfig>>;

/// What signs, and what clients trust.
struct WebhookCa {
    ca: ClusterCa,
    /// PEM: the certificate of `ca` first, then the one before it.
    trusted: String,
}

impl WebhookCa {
    fn read(data: impl Fn(&str) -> Option<Vec<u8>>) -> Result<Self> {
        let trusted = String::from_utf8(data(CERTIFICATES).context("it has no ca.crt")?)?;
        let root = CertificateDer::from_pem_slice(trusted.as_bytes())?;
        let ca = ClusterCa::from_parts(&root, &data(KEY).context("it has no ca.key")?)?;
        Ok(Self { ca, trusted })
    }

    /// A new one, beside which `before` stays trusted.
    fn create(before: Option<&Self>) -> Result<Self> {
        let ca = ClusterCa::create(&DOMAIN.parse::<TrustDomain>()?, SystemTime::now())?;
        let own = causeway_identity::certificate_pem(ca.root_der());
        let before = before.map(|before| causeway_identity::certificate_pem(before.ca.root_der()));
        Ok(Self { ca, trusted: own + &before.unwrap_or_default() })
    }

    fn expires_soon(&self) -> bool {
        self.ca.expires().duration_since(SystemTime::now()).is_ok_and(|left| left < REPLACE_CA_BEFORE)
            || self.ca.expires() < SystemTime::now()
    }

    fn data(&self) -> SecretData {
        [(CERTIFICATES, self.trusted.clone().into_bytes()), (KEY, self.ca.export_key().to_vec())]
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    fn server_config(&self, names: &[String]) -> Result<Arc<rustls::ServerConfig>> {
        let key = KeyPair::generate()?;
        let chain = self.ca.sign_web(&key.csr()?, names, SystemTime::now(), TTL)?;
        Ok(web_server_config(chain, &key)?)
    }
}

/// The authority that all controllers use now.
async fn authority(secrets: &SecretStore) -> Result<WebhookCa> {
    loop {
        let stored = secrets.get(SECRET).await?;
        let known = match &stored {
            Some(stored) => match WebhookCa::read(|key| stored.get(key).map(<[u8]>::to_vec)) {
                Ok(known) => Some(known),
                Err(error) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        "replacing the webhook's certificate authority, which cannot be read: {error:#}"
                    );
                    None
                }
            },
            None => None,
        };
        if let Some(known) = known.as_ref().filter(|known| !known.expires_soon()) {
            return WebhookCa::read(|key| known.data().remove(key));
        }
        let new = WebhookCa::create(known.as_ref())?;
        if secrets.put(SECRET, stored, new.data()).await? {
            return Ok(new);
        }
        // another controller has made one in the meantime
    }
}

/// The certificates by which servers with such a certificate are known, PEM; nothing before the
/// first controller has made them.
pub(crate) async fn trusted(secrets: &SecretStore) -> Result<Option<String>> {
    let Some(stored) = secrets.get(SECRET).await? else { return Ok(None) };
    Ok(Some(WebhookCa::read(|key| stored.get(key).map(<[u8]>::to_vec))?.trusted))
}

/// Keeps the certificate of this server and the configuration of the webhook up to date.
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
    /// Takes the certificate of a server that is reached as the Service `PREFIX-controller`.
    pub(crate) async fn start(client: &Client, place: &InstallScope) -> Result<(Self, WebhookTls)> {
        let secrets = SecretStore::new(client, place);
        let service = format!("{}.{}.svc", place.object_name("controller"), place.namespace);
        let names = vec![service];
        let authority = authority(&secrets).await.context("the certificate of the webhook")?;
        let (tls, server) = watch::channel(authority.server_config(&names)?);
        let webhook = format!("{}-{}", place.prefix, place.namespace);
        let signed_at = SystemTime::now();
        Ok((Self { client: client.clone(), secrets, names, webhook, authority, signed_at, tls }, server))
    }

    /// Does so until the process ends.
    pub(crate) async fn run(mut self) {
        loop {
            if let Err(error) = self.reconcile().await {
                tracing::warn!(target: LOG_TARGET, "cannot check the webhook's certificate, retrying: {error:#}");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn reconcile(&mut self) -> Result<()> {
        let authority = authority(&self.secrets).await?;
        let is_new = authority.trusted != self.authority.trusted;
        if is_new || self.signed_at.elapsed().is_ok_and(|age| age > TTL - RENEW_BEFORE) {
            self.tls.send_replace(authority.server_config(&self.names)?);
            (self.authority, self.signed_at) = (authority, SystemTime::now());
        }
        set_ca_bundle::<MutatingWebhookConfiguration>(&self.client, &self.webhook, &self.authority.trusted)
            .await?;
        set_ca_bundle::<ValidatingWebhookConfiguration>(&self.client, &self.webhook, &self.authority.trusted)
            .await
    }
}

/// The configuration of webhooks, of either kind.
trait WebhookConfiguration:
    Resource<DynamicType = (), Scope = ClusterResourceScope> + Clone + DeserializeOwned + Debug
{
    /// The name of each webhook, and by which certificates the API server knows it.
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

/// Has the API server trust these certificates when it calls the webhooks of a configuration.
async fn set_ca_bundle<C: WebhookConfiguration>(
    client: &Client,
    name: &str,
    certificates: &str,
) -> Result<()> {
    let api = Api::<C>::all(client.clone());
    let Some(configuration) = api.get_opt(name).await? else { return Ok(()) };
    let webhooks = configuration.bundles();
    if webhooks.iter().all(|(_, bundle)| *bundle == Some(certificates.as_bytes())) {
        return Ok(());
    }
    let bundle = data_encoding::BASE64.encode(certificates.as_bytes());
    let each = |(name, _): &(&str, _)| json!({ "name": name, "clientConfig": { "caBundle": bundle } });
    let patch = json!({ "webhooks": webhooks.iter().map(each).collect::<Vec<_>>() });
    api.patch(name, &PatchParams::default(), &Patch::Strategic(patch)).await?;
    tracing::info!(target: LOG_TARGET, configuration = name, kind = %C::kind(&()), "set the CA bundle of the webhooks");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_read_back_and_its_successor_leaves_it_trusted() {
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
