//! Requests as browsers and API clients send them, and responses as applications do.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::path::Path;

pub(super) const ID_HEADER: &str = "x-exchange";

const CLIENTS: [(&str, &str); 5] = [
    ("http1.0", "http://a.test:8080"),
    ("http1.1", "http://a.test:8080"),
    ("http1.1", "https://a.test:8443"),
    ("http2", "https://a.test:8443"),
    ("http2", "https://a.test:8443"),
];
const METHODS: &str = "GET GET GET GET HEAD POST POST PUT PATCH DELETE OPTIONS PROPFIND";
const SEGMENTS: &str = "api api v1 Users 42 index.html .well-known team%2Fshop a%20b caf%C3%A9 \
    caf%c3%a9 %7Eann ~ann @scope a+b a,b a:b a=b cart;jsessionid=1A 100%25 a%3Fb a%23b [id] a|b \
    a^b (group) it's * $metadata a..b ... %252F a%5Cb";
const PARAMETERS: &str = "a=1 a=2 q=a+b q=a%20b flag empty= next=/a/../b url=http://b.test/?c \
    ids[]=1 f={a:1} p=a|b s=a;b t=100% u=%C3%A9 w=a\\b x=`a` y=a^b z=%00";
const REQUEST_HEADERS: &[&str] = &[
    "Accept: text/html,application/xhtml+xml;q=0.9,*/*;q=0.8",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Accept-Language: de-CH,de;q=0.9",
    "Accept-Language: en",
    "Authorization: Bearer e30.e30.c2ln",
    "Cache-Control: no-cache",
    "Connection: keep-alive",
    "Connection: close",
    "Cookie: a=1; b=\"two words\"; c=",
    "DNT: 1",
    "Depth: infinity",
    "Forwarded: for=192.0.2.1",
    "If-Modified-Since: Mon, 04 Jan 2027 10:00:00 GMT",
    "If-None-Match: W/\"1\", \"2\"",
    "Origin: https://b.test",
    "Priority: u=0, i",
    "Range: bytes=0-99",
    "Referer: https://a.test/a?b",
    "Sec-CH-UA: \"Chromium\";v=\"140\", \"Not=A?Brand\";v=\"24\"",
    "SOAPAction: \"\"",
    "TE: trailers",
    "Upgrade-Insecure-Requests: 1",
    "Via: 1.1 office",
    "X-Empty;",
    "X-File-Name: Zoë's café.txt",
    "X-Forwarded-For: 192.0.2.1",
    "X-Forwarded-Prefix: /shop",
    "X-Request-ID: 7",
    "api_key: 1",
    "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
];
const STATUSES: &str = "200 OK,200 OK,200 OK,200 OK,200 Fine,200 ,201 Created,204 No Content,\
    206 Partial Content,207 Multi-Status,301 Moved Permanently,302 Found,304 Not Modified,\
    400 Bad Request,401 Unauthorized,404 Not Found,422 Unprocessable Entity,\
    429 Too Many Requests,500 Internal Server Error,503 Service Unavailable";
const RESPONSE_HEADERS: &[&str] = &[
    "Access-Control-Allow-Origin: *",
    "Cache-Control: private, max-age=0",
    "Content-Disposition: attachment; filename=\"café.txt\"",
    "Content-Encoding: identity",
    "Content-Type: text/html",
    "Date: Mon, 04 Jan 2027 10:00:00 GMT",
    "ETag: W/\"1\"",
    "Keep-Alive: timeout=60",
    "Link: </a.css>; rel=preload",
    "Link: </b.js>; rel=preload",
    "Location: http://app:3000/login?next=%2F",
    "Server: gunicorn",
    "Set-Cookie: a=1; Expires=Tue, 05 Jan 2027 10:00:00 GMT; HttpOnly",
    "Set-Cookie: b=2; Path=/",
    "Vary: Accept-Encoding",
    "WWW-Authenticate: Basic realm=\"a\"",
    "X-Accel-Buffering: no",
    "X-Empty:",
    "x_trace: 1",
];

/// A request, and the backend's response to it.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    version: &'static str,
    method: &'static str,
    url: String,
    headers: Vec<String>,
    body_length: Option<usize>,
    pub(super) response: String,
    /// Whether the backend closes its connection after the response.
    pub(super) closes: bool,
}

