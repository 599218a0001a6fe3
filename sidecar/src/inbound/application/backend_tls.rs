//! TLS from an ingress to a backend.

use crate::shared_socket::SharedSocket;
use causeway_http::AppHttpVersion;
use causeway_identity::{PublicCertificate, backend_client_config, parse_authorities};
use causeway_model::ingress::{BackendAuthorities, BackendTls};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use std::error::Error;
use std::io;
use std::sync::{Arc, LazyLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "skipped CA certificates of this machine");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    roots
});

struct ClientConfigs {
    name: ServerName<'static>,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
}

/// The TLS settings of one backend.
pub(crate) struct BackendTlsClient {
    /// Tells its connections from those that other settings have verified.
    pub(super) id: u64,
    /// The error says why no connection can be verified.
    configs: Result<ClientConfigs, String>,
}

impl BackendTlsClient {
    pub(super) fn new(spec: &BackendTls) -> Self {
        Self { id: rand::random(), configs: configs(spec).map_err(|error| error.to_string()) }
    }

    pub(crate) async fn connect(
        &self,
        tcp: Arc<TcpStream>,
        version: AppHttpVersion,
    ) -> io::Result<TlsStream<SharedSocket<TcpStream>>> {
        let configs = self.configs.as_ref().map_err(|why| io::Error::other(why.clone()))?;
        let config = match version {
            AppHttpVersion::Http1 => &configs.http1,
            AppHttpVersion::Http2 => &configs.http2,
        };
        let connector = TlsConnector::from(Arc::clone(config));
        connector.connect(configs.name.clone(), SharedSocket(tcp)).await
    }
}

fn configs(spec: &BackendTls) -> Result<ClientConfigs, Box<dyn Error>> {
    let roots = match &spec.authorities {
        BackendAuthorities::System => SYSTEM_ROOTS.clone(),
        BackendAuthorities::Pem(pem) => parse_authorities(pem)?,
        BackendAuthorities::Invalid(why) => return Err(why.as_str().into()),
    };
    let own = spec.client_certificate.as_ref().map(|pem| PublicCertificate::from_pem(pem, pem));
    let names = spec.alternative_names.clone();
    let config = backend_client_config(roots, names, own.transpose()?.as_ref())?;
    let offering = |protocols: &[&str]| {
        let mut config = config.clone();
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Arc::new(config)
    };
    Ok(ClientConfigs {
        name: spec.hostname.clone().try_into()?,
        http1: offering(&["http/1.1"]),
        http2: offering(&["h2", "http/1.1"]),
    })
}
