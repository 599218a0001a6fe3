//! Chooses the capture rules of a pod.

use crate::annotations::{PodAnnotations, ports};
use crate::{GatewayPlatform, InjectionSettings, LayeredConfig, TELEMETRY_PORT};
use std::ops::RangeInclusive;

/// The sidecar's own port for inbound TCP. It stands in if a pod excludes all ports, because the
/// rules need one.
const INBOUND_PORT: &str = "15006";
const REDIRECT_INBOUND: &str = "--inbound=redirect";

/// The flags for `causeway sidecar init`.
pub(crate) fn capture_flags(
    options: &PodAnnotations,
    config: &LayeredConfig,
    user: u32,
    settings: &InjectionSettings,
) -> Vec<String> {
    let mut args = vec!["--capture=redirect".to_owned(), format!("--uid={user}")];
    args.extend(options.exclude_ports.iter().map(|ports| format!("--exclude-port={ports}")));
    args.extend(options.exclude_cidrs.iter().map(|network| format!("--exclude-cidr={network}")));
    args.extend(config.text("vip-range").map(|range| format!("--vip-range={range}")));
    // The served ports are not known yet, so capture all ports.
    let open = settings.open_ports.iter().copied().chain([TELEMETRY_PORT]);
    let tcp = Some(captured_ports(options, open)).filter(|ports| !ports.is_empty());
    let udp = if config.refuses_plaintext() {
        config.serve().filter_map(served_udp_port).collect()
    } else {
        Vec::new()
    };
    let served = [tcp.unwrap_or_else(|| INBOUND_PORT.to_owned())].into_iter().chain(udp);
    let inbound: &[&str] = match settings.platform {
        GatewayPlatform::EarlierChart if !config.refuses_plaintext() => {
            return args;
        }
        // Kubelet probes come from the node, from either of these addresses.
        GatewayPlatform::EarlierChart => {
            &["--inbound=refuse", "--inbound-from=gateway", "--inbound-from=$(HOST_IP)"]
        }
        GatewayPlatform::Hosts | GatewayPlatform::Chart => {
            &["--capture-udp=false", REDIRECT_INBOUND]
        }
    };
    args.extend(inbound.iter().map(ToString::to_string));
    args.extend(served.map(|ports| format!("--served-port={ports}")));
    args
}

/// The inbound TCP ports that these flags of `causeway sidecar init` send to the sidecar.
pub(crate) fn redirected_ports(flags: &[&str]) -> Vec<RangeInclusive<u16>> {
    if !flags.contains(&REDIRECT_INBOUND) {
        return Vec::new();
    }
    let lists = flags.iter().filter_map(|flag| flag.strip_prefix("--served-port="));
    lists.flat_map(|list| list.split(',')).filter_map(ports).collect()
}

/// The application port of a `--serve` value, if it is UDP.
fn served_udp_port(serve: &str) -> Option<String> {
    let (service, target) = serve.rsplit_once('=')?;
    let port = target.rsplit(':').next()?;
    service.ends_with("/udp").then(|| format!("{port}/udp"))
}

/// All TCP ports except `open` and those excluded by `options`, in `--served-port` syntax.
fn captured_ports(options: &PodAnnotations, open: impl Iterator<Item = u16>) -> String {
    let excluded = options.open_ports.iter().filter_map(|text| ports(text));
    let mut open: Vec<RangeInclusive<u16>> = excluded.chain(open.map(|port| port..=port)).collect();
    open.sort_unstable_by_key(|range| *range.start());
    let mut next = 1_u32;
    let mut captured = Vec::new();
    for range in open {
        let first = u32::from(*range.start());
        let last = u32::from(*range.end());
        if next < first {
            captured.push(format!("{next}-{}", first - 1));
        }
        next = next.max(last + 1);
    }
    if next <= u32::from(u16::MAX) {
        captured.push(format!("{next}-{}", u16::MAX));
    }
    captured.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_captured_unless_excluded() {
        let of = |excluded: &[&str], open: &[u16]| {
            let mut options = PodAnnotations::default();
            options.open_ports = excluded.iter().map(ToString::to_string).collect();
            captured_ports(&options, open.iter().copied())
        };
        assert_eq!(of(&[], &[]), "1-65535");
        assert_eq!(of(&["9100-9110", "9105-9200", "1"], &[7446]), "2-7445,7447-9099,9201-65535");
        assert_eq!(of(&["2-65535"], &[]), "1-1");
        assert_eq!(of(&["1-65535"], &[7446]), "");
    }
}
