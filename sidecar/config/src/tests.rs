//! Configuration parsing. All errors are reported together.

use super::*;
use causeway_runtime::{ConfigErrors, SettingFlags, Settings};
use proptest::prelude::*;
use std::path::Path;

fn load(text: &str) -> Result<SidecarConfig, ConfigErrors> {
    SidecarConfig::from_toml(Path::new("side.toml"), text, Default::default())
}

fn report(text: &str) -> String {
    load(text).unwrap_err().to_string()
}

const STATE: &str = "state-dir = \"/var/lib/causeway\"\n";

#[test]
fn a_whole_file_is_read() {
    let config = load(
        r#"
        state-dir = "/var/lib/causeway"
        overlay = "[::]:7444"
        serve = [
            "payments.shop:80/http=127.0.0.1:8080",
            "payments.shop:443=127.0.0.1:8443",
            "log.shop:514/udp=127.0.0.1:514",
        ]
        listen = ["127.0.0.1:5432=db.shop:5432", "127.0.0.1:5432=log.shop:514/udp"]
        telemetry = "127.0.0.1:9100"
        region = "us-ashburn-1"
        zone = "AD-1"
        weight = 10
        drain = "3s"
        delivery-source = "127.0.0.7"
        handover = false
        passive-health = false
        issuer-ca-file = "/etc/ssl/login.pem"
        log = "debug"
        log-format = "json"
        [limits]
        max-connections = 5
        connect-timeout = "1s"
        idle-timeout = "0s"
        [[health]]
        service = "payments.shop"
        port = 80
        kind = "http"
        path = "/healthz"
        expect = 204
        interval = "1s"
        unhealthy-threshold = 2
        [[health]]
        service = "payments.shop"
        kind = "tcp"
        start = "healthy"
        [balance]
        attempts = 5
        ejection-time = "1s"
        spill-in-flight = 100
        [transport]
        datagram-size = 8900
        "#,
    )
    .unwrap();
    assert_eq!((config.balance.attempts, config.balance.spill_in_flight), (5, 100));
    assert_eq!((config.balance.max_ejected, config.balance.healthy_share), (50, 70));
    assert_eq!(config.serve.len(), 3);
    let ports: Vec<String> = config.services().values().map(ToString::to_string).collect();
    assert_eq!(ports, ["514/udp", "80/http,443/tcp"]);
    assert!(config.listen[1].udp && !config.listen[0].udp);
    assert_eq!(config.listen[1].to_string(), "127.0.0.1:5432=log.shop:514/udp");
    assert_eq!(config.listen[0].to_string(), "127.0.0.1:5432=db.shop:5432");
    assert_eq!(config.locality().unwrap().to_string(), "us-ashburn-1/AD-1");
    assert_eq!((config.limits.max_connections, config.limits.endpoints_per_service), (5, 16));
    assert_eq!(config.limits.max_peers_per_identity, 3, "half of all peers");
    assert_eq!(config.transport.datagram_size, 8900);
    let shown = serde_json::to_value(config.effective().unwrap()).unwrap();
    assert_eq!(shown["serve"][0], "payments.shop:80/http=127.0.0.1:8080");
    assert_eq!(shown["limits"]["connect-timeout"], "1s");
    assert_eq!((config.handover, config.passive_health, config.health.len()), (false, false, 2));
    assert_eq!(shown["health"][0]["expect"], "204");
    assert_eq!(shown["health"][1]["expect"], "200-399");
    assert!(config.limits.idle_timeout.is_zero());
}

#[test]
fn the_overlay_binds_all_families_by_default() {
    let overlay = |text: &str| load(&format!("{STATE}{text}")).unwrap().overlay;
    assert_eq!(overlay(""), causeway_runtime::all_addresses(0));
    assert_eq!(overlay("overlay = \"0.0.0.0:7444\"").to_string(), "0.0.0.0:7444");
}

#[test]
fn the_owner_and_the_version_must_be_fit_for_labels() {
    let text = format!("{STATE}workload-owner = \"\"\nworkload-version = \"1.2.0-rc_1+7\"");
    let description = load(&text).unwrap().description();
    assert_eq!([description.owner, description.version], ["", "1.2.0-rc_1+7"]);
    let said = report("workload-owner = \"my app\"");
    assert!(said.contains("workload-owner = \"my app\": expected at most 253 ASCII"), "{said}");
}

#[test]
fn several_errors_are_reported_together() {
    let said = report("weigth = 3\noverlay = \"here\"\n[limits]\nconnect-timeout = \"1h\"\n");
    assert!(said.contains("side.toml:1: weigth: unknown key, did you mean \"weight\"?"), "{said}");
    assert!(said.contains("side.toml:2: overlay = \"here\": expected IP:PORT"), "{said}");
    assert!(
        said.contains(
            "side.toml:4: limits.connect-timeout = \"1h\": expected a duration from 100ms to 5m"
        ),
        "{said}"
    );
    assert!(
        said.contains("no way to join the cluster: give token, token-file, or a state-dir"),
        "{said}"
    );
    assert_eq!(said.lines().count(), 4, "{said}");
}

