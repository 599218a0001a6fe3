//! Detects connection-based authentication (RFC 4559 section 6). Later requests on such a
//! connection inherit the identity, so it must not be shared.

use http::HeaderMap;
use http::header::{AUTHORIZATION, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, WWW_AUTHENTICATE};

/// The connection-based schemes.
const SCHEMES: [&[u8]; 2] = [b"ntlm", b"negotiate"];

/// Whether a request or response with `headers` may authenticate its connection.
pub fn binds_connection(headers: &HeaderMap) -> bool {
    let names = [AUTHORIZATION, PROXY_AUTHORIZATION, WWW_AUTHENTICATE, PROXY_AUTHENTICATE];
    let mut values = names.iter().flat_map(|name| headers.get_all(name));
    // One value may list several schemes.
    values.any(|value| value.as_bytes().split(|byte| *byte == b',').any(known))
}

fn known(challenge: &[u8]) -> bool {
    let challenge = challenge.trim_ascii_start();
    let scheme = challenge.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_based_schemes_are_detected() {
        for (name, value, expected) in [
            ("authorization", "NTLM TlRMTVNTUAAB", true),
            ("authorization", "negotiate\tYII=", true),
            ("proxy-authorization", "Negotiate YII=", true),
            ("www-authenticate", "Basic realm=\"a\", Negotiate", true),
            ("proxy-authenticate", "ntlm", true),
            ("authorization", "Basic bnRsbTpudGxt", false),
            ("authorization", "Bearer ntlm", false),
            ("www-authenticate", "Digest realm=\"ntlm\"", false),
            ("x-authorization", "NTLM TlRMTVNTUAAB", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.append(name, "Basic YTpi".parse().unwrap());
            headers.append(name, value.parse().unwrap());
            assert_eq!(binds_connection(&headers), expected, "{name}: {value}");
        }
    }
}
