//! Access to clusters on Kubernetes, using only the user's kubeconfig.
//!
//! Kubernetes RBAC decides which credential Secret the user can read and whether port forwarding is
//! allowed.

mod client;
mod credential;
mod error;
mod gateway;
mod kubeconfig;
mod kubectl;
pub(crate) mod object;
mod port_forward;
mod verifier;

pub(crate) use client::{KubeClient, with_client};
pub(crate) use error::KubeError;
pub(crate) use gateway::{INSTALLATION_SELECTOR, SelectedGatewayPod};
pub(crate) use kubectl::Kubectl;
pub(crate) use port_forward::PortForward;

use anyhow::Result;
use causeway_api::context::ContextFile;

/// Flags that select a cluster on Kubernetes.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct KubeClusterArgs {
    /// The kubeconfig context of a cluster on Kubernetes; forwards a port to a gateway
    #[arg(
        long, value_name = "CONTEXT", conflicts_with_all = ["context", "admin", "credential", "ca"]
    )]
    pub(crate) kube_context: Option<String>,
    /// The Kubernetes namespace where Causeway is installed
    #[arg(long, value_name = "NS", default_value = "causeway-system", requires = "kube_context")]
    pub(crate) kube_namespace: String,
}

/// Reads a credential and opens a port forward to a gateway in the kubeconfig context.
pub(crate) fn connect(context: &str, namespace: &str) -> Result<(ContextFile, PortForward)> {
    let kubectl = Kubectl { context, namespace };
    with_client(kubectl, async |client| {
        let gateway = SelectedGatewayPod::find(client).await?;
        // Both steps are slow, so they run concurrently.
        let (file, forward) = tokio::join!(
            credential::read(client, &gateway.prefix),
            PortForward::open(client, &gateway.name),
        );
        let file = file?;
        let (forward, port) = forward.map_err(|error| gateway::unreachable(kubectl, &error))?;
        let admin = format!("https://127.0.0.1:{port}");
        Ok((ContextFile { admin, also: Vec::new(), ..file }, forward))
    })
}
