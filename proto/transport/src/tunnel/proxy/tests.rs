//! These tests use neither sockets nor the process's environment.

use super::*;

const GATEWAY: &str = "192.0.2.1:7443";

fn excluding(list: &str) -> TunnelProxy {
    let environment = |name: &str| match name {
        "HTTPS_PROXY" => Some("proxy.test:3128".to_owned()),
        "no_proxy" => Some(list.to_owned()),
        _ => None,
    };
    TunnelProxy::new(ProxySettings::new(environment).unwrap())
}

#[test]
fn no_proxy_matches_addresses_networks_and_names() {
    let applies = |list| {
        let proxy = excluding(list);
        let addr = GATEWAY.parse().unwrap();
        proxy.record_name(&"gw.phx.test:7443".parse().unwrap(), &[addr]);
        proxy.applies_to(addr)
    };
    for list in ["*", "a, 192.0.2.1", GATEWAY, "192.0.2.0/24", "PHX.test", ".test", "*.test:7443"] {
        assert!(!applies(list), "{list}");
    }
    for list in ["", ",.", "2.1", "192.0.2.1:80", "192.0.3.0/24", "::/0", "hx.test", "test:80"] {
        assert!(applies(list), "{list}");
    }
    for list in ["fd00::1", "[fd00::1]", "[fd00::1]:7443", "fd00::/8"] {
        assert!(!excluding(list).applies_to("[fd00::1]:7443".parse().unwrap()), "{list}");
    }
    for addr in ["127.1.2.3:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "0.0.0.0:1", "238.0.0.1:1"] {
        assert!(!excluding("").applies_to(addr.parse().unwrap()), "{addr}");
    }
}

#[tokio::test]
async fn a_failure_is_awaited_and_a_success_clears_it() {
    let proxy = excluding("");
    let addr = GATEWAY.parse().unwrap();
    let attempt = proxy.begin(addr);
    let fail = async { attempt.fail(ProxyError::Refused(403)) };
    let (awaited, failure) = tokio::join!(proxy.latest_failure(addr), fail);
    assert!(failure.to_string().contains("--tcp-listen"), "{failure}");
    assert_eq!(awaited, Some(failure));
    proxy.begin(addr).succeed();
    assert_eq!(proxy.latest_failure(addr).await, None);
    assert!(proxy.state().logged.is_empty());
}
