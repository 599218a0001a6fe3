//! Converts `principals`, `namespaces` and `serviceAccounts` to callers.

use crate::IstioSettings;
use std::collections::BTreeMap;

/// The fields of a caller in an access policy.
pub(super) type CallerFields = BTreeMap<&'static str, String>;

/// Number of parts in a principal: `TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT`.
const PARTS: usize = 5;

/// Converts `principal`, which may begin or end with `*`.
///
/// # Errors
/// An access policy cannot express it.
pub(super) fn principal(principal: &str, settings: &IstioSettings) -> Result<CallerFields, String> {
    let mut parts: [Option<String>; PARTS] = Default::default();
    let (text, open) = match (principal.strip_suffix('*'), principal.strip_prefix('*')) {
        (Some(start), _) => (start, Some(true)),
        (None, Some(end)) => (end, Some(false)),
        (None, None) => (principal, None),
    };
    let given: Vec<&str> = text.split('/').collect();
    if text.contains('*') || given.len() > PARTS || (open.is_none() && given.len() != PARTS) {
        return Err("write TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT, with * only at its start or end"
            .to_owned());
    }
    let first = if open == Some(false) { PARTS - given.len() } else { 0 };
    for (index, part) in given.iter().enumerate() {
        let pattern = match open {
            Some(true) if index + 1 == given.len() => format!("{part}*"),
            Some(false) if index == 0 => format!("*{part}"),
            _ => (*part).to_owned(),
        };
        parts[first + index] = Some(pattern).filter(|pattern| pattern != "*");
    }
    let [domain, ns, namespace, sa, account] = parts;
    let is = |part: &Option<String>, word: &str| part.as_ref().is_none_or(|part| part == word);
    if !is(&ns, "ns") || !is(&sa, "sa") {
        return Err("write TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT".to_owned());
    }
    if !is(&domain, &settings.trust_domain) {
        return Err(format!(
            "the trust domain of this cluster is {}: pass --trust-domain if that is wrong, and \
             select clients of other clusters with `cluster` in an access policy",
            settings.trust_domain
        ));
    }
    let cluster = if domain.is_some() { settings.cluster.clone() } else { None };
    let fields = [("cluster", cluster), ("namespace", namespace), ("serviceAccount", account)];
    let caller: CallerFields =
        fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    // Any authenticated client.
    Ok(if caller.is_empty() {
        CallerFields::from([("trustDomain", "*".to_owned())])
    } else {
        caller
    })
}

/// The callers of `namespace`, which may begin or end with `*`.
pub(super) fn namespace_caller(
    namespace: &str,
    settings: &IstioSettings,
) -> Result<CallerFields, String> {
    name("namespace", namespace, settings)
}

/// The callers of a service account: `ACCOUNT` in `namespace`, or `NAMESPACE/ACCOUNT`.
pub(super) fn account_caller(
    account: &str,
    namespace: &str,
    settings: &IstioSettings,
) -> Result<CallerFields, String> {
    let (namespace, account) = account.split_once('/').unwrap_or((namespace, account));
    let mut caller = name("namespace", namespace, settings)?;
    caller.extend(name("serviceAccount", account, settings)?);
    Ok(caller)
}

fn name(
    field: &'static str,
    pattern: &str,
    settings: &IstioSettings,
) -> Result<CallerFields, String> {
    let inner = pattern.strip_suffix('*').or_else(|| pattern.strip_prefix('*')).unwrap_or(pattern);
    if inner.contains('*') {
        return Err("write * only at the start or the end".to_owned());
    }
    let cluster = settings.cluster.clone().map(|cluster| ("cluster", cluster));
    Ok([(field, pattern.to_owned())].into_iter().chain(cluster).collect())
}

/// The intersection of `one` and `other`; `None` if it is empty.
///
/// # Errors
/// It cannot be written as one pattern.
pub(super) fn intersect(
    one: &CallerFields,
    other: &CallerFields,
) -> Result<Option<CallerFields>, String> {
    let mut all = one.clone();
    for (field, value) in other {
        match all.get(field).map(String::as_str) {
            Some(known) if known == value || value == "*" => {}
            None | Some("*") => drop(all.insert(*field, value.clone())),
            Some(known) if known.contains('*') || value.contains('*') => {
                return Err(
                    "two patterns for the same field cannot be combined: list the exact names"
                        .to_owned(),
                );
            }
            Some(_) => return Ok(None),
        }
    }
    Ok(Some(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(caller: Result<CallerFields, String>) -> String {
        caller.map_or("-".to_owned(), |caller| {
            caller
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<_>>()
                .join(" ")
        })
    }

    #[test]
    fn principals_map_to_namespaces_and_service_accounts() {
        let rows = [
            ("cluster.local/ns/shop/sa/web", "namespace=shop serviceAccount=web"),
            ("cluster.local/ns/shop/sa/*", "namespace=shop"),
            ("cluster.local/ns/shop/*", "namespace=shop"),
            ("cluster.local/ns/shop*", "namespace=shop*"),
            ("cluster.local/ns/shop/sa/web-*", "namespace=shop serviceAccount=web-*"),
            ("cluster.local/*", "trustDomain=*"),
            ("*", "trustDomain=*"),
            ("*/sa/web", "serviceAccount=web"),
            ("*/ns/shop/sa/web", "namespace=shop serviceAccount=web"),
            ("*-web", "serviceAccount=*-web"),
            ("iad.mesh/ns/shop/sa/web", "-"),
            ("cluster.local/ns/shop", "-"),
            ("cluster.local/ns/*/sa/web", "-"),
            ("cluster.local/namespaces/shop/sa/web", "-"),
            ("cluster*", "-"),
            ("web", "-"),
            ("", "-"),
        ];
        for (text, expected) in rows {
            assert_eq!(shown(principal(text, &IstioSettings::default())), expected, "{text}");
        }
        let settings =
            IstioSettings { cluster: Some("phx".to_owned()), ..IstioSettings::default() };
        assert_eq!(
            shown(principal("cluster.local/ns/shop/*", &settings)),
            "cluster=phx namespace=shop"
        );
        assert_eq!(
            shown(account_caller("web", "shop", &settings)),
            "cluster=phx namespace=shop serviceAccount=web"
        );
        assert_eq!(
            shown(account_caller("bank/web", "shop", &IstioSettings::default())),
            "namespace=bank serviceAccount=web"
        );
    }

    #[test]
    fn client_matches_can_be_intersected() {
        let caller = |text: &str| principal(text, &IstioSettings::default()).unwrap();
        let shop = caller("cluster.local/ns/shop/*");
        let web = caller("*/sa/web");
        assert_eq!(intersect(&shop, &web), Ok(Some(caller("cluster.local/ns/shop/sa/web"))));
        assert_eq!(intersect(&shop, &caller("cluster.local/ns/bank/*")), Ok(None));
        assert!(intersect(&shop, &caller("cluster.local/ns/s*")).is_err());
    }
}
