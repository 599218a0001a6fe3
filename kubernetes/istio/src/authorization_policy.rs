//! Converts AuthorizationPolicies to access policies.
//!
//! In both systems a deny rule overrides allow rules. But with only DENY policies Istio allows
//! everything else, while access policies deny by default, so such policies get an allow-all rule.
//! A policy is converted completely or not at all.

mod caller;
mod claims;
mod custom;
mod issuers;
mod negation;
mod operation;
mod rule;
mod target;

use crate::document::ConvertedDocument;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::gateway::IdentityChange;
use crate::object::ManifestObject;
use crate::{ConversionContext, IstioSettings};
use causeway_model::{AccessPolicy, ServiceName};
use issuers::{IstioIssuer, issuers, unused};
use negation::invert_negation;
use serde_json::{Map, Value, json};
use target::{IstioPolicyTarget, target};

/// Advice for negated fields.
const NO_NEGATION: &str = "access policies do not support negation: list what should match, or \
    deny the exceptions in a separate rule";

/// Note shown when an allow-all rule is added.
const ALLOW_OTHERS_NOTE: &str = "the files have no ALLOW policy for these services, so a rule was \
    added that allows all other clients: convert all policies of a namespace together";

/// Note for a deny rule with a source.
const PLAIN_CLIENTS_NOTE: &str = "a rule that denies some identities also denies all clients \
    without a sidecar, where inbound.plaintext is enforce: keep that at dry-run until `causeway \
    policy report` lists none that you need";

fn allow_all() -> Value {
    json!({ "action": "allow", "from": rule::every_client() })
}

/// An Istio policy.
struct IstioPolicy<'a> {
    object: &'a ManifestObject<'a>,
    denies: bool,
    dry_run: bool,
    target: IstioPolicyTarget,
    /// Each rule with its path.
    rules: Vec<(String, Value)>,
}

/// The context in which a policy's rules are converted.
struct RuleContext<'a> {
    denies: bool,
    /// The service, if the policy targets a single one.
    service: Option<&'a ServiceName>,
    /// The namespace of the Istio policy.
    namespace: &'a str,
    target_namespace: &'a str,
    /// The trusted token issuers.
    issuers: &'a [&'a str],
    context: &'a ConversionContext<'a>,
    /// The conversion settings. For DENY, `cluster` is cleared so that the rule covers all
    /// clusters.
    settings: IstioSettings,
}

impl RuleContext<'_> {
    fn action(&self) -> &'static str {
        if self.denies { "deny" } else { "allow" }
    }
}

