//! `causeway workloads`: lists the workloads attached to this cluster.

use super::query::QueryArgs;
use crate::output::{TextTable, list};
use anyhow::Result;
use causeway_api::WorkloadInfo;

const AFTER_HELP: &str = "A workload is one running instance of an application, and gets a new id \
    at every start. HEALTH is the worst health among its services. GATEWAYS are the gateways that \
    report it as alive.\n\nExamples:\n  causeway workloads\n  causeway workloads -o json | jq -r \
    '.[].identity'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show("/v1/workloads", table)
    }
}

fn table(workloads: &[WorkloadInfo]) -> String {
    let mut table = TextTable::new([
        "ID", "IDENTITY", "SERVICES", "REGION", "ZONE", "HEALTH", "GATEWAYS", "RELEASE",
    ]);
    for workload in workloads {
        table.row([
            &workload.id,
            &workload.identity,
            &list(&workload.services),
            &workload.region,
            &workload.zone,
            &workload.health,
            &list(&workload.gateways),
            &workload.release,
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_listed() {
        let workload = WorkloadInfo {
            id: "0a".into(),
            identity: "spiffe://iad.mesh/ns/shop/sa/web".into(),
            services: vec![],
            region: "r".into(),
            zone: "z".into(),
            health: "healthy".into(),
            gateways: vec!["01".into(), "02".into()],
            release: "0.1.0".into(),
        };
        let expected = "\
ID  IDENTITY                          SERVICES  REGION  ZONE  HEALTH   GATEWAYS  RELEASE
0a  spiffe://iad.mesh/ns/shop/sa/web  -         r       z     healthy  01,02     0.1.0";
        assert_eq!(table(&[workload]), expected);
    }
}
