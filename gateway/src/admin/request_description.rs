//! What a request is for, in words: whoever runs a command has never seen the request that it makes.

use axum::http::Method;

/// The beginning of a request, and what it is for. `{}` stands for the rest of the path.
const DESCRIPTIONS: [(&str, &str); 24] = [
    ("GET /v1/backup", "taking a backup"),
    ("POST /v1/tokens", "creating a token"),
    ("DELETE /v1/tokens/", "revoking token {}"),
    ("PUT /v1/exports/", "exporting {}"),
    ("DELETE /v1/exports/", "taking back the export of {}"),
    ("POST /v1/revocations", "revoking certificates"),
    ("DELETE /v1/revocations", "taking back a revocation"),
    ("DELETE /v1/resources/", "deleting {}"),
    ("PUT /v1/gateways/", "draining a gateway, or ending that,"),
    ("DELETE /v1/gateways/", "removing gateway {}"),
    ("POST /v1/links/invite", "inviting another cluster"),
    ("POST /v1/links/accept", "linking this cluster with another one"),
    ("PUT /v1/links/", "changing a link"),
    ("DELETE /v1/links/", "removing the link with {}"),
    ("POST /v1/ca/rotate", "rotating the certificate authority"),
    ("POST /v1/ca/activate", "changing the certificate authority"),
    ("DELETE /v1/ca/roots/", "dropping a root certificate"),
    ("POST /v1/credentials", "creating a credential"),
    ("DELETE /v1/credentials/", "revoking the credential of {}"),
    ("POST /v1/apply", "applying documents"),
    ("PUT /v1/advertised", "changing the addresses of a gateway"),
    ("PUT /v1/assignments", "saying what workloads serve"),
    ("PATCH /v1/assignments", "saying what workloads serve"),
    ("PUT /v1/descriptions", "describing services to linked clusters"),
];

/// What the request `method path` is for.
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
    fn a_request_is_told_by_what_it_does() {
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
