//! Detects another cluster at this gateway's advertised address. It usually has the same name,
//! because a second replica was started without `--join`.

use causeway_api::CheckResult;
use causeway_api::check::failed;
use causeway_gateway_state::node::AddressOccupant;
use causeway_model::ClusterFacts;

/// Reports that `occupant` responds at the advertised address of this gateway, which belongs to
/// `own`.
pub(super) fn check(own: &ClusterFacts, occupant: &AddressOccupant) -> CheckResult {
    const NAME: &str = "advertised address";
    let seen = format!("gateway {} of another cluster responds at {}", occupant.id, occupant.addr);
    if !occupant.belongs_to(&own.name, None) {
        let cause = "this gateway advertises an address that leads to another cluster, or \
            alternates between the two";
        return failed(
            NAME,
            seen,
            cause,
            "change this gateway's --advertise, or remove one of the two from the load balancer",
        );
    }
    let cause = format!(
        "there are two clusters named {}, each with its own services, tokens and certificates: a \
         second gateway was probably first started without --join",
        own.name
    );
    let fix = "stop the gateway of the unwanted cluster and restart it with an empty --data-dir \
        and a token from the other cluster: create one with `causeway token create --role gateway` \
        and pass it with --join or --join-file";
    failed(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{Locality, NodeId, SpiffeId};

    #[test]
    fn a_second_cluster_of_the_same_name_is_reported_with_a_fix() {
        let own = ClusterFacts {
            name: "iad".parse().unwrap(),
            id: 7.try_into().unwrap(),
            trust_domain: "iad-0123456789ab.mesh".parse().unwrap(),
            locality: Locality { region: "r".into(), zone: "z".into() },
        };
        let at = |domain: &str| AddressOccupant {
            addr: "gw.example.org:7443".parse().unwrap(),
            id: SpiffeId::gateway(&domain.parse().unwrap(), NodeId(7)),
        };
        let same = check(&own, &at("iad-ba9876543210.mesh"));
        assert!(same.cause.unwrap().contains("two clusters named iad"));
        assert!(same.fix.unwrap().contains("--join"));
        let other = check(&own, &at("phx-ba9876543210.mesh"));
        assert!(
            other.seen.contains("gw.example.org:7443")
                && other.fix.unwrap().contains("--advertise")
        );
    }
}
