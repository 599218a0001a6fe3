//! Determines which services a policy applies to. Istio selects pods, while access policies name
//! services.

use crate::ConversionContext;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::inventory::{LabelCoverage, LabelMap, ManifestInventory};
use crate::object::ManifestObject;
use causeway_model::ServiceName;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The services that a policy applies to.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum IstioPolicyTarget {
    /// All services in all namespaces.
    Mesh,
    /// All current and future services in one namespace.
    Namespace(String),
    Services(Vec<ServiceName>),
    /// Unknown services in this namespace, or in any namespace for a root namespace policy.
    Unclear(Option<String>),
}

impl IstioPolicyTarget {
    /// Whether it may include services in `namespace`.
    pub(super) fn may_cover_namespace(&self, namespace: &str) -> bool {
        match self {
            Self::Mesh | Self::Unclear(None) => true,
            Self::Namespace(own) | Self::Unclear(Some(own)) => own == namespace,
            Self::Services(services) => {
                services.iter().any(|service| service.namespace().as_str() == namespace)
            }
        }
    }

    /// Whether it certainly includes `service`.
    pub(super) fn covers(&self, service: &ServiceName) -> bool {
        match self {
            Self::Mesh => true,
            Self::Namespace(own) => own == service.namespace().as_str(),
            Self::Services(services) => services.contains(service),
            Self::Unclear(_) => false,
        }
    }

    /// Whether some service may be in both.
    pub(super) fn may_overlap(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Services(services), Self::Services(others)) => {
                services.iter().any(|service| others.contains(service))
            }
            (Self::Namespace(namespace), other) | (other, Self::Namespace(namespace)) => {
                other.may_cover_namespace(namespace)
            }
            (Self::Services(services), other) | (other, Self::Services(services)) => services
                .iter()
                .any(|service| other.may_cover_namespace(service.namespace().as_str())),
            (Self::Mesh | Self::Unclear(_), _) => true,
        }
    }
}

/// The fields of `spec` that [`target`] reads.
pub(super) const TARGET_FIELDS: [&str; 3] = ["selector", "targetRef", "targetRefs"];

/// Determines the target of `object`. If it is unclear, adds the reason to `findings`.
pub(super) fn target(
    object: &ManifestObject<'_>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> IstioPolicyTarget {
    let spec = object.spec();
    let root = object.namespace == context.settings.root_namespace;
    if let Some((path, targets)) = ["targetRefs", "targetRef"].iter().find_map(|name| {
        let targets =
            spec.get(*name).filter(|targets| !targets.is_null() && **targets != json!([]))?;
        Some((*name, targets))
    }) {
        let list = targets.as_array().map_or_else(|| vec![targets], |list| list.iter().collect());
        let service = |target: &&Value| {
            if target.get("kind")? != "Service" {
                return None;
            }
            let name = target.get("name")?.as_str()?;
            format!("{name}.{}", object.namespace).parse().ok()
        };
        return match list.iter().map(service).collect::<Option<Vec<ServiceName>>>() {
            Some(services) => IstioPolicyTarget::Services(with_subsets(&services, context)),
            None => {
                let advice =
                    "access policies apply only to services: keep this policy for your gateway";
                findings.refuse(&format!("spec.{path}"), targets, advice);
                IstioPolicyTarget::Unclear(Some(object.namespace.to_owned()))
            }
        };
    }
    if let Some(selector) = spec.get("selector") {
        let mut fields = UnreadFields::new(selector, "spec.selector", findings);
        fields.fields("matchLabels", findings);
        fields.refuse_rest("write the labels as matchLabels", findings);
    }
    let labels = spec
        .pointer("/selector/matchLabels")
        .and_then(Value::as_object)
        .filter(|labels| !labels.is_empty());
    let Some(labels) = labels else {
        return if root {
            IstioPolicyTarget::Mesh
        } else {
            IstioPolicyTarget::Namespace(object.namespace.to_owned())
        };
    };
    let namespace = (!root).then(|| object.namespace.to_owned());
    match selected_services(&context.inventory, labels, namespace.as_deref()) {
        Ok(services) => IstioPolicyTarget::Services(services),
        Err(advice) => {
            findings.refuse("spec.selector.matchLabels", &labels, advice);
            IstioPolicyTarget::Unclear(namespace)
        }
    }
}

/// Adds the Services of subsets, which receive calls that Istio checks as calls to `services`.
fn with_subsets(services: &[ServiceName], context: &ConversionContext<'_>) -> Vec<ServiceName> {
    let ConversionContext { destinations, inventory, .. } = context;
    let subsets = services.iter().flat_map(|service| {
        let labels = destinations.subsets(service).filter(|labels| !labels.is_empty());
        labels.flat_map(|labels| inventory.subset_services(service, labels))
    });
    let mut seen = BTreeSet::new();
    services.iter().chain(subsets).filter(|name| seen.insert(*name)).cloned().collect()
}

/// The Services in `namespace` (or in all namespaces) whose pods have `labels`.
pub(super) fn selected_services(
    inventory: &ManifestInventory<'_>,
    labels: &LabelMap,
    namespace: Option<&str>,
) -> Result<Vec<ServiceName>, String> {
    let is_in = |name: &ServiceName| {
        namespace.is_none_or(|namespace| name.namespace().as_str() == namespace)
    };
    let mut found = Vec::new();
    for (name, service) in inventory.services.iter().filter(|(name, _)| is_in(name)) {
        match inventory.coverage(name, service, labels) {
            LabelCoverage::All => found.push(name.clone()),
            LabelCoverage::None => {}
            LabelCoverage::Unclear => {
                return Err(format!(
                    "access policies apply to Services, and it is unknown whether all pods of \
                     {name} have these labels: add their Deployments to the files, or write the \
                     policy by hand if only some do"
                ));
            }
        }
    }
    if found.is_empty() {
        let of = namespace
            .map(|namespace| format!(" -n {namespace}"))
            .unwrap_or_else(|| " -A".to_owned());
        return Err(format!(
            "access policies apply to Services, and none in the files selects these pods: add them \
             (kubectl{of} get services -o yaml)"
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_overlap_if_a_service_can_match_both() {
        let services = |names: &[&str]| {
            IstioPolicyTarget::Services(names.iter().map(|name| name.parse().unwrap()).collect())
        };
        let shop = IstioPolicyTarget::Namespace("shop".to_owned());
        let bank = IstioPolicyTarget::Namespace("bank".to_owned());
        let rows = [
            (shop.clone(), bank.clone(), false),
            (shop.clone(), services(&["a.shop"]), true),
            (bank.clone(), services(&["a.shop"]), false),
            (services(&["a.shop", "b.shop"]), services(&["b.shop"]), true),
            (services(&["a.shop"]), services(&["b.shop"]), false),
            (IstioPolicyTarget::Mesh, services(&["b.shop"]), true),
            (IstioPolicyTarget::Unclear(Some("shop".to_owned())), services(&["b.shop"]), true),
            (IstioPolicyTarget::Unclear(Some("shop".to_owned())), bank, false),
            (IstioPolicyTarget::Unclear(None), shop, true),
        ];
        for (one, other, expected) in rows {
            assert_eq!(
                (one.may_overlap(&other), other.may_overlap(&one)),
                (expected, expected),
                "{one:?} {other:?}"
            );
        }
    }
}
