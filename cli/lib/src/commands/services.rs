//! `causeway services`: lists local and imported services.
//!
//! This module defines the flags and builds the request. `list` handles paging, `rows` renders
//! tables, `show` prints one service in detail, and `watch` streams changes.

mod list;
mod rows;
mod show;
mod watch;

use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output::{ListFormat, ListOutputArgs};
use crate::value_parsers::{integer_in, value_name};
use anyhow::Result;
use causeway_api::ServiceOrder;
use causeway_model::{ClusterName, Label, ServiceName, ServicePort};
use causeway_runtime::ConfigDuration;
use clap::ValueEnum;

const AFTER_HELP: &str = "Each row is one cluster's offer of a service, nearest first. HEALTHY is \
    the number of endpoints that accept new requests, out of the total. ORIGIN is local or \
    imported (over a link). STALE is how long that link has been unresponsive.\n\nA service \
    without endpoints for a day is hidden unless you request it by name, with --idle or with \
    --health none. Its definition, exports and permissions are kept, and it reappears when it has \
    an endpoint. A gateway that started less than a day ago hides nothing.\n\nOffer filters \
    (--region, --zone, --cluster, --health, --stale, --origin, --port) must all match the same \
    offer. All offers of a matching service are shown. Services are sorted by namespace, then \
    name, unless --sort is given.\n\nExamples:\n  causeway services\n  causeway services \
    payments.shop -o yaml\n  causeway services --name 'pay*.shop' -o wide\n  causeway services \
    --namespace shop --health unhealthy\n  causeway services --cluster phx --stale --sort stale \
    --limit 20\n  causeway services --port 80/http --origin imported -o name\n  causeway services \
    --region us-phoenix-1 --all -o json | jq .name\n  causeway services --after payments.shop \
    --limit 1000\n  causeway services --idle\n  causeway services --watch -o json | jq .\n  \
    causeway services show payments.shop";

#[derive(Debug, clap::Args)]
#[command(
    after_help = AFTER_HELP, args_conflicts_with_subcommands = true,
    subcommand_precedence_over_arg = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    which: ServiceFilterArgs,
    /// Sort order; any order other than name scans every service
    #[arg(
        long, value_enum, value_name = "ORDER", default_value_t,
        conflicts_with_all = ["after", "watch"]
    )]
    sort: SortOrderArg,
    /// Maximum number of services to show
    #[arg(
        long, value_name = "N", default_value_t = 100, value_parser = integer_in::<u16>(1..=1000)
    )]
    limit: u16,
    /// Start after this name, which need not exist
    #[arg(long, value_name = "SERVICE.NAMESPACE", conflicts_with = "watch")]
    after: Option<ServiceName>,
    /// Show all services, printing each page as it arrives
    #[arg(long, conflicts_with_all = ["limit", "watch"])]
    all: bool,
    /// Keep showing changes until Ctrl-C; reconnects automatically without repeating output
    #[arg(long, conflicts_with = "limit")]
    watch: bool,
    /// How long a watch keeps trying to reconnect, such as 30s or 5m; 0s disables reconnecting
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "watch")]
    patience: ConfigDuration,
    #[command(flatten)]
    output: ListOutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show one service in detail: offers, endpoints, links, paths and excluded offers
    Show(show::Args),
}

