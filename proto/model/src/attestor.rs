//! The `Attestor` kind: a platform trusted to identify workloads, and the services that they may
//! serve.
//!
//! Like a [`Route`](crate::Route), it is stored as JSON in formats that are not self-describing.

mod admission;
mod claim;
mod issuer;
mod keys;
mod stored;

pub use admission::{Admission, InstanceAttributes};
pub use claim::ClaimValue;
pub use issuer::PlatformIssuer;
pub use keys::{KeyLocation, KeySource, PemCertificates, PlatformKeys, PublicKeys};

use crate::route::RouteDuration;
use crate::{BoundedVec, Label, ServiceName};
use issuer::IssuerDefaults;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The specification of an `Attestor` document.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "AttestorFields")]
pub struct Attestor {
    /// The trusted platform.
    pub platform: Platform,
    /// Who may join. If unset, every Kubernetes service account may join and serve any service in
    /// its own namespace. Required for cloud platforms.
    allow: Option<BoundedVec<Admission, 1, 256>>,
}

/// A platform that identifies workloads, with the settings to verify its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Platform {
    /// A Kubernetes cluster, using service account tokens.
    Kubernetes(PlatformIssuer),
    /// Oracle Cloud Infrastructure, using instance certificates.
    Oci(OciIdentities),
    /// Amazon Web Services, using instance identity documents.
    Aws(AwsDocuments),
    /// Google Cloud, using instance identity tokens.
    Gcp(PlatformIssuer),
    /// Azure, using managed identity tokens.
    Azure(PlatformIssuer),
}

/// Settings to verify Oracle Cloud Infrastructure instance certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct OciIdentities {
    /// The regions' root certificates, in PEM, from
    /// `https://auth.REGION.oraclecloud.com/v1/instancePrincipalRootCACertificates`.
    pub certificate_authority: PemCertificates,
}

/// Settings to verify AWS instance identity documents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AwsDocuments {
    /// The regions' certificates for the base64-encoded signature (RSA), in PEM, as listed in the
    /// AWS documentation.
    pub certificates: PemCertificates,
    /// How long after launch an instance may join, such as 1h. If omitted there is no limit,
    /// because identity documents never expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<RouteDuration>,
}

impl Platform {
    /// The platform's name in documents and on the wire.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) => "kubernetes",
            Self::Oci(_) => "oci",
            Self::Aws(_) => "aws",
            Self::Gcp(_) => "gcp",
            Self::Azure(_) => "azure",
        }
    }

    /// The token issuer, if the platform uses tokens.
    pub fn issuer(&self) -> Option<&PlatformIssuer> {
        match self {
            Self::Kubernetes(issuer) | Self::Gcp(issuer) | Self::Azure(issuer) => Some(issuer),
            Self::Oci(_) | Self::Aws(_) => None,
        }
    }

    /// The fields by which `allow` entries select instances; empty for Kubernetes. The first names
    /// the owner and is required, because a cloud attests the instances of all its customers.
    pub fn selector_names(&self) -> &'static [&'static str] {
        match self {
            Self::Kubernetes(_) => &[],
            Self::Oci(_) => &["tenancy", "compartment", "instance"],
            Self::Aws(_) => &["account", "region", "instance"],
            Self::Gcp(_) => &["project", "zone", "serviceAccount", "instance"],
            Self::Azure(_) => &["subscription", "resourceGroup", "managedIdentity", "instance"],
        }
    }
}

impl Attestor {
    /// Maximum size as JSON, in bytes.
    pub const MAX_SIZE: usize = 64 * 1024;

    /// Whether workloads of `account` in `namespace` may join.
    pub fn admits(&self, namespace: &Label, account: &Label) -> bool {
        self.allow.is_none() || self.admissions(namespace, account).next().is_some()
    }

    /// Whether workloads of `account` in `namespace` may serve `service`.
    pub fn may_serve(&self, namespace: &Label, account: &Label, service: &ServiceName) -> bool {
        match &self.allow {
            None => service.namespace() == namespace,
            Some(_) => {
                self.admissions(namespace, account).any(|admission| admission.may_serve(service))
            }
        }
    }

    /// The `allow` entries that match `account` in `namespace`.
    fn admissions(&self, namespace: &Label, account: &Label) -> impl Iterator<Item = &Admission> {
        self.allow
            .iter()
            .flatten()
            .filter(move |admission| admission.matches_account(namespace, account))
    }

    /// The `allow` entries that match an instance with these attributes, in document order.
    pub fn instance_admissions(
        &self,
        terms: &InstanceAttributes,
    ) -> impl Iterator<Item = &Admission> {
        let is_cloud = !self.platform.selector_names().is_empty();
        self.allow
            .iter()
            .flatten()
            .filter(move |admission| is_cloud && admission.matches_instance(terms))
    }
}

