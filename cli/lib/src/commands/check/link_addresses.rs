//! Checks from this machine that gateways on Kubernetes are reachable over UDP at the addresses
//! they advertise to other clusters.

use super::finding::{CheckBuilder, abbreviate_list};
use super::udp::{HandshakeResult, handshake_target, probe_all};
use crate::api::AdminClient;
use anyhow::{Context, Result};
use causeway_api::{CheckResult, GatewayDetail, StatusResponse};
use causeway_model::NodeId;
use std::net::ToSocketAddrs;

/// The probe result for one advertised link address.
struct LinkAddressProbe {
    /// The gateway's name or node id.
    gateway: String,
    /// `HOST:PORT`.
    addr: String,
    /// Why the handshake failed, or `None` on success.
    failure: Option<String>,
}

/// Attempts a handshake with every gateway at its link addresses.
pub(super) fn check(api: &AdminClient, status: &StatusResponse) -> CheckResult {
    let finding = CheckBuilder::new("gateways from outside");
    match api
        .get::<Vec<GatewayDetail>>("/v1/gateways")
        .and_then(|gateways| probe(api, status, &gateways))
    {
        Ok(probed) => evaluate(finding, &probed),
        Err(error) => finding.failed_with(&error),
    }
}

fn probe(
    api: &AdminClient,
    status: &StatusResponse,
    gateways: &[GatewayDetail],
) -> Result<Vec<LinkAddressProbe>> {
    let dialer = handshake_target(api.access(), status)?;
    let mut targets = Vec::new();
    let mut advertised = Vec::new();
    for gateway in gateways {
        let node = gateway.node.parse::<NodeId>();
        let node = node.with_context(|| format!("invalid gateway node id {:?}", gateway.node))?;
        for addr in &gateway.link_addrs {
            let resolved = addr.to_socket_addrs().map(Vec::from_iter);
            targets.extend(resolved.iter().flatten().map(|addr| (dialer.with_node(node), *addr)));
            advertised.push((gateway, addr, resolved));
        }
    }
    let mut probes = probe_all(&targets)?.into_iter();
    let results = advertised.into_iter().map(|(gateway, addr, resolved)| LinkAddressProbe {
        gateway: gateway.name.clone().unwrap_or_else(|| gateway.node.clone()),
        addr: addr.clone(),
        failure: match resolved {
            Ok(resolved) => failure_cause(probes.by_ref().take(resolved.len())),
            Err(error) => Some(error.to_string()),
        },
    });
    Ok(results.collect())
}

/// Why all resolved addresses of one name failed, or `None` if any succeeded.
fn failure_cause(probes: impl Iterator<Item = HandshakeResult>) -> Option<String> {
    let probes: Vec<HandshakeResult> = probes.collect();
    if probes.iter().any(Result::is_ok) {
        return None;
    }
    let mut causes: Vec<String> = probes.into_iter().filter_map(Result::err).collect();
    causes.dedup();
    Some(if causes.is_empty() {
        "the name resolves to no address".to_owned()
    } else {
        causes.join("; ")
    })
}

fn evaluate(finding: CheckBuilder, probed: &[LinkAddressProbe]) -> CheckResult {
    if probed.is_empty() {
        return finding.warning(
            "no gateway advertises an address to other clusters",
            "the chart's gateway.exposure.type is None, or its Services have no address yet",
            "none needed if only other clusters initiate links; otherwise check the addresses of \
             these Services",
        );
    }
    let failed: Vec<(&LinkAddressProbe, &String)> =
        probed.iter().filter_map(|one| Some((one, one.failure.as_ref()?))).collect();
    let Some((_, cause)) = failed.first() else {
        let addrs: Vec<&str> = probed.iter().map(|one| one.addr.as_str()).collect();
        return finding.ok(format!("QUIC handshake succeeded at {}", abbreviate_list(&addrs)));
    };
    let places: Vec<String> =
        failed.iter().map(|(one, _)| format!("{} ({})", one.addr, one.gateway)).collect();
    finding.warning(
        format!("no response to this machine from {}", abbreviate_list(&places)),
        format!("{cause}; this machine may be outside the networks that can reach the gateways"),
        "if other clusters cannot reach them either, open these UDP ports to those clusters in the \
         nodes' firewalls and security groups",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    fn advertised(ordinal: u16, failure_cause: Option<&str>) -> LinkAddressProbe {
        LinkAddressProbe {
            gateway: format!("causeway-gateway-{ordinal}"),
            addr: format!("10.0.0.1:{}", 30_000 + ordinal),
            failure: failure_cause.map(str::to_owned),
        }
    }

    #[test]
    fn unresponsive_addresses_are_listed_in_a_warning() {
        let judged = |probed: &[LinkAddressProbe]| evaluate(CheckBuilder::new("x"), probed);
        let one = judged(&[advertised(0, None), advertised(1, Some("no answer in 3 s"))]);
        assert_eq!(one.state, CheckState::Warning);
        assert_eq!(
            one.seen,
            "no response to this machine from 10.0.0.1:30001 (causeway-gateway-1)"
        );
        assert!(one.cause.unwrap().starts_with("no answer in 3 s; this machine may be outside"));
        let all = judged(&[0, 1, 2, 3].map(|ordinal| advertised(ordinal, None)));
        assert_eq!(all.state, CheckState::Ok);
        assert!(
            all.seen.ends_with("10.0.0.1:30000, 10.0.0.1:30001, 10.0.0.1:30002 and 1 more"),
            "{}",
            all.seen
        );
        assert_eq!(judged(&[]).state, CheckState::Warning);
    }

    #[test]
    fn a_name_is_reached_if_one_of_its_addresses_is() {
        let failed = || Err("no answer in 3 s".to_owned());
        assert_eq!(failure_cause([failed(), failed()].into_iter()).unwrap(), "no answer in 3 s");
        assert_eq!(failure_cause(std::iter::empty()).unwrap(), "the name resolves to no address");
    }
}
