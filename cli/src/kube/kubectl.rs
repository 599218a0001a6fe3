//! Runs `kubectl` and interprets its output and errors.

use crate::error::CliError;
use serde_json::Value;
use std::io::{ErrorKind, Write as _};
use std::process::{Child, Command, Output, Stdio};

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

/// Why a `kubectl` command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KubectlError {
    /// `kubectl` is not installed.
    #[error("kubectl not found; --kube-context requires it")]
    Missing,
    /// The process could not be started.
    #[error("cannot start kubectl: {0}")]
    NotStarted(std::io::Error),
    /// The command failed or the API server refused it. Contains its standard error.
    #[error("{0}")]
    Failed(String),
    /// The output is not valid JSON.
    #[error("cannot parse kubectl output: {0}")]
    InvalidJson(serde_json::Error),
}

/// A started `kubectl` command. Collecting its output later lets several run concurrently.
#[derive(Debug)]
pub(crate) struct KubectlProcess(Result<Child, KubectlError>);

impl<'a> Kubectl<'a> {
    /// The same context with another namespace.
    pub(crate) fn in_namespace(self, namespace: &'a str) -> Self {
        Self { namespace, ..self }
    }

    /// Spawns `kubectl` with piped standard output and standard error.
    pub(super) fn spawn(self, arguments: &[&str], stdin: Stdio) -> Result<Child, KubectlError> {
        let spawned = Command::new("kubectl")
            .args(["--context", self.context, "--namespace", self.namespace])
            .args(arguments)
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        spawned.map_err(|error| match error.kind() {
            ErrorKind::NotFound => KubectlError::Missing,
            _ => KubectlError::NotStarted(error),
        })
    }

    /// Starts a command.
    pub(crate) fn start(self, arguments: &[&str]) -> KubectlProcess {
        KubectlProcess(self.spawn(arguments, Stdio::null()))
    }

    /// Starts a command and writes `input` to its standard input.
    pub(crate) fn start_with_input(self, arguments: &[&str], input: &str) -> KubectlProcess {
        let mut child = self.spawn(arguments, Stdio::piped());
        if let Ok(child) = &mut child
            && let Some(mut stdin) = child.stdin.take()
        {
            // If kubectl exits early, its standard error has the reason.
            let _ = stdin.write_all(input.as_bytes());
        }
        KubectlProcess(child)
    }

    /// Starts `kubectl get` with JSON output.
    pub(crate) fn list(self, arguments: &[&str]) -> KubectlProcess {
        self.start(&[&["get"][..], arguments, &["--output=json"]].concat())
    }

    /// Builds an error with the message `what`, the cause `error` and a suggested fix.
    pub(crate) fn explain(self, error: &KubectlError, what: impl Into<String>) -> CliError {
        let stderr = match error {
            KubectlError::Missing => {
                return CliError::new("kubectl-missing", error.to_string())
                    .fix("install kubectl, or use the cluster's context file with --context");
            }
            KubectlError::NotStarted(_) | KubectlError::InvalidJson(_) => {
                return CliError::new("kubectl-failed", what).cause(error.to_string());
            }
            KubectlError::Failed(stderr) => stderr,
        };
        let fix = if error.is_forbidden() {
            format!(
                "ask for a Role in {} whose name ends with -viewer, -operator or -admin",
                self.namespace
            )
        } else if UNKNOWN_CONTEXT.iter().any(|words| stderr.contains(words)) {
            "list the available contexts with `kubectl config get-contexts`".to_owned()
        } else {
            format!("check that this works: {self} get pods")
        };
        CliError::new("kubernetes-unreachable", what).cause(stderr.as_str()).fix(fix)
    }
}

impl KubectlProcess {
    /// Waits for the output, regardless of exit status.
    pub(super) fn output(self) -> Result<Output, KubectlError> {
        self.0?.wait_with_output().map_err(KubectlError::NotStarted)
    }

    /// Waits for success and returns standard output.
    pub(crate) fn text(self) -> Result<String, KubectlError> {
        let output = self.output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(KubectlError::Failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }

    /// Parses the output as a JSON object.
    pub(crate) fn object(self) -> Result<Value, KubectlError> {
        serde_json::from_str(&self.text()?).map_err(KubectlError::InvalidJson)
    }

    /// Parses the output as a list and returns its items.
    pub(crate) fn objects(self) -> Result<Vec<Value>, KubectlError> {
        let mut list = self.object()?;
        Ok(list
            .get_mut("items")
            .and_then(Value::as_array_mut)
            .map(std::mem::take)
            .unwrap_or_default())
    }
}

impl KubectlError {
    /// Whether the user lacks permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Failed(stderr) if stderr.contains(" is forbidden: User "))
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
        let fix = |error: &KubectlError| kubectl.explain(error, "x").fixes.join("; ");
        let failed = |stderr: &str| KubectlError::Failed(stderr.to_owned());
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
        assert_eq!(kubectl.explain(&KubectlError::Missing, "x").reason, "kubectl-missing");
    }
}
