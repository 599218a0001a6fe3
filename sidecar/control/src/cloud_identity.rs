//! Reads a cloud instance's identity from its metadata service.

mod metadata;
#[cfg(test)]
mod tests;

use crate::error::{AttemptError, BootstrapError};
use causeway_identity::sign_as_instance;
use causeway_wire::control::Attest;
use causeway_wire::evidence::{Evidence, SignedEvidence};
use http::{Method, Request};
use metadata::{MetadataError, fetch, get};
use serde::Deserialize;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

/// The address of the instance metadata service in all supported clouds.
pub const METADATA_SERVICE: SocketAddr =
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(169, 254, 169, 254), 80));

/// A cloud provider that issues instance identities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudProvider {
    /// Oracle Cloud Infrastructure: a certificate and its key.
    Oci,
    /// Amazon Web Services: a signed document.
    Aws,
    /// Google Cloud: a token for this audience.
    Gcp(String),
    /// Azure: a managed identity token for the application with this URI.
    Azure(String),
}

impl CloudProvider {
    /// The name of the attestation method on the wire.
    pub fn method(&self) -> &'static str {
        match self {
            Self::Oci => Attest::OCI,
            Self::Aws => Attest::AWS,
            Self::Gcp(_) => Attest::GCP,
            Self::Azure(_) => Attest::AZURE,
        }
    }

    /// The token audience, for providers that issue tokens.
    pub fn audience(&self) -> Option<&str> {
        match self {
            Self::Oci | Self::Aws => None,
            Self::Gcp(audience) | Self::Azure(audience) => Some(audience),
        }
    }

    /// Advice on what an instance needs in order to have an identity.
    fn requirements(&self) -> &'static str {
        match self {
            Self::Oci => "run the sidecar on an Oracle Cloud Infrastructure instance",
            Self::Aws => "run the sidecar on an EC2 instance with the metadata service enabled",
            Self::Gcp(_) => "run the sidecar on a Google Cloud instance that has a service account",
            Self::Azure(_) => {
                "run the sidecar on an Azure virtual machine that has a managed identity, and \
                 specify an application in its tenant with --join-with azure:URI"
            }
        }
    }

    /// Fetches the evidence from the metadata service at `service`. If it includes a key, signs
    /// `challenge` with it.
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
                let cause =
                    format!("the identity has {length} bytes, the limit is {}", Evidence::MAX_LEN);
                Err(MetadataError { path: String::new(), cause, retryable: false })
            }
            _ => Ok(evidence),
        })
        .map_err(|MetadataError { path, cause, retryable }| {
            let url = format!("http://{service}{path}");
            let error = BootstrapError::Metadata { url, cause, needs: self.requirements() };
            if retryable {
                AttemptError::Retry(error.to_string())
            } else {
                AttemptError::Fatal(error)
            }
        })
    }
}

/// Fetches the certificate and its intermediate, and signs `challenge` with the instance key.
async fn oci_evidence(service: SocketAddr, challenge: &[u8]) -> Result<Evidence, MetadataError> {
    const HEADER: (&str, &str) = ("authorization", "Bearer Oracle");
    const KEY: &str = "/opc/v2/identity/key.pem";
    let certificate = get(service, "/opc/v2/identity/cert.pem", HEADER).await?;
    let intermediate = get(service, "/opc/v2/identity/intermediate.pem", HEADER).await?;
    let key = get(service, KEY, HEADER).await?;
    let signature = sign_as_instance(&key, challenge)
        .map_err(|error| MetadataError::new(KEY, error.to_string()))?;
    let text = format!("{}\n{}\n", certificate.trim(), intermediate.trim());
    Ok((&SignedEvidence { text, signature }).into())
}

/// Fetches the identity document and Amazon's signature, using an IMDSv2 session token.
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
    let signature = data_encoding::BASE64.decode(signature.as_bytes()).map_err(|error| {
        MetadataError::new(SIGNATURE, format!("the response is not valid base64: {error}"))
    })?;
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

/// The relevant part of Azure's token response.
#[derive(Deserialize)]
struct AzureTokenResponse {
    access_token: String,
}

async fn azure_evidence(service: SocketAddr, audience: &str) -> Result<Evidence, MetadataError> {
    let path = format!(
        "/metadata/identity/oauth2/token?api-version=2018-02-01&resource={}",
        url_encode(audience)
    );
    let response = get(service, &path, ("metadata", "true")).await?;
    // the response is secret, and serde's error might quote it
    let token = serde_json::from_str::<AzureTokenResponse>(&response)
        .map_err(|_| MetadataError::new(&path, "the response has no access_token".to_owned()))?;
    Ok(Evidence(token.access_token))
}

/// Encodes `text` as a query parameter value.
fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
