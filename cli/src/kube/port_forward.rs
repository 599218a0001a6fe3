//! `kubectl port-forward` to a gateway's admin port.

use super::gateway::unreachable_message;
use super::kubectl::{Kubectl, KubectlError};
use anyhow::Result;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};

/// The admin API port in a gateway pod.
const ADMIN_PORT: u16 = 7444;

/// A port forward that stays open until dropped.
#[derive(Debug)]
pub(crate) struct PortForward {
    kubectl: Child,
    /// Kept open because kubectl logs each connection and would exit on a closed pipe.
    output: Option<BufReader<ChildStdout>>,
}

impl Drop for PortForward {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

impl PortForward {
    /// Starts forwarding to `pod`.
    pub(super) fn start(kubectl: Kubectl<'_>, pod: &str) -> Result<Self> {
        let (pod, port) = (format!("pod/{pod}"), format!(":{ADMIN_PORT}"));
        let arguments = ["port-forward", "--address=127.0.0.1", &pod, &port];
        let spawned = kubectl.spawn(&arguments, Stdio::null());
        let mut child =
            spawned.map_err(|error| kubectl.explain(&error, unreachable_message(kubectl)))?;
        let output = child.stdout.take().map(BufReader::new);
        Ok(Self { kubectl: child, output })
    }

    /// Waits until the local port is open and returns it.
    pub(super) fn wait_open(mut self, kubectl: Kubectl<'_>) -> Result<(Self, u16)> {
        let mut line = String::new();
        if let Some(output) = &mut self.output {
            output.read_line(&mut line)?;
        }
        if let Some(port) = port(&line) {
            return Ok((self, port));
        }
        let mut stderr = String::new();
        if let Some(errors) = &mut self.kubectl.stderr {
            errors.read_to_string(&mut stderr)?;
        }
        let error = KubectlError::Failed(stderr.trim().to_owned());
        Err(kubectl.explain(&error, unreachable_message(kubectl)).into())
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
