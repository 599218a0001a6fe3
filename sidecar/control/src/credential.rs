//! Credentials for joining a cluster: a token or platform evidence.

use crate::cloud_identity::CloudProvider;
use crate::error::{AttemptError, BootstrapError};
use causeway_runtime::files;
use causeway_wire::control::{ATTESTATION, Attest, Evidence, INSTANCE_IDENTITIES};
use causeway_wire::join_token::{ClusterPin, JoinToken};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The credential that a sidecar joins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinCredential {
    /// A join token.
    Token(JoinToken),
    /// Identity evidence from a platform.
    Platform(PlatformCredential),
}

/// A credential based on a platform's workload identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformCredential {
    /// The cluster to join. Only its gateways receive the evidence.
    pub pin: ClusterPin,
    /// Where to read the evidence. It is read on every join because the platform rotates it.
    pub source: EvidenceSource,
}

/// Where to read a workload's identity evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvidenceSource {
    /// A file containing a Kubernetes service account token.
    ServiceAccount(PathBuf),
    /// The metadata service of a cloud instance, at this address.
    Instance(CloudProvider, SocketAddr),
}

impl EvidenceSource {
    /// The name of the attestation method on the wire.
    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::ServiceAccount(_) => Attest::KUBERNETES,
            Self::Instance(cloud, _) => cloud.method(),
        }
    }

    /// The first protocol version that supports this method.
    pub(crate) fn min_protocol(&self) -> u16 {
        match self {
            Self::ServiceAccount(_) => ATTESTATION,
            Self::Instance(..) => INSTANCE_IDENTITIES,
        }
    }

    /// Reads the current evidence. If the platform provides a key, it signs `challenge`.
    pub(crate) async fn evidence(&self, challenge: &[u8]) -> Result<Evidence, AttemptError> {
        match self {
            Self::ServiceAccount(path) => Ok(read_service_account_token(path)?),
            Self::Instance(cloud, service) => cloud.evidence(*service, challenge).await,
        }
    }
}

fn read_service_account_token(path: &Path) -> Result<Evidence, BootstrapError> {
    let failed = |cause: String| BootstrapError::Evidence { path: path.to_owned(), cause };
    let bytes = files::read_limited(path, Evidence::MAX_LEN as u64)
        .map_err(|error| failed(error.source.to_string()))?;
    let text =
        String::from_utf8(bytes).map_err(|_| failed("the file is not valid UTF-8".to_owned()))?;
    match text.trim() {
        "" => Err(failed("the file is empty".to_owned())),
        text => Ok(Evidence(text.to_owned())),
    }
}

impl JoinCredential {
    /// The cluster to join.
    pub fn pin(&self) -> ClusterPin {
        match self {
            Self::Token(token) => ClusterPin::from(&token.core),
            Self::Platform(platform) => platform.pin.clone(),
        }
    }

    /// The command that creates a new credential of this kind.
    pub(crate) fn create_command(&self) -> &'static str {
        match self {
            Self::Token(_) => "causeway token create",
            Self::Platform(_) => "causeway ca pin",
        }
    }
}

impl From<JoinToken> for JoinCredential {
    fn from(token: JoinToken) -> Self {
        Self::Token(token)
    }
}

/// Names the part of the credential that identifies the cluster.
impl fmt::Display for JoinCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(token) => write!(f, "token {}", token.core.id_text()),
            Self::Platform(_) => f.write_str("the pin"),
        }
    }
}
