//! A port of a gateway's pod that `kubectl` forwards to this machine.

use super::gateway::unreachable_message;
use super::kubectl::{Kubectl, KubectlError};
use anyhow::Result;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};

/// The port of the admin API in the pod of a gateway.
const ADMIN_PORT: u16 = 7444;

/// A port that is forwarded until this is dropped.
#[derive(Debug)]
pub(crate) struct PortForward {
    kubectl: Child,
    /// It writes a line for each connection, and would end if nobody held the other end.
    output: Option<BufReader<ChildStdout>>,
}

impl Drop for PortForward {
    fn drop(&mut self) {
        // it may have ended already
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

impl PortForward {
    /// Begins to forward the port of this pod.
    pub(super) fn start(kubectl: Kubectl<'_>, pod: &str) -> Result<Self> {
        let (pod, port) = (format!("pod/{pod}"), format!(":{ADMIN_PORT}"));
        let arguments = ["port-forward", "--address=127.0.0.1", &pod, &port];
        let spawned = kubectl.spawn(&arguments, Stdio::null());
        let mut child = spawned.map_err(|error| kubectl.explain(&error, unreachable_message(kubectl)))?;
        let output = child.stdout.take().map(BufReader::new);
        Ok(Self { kubectl: child, output })
    }

    /// Waits until the port is open, and says which one it is.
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

/// The port in `Forwarding from 127.0.0.1:40123 -> 7444`.
fn port(line: &str) -> Option<u16> {
    line.split_whitespace().find_map(|word| word.strip_prefix("127.0.0.1:")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_that_on_this_machine() {
        assert_eq!(port("Forwarding from 127.0.0.1:40123 -> 7444\n"), Some(40123));
        assert_eq!(port(""), None);
    }
}
