use super::super::translate::tests::object;
use super::super::translate::{document, document_id, spec};
use super::*;
use crate::config::GrantPolicy;
use crate::pods::DeclaredService;
use causeway_documents::check_documents;
use kube::core::DynamicObject;
use kube::runtime::watcher::Event;

fn resolver<'a>(kind: &str, grants: &'a ReferenceGrants) -> RouteResolver<'a> {
    RouteResolver {
        find_port: None,
        marks_imports: false,
        source: SourceKind::of(kind).unwrap(),
        namespace: "shop",
        services: None,
        grants,
    }
}

/// Returns the validated `spec` sent to the registry, and the unresolved references.
fn translated(resolver: &RouteResolver<'_>, given: &Value) -> (Value, UnresolvedRefs) {
    let route = resolver.resolve(given).unwrap();
    let source = resolver.source;
    let object = object(source.kind, Some("shop"), "a", &route.spec);
    let spec = spec(source, &object, "mesh").unwrap().unwrap();
    let document = document(&document_id(source, &object), &spec);
    assert_eq!(check_documents(std::slice::from_ref(&document)), [], "{document}");
    (spec.into(), route.unresolved)
}

fn route(rule: &Value) -> Value {
    json!({ "parentRefs": [{ "group": "", "kind": "Service", "name": "orders" }], "rules": [rule] })
}

/// A third of the requests go to another namespace.
fn split() -> Value {
    let foreign = json!({ "name": "ledger", "namespace": "bank" });
    route(&json!({ "backendRefs": [{ "name": "orders", "weight": 2 }, foreign] }))
}

fn grant() -> DynamicObject {
    let spec = json!({
        "from": [{
            "group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "shop"
        }],
        "to": [{ "group": "", "kind": "Service", "name": "ledger" }],
    });
    object("ReferenceGrant", Some("bank"), "shop", &spec)
}

fn required(grant: Option<DynamicObject>) -> ReferenceGrants {
    let mut grants = ReferenceGrants::new(GrantPolicy::Require);
    for event in grant.map(Event::InitApply).into_iter().chain([Event::InitDone]) {
        grants.update(Ok(event));
    }
    grants
}

fn is_allowed(grants: &ReferenceGrants) -> bool {
    let (spec, _) = translated(&resolver("HTTPRoute", grants), &split());
    spec.to_string().contains("ledger.bank")
}

fn abort(spec: &Value) -> &Value {
    &spec["rules"][0]["filters"][0]["faultInjection"]["abort"]
}

#[test]
fn the_share_of_a_backend_without_a_grant_fails() {
    assert!(is_allowed(&ReferenceGrants::default()));
    let grants = required(None);
    let (spec, unresolved) = translated(&resolver("HTTPRoute", &grants), &split());
    assert_eq!(spec["rules"][0]["backendRefs"], json!([{ "name": "orders.shop", "weight": 2 }]));
    assert_eq!(*abort(&spec), json!({ "percent": 33.3333, "statusCode": 500 }));
    assert_eq!(unresolved.backend.unwrap().reason, "ref-not-permitted");
    let (spec, _) = translated(&resolver("GRPCRoute", &grants), &split());
    assert_eq!(abort(&spec)["grpcStatus"], "unavailable");
}

#[test]
fn every_field_of_a_grant_has_to_match() {
    assert!(is_allowed(&required(Some(grant()))));
    let from = ["group", "kind", "namespace"].map(|field| format!("/spec/from/0/{field}"));
    let to = ["group", "kind", "name"].map(|field| format!("/spec/to/0/{field}"));
    for field in from.iter().chain(&to) {
        let mut other = grant();
        *other.data.pointer_mut(field).unwrap() = "other".into();
        assert!(!is_allowed(&required(Some(other))), "{field}");
    }
    assert!(!is_allowed(&required(Some(grant().within("shop")))));
    let mut all_services = grant();
    all_services.data["spec"]["to"] = json!([{ "group": "", "kind": "Service" }]);
    assert!(is_allowed(&required(Some(all_services))));
}

#[test]
fn an_incomplete_list_of_grants_revokes_nothing() {
    let unlisted = ReferenceGrants::new(GrantPolicy::Require);
    assert_eq!(resolver("HTTPRoute", &unlisted).resolve(&split()), Err(NotListedError));
    let mut grants = required(Some(grant()));
    for (event, allowed) in [
        (Event::Init, true),
        (Event::InitDone, false),
        (Event::Apply(grant()), true),
        (Event::Delete(grant()), false),
    ] {
        grants.update(Ok(event));
        assert_eq!(is_allowed(&grants), allowed);
    }
}

