//! Runs `kubectl` where the built-in client fails, and names it in suggested fixes.

use super::error::KubeError;
use crate::error::CliError;
use hyper::Request;
use std::io::ErrorKind;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// Fragments of kubectl's errors for a context that is not in the kubeconfig.
const UNKNOWN_CONTEXT: [&str; 2] = ["context was not found", "\" does not exist"];

/// `kubectl` bound to a kubeconfig context and a namespace.
///
/// `Display` formats the command prefix as a user would type it.
#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display("kubectl --context {context} -n {namespace}")]
pub(crate) struct Kubectl<'a> {
    /// The kubeconfig context.
    pub(crate) context: &'a str,
    /// The namespace.
    pub(crate) namespace: &'a str,
}

impl<'a> Kubectl<'a> {
    /// The same context with another namespace.
    pub(crate) fn in_namespace(self, namespace: &'a str) -> Self {
        Self { namespace, ..self }
    }

    /// Spawns `kubectl` with piped streams, after the built-in client failed with `cause`.
    pub(super) fn spawn(self, arguments: &[&str], cause: &KubeError) -> Result<Child, KubeError> {
        let spawned = Command::new("kubectl")
            .args(["--context", self.context, "--namespace", self.namespace])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        spawned.map_err(|error| match error.kind() {
            ErrorKind::NotFound => KubeError::KubectlMissing(cause.to_string()),
            _ => KubeError::KubectlNotStarted(error),
        })
    }

    /// Sends a `GET` or `POST` request that failed with `cause`, and returns the response's body.
    pub(super) async fn send(
        self,
        request: &Request<Vec<u8>>,
        cause: &KubeError,
    ) -> Result<String, KubeError> {
        let path = format!("--raw={}", request.uri());
        let mut child = match request.method().is_safe() {
            true => self.spawn(&["get", &path], cause)?,
            false => self.spawn(&["create", &path, "--filename=-"], cause)?,
        };
        if let Some(mut stdin) = child.stdin.take() {
            // If kubectl exits early, its standard error has the reason.
            let _ = stdin.write_all(request.body()).await;
        }
        let output = child.wait_with_output().await.map_err(KubeError::KubectlNotStarted)?;
        if !output.status.success() {
            return Err(parse_error(&output.stderr));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Builds an error with the message `what`, the cause `error` and a suggested fix.
    pub(crate) fn explain(self, error: &KubeError, what: impl Into<String>) -> CliError {
        let failure = |reason| CliError::new(reason, what).cause(error.to_string());
        let fix = match error {
            KubeError::KubectlMissing(_) => {
                return failure("kubectl-missing")
                    .fix(format!("check the context {} in your kubeconfig", self.context))
                    .fix("install kubectl, or use the cluster's context file with --context");
            }
            KubeError::KubectlNotStarted(_) | KubeError::InvalidJson(_) => {
                return failure("kubectl-failed");
            }
            _ if error.is_forbidden() => format!(
                "ask for a Role in {} whose name ends with -viewer, -operator or -admin",
                self.namespace
            ),
            KubeError::Unreachable(text) if UNKNOWN_CONTEXT.iter().any(|s| text.contains(s)) => {
                "list the available contexts with `kubectl config get-contexts`".to_owned()
            }
            _ => format!("check that this works: {self} get pods"),
        };
        failure("kubernetes-unreachable").fix(fix)
    }
}

/// Interprets the standard error of a failed `kubectl`.
pub(super) fn parse_error(stderr: &[u8]) -> KubeError {
    let stderr = String::from_utf8_lossy(stderr);
    let prefixes = ["Error from server", "error upgrading connection"];
    match prefixes.iter().find_map(|prefix| stderr.split_once(prefix)?.1.split_once(": ")) {
        Some((reason, text)) => {
            KubeError::refused(reason.trim_matches([' ', '(', ')']), text.trim())
        }
        None => KubeError::Unreachable(stderr.trim().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_as_it_is_typed() {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        assert_eq!(kubectl.in_namespace("shop").to_string(), "kubectl --context phx -n shop");
    }

    #[test]
    fn kubectl_errors_get_a_suggested_fix() {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        let fix = |error: &KubeError| kubectl.explain(error, "x").fixes.join("; ");
        let failed = |stderr: &str| parse_error(stderr.as_bytes());
        let forbidden = failed(
            "Error from server (Forbidden): pods is forbidden: User \"ana\" cannot list resource \
             \"pods\" in API group \"\" in the namespace \"causeway-system\"",
        );
        assert!(forbidden.is_forbidden() && fix(&forbidden).contains("a Role in causeway-system"));
        let unknown = "Error in configuration: context was not found for specified context: phz";
        for unknown in [failed(unknown), failed("error: context \"phz\" does not exist")] {
            assert!(!unknown.is_forbidden() && fix(&unknown).contains("get-contexts"));
        }
        let away = failed("Unable to connect to the server: dial tcp 10.0.0.1:6443: i/o timeout");
        assert_eq!(
            fix(&away),
            "check that this works: kubectl --context phx -n causeway-system get pods"
        );
        let missing = KubeError::KubectlMissing(String::new());
        assert_eq!(kubectl.explain(&missing, "x").reason.as_str(), "kubectl-missing");
    }
}
