//! Forwards a local port to a gateway's admin port.

use super::client::KubeClient;
use super::error::KubeError;
use super::kubectl::parse_error;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use std::net::Ipv4Addr;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio_util::task::AbortOnDropHandle;

/// The admin API port in a gateway pod.
const ADMIN_PORT: u16 = 7444;

/// A port forward that stays open until dropped.
#[derive(Debug)]
pub(crate) enum PortForward {
    /// One request to the API server for each connection.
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
                match Self::forward_to_pod(Api::namespaced(api, client.kubectl.namespace), pod)
                    .await
                {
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

    async fn forward_to_pod(pods: Api<Pod>, pod: &str) -> Result<(Self, u16), KubeError> {
        // Find out now whether it is allowed: later, a refusal only closes the connection.
        drop(pods.portforward(pod, &[ADMIN_PORT]).await?);
        let pod = pod.to_owned();
        Self::listen(move || open_stream(pods.clone(), pod.clone())).await
    }

    /// Relays each connection to a local port over a stream from `dial`, and returns that port.
    pub(super) async fn listen<S, F>(
        dial: impl Fn() -> F + Send + 'static,
    ) -> Result<(Self, u16), KubeError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = Result<S, KubeError>> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(KubeError::unreachable)?;
        let port = listener.local_addr().map_err(KubeError::unreachable)?.port();
        let task = tokio::spawn(async move {
            while let Ok((local, _)) = listener.accept().await {
                tokio::spawn(relay(local, dial()));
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

async fn open_stream(
    pods: Api<Pod>,
    pod: String,
) -> Result<impl AsyncRead + AsyncWrite + Unpin + use<>, KubeError> {
    let stream = pods.portforward(&pod, &[ADMIN_PORT]).await?.take_stream(ADMIN_PORT);
    stream.ok_or_else(|| KubeError::Unreachable(format!("pod {pod} has opened no stream")))
}

/// Relays one connection. A failure closes it, which the admin client reports.
async fn relay<S: AsyncRead + AsyncWrite + Unpin>(
    mut local: TcpStream,
    remote: impl Future<Output = Result<S, KubeError>>,
) {
    let _ = local.set_nodelay(true);
    match remote.await {
        Ok(mut remote) => drop(tokio::io::copy_bidirectional(&mut local, &mut remote).await),
        Err(error) => {
            crate::output::warn(&format!("cannot forward a connection to a gateway: {error}"))
        }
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
