//! Builds a client from the user's kubeconfig, with the rules of `kubectl` where `kube` has others.

use super::error::KubeError;
use super::verifier::ApiServerVerifier;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use kube::config::{ExecInteractiveMode, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use rustls::pki_types::ServerName;
use std::net::IpAddr;
use std::sync::Arc;

/// Builds the client for `context`, and runs its credential plugin. Requires a runtime.
pub(super) fn client(context: &str) -> Result<Client, KubeError> {
    let mut config = load(context).map_err(KubeError::unreachable)?;
    let is_direct = config.proxy_url.is_none() && !config.accept_invalid_certs;
    let roots = match &config.root_cert {
        Some(roots) if is_direct => roots,
        _ => return Ok(Client::try_from(config)?),
    };
    // `kube` has no setting for the verifier, so assemble its layers here.
    let auth = config.auth_layer()?;
    if auth.is_some() {
        // The plugin returned a token, so do not run it again for a client certificate.
        config.auth_info.exec = None;
    }
    let mut tls = config.rustls_client_config()?;
    let verifier = ApiServerVerifier::new(roots, Arc::clone(tls.crypto_provider()))
        .map_err(KubeError::unreachable)?;
    tls.dangerous().set_certificate_verifier(Arc::new(verifier));
    let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let name = ServerName::try_from(name).map_err(KubeError::unreachable)?;
        https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let mut connector =
        hyper_timeout::TimeoutConnector::new(https.enable_http1().wrap_connector(tcp));
    connector.set_connect_timeout(config.connect_timeout);
    let service = tower::ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(auth)
        .layer(config.extra_headers_layer()?)
        .map_err(tower::BoxError::from)
        .service(legacy::Builder::new(TokioExecutor::new()).build::<_, Body>(connector));
    Ok(Client::new(service, config.default_namespace))
}

fn load(context: &str) -> Result<Config, KubeconfigError> {
    let mut file = read_files()?;
    if !context.is_empty() {
        file.current_context = Some(context.to_owned());
    }
    let proxy = proxy_url(&file).map(str::parse).transpose();
    let proxy = proxy.map_err(KubeconfigError::ParseProxyUrl)?;
    let mut config = Config::try_from(file)?;
    // `NO_PROXY` does not apply to `proxy-url`, nor `HTTPS_PROXY` to this machine.
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    config.proxy_url = if is_local { proxy } else { proxy.or(config.proxy_url) };
    // Retries would delay the report of an unavailable server by minutes.
    config.default_retry = false;
    if config.cluster_url.scheme_str() != Some("https") {
        // Credentials are only sent over TLS.
        let user = &mut config.auth_info;
        user.token = None;
        user.token_file = None;
        user.password = None;
        user.exec = None;
        user.auth_provider = None;
    }
    if let Some(plugin) = &mut config.auth_info.exec {
        // Standard input belongs to the command.
        plugin.interactive_mode = Some(ExecInteractiveMode::Never);
    }
    Ok(config)
}

/// Merges the files in `$KUBECONFIG` that exist, or reads the default file.
fn read_files() -> Result<Kubeconfig, KubeconfigError> {
    let Some(paths) = std::env::var_os("KUBECONFIG").filter(|paths| !paths.is_empty()) else {
        return Kubeconfig::read();
    };
    let mut paths = std::env::split_paths(&paths).filter(|path| path.exists());
    paths.try_fold(Kubeconfig::default(), |all, path| all.merge(Kubeconfig::read_from(path)?))
}

/// The `proxy-url` of the current context's cluster.
fn proxy_url(file: &Kubeconfig) -> Option<&str> {
    let current = file.current_context.as_ref()?;
    let context = file.contexts.iter().find(|one| one.name == *current)?.context.as_ref()?;
    let cluster = file.clusters.iter().find(|one| one.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.as_deref().filter(|url| !url.is_empty())
}