/// Converts the AuthorizationPolicies among `objects`. They affect each other, so they are
/// converted together.
pub(crate) fn convert(
    objects: &[ManifestObject<'_>],
    ingresses: &[IdentityChange<'_>],
    context: &ConversionContext<'_>,
    findings: &mut Vec<ConversionFinding>,
) -> Vec<ConvertedDocument> {
    let issuers = issuers(objects, context, findings);
    let mut policies = Vec::new();
    let mut found = Vec::new();
    let mut documents = Vec::new();
    for object in
        objects.iter().filter(|object| object.is("security.istio.io", "AuthorizationPolicy"))
    {
        let mut own = ObjectFindings::of(object);
        match read(object, context, &mut own) {
            Some(policy) if object.spec()["action"] == "CUSTOM" => {
                documents.extend(custom::convert(&policy, context, &mut own));
                findings.extend(own.list);
            }
            Some(policy) => {
                policies.push(policy);
                found.push(own);
            }
            None => findings.extend(own.list),
        }
    }
    invert(&mut policies, &mut found);
    for (policy, mut own) in policies.iter().zip(found) {
        let converted = policy.documents(&policies, &issuers, context, &mut own);
        for document in &converted {
            own.validate::<AccessPolicy>("access policy", &document.spec);
            if !policy.dry_run && !own.is_refused() {
                ingresses.iter().for_each(|ingress| ingress.check(&document.spec, &mut own));
            }
        }
        if !own.is_refused() {
            documents.extend(converted);
        }
        findings.extend(own.list);
    }
    let jwt = |document: &ConvertedDocument| {
        document.spec.get("jwt").and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let used: Vec<Value> = documents.iter().flat_map(jwt).collect();
    findings.extend(unused(&issuers, |issuer| used.contains(issuer)));
    documents
}

/// Reads a policy; `None` if its action is not supported.
fn read<'a>(
    object: &'a ManifestObject<'a>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<IstioPolicy<'a>> {
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    let action = spec.text("action", findings).unwrap_or("ALLOW");
    if action == "CUSTOM" {
        spec.inner(("provider", "name"), UnreadFields::text, findings);
    } else if !matches!(action, "ALLOW" | "DENY") {
        let advice = match action {
            "AUDIT" => "sidecar access logs already record every request",
            _ => "use ALLOW, DENY or CUSTOM",
        };
        findings.refuse("spec.action", &action, advice);
        return None;
    }
    let rules = spec
        .items("rules", findings)
        .into_iter()
        .map(|(path, rule)| (path, rule.clone()))
        .collect();
    for name in target::TARGET_FIELDS {
        spec.take(name);
    }
    spec.refuse_rest("unknown field", findings);
    let dry_run = object.value.pointer("/metadata/annotations/istio.io~1dry-run");
    Some(IstioPolicy {
        object,
        denies: action == "DENY",
        dry_run: dry_run.is_some_and(|value| value == "true"),
        target: target(object, context, findings),
        rules,
    })
}

/// Turns "deny everything except X" into "allow X" where no other policy allows anything.
fn invert(policies: &mut [IstioPolicy<'_>], findings: &mut [ObjectFindings<'_>]) {
    let left = |policy: &IstioPolicy<'_>| {
        if policy.denies { invert_negation(&policy.rules) } else { None }
    };
    let inverted: Vec<Option<(Value, bool)>> = (0..policies.len())
        .map(|index| {
            let rule = left(&policies[index])?;
            let mut others = policies.iter().enumerate().filter(|(other, _)| *other != index);
            let alone = !others.any(|(_, other)| {
                (!other.denies || left(other).is_some())
                    && other.target.may_overlap(&policies[index].target)
            });
            Some((rule, alone))
        })
        .collect();
    for ((policy, found), inverted) in policies.iter_mut().zip(findings).zip(inverted) {
        match inverted {
            Some((rule, true)) => {
                (policy.denies, policy.rules) = (false, vec![("spec.rules[0]".to_owned(), rule)])
            }
            Some((_, false)) => {
                let advice = "it denies everything except this, but other policies allow more: add \
                    this condition to each allow rule";
                found.refuse("spec.rules[0]", &policy.rules[0].1, advice);
            }
            None => {}
        }
    }
}

/// What one access policy applies to.
struct PolicySubject<'a> {
    /// `SERVICE.NAMESPACE` or `*.NAMESPACE`.
    name: String,
    /// The service, unless it is a whole namespace.
    service: Option<&'a ServiceName>,
    target: &'a IstioPolicyTarget,
    /// Whether the policy allows every client that it does not deny.
    allows_others: bool,
}

