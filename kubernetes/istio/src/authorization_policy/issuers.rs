//! Reads the trusted issuers of end-user tokens from RequestAuthentications.

use super::target::{IstioPolicyTarget, TARGET_FIELDS, target};
use crate::ConversionContext;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::object::ManifestObject;
use serde_json::{Map, Value};

/// An issuer and the services that trust it.
pub(super) struct IstioIssuer<'a> {
    object: &'a ManifestObject<'a>,
    target: IstioPolicyTarget,
    pub(super) name: String,
    /// Its entry in the `jwt` list of an access policy.
    pub(super) value: Value,
}

impl IstioIssuer<'_> {
    /// Whether all services in `target` trust it.
    pub(super) fn applies_to(&self, target: &IstioPolicyTarget) -> bool {
        match target {
            IstioPolicyTarget::Services(services) => {
                services.iter().all(|service| self.target.covers(service))
            }
            IstioPolicyTarget::Namespace(_) | IstioPolicyTarget::Mesh => {
                self.target == *target || self.target == IstioPolicyTarget::Mesh
            }
            IstioPolicyTarget::Unclear(_) => false,
        }
    }
}

/// Reads the issuers of the RequestAuthentications among `objects`.
pub(super) fn issuers<'a>(
    objects: &'a [ManifestObject<'a>],
    context: &ConversionContext<'_>,
    findings: &mut Vec<ConversionFinding>,
) -> Vec<IstioIssuer<'a>> {
    let mut all = Vec::new();
    for object in
        objects.iter().filter(|object| object.is("security.istio.io", "RequestAuthentication"))
    {
        let mut found = ObjectFindings::of(object);
        let target = target(object, context, &mut found);
        let mut spec = UnreadFields::new(object.spec(), "spec", &mut found);
        let rules = spec.items("jwtRules", &mut found);
        for name in TARGET_FIELDS {
            spec.take(name);
        }
        spec.refuse_rest("unknown field", &mut found);
        // With a misspelled selector, the whole namespace would trust the issuers.
        let rules = if found.is_refused() { Vec::new() } else { rules };
        for (path, rule) in rules {
            let mut fields = UnreadFields::new(rule, &path, &mut found);
            let mut value = Map::new();
            for name in ["issuer", "audiences", "jwksUri", "jwks"] {
                value.extend(fields.take(name).map(|given| (name.to_owned(), given.clone())));
            }
            if !value.contains_key("jwksUri") && !value.contains_key("jwks") {
                found.refuse(
                    &path,
                    rule,
                    "set jwksUri to the jwks_uri from the issuer's \
                     .well-known/openid-configuration",
                );
            }
            for (name, path, value) in fields.rest() {
                let advice =
                    "tokens are read from Authorization: Bearer, and passed on to the application";
                if name != "forwardOriginalToken" || *value != true {
                    found.leave_out(&path, value, advice);
                }
            }
            let name = value.get("issuer").and_then(Value::as_str).unwrap_or_default().to_owned();
            all.push(IstioIssuer {
                object,
                target: target.clone(),
                name,
                value: Value::Object(value),
            });
        }
        findings.extend(found.list);
    }
    all
}

/// Findings for issuers that no policy uses.
pub(super) fn unused(
    issuers: &[IstioIssuer<'_>],
    is_used: impl Fn(&Value) -> bool,
) -> Vec<ConversionFinding> {
    let mut list = Vec::new();
    for issuer in issuers.iter().filter(|issuer| !is_used(&issuer.value)) {
        let advice = "no AuthorizationPolicy in the files uses its tokens: to reject invalid ones, \
            write an AccessPolicy with `jwt` and an allow-all rule";
        let mut found = ObjectFindings::of(issuer.object);
        found.refuse("spec.jwtRules", &issuer.name, advice);
        list.append(&mut found.list);
    }
    list
}
