//! `causeway resolve`: lists the endpoints of a service.

use super::query::QueryArgs;
use crate::output::{TextTable, seconds};
use anyhow::Result;
use causeway_api::ServiceInfo;
use causeway_model::ServiceName;

const AFTER_HELP: &str = "All local endpoints are listed. For another cluster, only the endpoints \
    in use here are listed, and its gateways choose among the rest. An offer without listed \
    endpoints gets one row with no workload, showing its healthy count.\n\nExamples:\n  causeway \
    resolve payments.shop\n  causeway resolve payments.shop -o yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The service
    #[arg(value_name = "SERVICE.NAMESPACE")]
    name: ServiceName,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show(&format!("/v1/resolve/{}", self.name), table)
    }
}

fn table(service: &ServiceInfo) -> String {
    let mut table = TextTable::new([
        "CLUSTER", "REGION", "ZONE", "WORKLOAD", "HEALTH", "WEIGHT", "ORIGIN", "STALE",
    ]);
    for offer in &service.offers {
        let cluster = &offer.cluster;
        let origin = &offer.origin;
        let stale = seconds(offer.stale_for);
        for endpoint in &offer.endpoints {
            table.row([
                cluster,
                &endpoint.region,
                &endpoint.zone,
                &endpoint.workload,
                &endpoint.health,
                &endpoint.weight,
                origin,
                &stale,
            ]);
        }
        if offer.endpoints.is_empty() {
            let health = format!("{}/{} healthy", offer.healthy, offer.total);
            table.row([cluster, &offer.region, &"", &"", &health, &"", origin, &stale]);
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::super::services::tests::service;
    use super::*;
    use causeway_api::EndpointInfo;

    #[test]
    fn endpoints_and_offers_without_endpoints_are_listed() {
        let mut service = service("payments.shop");
        service.offers[0].endpoints.push(EndpointInfo {
            workload: "0a".into(),
            region: "us-iad-1".into(),
            zone: "AD-1".into(),
            health: "healthy".into(),
            weight: 100,
        });
        let expected = "\
CLUSTER  REGION    ZONE  WORKLOAD  HEALTH       WEIGHT  ORIGIN    STALE
iad      us-iad-1  AD-1  0a        healthy      100     local     -
phx      us-phx-1  -     -         2/3 healthy  -       imported  1m 5s";
        assert_eq!(table(&service), expected);
    }
}
