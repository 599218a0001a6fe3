//! JSON Schema for timeouts, retries, hedging, rate limits, circuit breakers and session affinity.

use crate::schema::{
    described_text, list, mapping, number, one_of, text, with_default, with_description,
};
use serde_json::{Value, json};

pub(super) fn timeouts() -> Value {
    let fields = json!({
        "request": described_text("duration",
            "Timeout for the whole request, including all attempts."
        ),
        "backendRequest": described_text("duration",
            "Timeout for each attempt, until the response starts."
        ),
        "backendResponse": described_text("duration",
            "Timeout for each attempt, until the response is complete. Equivalent to \
             backendRequest in an HTTPRoute."
        ),
    });
    with_description(
        mapping(&[], fields),
        "Request timeouts. A shorter deadline from the caller takes precedence. 0s means no limit.",
    )
}

pub(super) fn retry() -> Value {
    let causes = ["connect-failure", "refused", "reset-before-response", "5xx", "gateway-error"];
    let usual = json!(["connect-failure", "refused", "reset-before-response"]);
    let fields = json!({
        "attempts": with_default(
            number("number", 1, 10), json!(1),
            "Maximum number of retries after the first attempt."
        ),
        "on": with_default(
            list(one_of(&causes), 0, 5, ""), usual,
            "Failures that trigger a retry."
        ),
        "codes": list(
            number("HTTP status", 400, 599), 0, 32,
            "HTTP statuses that trigger a retry."
        ),
        "grpcCodes": list(
            text("gRPC status"), 0, 16,
            "gRPC statuses that trigger a retry, for example unavailable."
        ),
        "idempotent": {
            "type": "boolean", "default": false,
            "description": "Whether requests are safe to repeat regardless of their method."
        },
        "backoff": with_default(
            text("duration"), json!("25ms"),
            "Maximum delay before the first retry; doubles with each retry."
        ),
        "maxBackoff": with_default(
            text("duration"), json!("250ms"),
            "Upper limit for the delay between retries."
        ),
        "budget": with_description(
            budget(),
            "Limits the load added by retries. The larger of the two allowances applies."
        ),
    });
    with_description(
        mapping(&[], fields),
        "Retry policy, for requests with a body of at most 64 KiB.",
    )
}

fn budget() -> Value {
    let fields = json!({
        "percent": with_default(
            percent(), json!(20),
            "Extra attempts allowed, as a percentage of the requests in the last ten seconds."
        ),
        "minPerSecond": with_default(
            number("number", 0, 10_000), json!(1),
            "Extra attempts allowed per second, regardless of the request rate."
        ),
    });
    mapping(&[], fields)
}

pub(super) fn hedge() -> Value {
    let fields = json!({
        "after": described_text("duration",
            "How long to wait for the first endpoint's response. A typical value is slightly above \
             the 95th percentile latency."
        ),
        "budget": with_description(
            budget(),
            "Limits the load added by hedged requests. The larger of the two allowances applies."
        ),
    });
    with_description(
        mapping(&["after"], fields),
        "Also sends a slow request to another endpoint and uses the first response. Applies to \
         requests that are safe to repeat (see retry.idempotent), with a body of at most 64 KiB.",
    )
}

pub(super) fn rate_limit() -> Value {
    let most = || number("number", 1, 1_000_000);
    let fields = json!({
        "requestsPerSecond": with_description(most(), "The sustained rate."),
        "burst": with_description(
            most(),
            "Maximum burst after an idle period. Defaults to one second of requests."
        ),
        "per": with_default(
            one_of(&["sidecar", "client"]), json!("sidecar"),
            "Scope of the limit. sidecar: each calling sidecar limits its own requests. client: \
             each endpoint's sidecar limits the requests of each identity, across all of its \
             replicas."
        ),
    });
    with_description(
        mapping(&["requestsPerSecond"], fields),
        "Request rate limit. Excess requests get 429.",
    )
}

pub(super) fn circuit_breaker() -> Value {
    let rate = json!({
        "percent": with_description(percent(), "Minimum success rate."),
        "window": with_default(
            text("duration"), json!("10s"),
            "Period over which the rate is measured."
        ),
        "minRequests": with_default(
            number("number", 1, 1_000_000), json!(20),
            "Minimum number of requests before the rate is evaluated."
        ),
    });
    let fields = json!({
        "maxRequests": with_description(
            number("number", 1, 1_000_000),
            "Maximum concurrent requests to a backend."
        ),
        "maxPendingRequests": with_description(
            number("number", 1, 1_000_000),
            "Maximum requests queued while maxRequests is reached. Defaults to none."
        ),
        "maxConnections": with_description(
            number("number", 1, 1_000_000),
            "Maximum connections to a backend on a tcp port."
        ),
        "consecutiveErrors": with_description(
            number("number", 1, 10_000),
            "The breaker opens after this many consecutive errors."
        ),
        "successRate": with_description(
            mapping(&["percent"], rate),
            "The breaker opens when the success rate is too low."
        ),
        "openFor": with_default(
            text("duration"), json!("5s"),
            "How long the breaker initially stays open; doubles when probes fail."
        ),
        "probes": with_default(
            number("number", 1, 100), json!(3),
            "Consecutive requests that must succeed before the breaker closes."
        ),
    });
    with_description(
        mapping(&[], fields),
        "Limits that protect a backend from overload. Omitted limits do not apply.",
    )
}

pub(super) fn session_affinity() -> Value {
    let header = mapping(&["header"], json!({ "header": text("header name") }));
    let cookie = mapping(&["cookie"], json!({ "cookie": text("cookie name") }));
    json!({
        "anyOf": [header, cookie, { "const": "source" }],
        "description": "Requests with the same value of this key go to the same endpoint."
    })
}

fn percent() -> Value {
    json!({ "type": "number", "title": "percent", "minimum": 0, "maximum": 100 })
}
