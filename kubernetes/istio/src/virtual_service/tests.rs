//! Conversion of VirtualService rules to route rules.

use crate::finding::FindingEffect;
use crate::{Conversion, IstioSettings, convert};
use serde_json::{Value, json};

fn object(spec: &Value) -> Value {
    json!({
        "apiVersion": "networking.istio.io/v1", "kind": "VirtualService",
        "metadata": { "name": "orders", "namespace": "shop" },
        "spec": spec,
    })
}

fn service(name: &str, selector: &Value, ports: &[u16]) -> Value {
    let ports: Vec<Value> = ports.iter().map(|port| json!({ "port": port })).collect();
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "namespace": "shop" },
        "spec": { "selector": selector, "ports": ports },
    })
}

fn converted(http: &Value) -> Conversion {
    convert(&[object(&json!({ "hosts": ["orders"], "http": http }))], &IstioSettings::default())
}

/// The rules of the only route.
fn rules(http: &Value) -> Vec<Value> {
    let conversion = converted(http);
    let [document] = &conversion.documents[..] else { panic!("{conversion:?}") };
    document.spec["rules"].as_array().unwrap().clone()
}

/// Adds `orders` as the destination of `rule`.
fn led(mut rule: Value) -> Value {
    rule["route"] = json!([{ "destination": { "host": "orders" } }]);
    rule
}

#[test]
fn conditions_keep_their_meaning() {
    let path = |kind: &str, value: &str| json!({ "path": { "type": kind, "value": value } });
    let rows = [
        (json!({ "uri": { "exact": "/a" } }), json!([path("Exact", "/a")])),
        (
            json!({ "uri": { "prefix": "/a" } }),
            json!([path("PathPrefix", "/a"), path("RegularExpression", "/a[^/].*")]),
        ),
        (
            json!({ "uri": { "regex": "/a/[0-9]+" } }),
            json!([path("RegularExpression", "/a/[0-9]+")]),
        ),
        (
            json!({ "uri": { "exact": "/a.b" }, "ignoreUriCase": true }),
            json!([path("RegularExpression", "(?i)/a\\.b")]),
        ),
        (
            json!({ "uri": { "prefix": "/a" }, "ignoreUriCase": true }),
            json!([path("RegularExpression", "(?i)/a.*")]),
        ),
        (
            json!({ "headers": { "x-a": { "exact": "1" }, "x-b": {}, "x-c": { "prefix": "v." } } }),
            json!([{ "headers": [
                { "type": "Exact", "name": "x-a", "value": "1" },
                { "type": "Present", "name": "x-b" },
                { "type": "RegularExpression", "name": "x-c", "value": "v\\..*" },
            ] }]),
        ),
        (
            json!({ "queryParams": { "v": { "exact": "" } } }),
            json!([{ "queryParams": [{ "type": "Exact", "name": "v", "value": "" }] }]),
        ),
        (
            json!({ "method": { "regex": "GET|HEAD" } }),
            json!([{ "method": "GET" }, { "method": "HEAD" }]),
        ),
    ];
    for (given, expected) in rows {
        let rules = rules(&json!([led(json!({ "match": [given] }))]));
        assert_eq!(rules[0]["matches"], expected, "{given}");
    }
    for everything in [json!({ "uri": { "prefix": "/" } }), json!({ "uri": { "regex": ".*" } })] {
        assert_eq!(rules(&json!([led(json!({ "match": [everything] }))]))[0].get("matches"), None);
    }
}

#[test]
fn without_headers_is_converted_by_adding_an_earlier_rule() {
    let guarded = led(json!({ "name": "old", "match": [{ "withoutHeaders": { "x-new": {} } }] }));
    let named = |rules: Vec<Value>| -> Vec<Value> {
        rules.iter().map(|rule| json!([rule["name"], rule["matches"], rule["filters"]])).collect()
    };
    let new = json!([{ "headers": [{ "type": "Present", "name": "x-new" }] }]);
    let expected =
        [json!(["new", new, null]), json!(["old", null, null]), json!([null, null, null])];
    assert_eq!(named(rules(&json!([guarded, led(json!({ "name": "new" }))]))), expected);
    // Without a later rule, the other requests match nothing.
    let nobody = json!([{ "faultInjection": { "abort": { "statusCode": 404 } } }]);
    assert_eq!(
        named(rules(&json!([guarded]))),
        [json!([null, new, nobody]), json!(["old", null, null])]
    );
}

