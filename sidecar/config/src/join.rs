//! The `join-with` setting: joining by platform attestation instead of a token.

use causeway_control::{CloudProvider, EvidenceSource};
use causeway_model::{ParseError, PlatformIssuer};
use causeway_runtime::serialize_as_text;
use causeway_wire::control::Attest;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

/// The platform that attests the workload: `kubernetes[:PATH]` with a token file, or a cloud
/// metadata service (`oci`, `aws`, `gcp[:AUDIENCE]`, `azure[:AUDIENCE]`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinWith {
    /// Kubernetes, using the service-account token in this file.
    Kubernetes(PathBuf),
    /// A cloud, using the instance identity.
    Instance(CloudProvider),
}

impl JoinWith {
    /// Where the examples mount the token.
    const KUBERNETES_PATH: &str = "/var/run/secrets/tokens/causeway";

    /// The source of the evidence. `service` is the address of the cloud metadata service.
    pub fn source(&self, service: SocketAddr) -> EvidenceSource {
        match self {
            Self::Kubernetes(path) => EvidenceSource::ServiceAccount(path.clone()),
            Self::Instance(cloud) => EvidenceSource::Instance(cloud.clone(), service),
        }
    }
}

impl FromStr for JoinWith {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const HINT: &str = "expected kubernetes, kubernetes:PATH (the service-account token file), \
            oci, aws, gcp, azure, gcp:AUDIENCE or azure:AUDIENCE (the token audience configured in \
            the attestor)";
        let (method, more) =
            text.split_once(':').map_or((text, None), |(method, more)| (method, Some(more)));
        let audience = |default: &str| more.unwrap_or(default).to_owned();
        match (method, more) {
            (_, Some("")) => Err(ParseError::new("platform", text, HINT)),
            (Attest::KUBERNETES, path) => {
                Ok(Self::Kubernetes(path.unwrap_or(Self::KUBERNETES_PATH).into()))
            }
            (Attest::OCI, None) => Ok(Self::Instance(CloudProvider::Oci)),
            (Attest::AWS, None) => Ok(Self::Instance(CloudProvider::Aws)),
            (Attest::GCP, _) => {
                Ok(Self::Instance(CloudProvider::Gcp(audience(PlatformIssuer::AUDIENCE))))
            }
            (Attest::AZURE, _) => {
                Ok(Self::Instance(CloudProvider::Azure(audience(PlatformIssuer::AZURE_AUDIENCE))))
            }
            _ => Err(ParseError::new("platform", text, HINT)),
        }
    }
}

impl fmt::Display for JoinWith {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kubernetes(path) => write!(f, "{}:{}", Attest::KUBERNETES, path.display()),
            Self::Instance(cloud) => match cloud.audience() {
                Some(audience) => write!(f, "{}:{audience}", cloud.method()),
                None => f.write_str(cloud.method()),
            },
        }
    }
}

serialize_as_text!(JoinWith);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_with_round_trips_with_defaults() {
        for (written, shown) in [
            ("kubernetes", "kubernetes:/var/run/secrets/tokens/causeway"),
            ("oci", "oci"),
            ("aws", "aws"),
            ("gcp", "gcp:causeway"),
            ("gcp:https://iad.example", "gcp:https://iad.example"),
            ("azure", "azure:api://causeway"),
        ] {
            let read: JoinWith = written.parse().unwrap();
            assert_eq!(read.to_string(), shown);
            assert_eq!(shown.parse::<JoinWith>().unwrap(), read);
        }
        for bad in ["", "kubernetes:", "docker", "/var/run/token", "oci:x", "aws:", "gcp:"] {
            assert!(
                bad.parse::<JoinWith>().unwrap_err().to_string().contains("kubernetes:PATH"),
                "{bad}"
            );
        }
    }
}
