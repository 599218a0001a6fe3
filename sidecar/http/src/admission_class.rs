//! Groups requests by the memory and time that they probably need.

use crate::head::RequestHead;
use crate::headers::{content_length, is_grpc};
use causeway_runtime::memory::AdmissionClass;
use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, Request};
use hyper::body::Body;

/// A larger body makes a request an upload.
const SMALL_BODY_BYTES: u64 = 16 << 10;

/// The class of an application's request.
pub(crate) fn request_class(request: &Request<impl Body>) -> AdmissionClass {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = request.uri().host().or(host);
    let is_empty = request.body().is_end_stream();
    class(host, request.method(), request.uri().path(), request.headers(), is_empty)
}

impl RequestHead {
    /// The class of this request, for admission near the memory limit.
    pub fn admission_class(&self) -> AdmissionClass {
        let host = self.authority.as_ref().map(Authority::host);
        let path = self.path.as_ref().map_or("", PathAndQuery::path);
        class(host, &self.method, path, &self.headers, self.empty)
    }
}

fn class(
    host: Option<&str>,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
    is_empty: bool,
) -> AdmissionClass {
    if is_grpc(headers) {
        return AdmissionClass::for_call((host, path));
    }
    if !is_empty && content_length(headers).is_none_or(|length| length > SMALL_BODY_BYTES) {
        return AdmissionClass::for_call(host);
    }
    AdmissionClass::for_call((host, method, first_word(path)))
}

/// The first segment of `path` that is not an ID, a file name, a version or `api`.
fn first_word(path: &str) -> Option<&str> {
    let is_word = |segment: &str| !segment.contains(|c: char| c.is_ascii_digit() || c == '.');
    path.split('/').find(|segment| !matches!(*segment, "" | "api") && is_word(segment))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::header::CONTENT_LENGTH;

    fn class_of(path: &str, length: u64) -> AdmissionClass {
        let headers = HeaderMap::from_iter([(CONTENT_LENGTH, length.into())]);
        class(Some("web"), &Method::POST, path, &headers, length == 0)
    }

    #[test]
    fn transfers_share_a_class_that_other_requests_are_not_in() {
        assert_eq!(class_of("/one", 1 << 20), class_of("/two", 2 << 20));
        assert_ne!(class_of("/one", 1 << 20), class_of("/one", 100));
        assert_eq!(class_of("/one.mp4", 0), class_of("/7f3a", 0));
        assert_eq!(class_of("/api/v1/films/one", 0), class_of("/api/v1/films/two", 0));
        assert_ne!(class_of("/api/v1/films/one", 0), class_of("/api/v1/cart", 0));
    }
}
