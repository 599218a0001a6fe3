//! Validated string types for routes.

use crate::text::{is_token, text_type};

text_type!(
    /// A normalized absolute path without a query. Request paths are normalized before matching, so
    /// any other form would never match.
    AbsolutePath,
    "path",
    |s| is_normal_path(s),
    "expected a path that starts with /, has at most 1024 characters and no ?, #, //, /. or /.., \
     and uses % escapes (two upper-case digits) only where required"
);
text_type!(
    /// A regular expression that must match a whole value. Its syntax is checked when the route is
    /// compiled.
    Pattern,
    "regular expression",
    |s| is_short(s, 1024) && !s.chars().any(char::is_control),
    "use 1 to 1024 characters without control characters"
);
text_type!(
    /// A header name, stored in lower case (RFC 9110 section 5.1).
    HeaderKey,
    "header name",
    |s| is_token(s),
    "use 1 to 256 letters, digits and any of !#$%&'*+-.^_`|~",
    str::to_ascii_lowercase
);
text_type!(
    /// The name of a header that a route may change.
    ///
    /// Framing, host and identity headers are excluded, since changing them would allow request
    /// smuggling or identity spoofing.
    EditableHeader,
    "header to change",
    |s| is_token(s) && is_editable(&s.to_ascii_lowercase()),
    "framing headers (connection, content-length, te, trailer, transfer-encoding, upgrade, ...), \
     host (use urlRewrite.hostname), x-forwarded-client-cert and causeway-* are reserved for the \
     mesh; use another header",
    str::to_ascii_lowercase
);
text_type!(
    /// A header value. Restricted to printable ASCII, so it cannot terminate the header or the
    /// message.
    HeaderText,
    "header value",
    |s| s.len() <= 4096 && s.bytes().all(|b| b == b'\t' || (b' '..=b'~').contains(&b)),
    "use at most 4096 printable ASCII characters"
);
text_type!(
    /// A decoded query parameter name.
    QueryKey,
    "query parameter",
    |s| is_short(s, 256),
    "use 1 to 256 characters"
);
text_type!(
    /// The name of a cookie (RFC 6265 section 4.1.1).
    CookieKey,
    "cookie name",
    |s| is_token(s),
    "use 1 to 256 letters, digits and any of !#$%&'*+-.^_`|~"
);
text_type!(
    /// An HTTP method. Methods are case-sensitive (RFC 9110 section 9.1).
    HttpMethod,
    "method",
    |s| s.len() <= 32 && is_token(s) && !s.bytes().any(|b| b.is_ascii_lowercase()),
    "use upper case, for example GET"
);
text_type!(
    /// A method allowed by CORS, or `*` for all.
    CorsMethod,
    "method",
    |s| s == "*" || s.parse::<HttpMethod>().is_ok(),
    "use upper case, for example PUT, or * for all"
);
text_type!(
    /// An origin (RFC 6454): scheme, host and optional port. A leading `*` in the host is a
    /// wildcard, and `*` alone matches all origins.
    OriginPattern,
    "origin",
    |s| is_origin(s),
    "expected * for all, or a lower-case scheme and host with an optional port: \
     https://shop.example, https://*.shop.example:8443"
);
text_type!(
    /// A fully qualified gRPC service name, or a method name.
    GrpcName,
    "gRPC name",
    |s| is_short(s, 1024) && s.bytes().all(|b| b.is_ascii_alphanumeric() || b"._".contains(&b)),
    "use the name from the .proto file, for example shop.v1.Orders"
);
text_type!(
    /// A lower-case host name.
    Hostname,
    "host name",
    |s| is_host(s),
    "expected dot-separated DNS labels in lower case, at most 253 characters, without a port; IP \
     addresses are not allowed"
);
text_type!(
    /// A host name or a wildcard: `*.example.com` matches `a.example.com` and `a.b.example.com`,
    /// but not `example.com`.
    HostPattern,
    "host name",
    |s| is_host(s.strip_prefix("*.").unwrap_or(s)),
    "expected dot-separated DNS labels in lower case, at most 253 characters, without a port, \
     optionally starting with *.; IP addresses are not allowed"
);

impl HostPattern {
    /// Whether it includes `host`, which is in lower case and may be a pattern too.
    pub fn covers(&self, host: &str) -> bool {
        let is_below = |suffix: &str| host.len() > suffix.len() && host.ends_with(suffix);
        self.wildcard_suffix().map_or(*self.0 == *host, is_below)
    }

    /// The suffix of a wildcard pattern, including the leading dot.
    pub fn wildcard_suffix(&self) -> Option<&str> {
        self.0.strip_prefix('*')
    }
}

impl OriginPattern {
    /// Whether `origin` matches.
    pub fn matches(&self, origin: &str) -> bool {
        let Some((scheme, host, port)) = origin_parts(&self.0) else { return *self.0 == *"*" };
        let Some((given, from, at)) = origin_parts(origin) else { return false };
        let host = match host.strip_prefix('*') {
            Some(end) => from.len() > end.len() && from.ends_with(end),
            None => from == host,
        };
        scheme == given && port == at && host
    }
}

/// The scheme, host and port of an origin.
fn origin_parts(s: &str) -> Option<(&str, &str, u16)> {
    let (scheme, rest) = s.split_once("://")?;
    let default_port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    // The colons of an IPv6 address are inside brackets.
    match rest.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
        Some((host, port)) => Some((scheme, host, port.parse().ok()?)),
        None => Some((scheme, rest, default_port)),
    }
}

fn is_origin(s: &str) -> bool {
    let host = |host: &str| {
        let address = host.parse::<std::net::Ipv4Addr>().is_ok();
        host == "*" || address || is_host(host.strip_prefix("*.").unwrap_or(host))
    };
    s == "*" || origin_parts(s).is_some_and(|(_, name, port)| port > 0 && host(name))
}

