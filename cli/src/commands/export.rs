//! `causeway export`, `unexport` and `exports`: what is offered to linked clusters.

use super::listing::ListingArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output::{self, OutputArgs, TextTable, list};
use anyhow::Result;
use causeway_gateway::admin::api::{ExportInfo as Exported, ExportRequest};
use causeway_model::{ClusterName, ServiceName};

const EXPORT_HELP: &str = "\
The export replaces an earlier one of the same service. Clusters that are linked later get it, too. Whether a peer \
may call the service is checked again at each connection and stream.

Examples:
  causeway export payments.shop                # to every linked cluster
  causeway export payments.shop --to phx,fra   # to these only";

#[derive(Debug, clap::Args)]
#[command(after_help = EXPORT_HELP)]
pub(crate) struct ExportArgs {
    /// The service
    #[arg(value_name = "SERVICE.NAMESPACE")]
    service: ServiceName,
    /// A cluster to offer it to; may be given many times or as a list [default: every linked cluster]
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    to: Vec<ClusterName>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl ExportArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let to: Vec<_> = self.to.iter().map(ToString::to_string).collect();
        let body = ExportRequest { to: (!to.is_empty()).then_some(to) };
        let request = AdminRequest::put(&format!("/v1/exports/{}", self.service), &body)?;
        let export: Exported = AdminClient::for_target(&self.target)?.send(&request)?;
        self.output.show(&export, |export| table(std::slice::from_ref(export)))?;
        if !export.not_linked.is_empty() {
            output::note(&format!("# not linked yet: {}; see `causeway link`", list(&export.not_linked)));
        }
        Ok(())
    }
}

const UNEXPORT_HELP: &str = "\
Streams that run to the service from there are ended; new ones are refused.

Examples:
  causeway unexport payments.shop              # from every cluster
  causeway unexport payments.shop --from phx   # from one that was named";

#[derive(Debug, clap::Args)]
#[command(after_help = UNEXPORT_HELP)]
pub(crate) struct UnexportArgs {
    /// The service
    #[arg(value_name = "SERVICE.NAMESPACE")]
    service: ServiceName,
    /// The cluster to withdraw it from [default: all]
    #[arg(long, value_name = "CLUSTER")]
    from: Option<ClusterName>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl UnexportArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let from = self.from.as_ref().map(ToString::to_string);
        let request =
            AdminRequest::delete(&format!("/v1/exports/{}", self.service)).query("from", from.as_deref());
        let _: serde_json::Value = AdminClient::for_target(&self.target)?.send(&request)?;
        let clusters = from.as_deref().unwrap_or("any cluster");
        output::print(&format!("{} is no longer exported to {clusters}", self.service))
    }
}

const EXPORTS_HELP: &str = "\
* stands for every linked cluster. NOT-LINKED are clusters named in an export without a link yet. HANDLE stands for the service \
in what gateways of linked clusters send each other, and in their logs; no command takes it.

Examples:
  causeway exports
  causeway exports -o yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = EXPORTS_HELP)]
pub(crate) struct ExportListArgs {
    #[command(flatten)]
    listing: ListingArgs,
}

impl ExportListArgs {
    pub(crate) fn run(&self) -> Result<()> {
        self.listing.show("/v1/exports", table)
    }
}

fn table(exports: &[Exported]) -> String {
    let mut table = TextTable::new(["SERVICE", "TO", "NOT-LINKED", "HANDLE"]);
    for export in exports {
        table.row([
            export.service.clone(),
            list(&export.to),
            list(&export.not_linked),
            export.handle.clone(),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_are_listed() {
        let export = |service: &str, to: &[&str], not_linked: &[&str]| Exported {
            service: service.into(),
            handle: "00ff".into(),
            to: to.iter().map(ToString::to_string).collect(),
            not_linked: not_linked.iter().map(ToString::to_string).collect(),
            warnings: vec![],
        };
        let expected = "\
SERVICE        TO       NOT-LINKED  HANDLE
payments.shop  *        -           00ff
orders.shop    fra,phx  fra         00ff";
        let exports =
            [export("payments.shop", &["*"], &[]), export("orders.shop", &["fra", "phx"], &["fra"])];
        assert_eq!(table(&exports), expected);
    }
}
