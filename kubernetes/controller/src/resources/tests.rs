//! One namespace creates 10,000 objects with edge values, and the others must not notice.

use super::claims::{DocumentClaims, TrackedObjects};
use super::closed_targets;
use super::grants::ReferenceGrants;
use super::ownership::{self, DocumentOrigins};
use super::references::RouteResolver;
use super::tracked_object::TrackedObject;
use super::translate::tests::object;
use super::translate::{DocumentId, document};
use super::valid_document;
use crate::config::GrantPolicy;
use crate::kinds::SOURCES;
use crate::object_key::ObjectKey;
use crate::quota::{QuotaRules, namespace_of};
use causeway_documents::check_documents;
use causeway_model::{Defaults, Route, SpiffeId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn add(objects: &mut TrackedObjects, kind: &str, namespace: &str, name: &str, spec: &Value) {
    let index = SOURCES.iter().position(|source| source.kind == kind).unwrap();
    let source = &SOURCES[index];
    let mut stored = TrackedObject::new(object(kind, Some(namespace), name, spec));
    if source.is_route() {
        let resolver = RouteResolver {
            source,
            namespace,
            services: Some(&Default::default()),
            grants: &ReferenceGrants::new(GrantPolicy::Ignore),
            find_port: None,
            marks_imports: true,
        };
        stored.set_route(resolver.resolve(spec).ok());
    }
    objects.insert((index, ObjectKey::new(namespace, name)), stored);
}

/// The kind and spec of an object in namespace `a`.
fn generate(random: &mut StdRng, index: usize) -> (&'static str, Value) {
    let mut any = |values: &[Value]| values.choose(random).unwrap().clone();
    let own = json!(format!("s{index}"));
    let service = any(&[
        own.clone(),
        own.clone(),
        own,
        json!("web"),
        json!("*"),
        json!("db.b"),
        json!("*.*"),
        json!(""),
        json!("x".repeat(2000)),
    ]);
    let from = any(&[
        json!([{ "namespace": "a" }]),
        json!([{ "namespace": "b" }]),
        json!([]),
        Value::Null,
    ]);
    let tier = any(&[json!("namespace"), json!("namespace"), json!("platform")]);
    let flag = any(&[json!(false), json!(false), json!(true)]);
    let ports = any(&[json!(["80/http"]), json!(["80/http", "80"]), json!(["65535/udp"])]);
    let target = any(&[json!("a"), json!("b")]);
    let parent = json!({ "group": "", "kind": "Service", "name": "db", "namespace": target });
    let rules = json!([{ "action": "deny", "from": from }]);
    let all = [
        ("Service", json!({ "ports": ports })),
        ("AccessPolicy", json!({ "service": service, "tier": tier, "rules": rules })),
        ("EgressPolicy", json!({ "allNamespaces": flag, "tier": tier })),
        ("Route", json!({ "parentRefs": [{ "name": service, "from": from }], "rules": [{}] })),
        ("Export", json!({ "to": [service] })),
        ("ServiceExport", Value::Null),
        (
            "HTTPRoute",
            json!({ "parentRefs": [parent], "hostnames": [], "rules": [{ "matches": [] }] }),
        ),
        ("GRPCRoute", json!({ "parentRefs": [parent] })),
    ];
    all.choose(random).unwrap().clone()
}

fn neighbors() -> TrackedObjects {
    let mut objects = TrackedObjects::new();
    for namespace in ["b", "z"] {
        let route = json!({ "parentRefs": [{ "name": "db" }], "rules": [{}] });
        add(&mut objects, "Service", namespace, "db", &json!({ "ports": ["80/http"] }));
        add(&mut objects, "AccessPolicy", namespace, "db", &json!({ "service": "db" }));
        add(&mut objects, "EgressPolicy", namespace, "db", &json!({}));
        add(&mut objects, "Route", namespace, "db", &route);
        add(&mut objects, "ServiceExport", namespace, "db", &Value::Null);
    }
    add(&mut objects, "AccessPolicy", "mesh", "all", &json!({ "service": "*.*" }));
    objects
}

/// What the registry would have, and the size of its record.
fn documents(objects: &TrackedObjects, rules: &QuotaRules) -> (BTreeMap<DocumentId, Value>, usize) {
    let claims = DocumentClaims::new(objects, &DocumentOrigins::new(), rules);
    let mut documents = BTreeMap::new();
    let mut size = 0;
    for (id, owner) in claims.owners {
        let source = &SOURCES[owner.0];
        let stored = &objects[&owner];
        let resolved = stored.resolved(source).unwrap();
        size += ownership::line(&id, source.plural).len();
        let document = valid_document(source, &stored.object, &resolved, rules).unwrap();
        documents.insert(id, document.unwrap());
    }
    let rejected = claims.rejections.keys().map(|id| (SOURCES[id.0].kind, &objects[id].object));
    for (id, spec) in closed_targets::documents(rejected) {
        let closing = document(&id, &spec);
        assert_eq!(check_documents(std::slice::from_ref(&closing)), []);
        documents.insert(id, closing);
    }
    (documents, size)
}

/// Whether a document of namespace `a` applies to the calls between workloads of `b`.
fn affects_neighbor(document: &Value) -> bool {
    let spec = &document["spec"];
    match document["kind"].as_str().unwrap() {
        _ if spec["tier"] == "platform" => true,
        "AccessPolicy" => namespace_of(spec["service"].as_str().unwrap()) != "a",
        "EgressPolicy" => spec["allNamespaces"] == true,
        "Route" => {
            let caller: SpiffeId = "spiffe://c.mesh/ns/b/sa/web".parse().unwrap();
            let route: Route = serde_json::from_value(spec.clone()).unwrap();
            let mut parents = route.parent_refs.iter();
            parents.any(|one| one.name.namespace().as_str() != "a" && one.applies_to(&caller))
        }
        _ => false,
    }
}

#[test]
fn ten_thousand_objects_of_one_namespace_change_no_document_of_another() {
    let seed = std::env::var("SEED").map_or(72, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let rules = QuotaRules { platform: "mesh".into(), defaults: Defaults::V0_3 };
    let mut objects = neighbors();
    let (before, _) = documents(&objects, &rules);
    assert_eq!(before.len(), objects.len());
    for index in 0..10_000 {
        let name = match random.random_range(0..8) {
            0 => format!("db.b.{index}"),
            1 => format!("{index:x>253}"),
            _ => format!("{index:x>63}"),
        };
        let (kind, spec) = generate(&mut random, index);
        add(&mut objects, kind, "a", &name, &spec);
    }
    let (after, size) = documents(&objects, &rules);
    let (own, others): (BTreeMap<_, _>, _) =
        after.into_iter().partition(|(id, _)| namespace_of(&id.name) == "a");
    assert_eq!(others, before);
    assert_eq!(own.values().find(|document| affects_neighbor(document)), None);
    assert!(own.len() > 2_000 && size <= ownership::SIZE_LIMIT.total / 2, "{}, {size}", own.len());
    let egress = own.keys().filter(|id| id.kind == "EgressPolicy").count();
    assert_eq!(egress, 41, "its quota, and the one for those that were rejected");
}

#[test]
fn a_rejected_policy_closes_its_target_in_its_own_namespace() {
    let rules = QuotaRules { platform: "mesh".into(), defaults: Defaults::V0_3 };
    let mut objects = TrackedObjects::new();
    let misspelt = json!({ "service": "db", "rules": [{ "action": "allow", "form": [] }] });
    add(&mut objects, "AccessPolicy", "a", "typo", &misspelt);
    add(&mut objects, "AccessPolicy", "a", "a.b", &json!({ "service": "web" }));
    add(&mut objects, "AccessPolicy", "a", "a.c", &json!({ "service": "x", "mode": "dry-run" }));
    add(&mut objects, "AccessPolicy", "a", "other", &json!({ "service": "db.b" }));
    let (documents, _) = documents(&objects, &rules);
    let closed = |service| json!({ "service": service, "rules": [{ "action": "deny" }] });
    let specs: Vec<_> = documents.into_values().map(|document| document["spec"].clone()).collect();
    assert_eq!(specs, [closed("db.a"), closed("web.a")]);
}

#[test]
fn policies_that_are_in_effect_keep_their_place_and_leave_room_for_the_platform() {
    let rules = QuotaRules { platform: "mesh".into(), defaults: Defaults::V0_3 };
    let mut objects = TrackedObjects::new();
    for index in 10..40 {
        let service = if index % 2 == 0 { "db" } else { "*" };
        add(
            &mut objects,
            "AccessPolicy",
            "a",
            &format!("p{index}"),
            &json!({ "service": service }),
        );
    }
    let applied = DocumentId { kind: "AccessPolicy".to_owned(), name: "p39.a".to_owned() };
    let recorded = [(applied.clone(), "accesspolicies".to_owned())].into();
    let claims = DocumentClaims::new(&objects, &recorded, &rules);
    assert_eq!((claims.owners.len(), claims.rejections.len()), (24, 6));
    assert!(claims.owners.contains_key(&applied));
    let earlier = QuotaRules { defaults: Defaults::V0_2, ..rules };
    assert!(DocumentClaims::new(&objects, &recorded, &earlier).rejections.is_empty());
}