#[test]
fn actions_are_converted_to_filters() {
    let replaced = |kind: &str, field: &str, path: &str| {
        json!({
            "urlRewrite": { "path": { "type": kind, field: path } }
        })
    };
    let prefix = |path: &str| json!([replaced("ReplacePrefixMatch", "replacePrefixMatch", path)]);
    let uri = |kind: &str, path: &str| json!([{ "uri": { kind: path } }]);
    let rows = [
        (led(json!({ "match": uri("prefix", "/a"), "rewrite": { "uri": "/b" } })), prefix("/b")),
        (led(json!({ "match": uri("prefix", "/a/"), "rewrite": { "uri": "/" } })), prefix("/")),
        (
            led(json!({ "match": uri("exact", "/a"), "rewrite": { "uri": "/b" } })),
            json!([replaced("ReplaceFullPath", "replaceFullPath", "/b")]),
        ),
        (
            led(json!({ "rewrite": { "authority": "b.shop" } })),
            json!([{ "urlRewrite": { "hostname": "b.shop" } }]),
        ),
        (
            led(json!({
                "headers": {
                    "request": { "set": { "x-a": "1", "Host": "b.shop" }, "remove": ["x-b"] }
                }
            })),
            json!([
                {
                    "requestHeaderModifier": {
                        "remove": ["x-b"], "set": [{ "name": "x-a", "value": "1" }]
                    }
                },
                { "urlRewrite": { "hostname": "b.shop" } },
            ]),
        ),
        (
            json!({ "redirect": { "uri": "/b", "authority": "b.shop" } }),
            json!([{ "requestRedirect": {
                "statusCode": 301, "hostname": "b.shop", "port": 80,
                "path": { "type": "ReplaceFullPath", "replaceFullPath": "/b" },
            } }]),
        ),
        (
            json!({ "directResponse": { "status": 503 } }),
            json!([{ "faultInjection": { "abort": { "statusCode": 503 } } }]),
        ),
        (
            led(json!({
                "fault": { "delay": { "fixedDelay": "2s", "percentage": { "value": 0.5 } } }
            })),
            json!([{ "faultInjection": { "delay": { "duration": "2s", "percent": 0.5 } } }]),
        ),
        (
            led(json!({
                "fault": { "abort": { "grpcStatus": "NOT_FOUND", "percentage": { "value": 10 } } }
            })),
            json!([
                { "faultInjection": { "abort": { "grpcStatus": "not-found", "percent": 10 } } }
            ]),
        ),
        (
            led(json!({ "mirror": { "host": "copy" }, "mirrorPercentage": { "value": 5 } })),
            json!([{ "requestMirror": { "backendRef": { "name": "copy.shop" }, "percent": 5 } }]),
        ),
    ];
    for (rule, expected) in rows {
        assert_eq!(rules(&json!([rule])).last().unwrap()["filters"], expected, "{rule}");
    }
}

