//! Routes.

use super::fixture::*;
use crate::*;
use causeway_model::{Revision, Route, RouteName};
use std::sync::Arc;

fn names(r: &Replica, service: &str) -> Vec<String> {
    r.catalog.routes_of(&parsed(service)).map(|(name, _)| name.to_string()).collect()
}

#[test]
fn a_route_is_found_by_its_services_until_it_is_removed() {
    let mut r = Replica::new();
    let (_, events) = r.effect(route("a.ops", &["web.shop", "pay.shop"], "new.shop"));
    assert_eq!(events, [CatalogEvent::RouteChanged(parsed("a.ops"))]);
    let created = r.catalog.revision();
    assert_eq!(
        r.effect(route("a.ops", &["web.shop", "pay.shop"], "new.shop")).1,
        [],
        "nothing new"
    );
    r.ok(route("b.ops", &["web.shop"], "new.shop"));
    assert_eq!(
        (names(&r, "web.shop"), names(&r, "pay.shop")),
        (vec!["a.ops".into(), "b.ops".into()], vec!["a.ops".into()])
    );
    r.ok(route("a.ops", &["db.bank"], "new.shop"));
    assert_eq!(
        (names(&r, "web.shop"), names(&r, "db.bank")),
        (vec!["b.ops".to_owned()], vec!["a.ops".to_owned()])
    );
    assert_eq!(
        r.catalog.route(&parsed("a.ops")).unwrap().created,
        created,
        "a change makes it no younger"
    );
    r.ok(RemoveRoute { name: parsed("a.ops") });
    assert!(names(&r, "db.bank").is_empty());
    assert_eq!(r.refuse(RemoveRoute { name: parsed("a.ops") }).reason().as_str(), "route-unknown");
    r.ok(route("a.ops", &["db.bank"], "new.shop"));
    assert_eq!(
        r.catalog.route(&parsed("a.ops")).unwrap().created,
        Revision(r.catalog.revision().0)
    );
}

#[test]
fn routes_per_service_are_limited() {
    let mut r = Replica::new();
    for n in 0..Route::MAX_PER_SERVICE {
        r.ok(route(&format!("r{n}.ops"), &["web.shop"], "new.shop"));
    }
    assert_eq!(
        r.refuse(route("more.ops", &["pay.shop", "web.shop"], "new.shop")).reason().as_str(),
        "limit-reached"
    );
    // An existing route can still be changed.
    r.ok(route("r0.ops", &["web.shop", "pay.shop"], "old.shop"));
    // Routes for clients in other namespaces have a separate limit per namespace.
    let of = |name: &str, namespace: &str| {
        let parent = format!(r#"{{"name":"web.shop","from":[{{"namespace":"{namespace}"}}]}}"#);
        let route =
            Route::from_json(&format!(r#"{{"parentRefs":[{parent}],"rules":[{{}}]}}"#)).unwrap();
        SetRoute { name: parsed(name), route: route.into() }
    };
    for n in 0..Route::MAX_PER_SERVICE {
        r.ok(of(&format!("r{n}.bank"), "bank"));
    }
    assert_eq!(r.refuse(of("more.bank", "bank")).reason().as_str(), "limit-reached");
    r.ok(of("first.mail", "mail"));
}

#[test]
fn new_route_fields_require_support_by_every_member() {
    let limited = |per: &str| -> Arc<Route> {
        let text = r#"{"parentRefs":[{"name":"web.shop"}],
            "rules":[{"rateLimit":{"requestsPerSecond":5PER}}]}"#;
        Arc::new(Route::from_json(&text.replace("PER", per)).unwrap())
    };
    let plain = limited("");
    let counting = limited(r#","per":"client""#);
    let later = r#"{"parentRefs":[{"name":"web.shop","from":[{"namespace":"a"}]}],"rules":[{}]}"#;
    let later = Arc::new(Route::from_json(later).unwrap());
    let set = |route: &Arc<Route>| SetRoute { name: parsed("a.ops"), route: Arc::clone(route) };
    let change = |was: &Arc<Route>, to| {
        CommandBody::from(ChangeIf {
            was: Precondition::Route(Some(Arc::clone(was))),
            change: set(to).into(),
            status: None,
        })
    };
    for (body, needs) in [
        (set(&plain).into(), 32),
        (set(&counting).into(), 1002),
        (change(&plain, &plain), 32),
        (change(&plain, &counting), 1002),
        (change(&counting, &plain), 1002),
        (set(&later).into(), 37),
        (change(&plain, &later), 37),
        (change(&later, &plain), 37),
    ] {
        assert_eq!(CommandBody::required_number(&body), needs, "{body:?}");
        assert!(CommandBody::announced().contains(&needs));
    }
}

#[test]
fn a_conditional_change_fails_if_the_route_changed() {
    let mut r = Replica::new();
    let name: RouteName = parsed("a.ops");
    let change =
        |was, to| ChangeIf { was, change: route("a.ops", &["web.shop"], to).into(), status: None };
    r.ok(change(Precondition::Route(None), "new.shop"));
    assert_eq!(
        r.refuse(change(Precondition::Route(None), "old.shop")).reason().as_str(),
        "resource-changed"
    );
    r.ok(change(Precondition::Route(Route::get(&r.catalog, &name).cloned()), "old.shop"));
    let body = CommandBody::from(change(Precondition::Route(None), "new.shop"));
    assert_eq!(
        (body.number(), body.required_number()),
        (28, 32),
        "who does not know the change cannot read it"
    );
}
