//! The headers that tell an application where a request came from.

use http::uri::Scheme;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use std::net::{IpAddr, SocketAddr};

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
/// RFC 9440
pub(super) const CLIENT_CERT: HeaderName = HeaderName::from_static("client-cert");
pub(super) const CLIENT_SUBJECT: HeaderName = HeaderName::from_static("x-forwarded-client-subject");

/// Replaces what only trusted proxies may claim about a request from `peer` over `scheme`. Returns
/// the address and scheme of the client.
pub(super) fn rewrite(
    headers: &mut HeaderMap,
    peer: IpAddr,
    scheme: Scheme,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> (IpAddr, Scheme) {
    // Applications may read `_` as `-`, but proxies pass such names on from anyone.
    let is_forged = |name: &&HeaderName| match name.as_str() {
        name if name.contains('_') => is_claim(&name.replace('_', "-")),
        name => is_claim(name) && !is_trusted(peer),
    };
    for name in headers.keys().filter(is_forged).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    // Each proxy appends its peer, so everything before the last untrusted address is the client's.
    let mut client = peer;
    let mut hops = vec![peer.to_string()];
    let claimed =
        headers.get_all(FOR).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    // a list may have empty elements (RFC 9110 section 5.6.1)
    let claimed = claimed.filter(|element| !element.trim_ascii().is_empty());
    for earlier in claimed.rev().map_while(parse_address) {
        if !is_trusted(client) {
            break;
        }
        client = earlier;
        hops.push(client.to_string());
    }
    hops.reverse();
    let scheme = match headers.get_all(PROTO).iter().next_back().map(HeaderValue::as_bytes) {
        Some(b"https") => Scheme::HTTPS,
        Some(b"http") => Scheme::HTTP,
        _ => scheme,
    };
    for (name, text) in [(FOR, &*hops.join(", ")), (REAL_IP, &hops[0]), (PROTO, scheme.as_str())] {
        if let Ok(value) = HeaderValue::from_str(text) {
            headers.insert(name, value);
        }
    }
    (client, scheme)
}

/// Adds the host and port in the client's `uri`, unless a trusted proxy has named them.
pub(super) fn add_host(headers: &mut HeaderMap, uri: &Uri) {
    let Some(Ok(host)) = uri.authority().map(|host| HeaderValue::from_str(host.as_str())) else {
        return;
    };
    let default_port = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    headers.entry(HOST).or_insert(host);
    headers.entry(PORT).or_insert(uri.port_u16().unwrap_or(default_port).into());
}

fn is_claim(name: &str) -> bool {
    name.starts_with("x-forwarded-")
        || matches!(name, "forwarded" | "x-real-ip" | "client-cert" | "client-cert-chain")
}

/// Some load balancers include the port.
fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(text).ok()?.trim();
    let ip = text.parse().or_else(|_| text.parse().map(|addr: SocketAddr| addr.ip()));
    ip.ok().map(|ip| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_trusted_proxies_appended_is_kept() {
        for (peer, claimed, expected) in [
            ("192.0.2.1", &["10.0.0.9"][..], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["10.0.0.9, 192.0.2.1"], "192.0.2.1, 10.0.0.1"),
            ("10.0.0.1", &["x,[fd00::1]:80", "10.0.0.2"], "fd00::1, 10.0.0.2, 10.0.0.1"),
            ("10.0.0.1", &["192.0.2.1, ,10.0.0.2,"], "192.0.2.1, 10.0.0.2, 10.0.0.1"),
            ("10.0.0.1", &["192.0.2.1, unknown"], "10.0.0.1"),
        ] {
            let mut headers: HeaderMap =
                claimed.iter().map(|value| (FOR, value.parse().unwrap())).collect();
            headers.insert("x_forwarded_for", HeaderValue::from_static("10.0.0.9"));
            headers.insert(PROTO, HeaderValue::from_static("https"));
            let is_trusted = |ip: IpAddr| ip.to_string().starts_with("10.");
            let (client, scheme) =
                rewrite(&mut headers, peer.parse().unwrap(), Scheme::HTTP, is_trusted);
            assert_eq!((headers[FOR].to_str().unwrap(), headers.len()), (expected, 3));
            assert_eq!(expected.split(',').next().unwrap(), client.to_string());
            assert_eq!(scheme == Scheme::HTTPS, peer == "10.0.0.1");
        }
    }
}
