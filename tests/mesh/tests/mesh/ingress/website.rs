//! Gitea behind the ingress and oauth2-proxy, used in Chromium over 100 ms of RTT. Slow: needs
//! `CAUSEWAY_SLOW=1`, root, and those programs and nginx on the `PATH`.

mod chromium;
mod gitea;

use super::fixture::{Edge, WEB, assert_has};
use crate::company_ca::pki::EC;
use causeway_test_mesh::{Hosts, Process, SOON, get, is_measured, skip, wait_until};
use causeway_wan::{EmulatedLink, Impairment};
use chromium::Chromium;
use gitea::{Gitea, PASSWORD, USER};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const INGRESS: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const NGINX: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 2);
const SITE: &str = "https://a.test:8443";
const CONTROL: &str = "https://nginx.test:8443";
const COOKIE_LIFETIME: Duration = Duration::from_secs(20);
const UPLOAD_BYTES: u32 = 48 << 20;

#[test]
fn a_user_logs_in_stays_logged_in_and_uploads_as_fast_as_through_nginx() {
    if !is_measured() {
        return skip("ingress::website", "slow: set CAUSEWAY_SLOW=1");
    }
    let hosts = match Hosts::new(&["site", "home"]) {
        Ok(hosts) => hosts,
        Err(reason) => return skip("ingress::website", &reason),
    };
    let _link = connect(&hosts);
    hosts.enter("site");
    let Some(mut edge) = Edge::new("ingress-website", "oauth2-proxy") else { return };
    edge.ip = INGRESS;
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    let addr = SocketAddr::from((INGRESS, 3001));
    let provider = Gitea::start(&edge.mesh, "provider", addr, &format!("http://{addr}/"), "");
    let trusting = "ENABLE_REVERSE_PROXY_AUTHENTICATION = true\nREQUIRE_SIGNIN_VIEW = true";
    let app = Gitea::start(&edge.mesh, "app", ([127, 0, 0, 1], 3000).into(), SITE, trusting);
    let _web = edge.mesh.sidecar(&edge.iad, "web").serve(WEB, app.addr).start();
    let login = SocketAddr::from(([127, 0, 0, 1], 4180));
    let _proxy = start_oauth2_proxy(&edge, &provider, login);
    let _login = edge.mesh.sidecar(&edge.iad, "login").serve("login.shop:80", login).start();
    edge.set_rule(
        "{ matches: [{ path: { value: /oauth2 } }], backendRefs: [{ name: login.shop }] }, \
         { filters: [{ externalAuth: { protocol: HTTP, backendRef: { name: login.shop, port: 80 }, \
         timeout: 30s, http: { path: /check, \
         allowedHeaders: [cookie, accept, x-forwarded-uri, x-forwarded-proto, x-real-ip], \
         allowedResponseHeaders: [x-auth-request-preferred-username] } } }] }",
    );
    edge.certify("a.test", EC);
    let _ingress = edge.start(&["a.test"], &format!("--https IP:8443={WEB}"));
    // nginx has less to do: it asks no server.
    let as_user = format!("proxy_set_header X-Auth-Request-Preferred-Username {USER};");
    let _nginx = super::nginx::start(&edge, NGINX, app.addr, &as_user);

    assert_has(&edge.curl("https://a.test:8443/ping"), &[" 302"]);

    hosts.enter("home");
    let rules = format!("MAP a.test {INGRESS}, MAP nginx.test {NGINX}, EXCLUDE {INGRESS}");
    let mut browser = Chromium::start(&edge.mesh.path("browser"), &rules);
    log_in(&mut browser);
    browse_for(&mut browser, 2 * COOKIE_LIFETIME);
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..5 {
        for (index, origin) in [CONTROL, SITE].into_iter().enumerate() {
            rates[index].push(upload(&mut browser, origin, &format!("{round}-{index}")));
        }
    }
    let [nginx, ingress] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[2]
    });
    let ratio = ingress / nginx;
    println!("uploads, median of 5: {ingress:.0} Mbit/s, nginx {nginx:.0} Mbit/s: {ratio:.2}");
    assert!(ratio >= 0.8);
}

/// Connects the two hosts with 100 Mbit/s and 100 ms of RTT.
fn connect(hosts: &Hosts) -> EmulatedLink {
    let rate = 100_000_000.try_into().unwrap();
    let path = Impairment::CLEAR.with_delay(Duration::from_millis(50)).with_rate(rate, 4 << 20);
    let files = ["site", "home"].map(|host| PathBuf::from("/run/netns").join(hosts.name(host)));
    let link = EmulatedLink::start([&files[0], &files[1]], path, path, 1).unwrap();
    for (host, ip) in [("site", INGRESS), ("site", NGINX), ("home", [10, 9, 0, 9].into())] {
        hosts.ip(host, &format!("address add {ip}/24 dev wan0")).unwrap();
        hosts.ip(host, "link set wan0 txqueuelen 5000 up").unwrap();
    }
    link
}