/// The document form of an [`Attestor`].
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct AttestorFields {
    /// A Kubernetes cluster, whose service account tokens are verified with its keys.
    #[serde(default, deserialize_with = "PlatformIssuer::kubernetes")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(transform = IssuerDefaults::KUBERNETES.in_schema())]
    kubernetes: Option<PlatformIssuer>,
    /// Oracle Cloud Infrastructure, using instance certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oci: Option<OciIdentities>,
    /// Amazon Web Services, using signed instance identity documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aws: Option<AwsDocuments>,
    /// Google Cloud, using instance identity tokens.
    #[serde(default, deserialize_with = "PlatformIssuer::gcp")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(transform = IssuerDefaults::GCP.in_schema())]
    gcp: Option<PlatformIssuer>,
    /// Azure, using the managed identity tokens of virtual machines.
    #[serde(default, deserialize_with = "PlatformIssuer::azure")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(transform = IssuerDefaults::AZURE.in_schema())]
    azure: Option<PlatformIssuer>,
    /// Which workloads may join. Required for cloud instances. If omitted for Kubernetes, every
    /// service account may join and serve any service in its own namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    allow: Option<BoundedVec<Admission, 1, 256>>,
}

impl From<Attestor> for AttestorFields {
    fn from(Attestor { platform, allow }: Attestor) -> Self {
        let none = Self { kubernetes: None, oci: None, aws: None, gcp: None, azure: None, allow };
        match platform {
            Platform::Kubernetes(issuer) => Self { kubernetes: Some(issuer), ..none },
            Platform::Oci(identities) => Self { oci: Some(identities), ..none },
            Platform::Aws(documents) => Self { aws: Some(documents), ..none },
            Platform::Gcp(issuer) => Self { gcp: Some(issuer), ..none },
            Platform::Azure(issuer) => Self { azure: Some(issuer), ..none },
        }
    }
}

impl TryFrom<AttestorFields> for Attestor {
    type Error = String;

    fn try_from(fields: AttestorFields) -> Result<Self, String> {
        let AttestorFields { kubernetes, oci, aws, gcp, azure, allow } = fields;
        let platforms = [
            kubernetes.map(Platform::Kubernetes),
            oci.map(Platform::Oci),
            aws.map(Platform::Aws),
            gcp.map(Platform::Gcp),
            azure.map(Platform::Azure),
        ];
        let mut platforms = platforms.into_iter().flatten();
        let (Some(platform), None) = (platforms.next(), platforms.next()) else {
            return Err("set exactly one platform: kubernetes, oci, aws, gcp or azure".to_owned());
        };
        check_selectors(&platform, allow.as_ref())?;
        Ok(Self { platform, allow })
    }
}

/// Checks that `allow` entries use only the selectors of `platform`, and include the owner.
fn check_selectors(
    platform: &Platform,
    allow: Option<&BoundedVec<Admission, 1, 256>>,
) -> Result<(), String> {
    let name = platform.name();
    let terms = platform.selector_names();
    if allow.is_none() && !terms.is_empty() {
        return Err(format!(
            "allow is required: list which {name} instances may join, and with which identity"
        ));
    }
    for (at, admission) in allow.into_iter().flatten().enumerate() {
        let given = |term: &str| admission.selectors.iter().any(|(name, _)| *name == term);
        if let Some((other, _)) = admission.selectors.iter().find(|(term, _)| !terms.contains(term))
        {
            let known = if terms.is_empty() {
                "namespace, serviceAccount".into()
            } else {
                terms.join(", ")
            };
            return Err(format!("allow[{at}] has {other}, but {name} only supports: {known}"));
        }
        if let Some(owner) = terms.first().filter(|owner| !given(owner)) {
            return Err(format!(
                "allow[{at}] needs {owner}: {name} attests the instances of all its customers"
            ));
        }
    }
    Ok(())
}

impl Serialize for Attestor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = AttestorFields::from(self.clone());
        if serializer.is_human_readable() {
            return fields.serialize(serializer);
        }
        let json = match &self.platform {
            Platform::Kubernetes(PlatformIssuer { keys: PlatformKeys::Inline(_), .. }) => {
                serde_json::to_string(&fields)
            }
            _ => {
                serde_json::to_value(&fields).map(|json| stored::to_stored(json, self).to_string())
            }
        };
        serializer.serialize_str(&json.map_err(S::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Attestor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            let json = serde_json::from_str(&String::deserialize(deserializer)?)
                .map_err(D::Error::custom)?;
            return serde_json::from_value(stored::from_stored(json)).map_err(D::Error::custom);
        }
        let attestor =
            Self::try_from(AttestorFields::deserialize(deserializer)?).map_err(D::Error::custom)?;
        let size = serde_json::to_string(&attestor).map_or(0, |json| json.len());
        if size <= Self::MAX_SIZE {
            return Ok(attestor);
        }
        let max = Self::MAX_SIZE;
        Err(D::Error::custom(format!(
            "it takes {size} bytes as JSON: split it into attestors of at most {max} bytes"
        )))
    }
}

#[cfg(test)]
mod tests;
