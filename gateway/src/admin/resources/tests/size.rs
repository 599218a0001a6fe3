//! How much is applied at once.

use super::*;

#[test]
fn ten_thousand_services_and_exports_are_taken_together() {
    let documents = |n| {
        // as long as names may be
        let name = format!("{n:a>63}.{}", "b".repeat(63));
        [
            doc("Service", &name, json!({ "ports": ["80/http"] })),
            doc("Export", &name, json!({ "to": ["*"] })),
        ]
    };
    let documents: Vec<Value> = (0..10_000).flat_map(documents).collect();
    let body = serde_json::to_vec(&json!({ "documents": documents, "dry_run": false })).unwrap();
    assert!(body.len() <= MAX_BODY_BYTES, "{}", body.len());
    assert!(parse_apply_request(Ok(body.into())).is_ok());
}
