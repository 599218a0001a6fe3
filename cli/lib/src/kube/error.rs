//! Why a request to the Kubernetes API failed.

use kube::client::AuthError;
use kube::config::KubeconfigError;
use kube::core::Status;
use std::error::Error;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KubeError {
    /// The API server refused it.
    #[error("{}", .0.message)]
    Refused(Box<Status>),
    /// It did not reach the API server, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// It failed without `kubectl` for this reason, and `kubectl` is not installed.
    #[error("{0}; kubectl not found, so it was not tried instead")]
    KubectlMissing(String),
    /// `kubectl` could not be started.
    #[error("cannot start kubectl: {0}")]
    KubectlNotStarted(std::io::Error),
    /// The response is not the expected object.
    #[error("cannot parse the response: {0}")]
    InvalidJson(#[from] serde_json::Error),
}

impl KubeError {
    /// A refusal with a reason of the Kubernetes API, such as `Forbidden`.
    pub(crate) fn refused(reason: &str, message: &str) -> Self {
        Self::Refused(Status::failure(message, reason).boxed())
    }

    /// Describes `error` with its sources, which hold the details.
    pub(super) fn unreachable(error: impl Into<anyhow::Error>) -> Self {
        let error: anyhow::Error = error.into();
        if let Some(text) = error.chain().find_map(without_credentials) {
            return Self::Unreachable(text);
        }
        let mut parts: Vec<String> = error.chain().map(ToString::to_string).collect();
        parts.dedup_by(|source, outer| outer.contains(source.as_str()));
        Self::Unreachable(parts.join(": "))
    }

    /// Whether the user lacks permission. Quotas and admission policies use the same status code
    /// and reason, so only the message tells them apart.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Refused(status) if is_forbidden(&status.message))
    }
}

pub(super) fn is_forbidden(message: &str) -> bool {
    message.contains(" is forbidden: User ")
}

impl From<kube::Error> for KubeError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            other => Self::unreachable(other),
        }
    }
}

/// Describes the errors whose own text quotes a kubeconfig or a plugin's standard output.
fn without_credentials(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(KubeconfigError::Parse(cause)) = error.downcast_ref::<KubeconfigError>() {
        let line = cause.location().map(|at| format!(" at line {}", at.line()));
        return Some(format!("cannot parse the kubeconfig{}", line.unwrap_or_default()));
    }
    match error.downcast_ref::<AuthError>()? {
        AuthError::AuthExecRun { cmd, out } => {
            let stderr = String::from_utf8_lossy(&out.stderr);
            Some(format!("credential plugin {cmd} failed: {}", stderr.trim()))
        }
        AuthError::AuthExecParse(_) => {
            Some("the credential plugin's output is not an ExecCredential".to_owned())
        }
        _ => None,
    }
}
