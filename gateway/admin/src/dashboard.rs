//! `/dashboard/`: serves the committed bundle of the dashboard.
//!
//! The files contain no data, so they need no credential. The page then calls the admin API.

use axum::Router;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use data_encoding::HEXLOWER;
use std::future::ready;

/// Allows only the bundle's own files and the admin API. Trusted Types forbid turning text into
/// markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the bundle.
#[derive(Clone, Copy)]
struct BundleFile {
    path: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

const FILES: [BundleFile; 4] = [
    BundleFile {
        path: "/dashboard/",
        content_type: "text/html; charset=utf-8",
        content: include_bytes!("../../../dashboard/dist/index.html"),
    },
    BundleFile {
        path: "/dashboard/app.js",
        content_type: "text/javascript; charset=utf-8",
        content: include_bytes!("../../../dashboard/dist/app.js"),
    },
    BundleFile {
        path: "/dashboard/app.css",
        content_type: "text/css; charset=utf-8",
        content: include_bytes!("../../../dashboard/dist/app.css"),
    },
    BundleFile {
        path: "/dashboard/icon.svg",
        content_type: "image/svg+xml",
        content: include_bytes!("../../../dashboard/dist/icon.svg"),
    },
];

/// Returns the routes of the bundle, which belong outside the authorization layer.
pub(crate) fn routes() -> Router {
    let redirect = get(|| ready(Redirect::permanent("/dashboard/")));
    FILES.into_iter().fold(Router::new().route("/dashboard", redirect), |router, file| {
        let digest = causeway_identity::fingerprint(file.content);
        let etag = format!("\"{}\"", HEXLOWER.encode(&digest));
        router.route(file.path, get(move |request: HeaderMap| ready(file.respond(&etag, &request))))
    })
}

impl BundleFile {
    fn respond(self, etag: &str, request: &HeaderMap) -> Response {
        let headers = [
            (CONTENT_TYPE, self.content_type),
            (CONTENT_SECURITY_POLICY, POLICY),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (X_FRAME_OPTIONS, "DENY"),
            (REFERRER_POLICY, "no-referrer"),
            // The names stay the same across releases, so browsers must revalidate.
            (CACHE_CONTROL, "no-cache"),
            (ETAG, etag),
        ];
        let cached = request.get(IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
        if cached.is_some_and(|tags| tags.contains(etag)) {
            return (StatusCode::NOT_MODIFIED, headers).into_response();
        }
        (headers, self.content).into_response()
    }
}
