//! The kind `Attestor`: a platform whose word on who a workload is counts, and what its workloads may serve.
//!
//! As a [`Route`](crate::Route) it has the form of documents, and is written as its JSON where a format does not say what it holds.

mod admission;
mod claim;
mod issuer;
mod keys;
mod stored;

pub use admission::{Admission, InstanceAttributes};
pub use claim::ClaimValue;
pub use issuer::PlatformIssuer;
pub use keys::{KeyLocation, KeySource, PemCertificates, PlatformKeys, PublicKeys};

use crate::route::{BoundedVec, RouteDuration};
use crate::{Label, ServiceName};
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// What a document of the kind `Attestor` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attestor {
    /// Whose word counts.
    pub platform: Platform,
    /// Who may join. Without it, every service account of Kubernetes may, and serve what it likes in its own namespace; instances of a
    /// cloud have to be named.
    allow: Option<BoundedVec<Admission, 1, 256>>,
}

/// A platform that says who its workloads are, and how its word is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Platform {
    /// A Kubernetes cluster, by its service-account tokens.
    Kubernetes(PlatformIssuer),
    /// Oracle Cloud Infrastructure, by the certificates of its instances.
    Oci(OciIdentities),
    /// Amazon Web Services, by the identity documents of its instances.
    Aws(AwsDocuments),
    /// Google Cloud, by the identity tokens of its instances.
    Gcp(PlatformIssuer),
    /// Azure, by the tokens of managed identities.
    Azure(PlatformIssuer),
}

/// The certificates that instances of Oracle Cloud Infrastructure have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct OciIdentities {
    /// The roots that they lead to.
    pub certificate_authority: PemCertificates,
}

/// The identity documents that instances of Amazon Web Services have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AwsDocuments {
    /// The certificates of the regions, whose keys sign them.
    pub certificates: PemCertificates,
    /// For how long after its start an instance may join; without it, always, for a document never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<RouteDuration>,
}

impl Platform {
    /// What documents and gateways call it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) => "kubernetes",
            Self::Oci(_) => "oci",
            Self::Aws(_) => "aws",
            Self::Gcp(_) => "gcp",
            Self::Azure(_) => "azure",
        }
    }

    /// Who signs its tokens, if it has such.
    pub fn issuer(&self) -> Option<&PlatformIssuer> {
        match self {
            Self::Kubernetes(issuer) | Self::Gcp(issuer) | Self::Azure(issuer) => Some(issuer),
            Self::Oci(_) | Self::Aws(_) => None,
        }
    }

    /// By what entries of `allow` select its instances. The first one, whose instances they are, has to be given: the platform vouches
    /// for those of all its customers. There is none for Kubernetes.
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
    /// The most bytes that one takes as JSON.
    pub const MAX_SIZE: usize = 64 * 1024;

    /// Whether workloads of `account` in `namespace` may join.
    pub fn admits(&self, namespace: &Label, account: &Label) -> bool {
        self.allow.is_none() || self.admissions(namespace, account).next().is_some()
    }

    /// Whether workloads of `account` in `namespace` may serve `service`.
    pub fn may_serve(&self, namespace: &Label, account: &Label, service: &ServiceName) -> bool {
        match &self.allow {
            None => service.namespace() == namespace,
            Some(_) => self.admissions(namespace, account).any(|admission| admission.may_serve(service)),
        }
    }

    /// What is said of `account` in `namespace`.
    fn admissions(&self, namespace: &Label, account: &Label) -> impl Iterator<Item = &Admission> {
        self.allow.iter().flatten().filter(move |admission| admission.matches_account(namespace, account))
    }

    /// What is said of an instance that `terms` describe, in the order of the document.
    pub fn instance_admissions(&self, terms: &InstanceAttributes) -> impl Iterator<Item = &Admission> {
        let is_cloud = !self.platform.selector_names().is_empty();
        self.allow.iter().flatten().filter(move |admission| is_cloud && admission.matches_instance(terms))
    }
}

/// The same, as documents have it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct AttestorFields {
    #[serde(
        default,
        deserialize_with = "PlatformIssuer::kubernetes",
        skip_serializing_if = "Option::is_none"
    )]
    kubernetes: Option<PlatformIssuer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oci: Option<OciIdentities>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aws: Option<AwsDocuments>,
    #[serde(default, deserialize_with = "PlatformIssuer::gcp", skip_serializing_if = "Option::is_none")]
    gcp: Option<PlatformIssuer>,
    #[serde(default, deserialize_with = "PlatformIssuer::azure", skip_serializing_if = "Option::is_none")]
    azure: Option<PlatformIssuer>,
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
            return Err("give exactly one platform: kubernetes, oci, aws, gcp or azure".to_owned());
        };
        check_selectors(&platform, allow.as_ref())?;
        Ok(Self { platform, allow })
    }
}

/// That entries of `allow` select by what `platform` says of its workloads.
fn check_selectors(platform: &Platform, allow: Option<&BoundedVec<Admission, 1, 256>>) -> Result<(), String> {
    let (name, terms) = (platform.name(), platform.selector_names());
    if allow.is_none() && !terms.is_empty() {
        return Err(format!("say in allow which instances of {name} may join, and with which identity"));
    }
    for (at, admission) in allow.into_iter().flatten().enumerate() {
        let given = |term: &str| admission.selectors.iter().any(|(name, _)| *name == term);
        if let Some((other, _)) = admission.selectors.iter().find(|(term, _)| !terms.contains(term)) {
            let known = if terms.is_empty() { "namespace, serviceAccount".into() } else { terms.join(", ") };
            return Err(format!("allow[{at}] has {other}, and {name} is selected by: {known}"));
        }
        if let Some(owner) = terms.first().filter(|owner| !given(owner)) {
            return Err(format!("allow[{at}] needs {owner}: {name} vouches for those of all its customers"));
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
            _ => serde_json::to_value(&fields).map(|json| stored::to_stored(json, self).to_string()),
        };
        serializer.serialize_str(&json.map_err(S::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Attestor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            let json = serde_json::from_str(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
            return serde_json::from_value(stored::from_stored(json)).map_err(D::Error::custom);
        }
        let attestor =
            Self::try_from(AttestorFields::deserialize(deserializer)?).map_err(D::Error::custom)?;
        let size = serde_json::to_string(&attestor).map_or(0, |json| json.len());
        if size <= Self::MAX_SIZE {
            return Ok(attestor);
        }
        let max = Self::MAX_SIZE;
        Err(D::Error::custom(format!("it takes {size} bytes as JSON: make attestors of at most {max} of it")))
    }
}

#[cfg(test)]
mod tests;
