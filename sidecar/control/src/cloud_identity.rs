//! The identity that a cloud gives to its instances, as the metadata service of this one has it.

mod metadata;
#[cfg(test)]
mod tests;

use crate::bootstrap::AttemptError;
use crate::error::BootstrapError;
use causeway_identity::sign_as_instance;
use causeway_wire::control::Attest;
use causeway_wire::evidence::{Evidence, SignedEvidence};
use http::{Method, Request};
use metadata::{MetadataError, fetch, get};
use serde::Deserialize;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

/// Where the metadata service of an instance is, in each of the clouds.
pub const METADATA_SERVICE: SocketAddr =
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(169, 254, 169, 254), 80));

/// A cloud that tells its instances who they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudProvider {
    /// Oracle Cloud Infrastructure: a certificate and its key.
    Oci,
    /// Amazon Web Services: a signed document.
    Aws,
    /// Google Cloud: a token for this audience.
    Gcp(String),
    /// Azure: a token of the managed identity for this application, by its URI.
    Azure(String),
}

impl CloudProvider {
    /// What gateways call it.
    pub fn method(&self) -> &'static str {
        match self {
            Self::Oci => Attest::OCI,
            Self::Aws => Attest::AWS,
            Self::Gcp(_) => Attest::GCP,
            Self::Azure(_) => Attest::AZURE,
        }
    }

    /// Whom its tokens are for, if it has such.
    pub fn audience(&self) -> Option<&str> {
        match self {
            Self::Oci | Self::Aws => None,
            Self::Gcp(audience) | Self::Azure(audience) => Some(audience),
        }
    }

    /// What its instances need for an identity.
    fn requirements(&self) -> &'static str {
        match self {
            Self::Oci => "run the sidecar on an instance of Oracle Cloud Infrastructure",
            Self::Aws => "run the sidecar on an instance of EC2 whose metadata service is enabled",
            Self::Gcp(_) => "run the sidecar on an instance of Google Cloud that has a service account",
            Self::Azure(_) => {
                "run the sidecar on a virtual machine of Azure that has a managed identity, and \
                 name an application of its tenant with --join-with azure:URI"
            }
        }
    }

    /// What the service at `service` tells, and for a key the signature over `challenge`.
    pub(crate) async fn evidence(
        &self,
        service: SocketAddr,
        challenge: &[u8],
    ) -> Result<Evidence, AttemptError> {
        let read = match self {
            Self::Oci => oci_evidence(service, challenge).await,
            Self::Aws => aws_evidence(service).await,
            Self::Gcp(audience) => gcp_evidence(service, audience).await,
            Self::Azure(audience) => azure_evidence(service, audience).await,
        };
        read.and_then(|evidence| match evidence.0.len() {
            length if length > Evidence::MAX_LEN => {
                let cause = format!("the identity has {length} bytes, at most {}", Evidence::MAX_LEN);
                Err(MetadataError { path: String::new(), cause, retryable: false })
            }
            _ => Ok(evidence),
        })
        .map_err(|MetadataError { path, cause, retryable }| {
            let url = format!("http://{service}{path}");
            let error = BootstrapError::Metadata { url, cause, needs: self.requirements() };
            if retryable { AttemptError::Retry(error.to_string()) } else { AttemptError::Fatal(error) }
        })
    }
}

/// The certificate with its intermediate, and a signature of its key.
async fn oci_evidence(service: SocketAddr, challenge: &[u8]) -> Result<Evidence, MetadataError> {
    const HEADER: (&str, &str) = ("authorization", "Bearer Oracle");
    const KEY: &str = "/opc/v2/identity/key.pem";
    let certificate = get(service, "/opc/v2/identity/cert.pem", HEADER).await?;
    let intermediate = get(service, "/opc/v2/identity/intermediate.pem", HEADER).await?;
    let key = get(service, KEY, HEADER).await?;
    let signature =
        sign_as_instance(&key, challenge).map_err(|error| MetadataError::new(KEY, error.to_string()))?;
    let text = format!("{}\n{}\n", certificate.trim(), intermediate.trim());
    Ok((&SignedEvidence { text, signature }).into())
}

/// The identity document, and Amazon's signature. The service is asked as its second version wants
/// it: with a token of its own.
async fn aws_evidence(service: SocketAddr) -> Result<Evidence, MetadataError> {
    const DOCUMENT: &str = "/latest/dynamic/instance-identity/document";
    const SIGNATURE: &str = "/latest/dynamic/instance-identity/signature";
    let session = Request::builder()
        .method(Method::PUT)
        .uri("/latest/api/token")
        .header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let session = fetch(service, "/latest/api/token", session).await?;
    let header = ("x-aws-ec2-metadata-token", session.trim());
    let text = get(service, DOCUMENT, header).await?;
    let signature: String = get(service, SIGNATURE, header).await?.split_whitespace().collect();
    let signature = data_encoding::BASE64
        .decode(signature.as_bytes())
        .map_err(|error| MetadataError::new(SIGNATURE, format!("the answer is no base64: {error}")))?;
    Ok((&SignedEvidence { text, signature }).into())
}

async fn gcp_evidence(service: SocketAddr, audience: &str) -> Result<Evidence, MetadataError> {
    let path = format!(
        "/computeMetadata/v1/instance/service-accounts/default/identity?audience={}&format=full",
        url_encode(audience)
    );
    let token = get(service, &path, ("metadata-flavor", "Google")).await?;
    Ok(Evidence(token.trim().to_owned()))
}

/// The part of Azure's answer that matters here.
#[derive(Deserialize)]
struct AzureTokenResponse {
    access_token: String,
}

async fn azure_evidence(service: SocketAddr, audience: &str) -> Result<Evidence, MetadataError> {
    let path =
        format!("/metadata/identity/oauth2/token?api-version=2018-02-01&resource={}", url_encode(audience));
    let response = get(service, &path, ("metadata", "true")).await?;
    // the answer is a secret: what serde says of it may quote it
    let token = serde_json::from_str::<AzureTokenResponse>(&response)
        .map_err(|_| MetadataError::new(&path, "the answer has no access_token".to_owned()))?;
    Ok(Evidence(token.access_token))
}

/// `text` as a value in a query.
fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
