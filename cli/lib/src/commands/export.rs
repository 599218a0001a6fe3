//! `causeway export`, `unexport` and `exports`: manage which services linked clusters can use.

use super::query::QueryArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output::{self, TextTable, list};
use anyhow::Result;
use causeway_api::{ExportInfo as Exported, ExportRequest};
use causeway_model::{ClusterName, ClusterSelector, ServiceName};

const EXPORT_HELP: &str = "This replaces any earlier export of the same service. It also applies \
    to clusters that are linked later. Access is checked again for each connection and stream.\n\n\
    Examples:\n  causeway export payments.shop                # to every linked cluster\n  \
    causeway export payments.shop --to phx,fra   # to these only\n  \
    causeway export payments.shop -l env=prod    # to members with this label";

#[derive(Debug, clap::Args)]
#[command(after_help = EXPORT_HELP)]
pub(crate) struct ExportArgs {
    /// The service
    #[arg(value_name = "SERVICE.NAMESPACE")]
    service: ServiceName,
    /// A cluster to export it to; repeatable or comma-separated [default: every linked cluster]
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    to: Vec<ClusterName>,
    /// Export it to the federation members with these labels, such as env=prod,region!=eu
    #[arg(long, short = 'l', value_name = "SELECTOR")]
    selector: Option<ClusterSelector>,
    /// Let an export from before joining the federation reach its members; alone, keeps the targets
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl ExportArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let to: Vec<_> = self.to.iter().map(ToString::to_string).collect();
        let body = ExportRequest {
            to: (!to.is_empty()).then_some(to),
            cluster_selector: self.selector.as_ref().map(ToString::to_string),
            share: self.share,
        };
        let request = AdminRequest::put(&format!("/v1/exports/{}", self.service), &body)?;
        let export: Exported = self.query.api()?.send(&request)?;
        self.query.output.show(&export, |export| table(std::slice::from_ref(export)))?;
        if !export.selected.is_empty() {
            output::note(&format!("# selected now: {}", list(&export.selected)));
        }
        if !export.not_linked.is_empty() {
            output::note(&format!(
                "# not linked yet: {}; see `causeway link`",
                list(&export.not_linked)
            ));
        }
        Ok(())
    }
}

const UNEXPORT_HELP: &str = "Open streams to the service from the affected clusters are closed, \
    and new ones are refused.\n\nExamples:\n  causeway unexport payments.shop              # from \
    every cluster\n  causeway unexport payments.shop --from phx   # from one named in the export";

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
        let request = AdminRequest::delete(&format!("/v1/exports/{}", self.service))
            .query("from", from.as_deref());
        let _: serde_json::Value = AdminClient::for_target(&self.target)?.send(&request)?;
        let clusters = from.as_deref().unwrap_or("any cluster");
        output::print(&format!("{} is no longer exported to {clusters}", self.service))
    }
}

const EXPORTS_HELP: &str = "* means every linked cluster. NOT-LINKED lists clusters named in the \
    export that are not linked yet. HANDLE identifies the service in traffic between gateways and \
    in their logs; no command accepts it. Braces enclose a label selector. A held export is older \
    than this cluster's membership in a federation, and reaches the members only after `causeway \
    export SERVICE --share`.\n\nExamples:\n  causeway exports\n  causeway exports -o yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = EXPORTS_HELP)]
pub(crate) struct ExportListArgs {
    #[command(flatten)]
    query: QueryArgs,
}

impl ExportListArgs {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show("/v1/exports", table)
    }
}

fn table(exports: &[Exported]) -> String {
    let mut table = TextTable::new(["SERVICE", "TO", "NOT-LINKED", "HANDLE"]);
    for export in exports {
        let to = list(&export.to) + if export.held { " (held)" } else { "" };
        table.row([&export.service, &to, &list(&export.not_linked), &export.handle]);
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
            selected: vec![],
            held: false,
            warnings: vec![],
        };
        let expected = "\
SERVICE        TO       NOT-LINKED  HANDLE
payments.shop  *        -           00ff
orders.shop    fra,phx  fra         00ff";
        let exports = [
            export("payments.shop", &["*"], &[]),
            export("orders.shop", &["fra", "phx"], &["fra"]),
        ];
        assert_eq!(table(&exports), expected);
    }
}