impl Exchange {
    pub(super) fn generate(random: &mut StdRng, id: usize) -> Self {
        let (version, origin) = *CLIENTS.choose(random).unwrap();
        let method = pick(random, METHODS, ' ');
        let mut headers = some_of(random, REQUEST_HEADERS);
        if version == "http1.0" {
            // curl would keep that version for the connection
            headers.retain(|header| header != "Connection: keep-alive");
        }
        headers.push(format!("{ID_HEADER}: {id}"));
        if random.random_ratio(1, 20) {
            headers.push(format!("X-Token: {}", text(random.random_range(1000..7000))));
        }
        let mut body_length = None;
        if !matches!(method, "GET" | "HEAD") && random.random_ratio(4, 5) {
            body_length = Some(length(random));
            // curl hangs on an empty chunked body
            if version != "http1.0" && body_length > Some(0) {
                let framing = ["Transfer-Encoding: chunked", "Expect: 100-continue"];
                headers.extend(some_of(random, &framing));
            }
        }
        let url = format!("{origin}{}", target(random));
        let closes = random.random_ratio(1, 20);
        let response = response(random, method, closes);
        Self { version, method, url, headers, body_length, response, closes }
    }

    /// The request as lines of curl's configuration file. Its body is a file in `directory`.
    pub(super) fn curl_options(&self, directory: &Path) -> String {
        let quote = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
        let mut lines = vec![self.version.to_owned(), format!("url \"{}\"", quote(&self.url))];
        lines.push(match self.method {
            "HEAD" => "head".to_owned(),
            method => format!("request {method}"),
        });
        lines.extend(self.headers.iter().map(|header| format!("header \"{}\"", quote(header))));
        if let Some(length) = self.body_length {
            std::fs::write(directory.join(format!("body-{length}")), text(length)).unwrap();
            lines.push(format!("data-binary @body-{length}"));
        }
        lines.join("\n") + "\n"
    }
}

fn target(random: &mut StdRng) -> String {
    let mut target = String::new();
    for _ in 0..random.random_range(0..5) {
        target += if random.random_ratio(1, 20) { "//" } else { "/" };
        target += pick(random, SEGMENTS, ' ');
    }
    if target.is_empty() || random.random_ratio(1, 5) {
        target.push('/');
    }
    if random.random() {
        let count = random.random_range(0..4);
        let parameters: Vec<_> = (0..count).map(|_| pick(random, PARAMETERS, ' ')).collect();
        target += &format!("?{}", parameters.join("&"));
    }
    target
}

fn response(random: &mut StdRng, method: &str, closes: bool) -> String {
    let status = pick(random, STATUSES, ',');
    let mut lines = vec![format!("HTTP/1.1 {status}")];
    lines.extend(some_of(random, RESPONSE_HEADERS));
    if closes {
        lines.push("Connection: close".to_owned());
    }
    let mut body = text(length(random));
    if matches!(&status[..3], "204" | "304") {
        body.clear();
    } else if random.random_ratio(1, 3) {
        lines.push("Transfer-Encoding: chunked".to_owned());
        let chunks = body.as_bytes().chunks(3000).map(String::from_utf8_lossy);
        let chunks = chunks.map(|chunk| format!("{:x}\r\n{chunk}\r\n", chunk.len()));
        body = chunks.collect::<String>() + "0\r\n\r\n";
    } else if !closes || random.random() {
        lines.push(format!("Content-Length: {}", body.len()));
    }
    if method == "HEAD" {
        body.clear();
    }
    format!("{}\r\n\r\n{body}", lines.join("\r\n"))
}

fn pick(random: &mut StdRng, list: &'static str, separator: char) -> &'static str {
    list.split(separator).collect::<Vec<_>>().choose(random).unwrap()
}

fn some_of(random: &mut StdRng, headers: &[&str]) -> Vec<String> {
    headers.iter().filter(|_| random.random_ratio(1, 5)).map(ToString::to_string).collect()
}

/// Mostly small, and sometimes around the size of a buffer.
fn length(random: &mut StdRng) -> usize {
    match random.random_range(0..50) {
        0 => *[16_384, 65_535, 65_536, 65_537, 300_000].choose(random).unwrap(),
        1..5 => 0,
        _ => random.random_range(1..200),
    }
}

fn text(length: usize) -> String {
    ('a'..='w').cycle().take(length).collect()
}
