//! Why a request to the Kubernetes API failed.

use kube::core::Status;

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
        let mut parts: Vec<String> = error.into().chain().map(ToString::to_string).collect();
        parts.dedup_by(|source, outer| outer.contains(source.as_str()));
        Self::Unreachable(parts.join(": "))
    }

    /// Whether the user lacks permission. Quotas and admission policies use the same status code
    /// and reason, so only the message tells them apart.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Refused(status) if status.message.contains(" is forbidden: User "))
    }
}

impl From<kube::Error> for KubeError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            // The error's own text includes standard output, which may hold a credential.
            kube::Error::Auth(kube::client::AuthError::AuthExecRun { cmd, out }) => {
                let stderr = String::from_utf8_lossy(&out.stderr);
                Self::Unreachable(format!("credential plugin {cmd} failed: {}", stderr.trim()))
            }
            other => Self::unreachable(other),
        }
    }
}