#[test]
fn mirrors_and_our_own_routes_need_grants_too() {
    let grants = required(Some(grant()));
    let mirror = json!([{ "requestMirror": { "backendRef": { "name": "ledger.bank" } } }]);
    let rules = json!([
        { "backendRefs": [{ "name": "ledger.bank" }] },
        { "filters": mirror, "backendRefs": [{ "name": "orders", "filters": mirror }] },
    ]);
    let given = json!({ "parentRefs": [{ "name": "orders" }], "rules": rules });
    let (spec, _) = translated(&resolver("Route", &grants), &given);
    assert!(!spec.to_string().contains("ledger"), "{spec}");
    assert_eq!(abort(&spec)["percent"], 100.0);
    assert_eq!(spec["rules"][1]["filters"], json!([]), "a missing mirror fails no request");
}

#[test]
fn requests_fail_without_a_usable_backend_or_filter() {
    let auth = json!({ "protocol": "HTTP", "backendRef": { "kind": "Bucket", "name": "b" } });
    let grants = ReferenceGrants::default();
    let extension = json!([{ "type": "ExtensionRef", "extensionRef": { "name": "login" } }]);
    for (rule, is_reported) in [
        (json!({ "backendRefs": [{ "group": "x", "kind": "Bucket", "name": "b" }] }), true),
        (json!({ "filters": extension, "backendRefs": [{ "name": "orders" }] }), true),
        (json!({ "backendRefs": [{ "name": "orders", "filters": extension }] }), true),
        (json!({ "filters": [{ "type": "ExternalAuth", "externalAuth": auth }] }), true),
        (json!({ "backendRefs": [{ "name": "orders", "weight": 0 }] }), false),
    ] {
        let (spec, unresolved) = translated(&resolver("HTTPRoute", &grants), &route(&rule));
        assert_eq!(*abort(&spec), json!({ "percent": 100.0, "statusCode": 500 }), "{rule}");
        assert_eq!(unresolved.backend.is_some(), is_reported, "{rule}");
    }
}

#[test]
fn a_section_name_selects_one_port() {
    let service = DeclaredService {
        failover: false,
        is_meshed: false,
        ports: Vec::new(),
        port_names: [("admin".to_owned(), 81), ("http".to_owned(), 80)].into(),
        unavailable_reason: None,
        has_plain_endpoints: false,
        is_external: false,
    };
    let services =
        [(ObjectKey { namespace: "shop".into(), name: "orders".into() }, service)].into();
    let given = json!({ "parentRefs": [
        { "name": "a-gateway", "sectionName": "https" },
        { "group": "", "kind": "Service", "name": "orders", "sectionName": "amdin" },
        { "group": "", "kind": "Service", "name": "orders", "sectionName": "admin" },
        { "group": "", "kind": "Service", "name": "orders", "sectionName": "http", "port": 81 },
        { "group": "", "kind": "Service", "name": "other", "sectionName": "http" },
    ] });
    let grants = ReferenceGrants::default();
    let mut resolver = resolver("HTTPRoute", &grants);
    assert_eq!(resolver.resolve(&given), Err(NotListedError));
    resolver.services = Some(&services);
    let (spec, unresolved) = translated(&resolver, &given);
    assert_eq!(spec["parentRefs"], json!([{ "name": "orders.shop", "port": 81 }]));
    assert_eq!(Vec::from_iter(unresolved.parents.keys().copied()), [0, 2, 3]);
    assert!(unresolved.parents[&0].ends_with("use one of: admin, http"), "{unresolved:?}");
}

#[test]
fn only_a_service_import_means_the_clusterset_name() {
    let grants = ReferenceGrants::new(GrantPolicy::Ignore);
    let import = json!({ "group": MULTICLUSTER, "kind": "ServiceImport", "name": "orders" });
    let given = route(&json!({ "backendRefs": [{ "name": "orders" }, import] }));
    for (marks_imports, mark) in [(true, json!(true)), (false, Value::Null)] {
        let resolver = RouteResolver { marks_imports, ..resolver("HTTPRoute", &grants) };
        let backends = &translated(&resolver, &given).0["rules"][0]["backendRefs"];
        assert_eq!([&backends[0]["clusterset"], &backends[1]["clusterset"]], [&Value::Null, &mark]);
    }
}