impl IstioPolicy<'_> {
    /// Converts this policy, taking `all` other policies into account.
    fn documents(
        &self,
        all: &[IstioPolicy<'_>],
        issuers: &[IstioIssuer<'_>],
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let name = self.object.name;
        if self.denies && self.rules.is_empty() {
            findings.note("spec.rules", &json!([]), "it denies nothing");
            return Vec::new();
        }
        if self.denies && self.is_unclear(all, findings) {
            return Vec::new();
        }
        match &self.target {
            IstioPolicyTarget::Unclear(_) => Vec::new(),
            IstioPolicyTarget::Mesh => self.mesh_documents(all, issuers, context, findings),
            IstioPolicyTarget::Services(services) => {
                let document = |service: &ServiceName| {
                    let target = IstioPolicyTarget::Services(vec![service.clone()]);
                    let allows_others = self.denies
                        && !self.allow_policies(all).any(|other| other.target.covers(service));
                    let subject = PolicySubject {
                        name: service.to_string(),
                        service: Some(service),
                        target: &target,
                        allows_others,
                    };
                    let spec = self.spec(&subject, issuers, context, findings);
                    if services.len() > 1 || service.namespace().as_str() != self.object.namespace {
                        ConvertedDocument::for_service("AccessPolicy", name, service, spec)
                    } else {
                        ConvertedDocument::new(
                            "AccessPolicy",
                            name,
                            service.namespace().as_str(),
                            spec,
                        )
                    }
                };
                services.iter().map(document).collect()
            }
            IstioPolicyTarget::Namespace(namespace) => {
                self.namespace_documents(namespace, all, issuers, context, findings)
            }
        }
    }

    /// One policy for the cluster, or a copy for each known namespace if these have to differ.
    fn mesh_documents(
        &self,
        all: &[IstioPolicy<'_>],
        issuers: &[IstioIssuer<'_>],
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let target = &IstioPolicyTarget::Mesh;
        let allows_others = self.denies && self.allow_policies(all).next().is_none();
        if (allows_others || self.allow_policies(all).any(|other| other.target == *target))
            && issuers.iter().all(|issuer| issuer.applies_to(target) || !self.uses_claims())
        {
            let subject =
                PolicySubject { name: "*.*".into(), service: None, target, allows_others };
            let spec = self.spec(&subject, issuers, context, findings);
            let namespace = &context.settings.install_namespace;
            return vec![ConvertedDocument::new("AccessPolicy", self.object.name, namespace, spec)];
        }
        let namespaces = context.inventory.namespaces();
        let advice = "its effect depends on the policies of a namespace, so only those with a \
            Service in the files get a copy: copy it into all others, including later ones";
        if namespaces.is_empty() {
            findings.refuse("metadata.namespace", &self.object.namespace, advice);
        } else {
            findings.leave_out("metadata.namespace", &self.object.namespace, advice);
        }
        let copy = |namespace| self.namespace_documents(namespace, all, issuers, context, findings);
        namespaces.into_iter().flat_map(copy).collect()
    }

    /// The access policy for all of `namespace`, plus an allow-all policy for each service that it
    /// would otherwise lock down.
    fn namespace_documents(
        &self,
        namespace: &str,
        all: &[IstioPolicy<'_>],
        issuers: &[IstioIssuer<'_>],
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let allowed = |service: &ServiceName| {
            self.allow_policies(all).any(|other| other.target.covers(service))
        };
        let target = IstioPolicyTarget::Namespace(namespace.to_owned());
        let everywhere = self
            .allow_policies(all)
            .any(|other| other.target == target || other.target == IstioPolicyTarget::Mesh);
        let somewhere =
            self.allow_policies(all).any(|other| other.target.may_cover_namespace(namespace));
        let subject = PolicySubject {
            name: format!("*.{namespace}"),
            service: None,
            target: &target,
            allows_others: self.denies && !somewhere,
        };
        let spec = self.spec(&subject, issuers, context, findings);
        let mut documents =
            vec![ConvertedDocument::new("AccessPolicy", self.object.name, namespace, spec)];
        if !self.denies || !somewhere || everywhere {
            return documents;
        }
        let allow_policies =
            context.inventory.services_in(namespace).filter(|service| !allowed(service));
        documents.extend(allow_policies.map(|service| {
            let spec = self.wrap(&service.to_string(), &[], json!([allow_all()]));
            ConvertedDocument::for_service("AccessPolicy", self.object.name, service, spec)
        }));
        if documents.len() > 1 {
            findings.note("spec.action", &"DENY", ALLOW_OTHERS_NOTE);
        }
        documents
    }

    fn uses_claims(&self) -> bool {
        let text = json!(self.rules).to_string();
        text.contains("requestPrincipals") || text.contains("request.auth.")
    }

    /// The ALLOW policies that affect this one.
    fn allow_policies<'p>(
        &self,
        all: &'p [IstioPolicy<'p>],
    ) -> impl Iterator<Item = &'p IstioPolicy<'p>> {
        let dry_run = self.dry_run;
        all.iter().filter(move |other| !other.denies && (dry_run || !other.dry_run))
    }

    /// Whether an ALLOW policy with an unknown target may overlap this one. If so, refuses the
    /// conversion.
    fn is_unclear(&self, all: &[IstioPolicy<'_>], findings: &mut ObjectFindings<'_>) -> bool {
        let unclear = self.allow_policies(all).find(|other| {
            matches!(other.target, IstioPolicyTarget::Unclear(_))
                && other.target.may_overlap(&self.target)
        });
        if let Some(other) = unclear {
            let advice = format!(
                "access for other clients depends on the AuthorizationPolicy {}/{}, which cannot \
                 be converted",
                other.object.namespace, other.object.name
            );
            findings.refuse("spec.action", &"DENY", advice);
        }
        unclear.is_some()
    }

    /// Builds the `spec` of an access policy.
    fn spec(
        &self,
        subject: &PolicySubject<'_>,
        issuers: &[IstioIssuer<'_>],
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Value {
        let &PolicySubject { ref name, service, target, allows_others } = subject;
        let issuers: Vec<&IstioIssuer<'_>> =
            issuers.iter().filter(|issuer| issuer.applies_to(target)).collect();
        let names: Vec<&str> = issuers.iter().map(|issuer| issuer.name.as_str()).collect();
        let namespace = self.object.namespace;
        let cluster = if self.denies { None } else { context.settings.cluster.clone() };
        let settings = IstioSettings { cluster, ..context.settings.clone() };
        let scope = RuleContext {
            denies: self.denies,
            service,
            namespace,
            target_namespace: match target {
                IstioPolicyTarget::Namespace(own) => own,
                IstioPolicyTarget::Mesh => "*",
                _ => namespace,
            },
            issuers: &names,
            context,
            settings,
        };
        let rules =
            self.rules.iter().flat_map(|(path, value)| rule::rules(value, path, &scope, findings));
        let mut rules: Vec<Value> = rules.collect();
        let needs_claims = rules.iter().any(|rule| rule.pointer("/when/claims").is_some());
        if needs_claims && issuers.is_empty() {
            let advice = "the rules use token claims, but no RequestAuthentication in the files \
                applies to these services: add it";
            findings.refuse("spec.rules", &Value::Null, advice);
        }
        if self.denies && rules.iter().any(|rule| rule.get("from").is_some()) {
            findings.note("spec.action", &"DENY", PLAIN_CLIENTS_NOTE);
        }
        if allows_others {
            rules.push(allow_all());
            findings.note("spec.action", &"DENY", ALLOW_OTHERS_NOTE);
        }
        let jwt: Vec<Value> = if needs_claims {
            issuers.iter().map(|issuer| issuer.value.clone()).collect()
        } else {
            Vec::new()
        };
        self.wrap(name, &jwt, rules.into())
    }

    fn wrap(&self, service: &str, jwt: &[Value], rules: Value) -> Value {
        let mode = if self.dry_run { "dry-run" } else { "enforce" };
        let mut spec = Map::from_iter([
            ("service".to_owned(), service.into()),
            ("mode".to_owned(), mode.into()),
        ]);
        if !jwt.is_empty() {
            spec.insert("jwt".to_owned(), json!(jwt));
        }
        spec.insert("rules".to_owned(), rules);
        Value::Object(spec)
    }
}

#[cfg(test)]
mod tests;
