//! These tests use neither sockets nor the process's environment.

use super::*;
use proptest::prelude::*;

fn proxy(variables: &[(&str, &str)]) -> Option<ProxySettings> {
    ProxySettings::new(|name| Some(variables.iter().find(|entry| entry.0 == name)?.1.to_owned()))
}

fn excluding(list: &str) -> ProxySettings {
    proxy(&[("HTTPS_PROXY", "proxy.test:3128"), ("no_proxy", list)]).unwrap()
}

/// Returns what was sent, and the unread part of `response`.
async fn exchange(url: &str, response: &[u8]) -> Result<(String, Vec<u8>), ProxyError> {
    let mut stream = tokio::io::join(response, Vec::new());
    url.parse::<ProxyClient>()?.request(&mut stream, &"[2001:db8::1]:443".parse().unwrap()).await?;
    let (unread, sent) = stream.into_inner();
    Ok((String::from_utf8(sent).unwrap(), unread.to_vec()))
}

#[test]
fn the_first_variable_with_a_value_names_the_proxy() {
    assert!(proxy(&[("HTTP_PROXY", "a"), ("HTTPS_PROXY", " ")]).is_none());
    let chosen = proxy(&[("ALL_PROXY", "a"), ("https_proxy", "b"), ("HTTPS_PROXY", "")]);
    assert_eq!(chosen.unwrap().variable, "https_proxy");
}

#[test]
fn a_failure_names_the_proxy_but_not_its_password() {
    for (url, text) in [
        ("HTTP://me:secret@/#@proxy.test:3128/", "proxy.test:3128 in ALL_PROXY"),
        ("me:secret@[::1]", "[::1]:80 in ALL_PROXY"),
        ("http://me:secret", "invalid URL"),
        ("http://me:secret@proxy.test:99999", "invalid URL"),
        ("http://proxy.test/proxy.pac", "invalid URL"),
        ("https://me:secret@proxy.test", "unsupported scheme"),
        ("socks5://me:secret@proxy.test:1080", "unsupported scheme"),
    ] {
        let proxy = proxy(&[("ALL_PROXY", url)]).unwrap();
        let error = proxy.client.clone().err().unwrap_or(ProxyError::CredentialsRejected(407));
        let failure = proxy.failure(error);
        let shown = format!("{failure} {failure:?}");
        assert!(shown.contains(text) && !shown.contains("secret"), "{url}: {shown}");
    }
}

#[test]
fn this_machine_and_listed_servers_are_exempt() {
    let proxy = excluding(".corp.test, 192.0.2.0/24");
    for server in
        ["localhost:1", "a.LOCALHOST.:1", "[::ffff:127.0.0.1]:1", "a.corp.test:1", "192.0.2.1:1"]
    {
        assert!(!proxy.applies_to(&server.parse().unwrap()), "{server}");
    }
    for server in ["localhost.test:1", "notlocalhost:1", "acorp.test:1", "198.51.100.1:1"] {
        assert!(proxy.applies_to(&server.parse().unwrap()), "{server}");
    }
}

#[tokio::test]
async fn a_request_authenticates_and_reads_only_the_head() {
    let response = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200\nVia: test\n\ndata";
    let (sent, unread) = exchange("Aladdin:open%20sesame@proxy.test", response).await.unwrap();
    assert_eq!(
        sent,
        "CONNECT [2001:db8::1]:443 HTTP/1.1\r\nHost: [2001:db8::1]:443\r\n\
         Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n"
    );
    assert_eq!(unread, b"data");
    let rejected = exchange("me:wrong@proxy.test", b"HTTP/1.0 401 No\r\n\r\n").await;
    assert_eq!(rejected, Err(ProxyError::CredentialsRejected(401)));
}

#[tokio::test]
async fn responses_are_bounded_and_classified() {
    for (response, text) in [
        ("HTTP/1.1 407 No\r\n\r\n", "requires authentication"),
        ("HTTP/1.1 403 No\r\n\r\n", "allow CONNECT"),
        ("HTTP/1.1 503 No\r\n\r\n", "does not connect to the server (503)"),
        ("HTTP/1.1 200 OK\r\n", "closed the connection"),
        ("SSH-2.0\r\n", "invalid"),
        (&format!("HTTP/1.1 200 OK\r\nVia: {}\r\n\r\n", "x".repeat(20_000)), "oversized"),
        (&"HTTP/1.1 100\r\n\r\n".repeat(2000), "oversized"),
    ] {
        let error = exchange("proxy.test", response.as_bytes()).await.unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
    }
}

proptest! {
    #[test]
    fn no_url_can_add_a_header(url in "(?s).{0,20}@proxy") {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        if let Ok((sent, _)) = runtime.block_on(exchange(&url, b"HTTP/1.1 200\r\n\r\n")) {
            prop_assert!(sent.lines().count() <= 4);
        }
    }
}