fn is_short(s: &str, max: usize) -> bool {
    (1..=max).contains(&s.len())
}

fn is_editable(name: &str) -> bool {
    const FRAMING: [&str; 10] = [
        "connection",
        "content-length",
        "host",
        "keep-alive",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "x-forwarded-client-cert",
    ];
    !FRAMING.contains(&name) && !name.starts_with("causeway-")
}

fn is_host(s: &str) -> bool {
    let label = |label: &str| {
        let plain = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let bytes = label.as_bytes();
        is_short(label, 63)
            && bytes.iter().all(|b| plain(b) || *b == b'-')
            && bytes.first().is_some_and(plain)
            && bytes.last().is_some_and(plain)
    };
    let address = s.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    s.len() <= 253 && s.split('.').all(label) && !address
}

/// Whether `s` is normalized (RFC 3986 section 6.2.2) and has no empty segment.
fn is_normal_path(s: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"/-._~!$&'()*+,;=:@%".contains(&b);
    let segments = s.strip_prefix('/').is_some_and(|rest| {
        let last = rest.split('/').count() - 1;
        rest.split('/').enumerate().all(|(at, segment)| match segment {
            "" => at == last,
            "." | ".." => false,
            _ => true,
        })
    });
    segments
        && s.len() <= 1024
        && s.bytes().all(plain)
        && s.split('%').skip(1).all(is_needed_escape)
}

/// Whether `rest`, which follows a `%`, starts with the code of a character that requires escaping.
fn is_needed_escape(rest: &str) -> bool {
    let digits = rest
        .get(..2)
        .filter(|digits| digits.bytes().all(|b| b.is_ascii_digit() || (b'A'..=b'F').contains(&b)));
    let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
    byte.is_some_and(|b| {
        !b.is_ascii_alphanumeric() && !b.is_ascii_control() && !b"-._~/\\".contains(&b)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ParseError;
    use std::fmt;
    use std::str::FromStr;

    fn check<T: FromStr<Err = ParseError> + fmt::Display>(good: &[&str], bad: &[&str]) {
        for text in good {
            assert_eq!(text.parse::<T>().unwrap().to_string(), *text);
        }
        for text in bad {
            assert!(text.parse::<T>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn each_string_type_is_validated() {
        let long = format!("/{}", "a".repeat(1024));
        check::<AbsolutePath>(
            &["/", "/a", "/a/", "/a/b.c", "/a%20b", "/%C3%A4", "/a..b", "/...", "/@x:y"],
            &[
                "", "a", "//", "/a//b", "/.", "/..", "/a/./b", "/a/..", "/a?b", "/a#b", "/a b",
                "/%2f", "/%5C", "/%00", "/%2F", "/%7E", "/%c3", "/%", "/%4", "/ä", &long,
            ],
        );
        check::<Pattern>(&["/a/[0-9]+", "ä"], &["", "a\nb"]);
        check::<HeaderKey>(&["x-user"], &["", "x user", "x:y", "ä"]);
        check::<EditableHeader>(
            &["x-user", "via"],
            &[
                "Host",
                "content-length",
                "Transfer-Encoding",
                "causeway-reason",
                "x-forwarded-client-cert",
            ],
        );
        check::<HeaderText>(&["", "a b\tc"], &["a\r\nb", "a\0", "ä"]);
        check::<HttpMethod>(&["GET", "PROPFIND"], &["", "get", "G T"]);
        check::<GrpcName>(&["shop.v1.Orders", "Get_It"], &["", "a/b", "a b"]);
        check::<Hostname>(
            &["a", "a.b-c.d"],
            &["", "A.b", "*.b", "10.0.0.1", "a:80", "a..b", "-a", "a_b"],
        );
        check::<HostPattern>(&["a.b", "*.b"], &["*", "*b", "a.*", "*.*.b", "*.", "*.1"]);
        check::<CorsMethod>(&["*", "PUT"], &["", "put", "P T"]);
        check::<OriginPattern>(
            &[
                "*",
                "http://a",
                "https://a.b:8443",
                "https://*.a.b",
                "https://*",
                "http://10.0.0.1:80",
            ],
            &[
                "",
                "a.b",
                "ftp://a",
                "https://",
                "https://A.b",
                "https://a.b/",
                "https://a:0",
                "https://a.*",
            ],
        );
    }

    #[test]
    fn an_origin_is_compared_by_scheme_host_and_port() {
        for (pattern, good, bad) in [
            ("*", "https://a", None),
            ("https://a.b", "https://a.b:443", Some("http://a.b")),
            ("http://a.b:8080", "http://a.b:8080", Some("http://a.b")),
            ("https://*.a.b", "https://x.y.a.b", Some("https://a.b")),
            ("https://*.a.b", "https://x.a.b", Some("https://xa.b")),
            ("https://*", "https://x.a.b", Some("http://x.a.b")),
            ("https://*", "https://x", Some("null")),
        ] {
            let pattern: OriginPattern = pattern.parse().unwrap();
            assert!(pattern.matches(good), "{pattern} {good}");
            assert!(bad.is_none_or(|bad| !pattern.matches(bad)), "{pattern} {bad:?}");
        }
    }

    #[test]
    fn header_names_are_kept_in_lower_case() {
        assert_eq!("X-User".parse::<HeaderKey>().unwrap().as_str(), "x-user");
        assert_eq!("*.a.b".parse::<HostPattern>().unwrap().wildcard_suffix(), Some(".a.b"));
        assert_eq!("a.b".parse::<HostPattern>().unwrap().wildcard_suffix(), None);
    }
}
