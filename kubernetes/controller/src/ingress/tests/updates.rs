//! After any events, the updates have the same result as a controller that has just started.

use super::*;
use crate::ingress::{is_sent, request};
use causeway_model::ingress::{self, IngressEntries};
use proptest::prelude::*;
use std::collections::BTreeMap;

const KINDS: [&str; 7] =
    ["HTTPRoute", "HTTPRoute", "HTTPRoute", "Gateway", "Service", "Namespace", "ReferenceGrant"];

/// One of two objects of `kind`, in one of four variants.
fn object(kind: &str, which: usize, variant: usize) -> Value {
    let name = ["a", "b"][which];
    let choice = ["a", "b"][variant % 2];
    let mut namespace = "shop";
    let mut labels = json!({});
    let spec = match kind {
        "HTTPRoute" => json!({
            "parentRefs": [{ "group": GATEWAY_API, "kind": "Gateway", "name": choice }],
            "rules": [{ "backendRefs": [
                { "name": "a", "namespace": (["shop", "bank"][variant / 2]), "port": 80 }
            ] }],
        }),
        "Gateway" => {
            let selector = json!({ "matchLabels": { "team": choice } });
            let from = json!({ "from": (["Same", "Selector"][variant / 2]), "selector": selector });
            let listener = json!({
                "name": choice, "port": 80, "protocol": "HTTP",
                "allowedRoutes": { "namespaces": from },
            });
            json!({ "gatewayClassName": "a", "listeners": [listener] })
        }
        "Service" => {
            namespace = ["shop", "bank"][variant / 2];
            json!({ "clusterIP": "10.0.0.1", "ports": [{ "port": 80 + variant % 2 }] })
        }
        "Namespace" => {
            (namespace, labels) = ("", json!({ "team": choice }));
            json!({})
        }
        _ => {
            namespace = "bank";
            let from = json!({ "group": GATEWAY_API, "kind": "HTTPRoute", "namespace": "shop" });
            json!({ "from": [from], "to": [{ "group": "", "kind": "Service", "name": choice }] })
        }
    };
    let name = if kind == "Namespace" { "shop" } else { name };
    json!({ "metadata": { "name": name, "namespace": namespace, "labels": labels }, "spec": spec })
}

proptest! {
    #[test]
    fn updates_lead_to_the_plan_of_a_new_controller(
        steps in prop::collection::vec((0..KINDS.len(), 0..2usize, 0..4usize, 0..8u8), 1..60),
    ) {
        let mut world = GatewayWorld::new();
        let mut sent = None;
        let mut stored = BTreeMap::<String, IngressEntries>::new();
        for (kind, which, variant, action) in steps {
            let object = serde_json::from_value(object(KINDS[kind], which, variant)).unwrap();
            let events = match action {
                0 | 1 => vec![Event::Delete(object)],
                2 => vec![Event::Init, Event::InitApply(object), Event::InitDone],
                _ => vec![Event::Apply(object)],
            };
            events.into_iter().for_each(|event| world.0.apply(KINDS[kind], Ok(event)));
            if action == 3 {
                continue;
            }
            let statuses = |plan: IngressPlan| {
                let writes = plan.writes.statuses.into_iter();
                Vec::from_iter(writes.map(|write| (write.key, write.status)))
            };
            let updated = statuses(IngressPlan::new(&mut world.0, &mut world.1, "now"));
            let is_needed = !sent.as_ref().is_some_and(|sent| is_sent(&world.1, sent));
            let all = request(&mut world.1, 0, sent).1.ingresses;
            if is_needed { for (name, changes) in all {
                match changes {
                    Some(changes) => ingress::apply(stored.entry(name).or_default(), changes),
                    None => drop(stored.remove(&name)),
                }
            }
            }
sent = Some(world.1.ingresses.keys().cloned().collect());
            let mut new = RouteIndex::default();
            prop_assert_eq!(updated, statuses(IngressPlan::new(&mut world.0, &mut new, "now")));
            let ingresses = new.ingresses.into_iter();
            let entries = ingresses.map(|(name, ingress)| (name.to_string(), ingress.entries));
            prop_assert_eq!(&stored, &entries.collect());
            for ingress in world.1.ingresses.values() {
                prop_assert_eq!(ingress.bytes, ingress::total_size(&ingress.entries));
            }
        }
    }
}
