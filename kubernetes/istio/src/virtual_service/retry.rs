//! Converts the `timeout` and `retries` of a rule.

use crate::duration::span;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::route::RouteDuration;
use serde_json::{Map, Value, json};

/// The maximum number of retries in a route.
const MAX_ATTEMPTS: u64 = 10;
/// Istio's default for `retryOn`.
const DEFAULT_RETRY_ON: &str = "connect-failure,refused-stream,unavailable,cancelled";

/// Adds `timeouts` and `retry` to `rule`.
pub(super) fn limits(
    fields: &mut UnreadFields<'_>,
    rule: &mut Map<String, Value>,
    findings: &mut ObjectFindings<'_>,
) {
    let mut timeouts = Map::new();
    let request = span(fields, "timeout", findings);
    timeouts.extend(request.map(|span| ("request".to_owned(), json!(span))));
    if let Some(mut retries) = fields.fields("retries", findings) {
        let per_attempt = span(&mut retries, "perTryTimeout", findings);
        // An attempt cannot outlast the whole request.
        let per_attempt =
            per_attempt.filter(|per_attempt| request.is_none_or(|request| *per_attempt < request));
        timeouts.extend(per_attempt.map(|span| ("backendRequest".to_owned(), json!(span))));
        rule.extend(retry(retries, findings).map(|retry| ("retry".to_owned(), retry)));
    }
    if !timeouts.is_empty() {
        rule.insert("timeouts".to_owned(), Value::Object(timeouts));
    }
}

fn retry(mut fields: UnreadFields<'_>, findings: &mut ObjectFindings<'_>) -> Option<Value> {
    let attempts = fields.number("attempts", findings).unwrap_or_default();
    let path = fields.path_of("attempts");
    let causes = fields
        .text("retryOn", findings)
        .filter(|causes| !causes.is_empty())
        .unwrap_or(DEFAULT_RETRY_ON);
    let mut causes = IstioRetryOn::read(causes, &fields.path_of("retryOn"), findings);
    if let Some(backoff) = span(&mut fields, "backoff", findings) {
        causes.retry.insert("backoff".to_owned(), json!(backoff));
        // Istio doubles the backoff with each attempt, up to ten times the base.
        let most = backoff.get().saturating_mul(10).as_millis();
        causes.retry.extend(
            format!("{most}ms")
                .parse::<RouteDuration>()
                .ok()
                .map(|most| ("maxBackoff".to_owned(), json!(most))),
        );
    }
    for (_, path, value) in fields.rest() {
        findings.note(&path, value, "retries go to another endpoint, nearest first");
    }
    if attempts == 0 {
        findings.note(
            &path,
            &0,
            "a request that never reached an application is still retried on another endpoint",
        );
        return None;
    }
    if attempts > MAX_ATTEMPTS {
        findings.leave_out(
            &path,
            &attempts,
            format!("a route retries at most {MAX_ATTEMPTS} times"),
        );
    }
    causes.retry.insert("attempts".to_owned(), attempts.min(MAX_ATTEMPTS).into());
    causes.finish()
}

/// The retry conditions.
#[derive(Default)]
struct IstioRetryOn {
    on: Vec<&'static str>,
    codes: Vec<u16>,
    grpc: Vec<String>,
    retry: Map<String, Value>,
}

impl IstioRetryOn {
    fn read(text: &str, path: &str, findings: &mut ObjectFindings<'_>) -> Self {
        let mut causes = Self::default();
        for cause in text.split(',').map(str::trim) {
            match cause {
                "5xx" => causes.on.push("5xx"),
                "gateway-error" => causes.on.push("gateway-error"),
                "reset" => causes.on.push("reset-before-response"),
                "connect-failure" => causes.on.push("connect-failure"),
                "refused-stream" => causes.on.push("refused"),
                "retriable-4xx" => causes.codes.push(409),
                // The codes themselves are in the same list.
                "retriable-status-codes" => {}
                "cancelled" | "deadline-exceeded" | "internal" | "resource-exhausted"
                | "unavailable" => {
                    causes.grpc.push(cause.to_owned());
                }
                other => match other.parse() {
                    Ok(code @ 400..=599) => causes.codes.push(code),
                    _ => findings.leave_out(path, &other, "routes do not retry on this condition"),
                },
            }
        }
        causes
    }

    fn finish(mut self) -> Option<Value> {
        if self.on.is_empty() && self.codes.is_empty() && self.grpc.is_empty() {
            return None;
        }
        // Istio retries requests regardless of their method.
        let may_be_processed =
            self.on.iter().any(|cause| !matches!(*cause, "connect-failure" | "refused"));
        if may_be_processed || !self.codes.is_empty() {
            self.retry.insert("idempotent".to_owned(), true.into());
        }
        self.retry.insert("on".to_owned(), json!(self.on));
        if !self.codes.is_empty() {
            self.retry.insert("codes".to_owned(), json!(self.codes));
        }
        if !self.grpc.is_empty() {
            self.retry.insert("grpcCodes".to_owned(), json!(self.grpc));
        }
        Some(Value::Object(self.retry))
    }
}
