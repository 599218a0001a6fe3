//! Clusters on Kubernetes, reached through its API server by `kubectl`: with the user's kubeconfig and
//! nothing else.
//!
//! Which Secret with a credential the user may read is for Kubernetes to decide, and so is whether a port of
//! a gateway may be forwarded.

mod credential;
mod gateway;
mod kubectl;
mod object;
mod port_forward;

pub(crate) use gateway::{INSTALLATION_SELECTOR, KubectlGatewayPod};
pub(crate) use kubectl::{Kubectl, KubectlError, KubectlProcess};
pub(crate) use object::{condition, container_statuses, items, label, text, timestamp};
pub(crate) use port_forward::PortForward;

use crate::context::AdminContext;
use anyhow::Result;
use causeway_gateway::context::ContextFile;
use std::path::PathBuf;
use std::sync::Arc;

/// The flags for a cluster on Kubernetes.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct KubeClusterArgs {
    /// A cluster on Kubernetes, by its context in the kubeconfig: kubectl forwards a port of a gateway
    #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["context", "admin", "credential", "ca"])]
    pub(crate) kube_context: Option<String>,
    /// The namespace that Causeway is installed in there
    #[arg(long, value_name = "NS", default_value = "causeway-system", requires = "kube_context")]
    pub(crate) kube_namespace: String,
}

/// The mesh cluster that `context` of the kubeconfig leads to.
pub(crate) fn connect(context: &str, namespace: &str) -> Result<AdminContext> {
    let kubectl = Kubectl { context, namespace };
    let gateway = KubectlGatewayPod::find(kubectl)?;
    // both take a while, so the port is forwarded while the credential is read
    let forwarding = PortForward::start(kubectl, &gateway.name)?;
    let file = credential::read(kubectl, &gateway.prefix)?;
    let (forward, port) = forwarding.wait_open(kubectl)?;
    let file = ContextFile { admin: format!("https://127.0.0.1:{port}"), also: Vec::new(), ..file };
    let origin = format!("Kubernetes context {context}");
    Ok(AdminContext { origin, path: PathBuf::new(), file, _forward: Some(Arc::new(forward)) })
}