#[test]
fn every_invalid_setting_is_reported() {
    for (text, expected) in [
        ("serve = [\"payments:80=127.0.0.1:1\"]", "expected SERVICE.NAMESPACE:PORT=IP:PORT"),
        ("serve = [\"pay.shop:80=127.0.0.1:0\"]", "expected SERVICE.NAMESPACE:PORT=IP:PORT"),
        ("serve = [\"pay.shop:80=0.0.0.0:80\"]", "expected SERVICE.NAMESPACE:PORT=IP:PORT"),
        (
            "serve = [\"pay.shop:80=127.0.0.1:1\", \"pay.shop:80/http=127.0.0.1:2\"]",
            "pay.shop:80 is served twice",
        ),
        (
            "listen = [\"127.0.0.1:1=a.b:1/udp\", \"127.0.0.1:1=c.d:1/udp\"]",
            "127.0.0.1:1 is used by more than one listener",
        ),
        ("listen = [\"127.0.0.1:1=a.b:1/http\"]", "expected IP:PORT=SERVICE.NAMESPACE:PORT"),
        ("[inbound]\nplaintext = \"deny\"", "`ignore`, `dry-run`, `enforce`, `refuse`"),
        ("[inbound]\nloopback-ports = [0]", "expected ports from 1 to 65535"),
        ("[inbound]\nprobes = [\"tcp:80\"]", "telemetry: required with inbound.probes"),
        ("compression = [\"a.b\"]", "this sidecar does not serve a.b"),
        ("[workers]\nmin = 3\nmax = 2", "expected an integer from workers.min (3) to 16"),
        ("[workers]\nmax = 17", "expected an integer from workers.min (1) to 16"),
        ("probe-from = \"node\"", "expected an IP address, a network, gateway"),
        ("[limits]\nmax-flows = 0", "limits.max-flows = 0: expected an integer from 1 to 1000000"),
        ("[limits]\nudp-idle-timeout = \"2h\"", "expected a duration from 1s to 1h"),
        ("listen = [\"8080=pay.shop:80\"]", "expected IP:PORT=SERVICE.NAMESPACE:PORT"),
        ("listen = [\"127.0.0.1:1=pay.shop:0\"]", "expected IP:PORT=SERVICE.NAMESPACE:PORT"),
        (
            "listen = [\"127.0.0.1:1=a.b:1\", \"127.0.0.1:1=c.d:1\"]",
            "127.0.0.1:1 is used by more than one listener",
        ),
        (
            "listen = \"127.0.0.1:1=a.b:1\"\ntelemetry = \"127.0.0.1:1\"",
            "127.0.0.1:1 is already the listener for a.b",
        ),
        (
            "outside = \"refuse\"",
            "outside = \"refuse\": refusing outside traffic requires capture = \"redirect\"",
        ),
        (
            "capture = \"vip\"\noutside = \"refuse\"",
            "outside = \"refuse\": refusing outside traffic requires capture = \"redirect\"",
        ),
        ("region = \"here\"", "zone: required with region"),
        ("zone = \"here\"", "region: required with zone"),
        ("region = \"\"\nzone = \"a\"", "region = \"\": expected 1 to 128 bytes"),
        ("weight = 0", "weight = 0: expected an integer from 1 to 1000"),
        ("drain = \"2h\"", "expected a duration of at most 1h"),
        ("drain = \"15\"", "unit"),
        ("delivery-source = \"127.0.0.1\"", "other than 127.0.0.1"),
        ("log-format = \"xml\"", "use text or json"),
        ("token-file = \"/t\"\ntoken = \"cwj1_x\"", "give either token or token-file, not both"),
        ("join-with = \"kubernetes\"", "pin: required with join-with: `causeway ca pin` prints it"),
        ("join-with = \"vault\"", "expected kubernetes, kubernetes:PATH"),
        (
            "join-with = \"kubernetes\"\ntoken-file = \"/t\"",
            "give either a token or join-with, not both",
        ),
        ("pin = \"iad\"", "`causeway ca pin` prints it"),
        ("token = \"cwl1_secret\"", "token: this is not a join token"),
        (
            "[limits]\nmax-connections = 0",
            "limits.max-connections = 0: expected an integer from 1 to 1000000",
        ),
        ("[limits]\nidle-timeout = \"10ms\"", "expected a duration from 1s to 7d, or 0s for none"),
        ("[limits]\nreserved-descriptors = 1", "expected an integer from 16 to 100000"),
        ("[[health]]\nkind = \"tcp\"", "health[0].service: required, but missing"),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"icmp\"",
            "health[0].kind: invalid kind \"icmp\": expected tcp or http",
        ),
        ("[[health]]\nservice = \"pay.shop\"\nkind = \"tcp\"", "pay.shop is not served over TCP"),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"tcp\"\npath = \"/\"",
            "only valid for checks of kind",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\npath = \"up\"",
            "expected an absolute path",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\nexpect = \"2xx\"",
            "expected a status such as 204",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\ninterval = \"1ms\"",
            "from 100ms to 1h",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\nhealthy-threshold = 0",
            "from 1 to 100",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\nstart = \"maybe\"",
            "expected unhealthy or healthy",
        ),
        (
            "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\nexpected = 200",
            "did you mean \"expect\"?",
        ),
        ("[balance]\nattempts = 0", "balance.attempts = 0: expected an integer from 1 to 16"),
        ("[balance]\nhealthy-share = 0", "expected an integer from 1 to 100"),
        ("[balance]\nmax-ejected = 101", "expected an integer from 0 to 100"),
        ("[balance]\nattempt-timeout = \"2m\"", "expected a duration from 100ms to 1m"),
        ("[balance]\nreturn-time = \"0s\"", "expected a duration from 100ms to 10m"),
        (
            "[balance]\nejection-time = \"1m\"",
            "balance.max-ejection-time: expected a duration from ejection-time to 1h",
        ),
        ("[limits]\nendpoints-per-service = 17", "expected an integer from 1 to 16"),
        (
            "[transport]\ndatagram-size = 12000",
            "transport.datagram-size = 12000: 12000 is not between 1200 and 8900",
        ),
        ("[transport]\nsend-windw = 1", "did you mean \"send-window\"?"),
    ] {
        let said = report(&format!("{STATE}{text}"));
        assert!(said.contains(expected), "{text}\n{said}");
        assert!(!said.contains("cwl1_secret"), "{said}");
    }
}