#[test]
fn timeouts_and_retries_are_converted() {
    let rows = [
        (json!({ "timeout": "1.5s" }), json!({ "request": "1s500ms" }), json!(null)),
        (json!({ "timeout": "0s" }), json!(null), json!(null)),
        (
            json!({ "timeout": "10s", "retries": { "attempts": 3, "perTryTimeout": "2s" } }),
            json!({ "request": "10s", "backendRequest": "2s" }),
            json!({
                "attempts": 3, "on": ["connect-failure", "refused"],
                "grpcCodes": ["unavailable", "cancelled"]
            }),
        ),
        (
            json!({
                "timeout": "1s",
                "retries": {
                    "attempts": 1, "perTryTimeout": "2s", "retryOn": "gateway-error,reset,429"
                }
            }),
            json!({ "request": "1s" }),
            json!({
                "attempts": 1, "on": ["gateway-error", "reset-before-response"], "codes": [429],
                "idempotent": true
            }),
        ),
        (json!({ "retries": { "attempts": 0 } }), json!(null), json!(null)),
    ];
    for (rule, timeouts, retry) in rows {
        let made = rules(&json!([led(rule.clone())])).remove(0);
        assert_eq!((&made["timeouts"], &made["retry"]), (&timeouts, &retry), "{rule}");
    }
}

