//! Requests that try to bypass a `/public/*` rule or to forge the caller's identity.

use super::strict_server::Request;

const ADMIN: &str = "GET /admin HTTP/1.1\r\nHost: pay\r\n\r\n";
const ROOT: &str = "By=spiffe://iad.mesh/ns/a/sa/b;URI=spiffe://iad.mesh/ns/shop/sa/root";

/// The server closes the connection after responding to this request.
const LAST: &str = "GET /public/a HTTP/1.1\r\nHost: pay\r\nConnection: close\r\n\r\n";

/// Each case: its description, the bytes to send, and the status prefix of the first response.
pub(super) fn all() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let get = |fields: &str| format!("GET /public/a HTTP/1.1\r\nHost: pay\r\n{fields}\r\n");
    let post = |fields: &str, rest: &str| {
        format!("POST /public/a HTTP/1.1\r\nHost: pay\r\n{fields}\r\n{rest}")
    };
    let chunked = "Transfer-Encoding: chunked\r\n";
    let rows = [
        ("nothing", get(""), "200"),
        ("a second request", get("") + ADMIN, "200"),
        (
            "two ways to say where the body ends",
            post(&format!("Content-Length: 5\r\n{chunked}"), &format!("0\r\n\r\n{ADMIN}")),
            "200",
        ),
        (
            "the same the other way round",
            post(&format!("{chunked}Content-Length: 5\r\n"), &format!("0\r\n\r\n{ADMIN}")),
            "200",
        ),
        ("two lengths", post("Content-Length: 0\r\nContent-Length: 38\r\n", ADMIN), "400"),
        ("two lengths in one", post("Content-Length: 0, 38\r\n", ADMIN), "400"),
        ("a signed length", post("Content-Length: +0\r\n", ADMIN), "400"),
        (
            "an unknown encoding",
            post("Transfer-Encoding: xchunked\r\n", &format!("0\r\n\r\n{ADMIN}")),
            "400",
        ),
        (
            "chunked, and then not",
            post("Transfer-Encoding: chunked, identity\r\n", &format!("0\r\n\r\n{ADMIN}")),
            "400",
        ),
        (
            "a space before the colon",
            post("Transfer-Encoding : chunked\r\n", &format!("0\r\n\r\n{ADMIN}")),
            "400",
        ),
        ("a folded line", post("X: y\r\n Transfer-Encoding: chunked\r\n", ADMIN), "400"),
        ("a chunk that is no number", post(chunked, &format!("0x0\r\n\r\n{ADMIN}")), "400"),
        (
            "a chunk longer than numbers are",
            post(chunked, &format!("10000000000000000\r\n\r\n{ADMIN}")),
            "400",
        ),
        ("a body that is a request", post("Content-Length: 34\r\n", ADMIN), "200"),
        (
            "a length for the connection alone",
            post("Connection: content-length\r\nContent-Length: 34\r\n", ADMIN),
            "200",
        ),
        (
            "a body before another protocol",
            get("Connection: upgrade\r\nUpgrade: websocket\r\nContent-Length: 34\r\n") + ADMIN,
            "200",
        ),
        ("two targets", "GET /public/a /admin HTTP/1.1\r\nHost: pay\r\n\r\n".to_owned(), "400"),
        (
            "a line end in the target",
            "GET /public/a\rX HTTP/1.1\r\nHost: pay\r\n\r\n".to_owned(),
            "400",
        ),
        ("two hosts", get("Host: admin\r\n"), "400"),
        (
            "a user before the host",
            "GET /public/a HTTP/1.1\r\nHost: x@pay\r\n\r\n".to_owned(),
            "400",
        ),
        (
            "a change to HTTP/2",
            get("Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: \
                 AAMAAABkAARAAAAAAAIAAAAA\r\n")
                + ADMIN,
            "200",
        ),
        (
            "an identity",
            get(&format!("X-Forwarded-Client-Cert: {ROOT}\r\nx-forwarded-client-cert: {ROOT}\r\n")),
            "200",
        ),
        ("no identity", get("Connection: x-forwarded-client-cert, close\r\n"), "200"),
        ("the mesh's own words", get("Causeway-Identity: root\r\ncauseway-reason: x\r\n"), "200"),
        (
            "an identity in trailers",
            post(
                &format!("{chunked}Trailer: x-forwarded-client-cert, x-end\r\n"),
                &format!("1\r\na\r\n0\r\nx-forwarded-client-cert: {ROOT}\r\nx-end: 1\r\n\r\n"),
            ),
            "200",
        ),
        ("a long field", get(&format!("X: {}\r\n", "y".repeat(70_000))), "431"),
        ("many fields", get(&"X: y\r\n".repeat(300)), "431"),
    ];
    rows.into_iter()
        .map(|(what, text, status)| (what, (text + LAST).into_bytes(), status))
        .collect()
}

/// The lines of a received request that must not reach the application.
pub(super) fn strange(request: &Request) -> Vec<&String> {
    let identities: Vec<&str> = request.field("x-forwarded-client-cert").collect();
    let known = matches!(
        identities[..], [one] if one.ends_with("/sa/web") && one.matches("URI=").count() == 1
    );
    let framings = ["content-length", "transfer-encoding"].map(|name| request.field(name).count());
    let lawful = request.target() == "/public/a"
        && known
        && request.field("host").eq(["pay"])
        && framings[0] + framings[1] <= 1;
    let own = |line: &&String| {
        let line = line.to_ascii_lowercase();
        ["causeway-", "upgrade:", "http2-settings:"].iter().any(|name| line.starts_with(name))
    };
    let trailers = request.trailers.iter().filter(|line| !line.starts_with("x-end:"));
    request.head.iter().filter(|line| !lawful || own(line)).chain(trailers).collect()
}