#[test]
fn flags_override_the_file_and_work_without_one() {
    let flags = SettingFlags::from([
        ("state-dir", "/s"),
        ("weight", "7"),
        ("serve", "pay.shop:80=127.0.0.1:1"),
        ("health", "pay.shop=http:/up"),
        ("listen", "[::1]:0=a.b:1"),
    ]);
    let config = SidecarConfig::load(None, flags.clone()).unwrap();
    assert_eq!((config.weight, *config.drain), (7, std::time::Duration::from_secs(15)));
    let both = SidecarConfig::from_toml(
        Path::new("x"),
        "weight = 3\nlisten = \"127.0.0.1:1=c.d:1\"",
        flags,
    )
    .unwrap();
    assert_eq!((both.weight, both.listen[0].to_string().as_str()), (7, "[::1]:0=a.b:1"));
    let check = &both.health[0];
    assert_eq!(
        (check.path.as_deref(), both.handover, both.passive_health),
        (Some("/up"), true, true)
    );
    let error = SidecarConfig::load(None, Default::default()).unwrap_err();
    assert_eq!(error.errors.len(), 1);
}

#[test]
fn the_ipv4_delivery_source_is_never_localhost() {
    let config = load(STATE).unwrap();
    let from = |upstream: &str| {
        config.delivery_source_for(upstream.parse().unwrap()).map(|ip| ip.to_string())
    };
    assert_eq!(from("127.0.0.1:80").as_deref(), Some("127.0.0.6"));
    assert_eq!(from("[::1]:80").as_deref(), Some("::1"));
    assert_eq!(from("192.0.2.1:80"), None);
    let config = load(&format!("{STATE}delivery-source = \"192.0.2.7\"")).unwrap();
    assert_eq!(
        config.delivery_source_for("192.0.2.1:80".parse().unwrap()).unwrap().to_string(),
        "192.0.2.7"
    );
}

#[test]
fn the_udp_idle_timeout_defaults_to_the_nat_minimum() {
    // RFC 4787, REQ-5
    assert!(*load(STATE).unwrap().limits.udp_idle_timeout >= std::time::Duration::from_secs(120));
}

#[test]
fn only_advanced_flags_hide_a_malformed_value_in_the_file() {
    for (key, is_accepted) in [("limits.max-flows", true), ("weight", false)] {
        let text = format!("{STATE}{key} = 'many'");
        let config = SidecarConfig::from_toml(Path::new("x"), &text, [(key, "7")].into());
        assert_eq!(config.is_ok(), is_accepted, "{key}");
    }
}

#[test]
fn checking_text_reads_no_file() {
    let text = format!("{STATE}otlp-endpoint = 'http://a'\notlp-header = 'a=@/dev/null/none'");
    assert!(report(&text).contains("cannot read"));
    assert_eq!(check_text(&text), Ok(()));
    assert!(check_text(&format!("{text}\nweight = 0")).is_err());
}

proptest! {
    #[test]
    fn specs_round_trip_through_text(
        s in "(\\[::1\\]|127.0.0.1|[a-z.]{0,6}):[0-9]{1,5}(/(tcp|http|udp))?=\
            ([a-z.]{0,6}|127.0.0.1):[0-9]{1,5}"
    ) {
        if let Ok(spec) = s.parse::<ListenSpec>() {
            prop_assert_eq!(spec.to_string().parse::<ListenSpec>().unwrap(), spec);
        }
        if let Ok(spec) = s.parse::<ServeSpec>() {
            prop_assert_eq!(spec.to_string().parse::<ServeSpec>().unwrap(), spec);
        }
    }
}
