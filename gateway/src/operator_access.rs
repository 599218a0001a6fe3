//! Keeps the admin API's certificate and the CLI context up to date as roots rotate and gateways
//! change.

mod admin_addresses;

use crate::error::GatewayError;
use crate::svid_renewal::signer_revision;
use admin_addresses::AdminAddresses;
use causeway_api::context::{
    ContextError, ContextFile, MAX_FALLBACK_ADDRS, context_dir, context_path,
};
use causeway_gateway_admin as admin;
use causeway_gateway_state::config::GatewayConfig;
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState};
use causeway_identity::{KeyPair, certificate_pem, web_server_config};
use causeway_model::{GatewayRole, HostPort, Revision};
use causeway_runtime::clock::{is_recent, next_tick};
use causeway_runtime::{bind_tcp, serve_https};
use rustls::ServerConfig;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// Lifetime of the admin API's certificate. It is reissued at every start, when the active root
/// changes, and before it expires.
const CERT_TTL: Duration = Duration::from_secs(365 * 24 * 3600);
/// Age at which the certificate is reissued.
const CERT_RENEW_AFTER: Duration = Duration::from_secs(240 * 24 * 3600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Serves the admin API at `addr` and writes the context. Does nothing on a forwarder.
pub(crate) fn serve(
    state: &GatewayState,
    peers: &ClusterPeers,
    config: &GatewayConfig,
    addr: SocketAddr,
) -> Result<(), GatewayError> {
    if state.replica.node.role() == GatewayRole::Forwarder {
        tracing::warn!(
            "a forwarder holds no signing key and serves no admin API: --admin is ignored"
        );
        return Ok(());
    }
    let credential = state.replica.seal_keys()?.credential(&[]);
    let listener = bind_tcp("admin API (HTTPS)", "--admin", addr)?;
    let local = listener.local_addr()?;
    let names = AdminAddresses::new(local, &config.admin_names, &state.replica.node.facts());
    if let Some(reached) = &names.external {
        // Only set once, at startup.
        let _ = state.status.admin.set(reached.clone());
    }
    // Read before issuing the certificate, so that no change is missed.
    let signed_by = signer_revision(&state.replica.catalog());
    let (tls, reloads) = watch::channel(issue_tls_config(&state.replica, &names.cert_names)?);
    let router = admin::router(state.clone(), peers.clone(), credential.clone());
    state
        .tasks
        .spawn_critical("admin API", serve_https(listener, reloads, router, state.tasks.token()));
    let here = || HostPort::from(SocketAddr::from((Ipv4Addr::LOCALHOST, local.port())));
    let mut context =
        ContextWriter::new(state, config, &names.external.unwrap_or_else(here), credential);
    // scripts use the context as soon as the gateway is ready
    context.write_if_changed(state);
    state.tasks.spawn_critical(
        "operator access",
        run(state.clone(), names.cert_names, tls, signed_by, context),
    );
    Ok(())
}

/// Builds a TLS configuration with a new certificate for `names` from the active root.
fn issue_tls_config(
    replica: &ClusterReplica,
    names: &[String],
) -> Result<Arc<ServerConfig>, GatewayError> {
    let key = KeyPair::generate()?;
    let chain = replica.ca()?.sign_web(&key.csr()?, names, SystemTime::now(), CERT_TTL)?;
    Ok(web_server_config(chain, &key)?)
}

/// Updates the certificate and the context until shutdown. `signed_by` is the revision that
/// activated the root of the current certificate.
async fn run(
    state: GatewayState,
    names: Vec<String>,
    tls: watch::Sender<Arc<ServerConfig>>,
    mut signed_by: Option<Revision>,
    mut context: ContextWriter,
) {
    let stop = state.tasks.token();
    let mut signed = SystemTime::now();
    loop {
        context.write_if_changed(&state);
        tokio::select! {
            () = next_tick(POLL_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
        let signs = signer_revision(&state.replica.catalog());
        if signs == signed_by && is_recent(signed, CERT_RENEW_AFTER) {
            continue;
        }
        match issue_tls_config(&state.replica, &names) {
            Ok(config) => {
                tls.send_replace(config);
                signed_by = signs;
                signed = SystemTime::now();
                tracing::info!("the admin API has a new certificate");
            }
            Err(error) => {
                tracing::warn!(
                    "cannot renew the admin API's certificate; keeping the current one: {error}"
                )
            }
        }
    }
}

/// Writes this gateway's CLI context. The first gateway defaults to the cluster's name. Others
/// write one only if given a name.
struct ContextWriter {
    name: Option<String>,
    admin: String,
    /// The cluster's original shared credential.
    credential: String,
    /// Context directory inside the data directory, used if the usual one is not writable.
    fallback_dir: PathBuf,
    written: Option<ContextFile>,
    failed: bool,
}

impl ContextWriter {
    fn new(
        state: &GatewayState,
        config: &GatewayConfig,
        admin: &HostPort,
        credential: String,
    ) -> Self {
        let joined = config.join.is_some()
            || state.replica.node.seeds().iter().all(|seed| seed.node != state.replica.node.id());
        let name = match &config.context {
            None if joined => None,
            None => Some(state.replica.node.cluster().name.to_string()),
            name => name.clone(),
        };
        let fallback_dir = config.data_dir.join("contexts");
        Self { name, admin: url(admin), credential, fallback_dir, written: None, failed: false }
    }

    /// The context that should be on disk.
    fn desired(&self, state: &GatewayState) -> ContextFile {
        let catalog = state.replica.catalog();
        let roots = state.replica.own_bundle(&catalog).roots;
        let others = state.siblings.read().admin_addrs();
        ContextFile {
            admin: self.admin.clone(),
            credential: admin::shared_credential(&state.replica, &catalog, &self.credential),
            ca: roots.iter().map(|root| certificate_pem(root)).collect(),
            also: others.iter().map(url).filter(|url| *url != self.admin).collect(),
        }
    }

    fn write_if_changed(&mut self, state: &GatewayState) {
        let Some(name) = &self.name else { return };
        let desired = self.desired(state);
        // A gateway that is briefly down stays in the context.
        let up_to_date = self.written.as_ref().is_some_and(|written| {
            let full = written.also.len() >= MAX_FALLBACK_ADDRS;
            let same = written.ca == desired.ca && written.credential == desired.credential;
            same && (full || desired.also.iter().all(|url| written.also.contains(url)))
        });
        // The credential is empty until a new seal key has arrived.
        if up_to_date || desired.credential.is_empty() {
            return;
        }
        let usual = context_dir(|name| std::env::var_os(name))
            .and_then(|dir| write(&dir, name, desired.clone()));
        let fallback_dir = self.fallback_dir.clone();
        let written = usual.or_else(|error| {
            tracing::debug!(%error, "writing the CLI context to the fallback directory");
            write(&fallback_dir, name, desired).map_err(|second| {
                tracing::debug!(error = %second, "cannot write to the fallback directory");
                error
            })
        });
        let (path, written) = match written {
            Ok(done) => done,
            Err(error) => {
                if !std::mem::replace(&mut self.failed, true) {
                    tracing::warn!(
                        context = name, %error,
                        "cannot write the CLI context; retrying"
                    );
                }
                return;
            }
        };
        if path.starts_with(&fallback_dir) {
            tracing::warn!(
                context = name, path = %path.display(),
                "the CLI context is in the data directory, because its usual directory is not \
                 writable: copy it to the operators' ~/.config/causeway/contexts, or run \
                 `CAUSEWAY_CONTEXT_DIR={} causeway status` here",
                fallback_dir.display()
            );
        } else {
            tracing::info!(context = name, path = %path.display(), "CLI context written");
        }
        self.written = Some(written);
        self.failed = false;
    }
}

fn url(addr: &impl std::fmt::Display) -> String {
    format!("https://{addr}")
}

/// Writes `context` as `name` in `dir`. Returns its path and final contents.
fn write(
    dir: &Path,
    name: &str,
    mut context: ContextFile,
) -> Result<(PathBuf, ContextFile), ContextError> {
    let path = context_path(dir, name)?;
    merge_or_back_up(&path, &mut context)?;
    context.write(&path)?;
    Ok((path, context))
}

/// Whether `url` has a wildcard address, as contexts from earlier releases may.
fn is_unspecified(url: &str) -> bool {
    let addr = url.strip_prefix("https://").and_then(|addr| addr.parse::<HostPort>().ok());
    addr.is_some_and(|addr| addr.is_unspecified())
}

/// Backs up an existing context for another cluster. For the same cluster, keeps its fallback
/// gateways, which an operator may have added.
fn merge_or_back_up(path: &Path, context: &mut ContextFile) -> Result<(), ContextError> {
    let old = match ContextFile::read(path) {
        Ok(old) => old,
        Err(error) => {
            tracing::debug!(?path, reason = %error.reason(), "no earlier CLI context to keep");
            return Ok(());
        }
    };
    // Either may differ: the roots after a rotation, the credential after a replacement.
    if old.credential == context.credential || old.ca == context.ca {
        let others = old.also.into_iter().chain([old.admin]);
        let others = others.filter(|url| *url != context.admin && !is_unspecified(url));
        // Live gateways come first.
        let mut seen = BTreeSet::new();
        let all = context.also.drain(..).chain(others).filter(|url| seen.insert(url.clone()));
        context.also = all.take(MAX_FALLBACK_ADDRS).collect();
        return Ok(());
    }
    let kept = path.with_extension("toml.old");
    tracing::warn!(
        kept = %kept.display(),
        "a CLI context with this name belonged to another cluster; saved it under another name"
    );
    old.write(&kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(admin: &str, credential: &str, also: &[&str]) -> ContextFile {
        ContextFile {
            admin: admin.into(),
            credential: credential.into(),
            ca: "pem".into(),
            also: also.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn a_wildcard_address_is_removed_from_the_context() {
        let folder = tempfile::tempdir().unwrap();
        let old = context("https://0.0.0.0:7444", "iad", &["https://[::]:7444", "https://b:1"]);
        old.write(&folder.path().join("iad.toml")).unwrap();
        let (_, new) = write(folder.path(), "iad", context("https://a:1", "iad", &[])).unwrap();
        assert_eq!((new.admin.as_str(), new.also), ("https://a:1", vec!["https://b:1".to_owned()]));
    }

    #[test]
    fn a_context_of_the_same_cluster_is_merged_and_another_is_backed_up() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("iad.toml");
        let write = |context| super::write(folder.path(), "iad", context);
        let (_, first) = write(context("https://a:1", "iad", &[])).unwrap();
        assert_eq!(ContextFile::read(&path).unwrap(), first);
        let (_, second) = write(context("https://b:1", "iad", &["https://c:1"])).unwrap();
        assert_eq!(second.also, ["https://c:1", "https://a:1"]);
        let (_, replaced) = write(context("https://b:1", "iad-2", &[])).unwrap();
        assert_eq!(replaced.also, ["https://c:1", "https://a:1"]);
        let other = ContextFile { ca: "other".into(), ..context("https://z:1", "phx", &[]) };
        let (_, third) = write(other).unwrap();
        assert_eq!((third.also.len(), ContextFile::read(&path).unwrap()), (0, third));
        assert_eq!(ContextFile::read(&path.with_extension("toml.old")).unwrap(), replaced);
    }
}
