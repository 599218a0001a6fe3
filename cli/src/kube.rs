//! Access to clusters on Kubernetes through `kubectl`, using only the user's kubeconfig.
//!
//! Kubernetes RBAC decides which credential Secret the user can read and whether port forwarding is
//! allowed.

mod credential;
mod gateway;
mod kubectl;
mod object;
mod port_forward;

pub(crate) use gateway::{INSTALLATION_SELECTOR, KubectlGatewayPod};
pub(crate) use kubectl::{Kubectl, KubectlError, KubectlProcess};
pub(crate) use object::{condition, container_statuses, items, label, text, timestamp};
pub(crate) use port_forward::PortForward;

use anyhow::Result;
use causeway_api::context::ContextFile;

/// Flags that select a cluster on Kubernetes.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct KubeClusterArgs {
    /// The kubeconfig context of a cluster on Kubernetes; uses kubectl to port-forward to a gateway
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
    let gateway = KubectlGatewayPod::find(kubectl)?;
    // Both steps are slow, so start the port forward before reading the credential.
    let forwarding = PortForward::start(kubectl, &gateway.name)?;
    let file = credential::read(kubectl, &gateway.prefix)?;
    let (forward, port) = forwarding.wait_open(kubectl)?;
    let file = ContextFile { admin: format!("https://127.0.0.1:{port}"), also: Vec::new(), ..file };
    Ok((file, forward))
}
