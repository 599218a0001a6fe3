//! Another cluster behind the addresses that this gateway advertises: most often one of the same name, made by a second replica that was
//! started without `--join`.

use super::failed;
use crate::admin::api::CheckResult;
use crate::node::AddressOccupant;
use causeway_model::ClusterFacts;

/// `occupant` answers where this gateway of `own` is to be reached.
pub(super) fn check(own: &ClusterFacts, occupant: &AddressOccupant) -> CheckResult {
    const NAME: &str = "advertised address";
    let seen = format!("gateway {} of another cluster answers at {}", occupant.id, occupant.addr);
    if !occupant.belongs_to(&own.name, None) {
        let cause = "this gateway advertises an address that leads to another cluster, or to both in turn";
        return failed(
            NAME,
            seen,
            cause,
            "give this gateway another --advertise, or take one of the two out of the load balancer",
        );
    }
    let cause = format!(
        "there are two clusters with the name {}, each with its own services, tokens and certificates: a second gateway was probably \
         started for the first time without --join",
        own.name
    );
    let fix = "stop the gateway of the cluster that is to go, and start it with an empty --data-dir and a token of the other one: \
               `causeway token create --role gateway` there, --join or --join-file here";
    failed(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{Locality, NodeId, SpiffeId};

    #[test]
    fn a_second_cluster_of_the_same_name_is_told_with_the_way_out() {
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
        assert!(same.cause.unwrap().contains("two clusters with the name iad"));
        assert!(same.fix.unwrap().contains("--join"));
        let other = check(&own, &at("phx-ba9876543210.mesh"));
        assert!(other.seen.contains("gw.example.org:7443") && other.fix.unwrap().contains("--advertise"));
    }
}