/// Filters for the service list.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Filters")]
struct ServiceFilterArgs {
    /// Only this service
    #[arg(value_name = "SERVICE.NAMESPACE", conflicts_with = "pattern")]
    name: Option<ServiceName>,
    /// Only services that match this pattern: SERVICE.NAMESPACE or SERVICE, where * matches any
    /// characters
    #[arg(long = "name", value_name = "PATTERN", id = "pattern")]
    pattern: Option<String>,
    /// Only services in this namespace
    #[arg(long, value_name = "NAMESPACE")]
    namespace: Option<Label>,
    /// Only services offered by a cluster in this region
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Only services with endpoints in this zone (availability domain)
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Only services offered by the given cluster
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterName>,
    /// Only services with an offer in this health state
    #[arg(long, value_enum, value_name = "HEALTH")]
    health: Option<HealthFilterArg>,
    /// Only services with an offer whose link is unresponsive
    #[arg(long)]
    stale: bool,
    /// Include services that have had no endpoints for a day
    #[arg(long, conflicts_with = "watch")]
    idle: bool,
    /// Only services with an offer of this origin
    #[arg(long, value_enum, value_name = "ORIGIN")]
    origin: Option<OriginFilterArg>,
    /// Only services with this port: 80, or 80/http to also match the protocol (tcp, udp, http,
    /// grpc or opaque)
    #[arg(long, value_name = "PORT", value_parser = port)]
    port: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum HealthFilterArg {
    /// At least one endpoint accepts new requests
    Healthy,
    /// There are endpoints, but none accepts new requests
    Unhealthy,
    /// There are no endpoints
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OriginFilterArg {
    /// This cluster
    Local,
    /// A linked cluster
    Imported,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum SortOrderArg {
    /// By namespace, then name
    #[default]
    Name,
    /// By the cluster of the nearest offer
    Cluster,
    /// Fewest healthy endpoints first
    Healthy,
    /// Longest stale first
    Stale,
}

impl From<SortOrderArg> for ServiceOrder {
    fn from(order: SortOrderArg) -> Self {
        match order {
            SortOrderArg::Name => Self::Name,
            SortOrderArg::Cluster => Self::Cluster,
            SortOrderArg::Healthy => Self::Healthy,
            SortOrderArg::Stale => Self::Stale,
        }
    }
}

/// Validates a port in the admin API's syntax.
fn port(text: &str) -> Result<String, causeway_model::ParseError> {
    text.parse::<ServicePort>().map(|_| text.to_owned())
}

impl ServiceFilterArgs {
    fn request(&self) -> AdminRequest {
        let name = self.name.as_ref().map(ToString::to_string).or_else(|| self.pattern.clone());
        AdminRequest::get("/v1/services")
            .query("name", name.as_deref())
            .query("namespace", self.namespace.as_ref().map(Label::as_str))
            .query("region", self.region.as_deref())
            .query("zone", self.zone.as_deref())
            .query("cluster", self.cluster.as_ref().map(ClusterName::as_str))
            .query("health", self.health.as_ref().map(value_name).as_deref())
            .query("stale", self.stale.then_some("true"))
            .query("idle", self.idle.then_some("true"))
            .query("origin", self.origin.as_ref().map(value_name).as_deref())
            .query("port", self.port.as_deref())
    }
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        if let Some(Command::Show(args)) = &self.command {
            return args.run();
        }
        let api = AdminClient::for_target(&self.target)?;
        let request = self.which.request();
        let format = self.output.format;
        if self.watch {
            return watch::run(
                &api,
                &request.query("watch", Some("true")),
                format,
                self.patience.into(),
            );
        }
        let list = list::ServiceLister {
            api: &api,
            request,
            after: self.after.as_ref(),
            order: self.sort,
            format,
        };
        match (self.all, self.sort) {
            (false, _) => list.first(self.limit),
            (true, SortOrderArg::Name) => list.all(),
            (true, _) => list.all_sorted(),
        }
    }
}

/// The table width for a format, or `None` if it is not a table.
fn table_width(format: ListFormat) -> Option<rows::TableWidth> {
    match format {
        ListFormat::Table => Some(rows::TableWidth::Plain),
        ListFormat::Wide => Some(rows::TableWidth::Wide),
        ListFormat::Json | ListFormat::Yaml | ListFormat::Name => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use causeway_api::{OfferInfo, ServiceInfo};
    use clap::Parser;

    pub(crate) fn offer(cluster: &str, origin: &str) -> OfferInfo {
        OfferInfo {
            cluster: cluster.into(),
            region: format!("us-{cluster}-1"),
            zones: vec!["AD-1".into(), "AD-2".into()],
            ports: vec!["80/http".into()],
            healthy: 2,
            total: 3,
            origin: origin.into(),
            exported_to: vec![],
            identities: vec![],
            stale_for: (origin == "imported").then_some(65),
            endpoints: vec![],
        }
    }

    pub(crate) fn service(name: &str) -> ServiceInfo {
        ServiceInfo {
            name: name.into(),
            offers: vec![offer("iad", "local"), offer("phx", "imported")],
        }
    }

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> Result<Args, clap::Error> {
        TestCli::try_parse_from(format!("services {line}").split_whitespace()).map(|line| line.args)
    }

    #[test]
    fn flags_become_the_query() {
        let args = parse(
            "--name pay*.shop --namespace shop --region r --zone AD-1 --cluster phx --health none \
             --stale --origin imported --port 80/http",
        );
        let expected = "/v1/services?name=pay%2A.shop&namespace=shop&region=r&zone=AD-1&cluster=phx\
            &health=none&stale=true&origin=imported&port=80%2Fhttp";
        assert_eq!(args.unwrap().which.request().path(), expected);
        assert_eq!(parse("a.b").unwrap().which.request().path(), "/v1/services?name=a.b");
        assert_eq!(parse("").unwrap().which.request().path(), "/v1/services");
    }

    #[test]
    fn show_is_a_subcommand_and_not_a_name() {
        assert!(matches!(parse("show a.b").unwrap().command, Some(Command::Show(_))));
        assert!(parse("show a.b").unwrap().which.name.is_none());
    }

    #[test]
    fn conflicting_flags_are_refused() {
        for line in [
            "a.b --name c.d",
            "--all --limit 5",
            "--all --watch",
            "--watch --limit 5",
            "--watch --sort stale",
            "--watch --after a.b",
            "--after a.b --sort stale",
            "--patience 5m",
            "--patience 5 --watch",
            "--port 0",
            "--port 80/x",
            "--health sick",
            "--namespace a.b",
            "--colour red",
            "--all show a.b",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
