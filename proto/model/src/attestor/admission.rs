//! An attestor's `allow` entries: who may join and what they may serve.

use super::ClaimValue;
use crate::BoundedVec;
use crate::text::string_conversions;
use crate::{Label, ParseError, ServiceName, account};
use derive_more::Display;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::str::FromStr;

/// The attested attributes of an instance, keyed by selector name.
pub type InstanceAttributes = Vec<(&'static str, String)>;

/// Allows Kubernetes service accounts or cloud instances to join and serve services.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "AdmissionFields")]
pub struct Admission {
    /// The attributes that an instance must have. Empty for Kubernetes.
    pub(super) selectors: Vec<(&'static str, ClaimValue)>,
    /// The namespace of the identity.
    pub namespace: Label,
    /// The service account of the identity. If unset, any account in the namespace.
    pub service_account: Option<Label>,
    /// The services that may be served, in any namespace. If unset, all services in the identity's
    /// namespace.
    pub services: Option<BoundedVec<ServiceName, 0, 64>>,
}

impl Admission {
    pub(super) fn matches_account(&self, namespace: &Label, account: &Label) -> bool {
        self.namespace == *namespace
            && self.service_account.as_ref().is_none_or(|named| named == account)
    }

    /// Whether this entry allows serving `service`.
    pub fn may_serve(&self, service: &ServiceName) -> bool {
        match &self.services {
            None => *service.namespace() == self.namespace,
            Some(services) => services.contains(service),
        }
    }

    /// Whether an instance with these attributes matches. Ignores case: Azure is inconsistent about
    /// it, and no cloud has names that differ only by case.
    pub(super) fn matches_instance(&self, selectors: &InstanceAttributes) -> bool {
        let is = |(name, wanted): &(&str, ClaimValue)| {
            selectors
                .iter()
                .any(|(known, value)| known == name && value.eq_ignore_ascii_case(wanted.as_str()))
        };
        self.selectors.iter().all(is)
    }
}

/// The document form of an [`Admission`].
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
struct AdmissionFields {
    /// Kubernetes: the namespace, which is also the namespace of their identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(title = "namespace")]
    namespace: Option<Label>,
    /// oci: the tenancy OCID. Required.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenancy: Option<ClaimValue>,
    /// oci: the compartment OCID. Subcompartments are not included.
    #[serde(skip_serializing_if = "Option::is_none")]
    compartment: Option<ClaimValue>,
    /// aws: the account number. Required.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<ClaimValue>,
    /// aws: the region.
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<ClaimValue>,
    /// gcp: the project ID. Required.
    #[serde(skip_serializing_if = "Option::is_none")]
    project: Option<ClaimValue>,
    /// gcp: the zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<ClaimValue>,
    /// azure: the subscription ID. Required.
    #[serde(skip_serializing_if = "Option::is_none")]
    subscription: Option<ClaimValue>,
    /// azure: the resource group.
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_group: Option<ClaimValue>,
    /// azure: the name of the user-assigned identity that the token belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_identity: Option<ClaimValue>,
    /// Kubernetes: the service account; defaults to all in the namespace. gcp: the email address of
    /// the instance's service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account: Option<AdmissionAccount>,
    /// oci: the instance OCID. aws: the instance ID. gcp and azure: the instance name.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<ClaimValue>,
    /// Clouds: the identity given to the instances. The first entry that matches an instance and
    /// its services applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    identity: Option<AdmissionIdentity>,
    /// The services they may serve, in any namespace. Defaults to all services in their own
    /// namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<BoundedVec<ServiceName, 0, 64>>,
}

impl AdmissionFields {
    /// The instance selectors, except for the service account.
    fn selectors(&mut self) -> [(&'static str, &mut Option<ClaimValue>); 10] {
        [
            ("tenancy", &mut self.tenancy),
            ("compartment", &mut self.compartment),
            ("account", &mut self.account),
            ("region", &mut self.region),
            ("project", &mut self.project),
            ("zone", &mut self.zone),
            ("subscription", &mut self.subscription),
            ("resourceGroup", &mut self.resource_group),
            ("managedIdentity", &mut self.managed_identity),
            ("instance", &mut self.instance),
        ]
    }
}

impl<'de> Deserialize<'de> for Admission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = AdmissionFields::deserialize(deserializer)?;
        let named =
            fields.selectors().into_iter().filter_map(|(name, value)| Some((name, value.take()?)));
        let mut selectors: Vec<(&'static str, ClaimValue)> = named.collect();
        let services = fields.services;
        if let Some(AdmissionIdentity { namespace, account }) = fields.identity {
            if fields.namespace.is_some() {
                return Err(D::Error::custom(
                    "namespace is only for Kubernetes: use identity for cloud instances",
                ));
            }
            if let Some(account) = fields.service_account {
                let account = String::from(account);
                selectors.push(("serviceAccount", account.try_into().map_err(D::Error::custom)?));
            }
            if selectors.is_empty() {
                return Err(D::Error::custom(
                    "select the instances that get this identity with tenancy, account, project or \
                     subscription",
                ));
            }
            return Ok(Self { selectors, namespace, service_account: Some(account), services });
        }
        if !selectors.is_empty() {
            return Err(D::Error::missing_field("identity"));
        }
        let namespace = fields.namespace.ok_or_else(|| D::Error::missing_field("namespace"))?;
        let service_account = match fields.service_account {
            None => None,
            Some(AdmissionAccount::Name(name)) => Some(name),
            Some(AdmissionAccount::Email(_)) => return Err(D::Error::missing_field("identity")),
        };
        Ok(Self { selectors, namespace, service_account, services })
    }
}

impl Serialize for Admission {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields =
            AdmissionFields { services: self.services.clone(), ..AdmissionFields::default() };
        match &self.service_account {
            Some(account) if !self.selectors.is_empty() => {
                fields.identity = Some(AdmissionIdentity {
                    namespace: self.namespace.clone(),
                    account: account.clone(),
                });
                let term = |name: &str| self.selectors.iter().find(|(known, _)| *known == name);
                fields.service_account =
                    term("serviceAccount").map(|(_, email)| AdmissionAccount::Email(email.clone()));
                for (name, field) in fields.selectors() {
                    *field = term(name).map(|(_, value)| value.clone());
                }
            }
            account => {
                fields.namespace = Some(self.namespace.clone());
                fields.service_account = account.clone().map(AdmissionAccount::Name);
            }
        }
        fields.serialize(serializer)
    }
}

/// A Kubernetes service account name, or a Google Cloud service account email.
#[derive(Clone, Serialize, Deserialize, Display, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(title = "service account")]
enum AdmissionAccount {
    Name(Label),
    Email(ClaimValue),
}

impl FromStr for AdmissionAccount {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        if text.contains('@') {
            text.parse().map(Self::Email)
        } else {
            account::parse(text).map(Self::Name)
        }
    }
}

/// A mesh identity without its trust domain: `NAMESPACE/ACCOUNT`.
#[derive(Clone, Serialize, Deserialize, Display, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[display("{namespace}/{account}")]
#[schemars(title = "NAMESPACE/ACCOUNT")]
struct AdmissionIdentity {
    namespace: Label,
    account: Label,
}

impl FromStr for AdmissionIdentity {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let parts = text.split_once('/').and_then(|(namespace, account)| {
            Some(Self {
                namespace: namespace.parse().ok()?,
                account: account::parse(account).ok()?,
            })
        });
        parts.ok_or_else(|| {
            ParseError::new("identity", text, "expected NAMESPACE/ACCOUNT, such as shop/web")
        })
    }
}

string_conversions!(AdmissionAccount);
string_conversions!(AdmissionIdentity);