/// Starts it with the flags from the manual, and a cookie that it renews every two seconds.
fn start_oauth2_proxy(edge: &Edge, provider: &Gitea, addr: SocketAddr) -> Process {
    let [id, secret] = provider.register_client(&format!("{SITE}/oauth2/callback"));
    let line = format!(
        "exec oauth2-proxy --upstream=static://200 --set-xauthrequest --reverse-proxy \
         --skip-provider-button --http-address={addr} --provider=oidc --email-domain='*' \
         --oidc-issuer-url=http://{} --client-id={id} --client-secret={secret} \
         --cookie-secret=0123456789abcdef --cookie-refresh=2s --cookie-expire={}s",
        provider.addr,
        COOKIE_LIFETIME.as_secs()
    );
    let mut process = Process::shell(edge.mesh.dir(), "oauth2-proxy", &line);
    wait_until(SOON, "oauth2-proxy has started", || {
        process.assert_running();
        get(addr, "/ping").is_ok()
    });
    process
}

/// Afterwards the provider does not know the browser, so it cannot log the user in again.
fn log_in(browser: &mut Chromium) {
    browser.open(&format!("{SITE}/issues"));
    assert_eq!(browser.evaluate("location.hostname"), INGRESS.to_string());
    browser.leave_by(&format!(
        "user_name.value = '{USER}', password.value = '{PASSWORD}', password.form.submit()"
    ));
    browser.leave_by("document.querySelector('#authorize-app').click()");
    assert_eq!(browser.evaluate("location.href"), format!("{SITE}/issues"));
    let provider = json!({ "origin": format!("http://{INGRESS}:3001"), "storageTypes": "cookies" });
    browser.call("Storage.clearDataForOrigin", &provider);
}

fn browse_for(browser: &mut Chromium, duration: Duration) {
    browser.take_responses();
    let began = Instant::now();
    let mut cookies = BTreeSet::new();
    let mut pages = 0;
    while began.elapsed() < duration {
        let url = format!("{SITE}/{}", ["pulls", "explore/repos", "user/settings"][pages % 3]);
        browser.open(&url);
        assert_eq!(browser.evaluate("location.href"), url, "after {pages} pages");
        let menu = browser.evaluate("document.querySelector('.user-menu').textContent");
        assert!(menu.as_str().unwrap().contains(USER), "{menu}");
        let jar = browser.call("Network.getCookies", &json!({}));
        let mut jar = jar["cookies"].as_array().unwrap().iter();
        let session =
            jar.find(|it| it["name"] == "_oauth2_proxy" || it["name"] == "_oauth2_proxy_0");
        cookies.insert(session.unwrap()["value"].to_string());
        pages += 1;
    }
    let responses = browser.take_responses();
    let failed: Vec<_> = responses.iter().filter(|(_, status)| *status >= 400).collect();
    assert!(failed.is_empty(), "{failed:?}");
    let renewals = cookies.len() - 1;
    println!("{pages} pages, {} responses, none failed; {renewals} renewals", responses.len());
    assert!(renewals >= 5);
}

/// Uploads a package, checks what Gitea has stored, and returns the rate in Mbit/s.
fn upload(browser: &mut Chromium, origin: &str, version: &str) -> f64 {
    browser.open(&format!("{origin}/issues"));
    let outcome = browser.evaluate(&format!(
        "(async () => {{
            const bytes = new Uint32Array({UPLOAD_BYTES} / 4).map(() => Math.random() * 2 ** 32);
            const sum = new Uint8Array(await crypto.subtle.digest('SHA-256', bytes));
            const body = new Blob([bytes]);
            const began = performance.now();
            const url = '/api/packages/{USER}/generic/film/{version}/film';
            const {{ status }} = await fetch(url, {{ method: 'PUT', body }});
            const milliseconds = performance.now() - began;
            const page = await fetch('/{USER}/-/packages/generic/film/{version}');
            const file = (await page.text()).match(/href=\"([^\"]*\\/files\\/\\d+)\"/)[1];
            const stored = await (await fetch(file)).arrayBuffer();
            const storedSum = new Uint8Array(await crypto.subtle.digest('SHA-256', stored));
            return {{ status, milliseconds, isIntact: sum.join() == storedSum.join() }};
        }})()"
    ));
    assert!(outcome["status"] == 201 && outcome["isIntact"] == true, "{origin}: {outcome}");
    f64::from(UPLOAD_BYTES) * 8e-3 / outcome["milliseconds"].as_f64().unwrap()
}
