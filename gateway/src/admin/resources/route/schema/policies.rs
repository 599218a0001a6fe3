//! How long requests may take, what is tried again, and how many pass.

use super::{list, mapping, number, one_of, text, with_default, with_description};
use serde_json::{Value, json};

pub(super) fn timeouts() -> Value {
    let fields = json!({
        "request": with_description(text("duration"), "The whole request, with all that is tried for it."),
        "backendRequest": with_description(text("duration"), "Each try, until its answer begins."),
        "backendResponse": with_description(text("duration"), "Each try, until all of its answer has come: what backendRequest is in an HTTPRoute."),
    });
    with_description(
        mapping(&[], fields),
        "How long requests may take; what a caller says itself counts, too, where it is shorter. 0s is no limit.",
    )
}

pub(super) fn retry() -> Value {
    let causes = ["connect-failure", "refused", "reset-before-response", "5xx", "gateway-error"];
    let usual = json!(["connect-failure", "refused", "reset-before-response"]);
    let fields = json!({
        "attempts": with_default(number("number", 1, 10), json!(1), "How many tries may follow the first."),
        "on": with_default(list(one_of(&causes), 0, 5, ""), usual, "What is tried again."),
        "codes": list(number("HTTP status", 400, 599), 0, 32, "Answers that are tried again."),
        "grpcCodes": list(text("gRPC status"), 0, 16, "gRPC answers that are tried again, for example unavailable."),
        "idempotent": { "type": "boolean", "default": false, "description": "Whether requests may be carried out twice whatever their method is." },
        "backoff": with_default(text("duration"), json!("25ms"), "The longest pause before the second try; it doubles with each."),
        "maxBackoff": with_default(text("duration"), json!("250ms"), "The longest pause at all."),
        "budget": with_description(budget(), "How much retries may add to the load: the larger of two numbers."),
    });
    with_description(mapping(&[], fields), "What is tried again, for requests whose body has at most 64 KiB.")
}

fn budget() -> Value {
    let fields = json!({
        "percent": with_default(percent(), json!(20), "For a hundred requests of the last ten seconds, so many further tries."),
        "minPerSecond": with_default(number("number", 0, 10_000), json!(1), "For a second, so many, however few requests there are."),
    });
    mapping(&[], fields)
}

pub(super) fn hedge() -> Value {
    let fields = json!({
        "after": with_description(text("duration"), "How long the first endpoint has for its answer. A little more than 95 of 100 requests take is usual."),
        "budget": with_description(budget(), "How much second tries may add to the load: the larger of two numbers."),
    });
    with_description(
        mapping(&["after"], fields),
        "Another endpoint is asked, too, when the first takes long; the first answer counts. For requests that may be carried out twice (see retry.idempotent), with at most 64 KiB.",
    )
}

pub(super) fn rate_limit() -> Value {
    let most = || number("number", 1, 1_000_000);
    let fields = json!({
        "requestsPerSecond": with_description(most(), "How many in the long run."),
        "burst": with_description(most(), "How many at once after a pause; those of a second when it is left out."),
        "per": with_default(one_of(&["sidecar", "client"]), json!("sidecar"), "What is counted. sidecar: what each sidecar of a caller sends, by itself. client: what each identity sends to an endpoint of the service, however many replicas it has; the endpoint's sidecar counts."),
    });
    with_description(
        mapping(&["requestsPerSecond"], fields),
        "How many requests pass; what is more gets 429.",
    )
}

pub(super) fn circuit_breaker() -> Value {
    let rate = json!({
        "percent": with_description(percent(), "Less than this is too few."),
        "window": with_default(text("duration"), json!("10s"), "Of the requests of this time."),
        "minRequests": with_default(number("number", 1, 1_000_000), json!(20), "With fewer nothing is concluded."),
    });
    let fields = json!({
        "maxRequests": with_description(number("number", 1, 1_000_000), "Requests that are under way to a backend."),
        "maxPendingRequests": with_description(number("number", 1, 1_000_000), "Requests that wait until one of those is over; none when it is left out."),
        "maxConnections": with_description(number("number", 1, 1_000_000), "Connections to a backend on a port of protocol tcp."),
        "consecutiveErrors": with_description(number("number", 1, 10_000), "So many errors in a row open it."),
        "successRate": with_description(mapping(&["percent"], rate), "So few successes open it."),
        "openFor": with_default(text("duration"), json!("5s"), "How long it stays open the first time; it doubles when probes fail."),
        "probes": with_default(number("number", 1, 100), json!(3), "So many requests, one after the other, must succeed before it closes."),
    });
    with_description(mapping(&[], fields), "When a backend is left alone. What is left out has no limit.")
}

pub(super) fn session_affinity() -> Value {
    let header = mapping(&["header"], json!({ "header": text("header name") }));
    let cookie = mapping(&["cookie"], json!({ "cookie": text("cookie name") }));
    json!({ "anyOf": [header, cookie, { "const": "source" }], "description": "What requests have in common that go to the same endpoint." })
}

fn percent() -> Value {
    json!({ "type": "number", "title": "percent", "minimum": 0, "maximum": 100 })
}
