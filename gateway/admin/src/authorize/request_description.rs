//! Describes requests in error messages, since command line users never see the HTTP request.

use axum::http::Method;

/// Request prefixes and their descriptions. `{}` is replaced by the rest of the path.
const DESCRIPTIONS: [(&str, &str); 38] = [
    ("POST /v1/evacuations", "starting an evacuation"),
    ("DELETE /v1/evacuations", "undoing an evacuation"),
    ("GET /v1/backup", "taking a backup"),
    ("POST /v1/tokens", "creating a token"),
    ("DELETE /v1/tokens/", "revoking token {}"),
    ("PUT /v1/exports/", "exporting {}"),
    ("DELETE /v1/exports/", "removing the export of {}"),
    ("POST /v1/revocations", "revoking certificates"),
    ("DELETE /v1/revocations", "removing a revocation"),
    ("DELETE /v1/resources/", "deleting {}"),
    ("PUT /v1/gateways/", "draining or undraining a gateway"),
    ("DELETE /v1/gateways/", "removing gateway {}"),
    ("POST /v1/links/invite", "inviting another cluster"),
    ("POST /v1/links/accept", "accepting a link invite"),
    ("POST /v1/links/", "measuring a link"),
    ("PUT /v1/log-level", "changing a log filter"),
    ("PUT /v1/links/", "changing a link"),
    ("DELETE /v1/links/", "removing the link with {}"),
    ("POST /v1/federation/invite", "inviting clusters to the federation"),
    ("POST /v1/federation", "creating or joining a federation"),
    ("PUT /v1/federation/", "changing the federation"),
    ("DELETE /v1/federation/members/", "removing member {}"),
    ("DELETE /v1/federation/refusals/", "accepting member {}"),
    ("DELETE /v1/federation", "leaving the federation"),
    ("POST /v1/ca/rotate", "rotating the certificate authority"),
    ("POST /v1/ca/seal-key", "rotating the seal key"),
    ("POST /v1/ca/activate", "changing the certificate authority"),
    ("DELETE /v1/ca/roots/", "dropping a root certificate"),
    ("POST /v1/credentials", "creating a credential"),
    ("DELETE /v1/credentials/", "revoking the credential of {}"),
    ("POST /v1/apply", "applying documents"),
    ("POST /v1/undo", "undoing a change"),
    ("PUT /v1/advertised", "changing the addresses of a gateway"),
    ("PUT /v1/ingresses", "configuring ingresses"),
    ("PATCH /v1/ingresses", "configuring ingresses"),
    ("PUT /v1/assignments", "assigning services to workloads"),
    ("PATCH /v1/assignments", "assigning services to workloads"),
    ("PUT /v1/descriptions", "describing services to linked clusters"),
];

/// Describes the request `method path`.
pub(super) fn describe(method: &Method, path: &str) -> String {
    let request = format!("{method} {path}");
    let known = DESCRIPTIONS.iter().find_map(|(prefix, description)| {
        let rest = request.strip_prefix(prefix)?;
        Some(description.replace("{}", rest))
    });
    known.unwrap_or(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_described_by_their_action() {
        for (method, path, description) in [
            (Method::PUT, "/v1/exports/pay.shop", "exporting pay.shop"),
            (Method::DELETE, "/v1/resources/route/pay.shop", "deleting route/pay.shop"),
            (Method::POST, "/v1/links/invite", "inviting another cluster"),
            (Method::DELETE, "/v1/credentials/ana", "revoking the credential of ana"),
            (Method::POST, "/v1/later", "POST /v1/later"),
        ] {
            assert_eq!(describe(&method, path), description);
        }
    }
}
