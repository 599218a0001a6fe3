//! CORS headers for preflight and regular responses (Fetch standard).

use causeway_model::route::Cors;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, request};

/// The wildcard.
const ANY: &str = "*";

/// The requested method, if this is a preflight request.
pub(super) fn preflight_method(parts: &request::Parts) -> Option<Method> {
    if parts.method != Method::OPTIONS || !parts.headers.contains_key(ORIGIN) {
        return None;
    }
    let method = parts.headers.get(ACCESS_CONTROL_REQUEST_METHOD)?;
    Method::from_bytes(method.as_bytes()).ok()
}

/// The headers of a preflight response.
pub(super) fn preflight_headers(
    cors: &Cors,
    request_headers: &HeaderMap,
) -> Vec<(HeaderName, HeaderValue)> {
    let mut fields = response_headers(cors, request_headers);
    if fields.is_empty() {
        return fields;
    }
    let methods: Vec<&str> = cors.allow_methods.iter().map(|method| method.as_str()).collect();
    let headers: Vec<&str> = cors.allow_headers.iter().map(|header| header.as_str()).collect();
    let lists = [
        (ACCESS_CONTROL_ALLOW_METHODS, methods, ACCESS_CONTROL_REQUEST_METHOD),
        (ACCESS_CONTROL_ALLOW_HEADERS, headers, ACCESS_CONTROL_REQUEST_HEADERS),
    ];
    for (name, allowed, request_header) in lists {
        // With credentials, browsers treat `*` as a literal name.
        let value = match allowed.contains(&ANY) {
            true if cors.allow_credentials => request_headers.get(request_header).cloned(),
            true => Some(HeaderValue::from_static(ANY)),
            false => list(&allowed),
        };
        fields.extend(value.map(|value| (name, value)));
    }
    fields.push((ACCESS_CONTROL_MAX_AGE, cors.max_age.get().into()));
    fields
}

/// The CORS headers of the response to a regular request.
pub(super) fn response_headers(
    cors: &Cors,
    request_headers: &HeaderMap,
) -> Vec<(HeaderName, HeaderValue)> {
    let mut fields = origin(cors, request_headers);
    if !fields.is_empty() {
        let exposed = cors.expose_headers.iter().map(|header| header.as_str());
        let exposed: Vec<&str> =
            exposed.filter(|name| !(cors.allow_credentials && *name == ANY)).collect();
        fields.extend(list(&exposed).map(|value| (ACCESS_CONTROL_EXPOSE_HEADERS, value)));
    }
    fields
}

/// The headers that allow the request's origin. Empty if it is not allowed.
fn origin(cors: &Cors, request_headers: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    let Some(origin) = request_headers.get(ORIGIN) else { return Vec::new() };
    let text = origin.to_str().unwrap_or_default();
    if !cors.allow_origins.iter().any(|pattern| pattern.matches(text)) {
        return Vec::new();
    }
    let all = cors.allow_origins.iter().any(|pattern| pattern.as_str() == ANY);
    if all && !cors.allow_credentials {
        return vec![(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static(ANY))];
    }
    let mut fields = vec![
        (ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
        // Caches must store one response per origin.
        (VARY, HeaderValue::from_static("origin")),
    ];
    if cors.allow_credentials {
        fields.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
    }
    fields
}

fn list(names: &[&str]) -> Option<HeaderValue> {
    HeaderValue::from_str(&names.join(", ")).ok().filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn said(fields: Vec<(HeaderName, HeaderValue)>) -> Vec<String> {
        let text = |(name, value): (HeaderName, HeaderValue)| {
            format!(
                "{}: {}",
                name.as_str().trim_start_matches("access-control-"),
                value.to_str().unwrap()
            )
        };
        fields.into_iter().map(text).collect()
    }

    #[test]
    fn cors_responses_list_the_allowed_values() {
        let plain =
            json!({ "allowOrigins": ["https://*.shop.example"], "exposeHeaders": ["x-a", "x-b"] });
        let all = json!({
            "allowOrigins": ["*"], "allowMethods": ["*"], "allowHeaders": ["*"],
            "exposeHeaders": ["*"], "maxAge": 60,
        });
        let mut trusted = all.clone();
        trusted["allowCredentials"] = true.into();
        let put = json!({
            "allowOrigins": ["*"], "allowMethods": ["PUT", "DELETE"], "allowHeaders": ["X-A"]
        });
        let web = "https://web.shop.example";
        let rows: [(&Value, &str, &[&str], &[&str]); 5] = [
            (
                &plain,
                web,
                &[
                    "allow-origin: https://web.shop.example",
                    "vary: origin",
                    "expose-headers: x-a, x-b",
                    "max-age: 5",
                ],
                &[
                    "allow-origin: https://web.shop.example",
                    "vary: origin",
                    "expose-headers: x-a, x-b",
                ],
            ),
            (&plain, "https://shop.example", &[], &[]),
            (
                &all,
                web,
                &[
                    "allow-origin: *",
                    "expose-headers: *",
                    "allow-methods: *",
                    "allow-headers: *",
                    "max-age: 60",
                ],
                &["allow-origin: *", "expose-headers: *"],
            ),
            (
                &trusted,
                web,
                &[
                    "allow-origin: https://web.shop.example",
                    "vary: origin",
                    "allow-credentials: true",
                    "allow-methods: PATCH",
                    "allow-headers: x-a,x-c",
                    "max-age: 60",
                ],
                &[
                    "allow-origin: https://web.shop.example",
                    "vary: origin",
                    "allow-credentials: true",
                ],
            ),
            (
                &put,
                web,
                &[
                    "allow-origin: *",
                    "allow-methods: PUT, DELETE",
                    "allow-headers: x-a",
                    "max-age: 5",
                ],
                &["allow-origin: *"],
            ),
        ];
        for (cors, from, before, with) in rows {
            let cors: Cors = serde_json::from_value(cors.clone()).unwrap();
            let mut request_header = HeaderMap::new();
            request_header.insert(ORIGIN, from.parse().unwrap());
            request_header.insert(ACCESS_CONTROL_REQUEST_METHOD, "PATCH".parse().unwrap());
            request_header.insert(ACCESS_CONTROL_REQUEST_HEADERS, "x-a,x-c".parse().unwrap());
            assert_eq!(
                (
                    said(preflight_headers(&cors, &request_header)),
                    said(response_headers(&cors, &request_header))
                ),
                (own(before), own(with))
            );
            assert!(response_headers(&cors, &HeaderMap::new()).is_empty(), "no script asks");
        }
    }

    fn own(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }
}
