//! Tests of the capture flags.

use super::*;

/// A fake host with a few users.
struct Host {
    users: &'static [(&'static str, u32)],
    ipv6: bool,
}

impl HostInfo for Host {
    fn uid(&self, name: &str) -> Option<u32> {
        self.users.iter().find(|(user, _)| *user == name).map(|(_, number)| *number)
    }

    fn gid(&self, name: &str) -> Option<u32> {
        self.uid(name)
    }

    fn has_ipv6(&self) -> bool {
        self.ipv6
    }

    fn gateways(&self) -> Vec<IpAddr> {
        self.ipv6.then(|| "fd11::1".parse().unwrap()).into_iter().collect()
    }
}

const HOST: Host = Host {
    users: &[
        ("causeway", 991),
        ("causeway-sidecar", 990),
        ("systemd-resolve", 193),
        ("unbound", 105),
        ("named", 105),
        ("web", 1001),
    ],
    ipv6: true,
};
const BARE: Host = Host { users: &[], ipv6: false };

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

fn redirect(options: CaptureOptions, host: &Host) -> RedirectConfig {
    match options.build(CaptureMode::Redirect, host).unwrap().method {
        CaptureMethod::Redirect(redirect) => *redirect,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_default_captures_everything_but_the_sidecar() {
    let config = CaptureOptions::default().build(CaptureMode::Redirect, &HOST).unwrap();
    assert!(config.ipv4 && config.ipv6 && !config.unprivileged_ports);
    let redirect = redirect(CaptureOptions::default(), &HOST);
    assert_eq!((redirect.uids, redirect.gids), (vec![], vec![990]));
    assert_eq!(redirect.resolver_uids, [105, 193]);
    assert_eq!((redirect.outbound_port, redirect.dns_port), (15001, 15053));
    assert!(redirect.include_ports.is_empty() && redirect.include.is_empty());
    assert_eq!(redirect.inbound, InboundMode::Pass);
    // IPv6 is not configured on a host that lacks it.
    let options = CaptureOptions { uid: strings(&["7"]), ..CaptureOptions::default() };
    assert!(!options.build(CaptureMode::Redirect, &BARE).unwrap().ipv6);
}

#[test]
fn names_numbers_and_networks_are_resolved_and_merged() {
    let options = CaptureOptions {
        uid: strings(&["web", "7", "1001"]),
        gid: strings(&["causeway"]),
        include_cidr: strings(&["10.0.0.0/9", "10.128.0.0/9", "10.1.2.3", "fd00::1"]),
        exclude_port: strings(&["22", "8000-8010"]),
        served_port: strings(&["8080", "9090/http", "53/udp"]),
        inbound: Some(InboundMode::Refuse),
        ..CaptureOptions::default()
    };
    let redirect = redirect(options, &HOST);
    assert_eq!((redirect.uids, redirect.gids), (vec![7, 1001], vec![991]));
    assert_eq!(redirect.include.v4, ["10.0.0.0/8".parse().unwrap()]);
    assert_eq!(redirect.include.v6, ["fd00::1/128".parse().unwrap()]);
    assert_eq!(redirect.exclude_ports.to_string(), "22, 8000-8010");
    assert_eq!(
        (redirect.served_tcp.to_string(), redirect.served_udp.to_string()),
        ("8080, 9090".into(), "53".into())
    );
}

#[test]
fn all_errors_are_reported_together() {
    let options = CaptureOptions {
        uid: strings(&["nobody-here"]),
        exclude_uid: strings(&["4294967295"]),
        outbound_port: Some("0".into()),
        dns_port: Some("70000".into()),
        include_port: strings(&["80-70"]),
        include_cidr: strings(&["10.0.0.0/33"]),
        inbound: Some(InboundMode::Refuse),
        ipv4: Some(false),
        ipv6: Some(false),
        resolv_conf: Some("/etc/resolv.conf".into()),
        ..CaptureOptions::default()
    };
    let errors = options.build(CaptureMode::Redirect, &HOST).unwrap_err();
    let told = errors.to_string();
    for part in [
        "--uid nobody-here: ",
        "--exclude-uid 4294967295: ",
        "--outbound-port 0: ",
        "--dns-port 70000: ",
        "--include-port 80-70: ",
        "--include-cidr 10.0.0.0/33: ",
        "--served-port: ",
        "--ipv4: ",
        "--resolv-conf: ",
    ] {
        assert!(told.contains(part), "{part} is not in {told}");
    }
    assert_eq!(errors.errors.len(), 9, "{told}");
}

#[test]
fn a_sidecar_that_would_capture_itself_is_refused() {
    // The gateway's user is not a fallback for the sidecar's.
    let gateway = Host { users: &[("causeway", 991)], ipv6: false };
    for host in [BARE, gateway] {
        let errors = CaptureOptions::default().build(CaptureMode::Redirect, &host).unwrap_err();
        assert!(
            errors.to_string().contains("--gid: the group \"causeway-sidecar\" does not exist"),
            "{errors}"
        );
    }
    let options = CaptureOptions { dns_port: Some("15001".into()), ..CaptureOptions::default() };
    assert!(options.build(CaptureMode::Redirect, &HOST).is_err());
}

#[test]
fn health_checks_may_come_from_an_ipv6_gateway() {
    let options = CaptureOptions {
        uid: strings(&["1337"]),
        inbound: Some(InboundMode::Refuse),
        inbound_from: strings(&["gateway", "10.0.0.1"]),
        served_port: strings(&["8080"]),
        ..CaptureOptions::default()
    };
    let from = redirect(options.clone(), &HOST).inbound_from;
    assert_eq!(from.v4, ["10.0.0.1/32".parse().unwrap()]);
    assert_eq!(from.v6, ["fd11::1/128".parse().unwrap()]);
    let error = options.build(CaptureMode::Redirect, &BARE).unwrap_err().to_string();
    assert!(error.contains("no default gateway"), "{error}");
}

#[test]
fn flags_of_another_mode_are_refused() {
    let options = CaptureOptions {
        uid: strings(&["web"]),
        inbound: Some(InboundMode::Pass),
        ..CaptureOptions::default()
    };
    for mode in [CaptureMode::Vip, CaptureMode::Listen] {
        let errors = options.clone().build(mode, &HOST).unwrap_err();
        assert_eq!(errors.errors.len(), 2, "{errors}");
    }
}

#[test]
fn resolv_conf_and_dns_address_require_each_other() {
    let options = |path: Option<&str>, dns: Option<&str>| CaptureOptions {
        resolv_conf: path.map(PathBuf::from),
        dns: dns.map(str::to_owned),
        ..CaptureOptions::default()
    };
    let config = options(Some("/etc/resolv.conf"), Some("127.0.0.1"))
        .build(CaptureMode::Vip, &BARE)
        .unwrap();
    let expected =
        ResolvConfOverride { path: "/etc/resolv.conf".into(), dns: "127.0.0.1".parse().unwrap() };
    assert_eq!(config.method, CaptureMethod::Vip(Some(expected)));
    for (path, dns) in [
        (Some("/etc/resolv.conf"), None),
        (None, Some("127.0.0.1")),
        (Some("etc/resolv.conf"), Some("127.0.0.1")),
        (Some("/etc/resolv.conf"), Some("127.0.0.1:53")),
        (Some("/etc/resolv.conf"), Some("0.0.0.0")),
    ] {
        assert!(options(path, dns).build(CaptureMode::Vip, &BARE).is_err(), "{path:?} {dns:?}");
    }
}
