//! Forwards a local port to a gateway's admin port.

use super::client::KubeClient;
use super::error::KubeError;
use super::kubectl::parse_error;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use std::net::Ipv4Addr;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio_util::task::AbortOnDropHandle;

/// The admin API port in a gateway pod.
const ADMIN_PORT: u16 = 7444;

/// A port forward that stays open until dropped.
#[derive(Debug)]
pub(crate) enum PortForward {
    /// One WebSocket for each connection.
    BuiltIn { _listener: AbortOnDropHandle<()> },
    /// `kubectl` can also use SPDY: for proxies that refuse WebSockets, and for Roles that allow
    /// `create` but not `get` on `pods/portforward`.
    Kubectl { _process: Box<Child> },
}

impl PortForward {
    /// Starts forwarding to `pod`, and returns the local port.
    pub(super) async fn open(client: &KubeClient<'_>, pod: &str) -> Result<(Self, u16), KubeError> {
        let cause = match client.built_in.as_ref().cloned() {
            Ok(api) => {
                match Self::listen(Api::namespaced(api, client.kubectl.namespace), pod).await {
                    Ok(opened) => return Ok(opened),
                    Err(error) => &{ error },
                }
            }
            Err(error) => error,
        };
        let pod = format!("pod/{pod}");
        let port = format!(":{ADMIN_PORT}");
        let arguments = ["port-forward", "--address=127.0.0.1", &pod, &port];
        Self::wait_for_kubectl(client.kubectl.spawn(&arguments, cause)?).await
    }

    async fn listen(pods: Api<Pod>, pod: &str) -> Result<(Self, u16), KubeError> {
        // Find out now whether it is allowed: later, a refusal only closes the connection.
        drop(pods.portforward(pod, &[ADMIN_PORT]).await?);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(KubeError::unreachable)?;
        let port = listener.local_addr().map_err(KubeError::unreachable)?.port();
        let pod = pod.to_owned();
        let task = tokio::spawn(async move {
            while let Ok((local, _)) = listener.accept().await {
                tokio::spawn(relay(local, pods.clone(), pod.clone()));
            }
        });
        Ok((Self::BuiltIn { _listener: AbortOnDropHandle::new(task) }, port))
    }

    async fn wait_for_kubectl(mut child: Child) -> Result<(Self, u16), KubeError> {
        let mut line = String::new();
        if let Some(mut output) = child.stdout.take().map(BufReader::new) {
            output.read_line(&mut line).await.map_err(KubeError::KubectlNotStarted)?;
            // Keep reading, because kubectl logs each connection and would exit on a closed pipe.
            tokio::spawn(async move { tokio::io::copy(&mut output, &mut tokio::io::sink()).await });
        }
        if let Some(port) = port(&line) {
            return Ok((Self::Kubectl { _process: Box::new(child) }, port));
        }
        let output = child.wait_with_output().await.map_err(KubeError::KubectlNotStarted)?;
        Err(parse_error(&output.stderr))
    }
}

/// Relays one connection. A failure closes it, which the admin client reports.
async fn relay(mut local: TcpStream, pods: Api<Pod>, pod: String) {
    let _ = local.set_nodelay(true);
    let forwarder = pods.portforward(&pod, &[ADMIN_PORT]).await.map_err(KubeError::from);
    if let Err(error) = &forwarder {
        crate::output::warn(&format!("cannot forward a connection to pod {pod}: {error}"));
    }
    if let Ok(mut forwarder) = forwarder
        && let Some(mut remote) = forwarder.take_stream(ADMIN_PORT)
    {
        let _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await;
    }
}

/// Parses the local port from `Forwarding from 127.0.0.1:40123 -> 7444`.
fn port(line: &str) -> Option<u16> {
    line.split_whitespace().find_map(|word| word.strip_prefix("127.0.0.1:")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_port_is_parsed_from_kubectl_output() {
        assert_eq!(port("Forwarding from 127.0.0.1:40123 -> 7444\n"), Some(40123));
        assert_eq!(port(""), None);
    }
}
