//! What a sidecar joins with: a token, or what its platform gave it to prove who it is.

use crate::bootstrap::AttemptError;
use crate::cloud_identity::CloudProvider;
use crate::error::BootstrapError;
use causeway_runtime::files;
use causeway_wire::control::{ATTESTATION, Attest, Evidence, INSTANCE_IDENTITIES};
use causeway_wire::join_token::{ClusterPin, JoinToken};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// What a sidecar joins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinCredential {
    /// A join token.
    Token(JoinToken),
    /// The word of a platform.
    Platform(PlatformCredential),
}

/// A platform that says who its workloads are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformCredential {
    /// The cluster to join, whose gateways alone get the evidence.
    pub pin: ClusterPin,
    /// Where the evidence is. It is read each time that the sidecar joins: the platform replaces it long before it expires.
    pub source: EvidenceSource,
}

/// Where the evidence of who a workload is can be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvidenceSource {
    /// A file with a service-account token of Kubernetes.
    ServiceAccount(PathBuf),
    /// The metadata service at this address, on an instance of the cloud.
    Instance(CloudProvider, SocketAddr),
}

impl EvidenceSource {
    /// What gateways call the evidence.
    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::ServiceAccount(_) => Attest::KUBERNETES,
            Self::Instance(cloud, _) => cloud.method(),
        }
    }

    /// The version of the protocol from which on gateways know it.
    pub(crate) fn min_protocol(&self) -> u16 {
        match self {
            Self::ServiceAccount(_) => ATTESTATION,
            Self::Instance(..) => INSTANCE_IDENTITIES,
        }
    }

    /// What the platform gave this workload, as it is now. A key from there signs `challenge`.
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
    let text = String::from_utf8(bytes).map_err(|_| failed("it is not UTF-8".to_owned()))?;
    match text.trim() {
        "" => Err(failed("it is empty".to_owned())),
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

    /// The command that makes another.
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

/// What of it says which cluster is to be joined.
impl fmt::Display for JoinCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(token) => write!(f, "token {}", token.core.id_text()),
            Self::Platform(_) => f.write_str("the pin"),
        }
    }
}
