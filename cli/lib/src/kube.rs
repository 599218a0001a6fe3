//! Access to clusters on Kubernetes, using only the user's kubeconfig.
//!
//! Kubernetes RBAC decides which credential Secret the user can read and whether port forwarding is
//! allowed. A user who may do neither can get access to one namespace (`team_access.rs`).

mod client;
mod credential;
mod error;
mod gateway;
mod kubeconfig;
mod kubectl;
pub(crate) mod object;
mod port_forward;
mod team_access;
mod verifier;

pub(crate) use client::{KubeClient, with_client};
pub(crate) use error::KubeError;
pub(crate) use gateway::{INSTALLATION_SELECTOR, SelectedGatewayPod};
pub(crate) use kubectl::Kubectl;
pub(crate) use port_forward::PortForward;
pub(crate) use team_access::note_namespace;

use crate::error::CliError;
use anyhow::Result;
use causeway_api::context::ContextFile;
use causeway_model::Label;

/// Flags that select a cluster on Kubernetes.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct KubeClusterArgs {
    /// The kubeconfig context of a cluster on Kubernetes; forwards a port to a gateway
    #[arg(
        long, value_name = "CONTEXT", conflicts_with_all = ["context", "admin", "credential", "ca"]
    )]
    pub(crate) kube_context: Vec<String>,
    /// The Kubernetes namespace where Causeway is installed
    #[arg(long, value_name = "NS", default_value = "causeway-system", requires = "kube_context")]
    pub(crate) kube_namespace: String,
    /// Your team's namespace, if you have no Role in Causeway's [default: that of the command or
    /// context]
    // read by `note_namespace`
    #[arg(long, value_name = "NS", requires = "kube_context")]
    kube_team: Option<Label>,
}

/// Reads a credential and opens a port forward to a gateway in the kubeconfig context.
pub(crate) fn connect(context: &str, namespace: &str) -> Result<(ContextFile, PortForward)> {
    let kubectl = Kubectl { context, namespace };
    with_client(kubectl, async |client| {
        let (file, forward, port) = match connect_with_role(client).await {
            Err(error) if is_denied(&error) => team_access::connect(client).await?.ok_or(error)?,
            connected => connected?,
        };
        let admin = format!("https://127.0.0.1:{port}");
        Ok((ContextFile { admin, also: Vec::new(), ..file }, forward))
    })
}

/// Uses a Role in Causeway's namespace. Also returns the forward's port.
async fn connect_with_role(client: &KubeClient<'_>) -> Result<(ContextFile, PortForward, u16)> {
    let gateway = SelectedGatewayPod::find(client).await?;
    // Both steps are slow, so they run concurrently.
    let (file, forward) = tokio::join!(
        credential::read(client, &gateway.prefix),
        PortForward::open(client, &gateway.name),
    );
    let file = file?;
    let (forward, port) = forward.map_err(|error| gateway::unreachable(client.kubectl, &error))?;
    Ok((file, forward, port))
}

/// Whether Kubernetes has refused everything that `error` lists, and nothing is left to try. A Role
/// that refuses WebSockets may still work with `kubectl`.
fn is_denied(error: &anyhow::Error) -> bool {
    error.downcast_ref::<CliError>().is_some_and(|CliError { reason, causes, .. }| {
        reason.as_str() != "kubectl-missing"
            && !causes.is_empty()
            && causes.iter().all(|cause| error::is_forbidden(cause))
    })
}
