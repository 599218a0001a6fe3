//! `causeway egress`: what workloads connect to outside the mesh.

use super::query::QueryArgs;
use crate::api::{AdminRequest, LiveClient};
use crate::output::{self, OutputFormat, Palette, TextTable};
use anyhow::{Result, ensure};
use causeway_api::API_VERSION;
use causeway_api::egress::{EgressDestination, EgressResponse};
use causeway_api::stats::StatsResponse;
use causeway_model::{EgressPolicy, Label, route::Hostname};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const AFTER_HELP: &str = "Sidecars with --capture redirect report their TCP connections that leave \
    the mesh. A gateway keeps them in memory, until they have been unused for 8 days.\n\n\
    Examples:\n  causeway egress list\n  causeway egress propose -n shop >egress.yaml";
/// What a rule takes at most in a policy, apart from its host.
const RULE_BYTES: usize = 64;

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: EgressCommand,
}

#[derive(Debug, clap::Subcommand)]
enum EgressCommand {
    /// List each workload's destinations
    #[command(after_help = AFTER_HELP)]
    List(EgressSelection),
    /// Print dry-run policies that allow those destinations, including refused ones
    #[command(after_help = AFTER_HELP)]
    Propose {
        #[command(flatten)]
        selection: EgressSelection,
        /// Print objects for kubectl
        #[arg(long)]
        kubernetes: bool,
    },
}

#[derive(Debug, clap::Args)]
struct EgressSelection {
    /// Only the workloads of this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<Label>,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let (EgressCommand::List(selection) | EgressCommand::Propose { selection, .. }) =
            &self.command;
        let api = LiveClient::for_target(&selection.query.target)?;
        let found = selection.fetch(&api)?;
        let out = &selection.query.output;
        let period =
            format!("the gateway has observed {}", output::duration(found.observed_seconds));
        if let EgressCommand::Propose { kubernetes, .. } = self.command {
            ensure!(!found.destinations.is_empty(), "no connection has left the mesh; {period}");
            let print = if out.format == OutputFormat::Json {
                output::print_json_line
            } else {
                output::print_yaml_document
            };
            let existing = super::get::fetch_all(&api.current(), "egresspolicies")?;
            let taken = existing.into_iter().map(|policy| policy.metadata.name).collect();
            proposals(&found.destinations, taken, kubernetes).iter().try_for_each(print)?;
        } else {
            out.show(&found, |found| table(&found.destinations).paint(Palette::for_stdout()))?;
        }
        if out.format == OutputFormat::Table {
            output::note(&format!("# {period}"));
        }
        Ok(())
    }
}

impl EgressSelection {
    fn fetch(&self, api: &LiveClient) -> Result<EgressResponse> {
        let mut found: EgressResponse = api.get(&AdminRequest::get("/v1/egress"))?;
        if let Some(namespace) = &self.namespace {
            found.destinations.retain(|destination| destination.namespace == namespace.as_str());
            if found.destinations.is_empty() {
                // fails for a namespace that the credential may not see
                let stats = AdminRequest::get("/v1/stats");
                api.get::<StatsResponse>(&stats.query("namespace", Some(namespace.as_str())))?;
                super::traffic::warn_of_unknown_namespace(api, namespace.as_str());
            }
        }
        if found.omitted > 0 {
            output::warn(&format!("there was no room to list {} connections", found.omitted));
        }
        Ok(found)
    }
}

pub(super) fn table(all: &[EgressDestination]) -> TextTable {
    let mut table = TextTable::new([
        "CALLER",
        "HOST",
        "PORT",
        "CONNECTIONS",
        "REFUSED",
        "WOULD REFUSE",
        "FAILED",
        "LAST",
    ]);
    for destination in all {
        let caller = format!("{}.{}", destination.account, destination.namespace);
        let last = output::duration(destination.idle_seconds) + " ago";
        table.row([
            &caller,
            &destination.host,
            &destination.port,
            &destination.connections,
            &destination.refused,
            &destination.would_refuse,
            &destination.failed,
            &last,
        ]);
    }
    table
}

/// One policy per caller, or as many as its destinations need. Their names are not `taken`, so that
/// applying them replaces no policy.
fn proposals(
    all: &[EgressDestination],
    mut taken: BTreeSet<String>,
    for_kubernetes: bool,
) -> Vec<Value> {
    let mut documents = Vec::new();
    for own in all.chunk_by(|a, b| (&a.namespace, &a.account) == (&b.namespace, &b.account)) {
        let EgressDestination { namespace, account, .. } = &own[0];
        let longest =
            own.iter().map(|destination| destination.host.len()).max().unwrap_or_default();
        let per_policy = (EgressPolicy::MAX_SIZE - 1024) / (longest + RULE_BYTES);
        let numbered = (1..u16::MAX).map(|index| format!("{account:.55}--{index}"));
        let names = std::iter::once(account.clone()).chain(numbered);
        let unused = names.filter(|name| taken.insert(format!("{name}.{namespace}")));
        for (part, name) in own.chunks(per_policy.max(1)).zip(unused) {
            let (version, metadata) = match for_kubernetes {
                true => ("causeway.mesh/v1", json!({ "name": name, "namespace": namespace })),
                false => (API_VERSION, json!({ "name": format!("{name}.{namespace}") })),
            };
            let spec =
                json!({ "serviceAccounts": [account], "mode": "dry-run", "allow": rules(part) });
            documents.push(json!({
                "apiVersion": version, "kind": "EgressPolicy", "metadata": metadata, "spec": spec
            }));
        }
    }
    documents
}

fn rules(destinations: &[EgressDestination]) -> Vec<Value> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for EgressDestination { host, port, .. } in destinations {
        let (field, entry) = match host.parse::<IpAddr>() {
            Ok(ip) => ("cidrs", format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })),
            Err(_) if host.parse::<Hostname>().is_ok() => ("hosts", host.clone()),
            // a sidecar must not smuggle a wildcard into the list
            Err(_) => continue,
        };
        lists.entry((port, field)).or_default().push(entry);
    }
    lists.into_iter().map(|((port, field), list)| json!({ field: list, "ports": [port] })).collect()
}