#[test]
fn a_subset_maps_to_the_service_with_its_labels() {
    let http = json!([{ "route": [
        { "destination": { "host": "orders", "subset": "v1" }, "weight": 90 },
        {
            "destination": { "host": "orders.shop.svc.cluster.local", "subset": "v2" }, "weight": 10
        },
    ] }]);
    let subsets = json!([
        { "name": "v1", "labels": { "version": "v1" } },
        { "name": "v2", "labels": { "version": "v2" } }
    ]);
    let rule = json!({
        "apiVersion": "networking.istio.io/v1", "kind": "DestinationRule",
        "metadata": { "name": "orders", "namespace": "shop" },
        "spec": { "host": "orders", "subsets": subsets },
    });
    let mut manifests = vec![object(&json!({ "hosts": ["orders"], "http": http })), rule];
    let missing = |manifests: &[Value]| {
        let conversion = convert(manifests, &IstioSettings::default());
        assert!(conversion.documents.is_empty());
        conversion.findings.last().map(|finding| finding.advice.clone()).unwrap_or_default()
    };
    assert!(missing(&manifests[..1]).contains("DestinationRule"));
    assert!(missing(&manifests).contains("kubectl -n shop get services"));
    manifests.push(service("orders", &json!({ "app": "orders" }), &[80]));
    manifests.push(service("orders-v1", &json!({ "app": "orders", "version": "v1" }), &[80]));
    assert!(
        missing(&manifests)
            .contains(r#"create orders-v2 with the selector {"app":"orders","version":"v2"}"#)
    );
    manifests.push(service("orders-two", &json!({ "app": "orders", "version": "v2" }), &[80]));
    let conversion = convert(&manifests, &IstioSettings::default());
    assert_eq!(conversion.findings, []);
    let expected = json!([
        { "name": "orders-v1.shop", "weight": 90 }, { "name": "orders-two.shop", "weight": 10 }
    ]);
    assert_eq!(conversion.documents[0].spec["rules"][0]["backendRefs"], expected);
}

#[test]
fn port_specific_rules_become_separate_routes() {
    let http = json!([
        led(json!({ "match": [{ "port": 81 }], "timeout": "1s" })),
        led(json!({ "timeout": "2s" }))
    ]);
    let spec = json!({ "hosts": ["orders"], "http": http });
    let alone = convert(&[object(&spec)], &IstioSettings::default());
    assert_eq!((alone.documents.len(), alone.findings[0].effect), (0, FindingEffect::Refused));

    let known = [object(&spec), service("orders", &json!({ "app": "orders" }), &[80, 81, 82])];
    let documents = convert(&known, &IstioSettings::default()).documents;
    let shown: Vec<Value> = documents
        .iter()
        .map(|document| {
            json!([
                document.name,
                document.spec["parentRefs"],
                document.spec["rules"][0]["timeouts"]["request"]
            ])
        })
        .collect();
    let parent = |port: u16| json!({ "name": "orders.shop", "port": port });
    assert_eq!(
        shown,
        [
            json!(["orders-81", [parent(81)], "1s"]),
            json!(["orders-80", [parent(80), parent(82)], "2s"])
        ]
    );

    let tcp = json!([
        {
            "match": [{ "port": 27017 }],
            "route": [{ "destination": { "host": "backup", "port": { "number": 5555 } } }]
        }
    ]);
    let documents =
        convert(&[object(&json!({ "hosts": ["mongo"], "tcp": tcp }))], &IstioSettings::default())
            .documents;
    let expected = json!({
        "parentRefs": [{ "name": "mongo.shop", "port": 27017 }],
        "rules": [{ "backendRefs": [{ "name": "backup.shop", "port": 5555 }] }],
    });
    assert_eq!(documents[0].spec, expected);
}

#[test]
fn unsupported_fields_that_change_routing_are_refused() {
    let rows = [
        (led(json!({ "match": [{ "sourceLabels": { "app": "web" } }] })), "match[0].sourceLabels"),
        (led(json!({ "match": [{ "authority": { "exact": "a" } }] })), "match[0].authority"),
        (led(json!({ "match": [{ "uri": { "regex": "(" } }] })), "match[0].uri"),
        (
            led(json!({ "match": [{ "uri": { "prefix": "/a/" } }], "rewrite": { "uri": "/b" } })),
            "rewrite.uri",
        ),
        (led(json!({ "rewrite": { "uriRegexRewrite": {} } })), "rewrite.uriRegexRewrite"),
        (json!({ "delegate": { "name": "a" } }), "delegate"),
        (json!({ "directResponse": { "status": 200 } }), "directResponse.status"),
        (
            json!({ "route": [{ "destination": { "host": "www.example.org" } }] }),
            "route[0].destination.host",
        ),
        (
            led(json!({ "headers": { "request": { "set": { "x": "%REQ(y)%" } } } })),
            "headers.request.set.x",
        ),
    ];
    for (rule, path) in rows {
        let conversion = converted(&json!([rule]));
        assert_eq!(conversion.documents, [], "{rule}");
        let refused =
            conversion.findings.iter().find(|finding| finding.effect == FindingEffect::Refused);
        assert_eq!(
            refused.map(|finding| finding.path.clone()),
            Some(format!("spec.http[0].{path}")),
            "{rule}"
        );
    }
    let ingress = json!({ "hosts": ["orders"], "gateways": ["web"], "http": [led(json!({}))] });
    assert_eq!(convert(&[object(&ingress)], &IstioSettings::default()).documents, []);
}

#[test]
fn harmless_unsupported_fields_are_left_out() {
    let cors =
        json!({ "allowOrigins": [{ "regex": ".*" }, { "exact": "https://a.b" }], "maxAge": "24h" });
    let conversion = converted(&json!([led(json!({ "corsPolicy": cors }))]));
    let filter = json!([{ "cors": { "allowOrigins": ["https://a.b"], "maxAge": 86_400 } }]);
    assert_eq!(conversion.documents[0].spec["rules"][0]["filters"], filter);
    let [finding] = &conversion.findings[..] else { panic!("{conversion:?}") };
    assert_eq!(
        (finding.path.as_str(), finding.effect),
        ("spec.http[0].corsPolicy.allowOrigins[0].regex", FindingEffect::LeftOut)
    );
}

#[test]
fn per_destination_headers_become_backend_filters() {
    let to = |host: &str, headers: Value| {
        json!({
            "destination": { "host": host }, "weight": 50, "headers": headers
        })
    };
    let changes = json!({ "request": { "set": { "x-new": "1", "Host": "a.b" } } });
    let conversion =
        converted(&json!([{ "route": [to("orders", json!({})), to("orders", changes)] }]));
    let backends = &conversion.documents[0].spec["rules"][0]["backendRefs"];
    assert_eq!((&backends[0]["filters"], conversion.findings.len()), (&Value::Null, 0));
    let set = json!([{ "name": "x-new", "value": "1" }]);
    assert_eq!(
        backends[1]["filters"],
        json!([
            { "requestHeaderModifier": { "set": set } }, { "urlRewrite": { "hostname": "a.b" } }
        ])
    );
}
