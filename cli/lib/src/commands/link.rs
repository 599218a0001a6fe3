//! `causeway link`: manages links to other clusters.

mod bench;
mod create;

use super::query::QueryArgs;
use super::whole_seconds;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::CliError;
use crate::output::{self, TextTable, instant, list, relative, rtt, seconds, yes_no};
use crate::value_parsers::Switch;
use anyhow::{Context, Result};
use causeway_api::text::pluralize;
use causeway_api::{
    AcceptInviteRequest, CreatedToken, InviteRequest, LinkInfo, LinkPolicyRequest, LinkState,
    PathTransport,
};
use causeway_model::{ClusterName, Label, StalePolicy};
use causeway_runtime::ConfigDuration;
use causeway_wire::join_token::{LinkToken, MAX_TOKEN, TokenError};
use std::io::Read;
use std::time::{Duration, Instant, SystemTime};

/// Timeout for accepting an invitation. The gateway must reach the other cluster first.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time to wait for a new link to come up: several round trips between the clusters and one round
/// of probes.
pub(super) const LINK_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Poll interval while waiting for a new link.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Subcommands of `causeway link`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Link two clusters that you both administer
    Create(create::LinkCreateArgs),
    /// Create a token that lets another cluster link to this one
    Invite(LinkInviteArgs),
    /// Link to the cluster that issued a token
    Accept(LinkAcceptArgs),
    /// List the linked clusters
    #[command(after_help = LIST_HELP)]
    List(QueryArgs),
    /// Show a link: gateways, paths, refused offers, root certificates
    Show(LinkShowArgs),
    /// Measure the throughput, RTT and loss of a link
    Bench(bench::LinkBenchArgs),
    /// Temporarily stop sharing services over a link; established connections continue
    #[command(after_help = PAUSE_HELP)]
    Pause(LinkArgs),
    /// Resume sharing services over a paused link
    #[command(after_help = RESUME_HELP)]
    Resume(LinkArgs),
    /// Change how the services of a linked cluster are used
    Set(LinkSetArgs),
    /// Remove a link immediately: the other cluster is no longer trusted and its traffic is dropped
    #[command(after_help = REMOVE_HELP)]
    Remove(LinkArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Create(args) => args.run(),
            Self::Invite(args) => args.run(),
            Self::Accept(args) => args.run(),
            Self::List(query) => query.show("/v1/links", table),
            Self::Show(args) => args.run(),
            Self::Bench(args) => args.run(),
            Self::Pause(args) => args.set_paused(true),
            Self::Resume(args) => args.set_paused(false),
            Self::Set(args) => args.run(),
            Self::Remove(args) => args.remove(),
        }
    }
}

const INVITE_HELP: &str = "Only the token is printed to standard output. It contains this \
    cluster's gateway addresses, its root certificate fingerprint and a single-use secret. Treat \
    it like a password.\n\nExamples:\n  causeway link invite --for phx > token\n  causeway link \
    accept - < token                # in phx\n  causeway link invite --context iad --ttl 5m";

#[derive(Debug, clap::Args)]
#[command(after_help = INVITE_HELP)]
pub(crate) struct LinkInviteArgs {
    /// The only cluster that may accept [default: any]
    #[arg(long = "for", value_name = "CLUSTER")]
    for_cluster: Option<ClusterName>,
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "15m")]
    ttl: ConfigDuration,
    #[command(flatten)]
    target: ClusterArgs,
}

impl LinkInviteArgs {
    fn run(&self) -> Result<()> {
        let for_cluster = self.for_cluster.as_ref().map(ToString::to_string);
        let body =
            InviteRequest { for_cluster, ttl_seconds: Some(whole_seconds("--ttl", self.ttl)?) };
        let created: CreatedToken =
            AdminClient::for_target(&self.target)?.post("/v1/links/invite", &body)?;
        let invitee = body.for_cluster.as_deref().unwrap_or("any cluster");
        let until = relative(created.expires_at, SystemTime::now());
        output::note(&format!(
            "# link token {} for {invitee}, single use, valid until {until}",
            created.id
        ));
        output::note("# in the other cluster: causeway link accept - < FILE");
        output::print(&created.token)
    }
}

const ACCEPT_HELP: &str = "The two clusters exchange trust bundles, gateway addresses and export \
    summaries. This does not export any service: see `causeway export`. Services with the same \
    name in both clusters are merged only in the namespaces that the link allows, and this \
    cluster's definitions take precedence.\n\nExamples:\n  causeway link accept - < token\n  ssh \
    iad-1 causeway link invite --for phx | causeway link accept -\n  causeway link accept - \
    --merge-namespace shop < token";

#[derive(Debug, clap::Args)]
#[command(after_help = ACCEPT_HELP)]
pub(crate) struct LinkAcceptArgs {
    /// The token, or - to read it from standard input
    #[arg(value_name = "TOKEN")]
    token: String,
    /// A namespace in which the other cluster's services merge with local ones of the same name;
    /// repeatable [default: every namespace]
    #[arg(long = "merge-namespace", value_name = "NAMESPACE")]
    merge_namespaces: Vec<Label>,
    #[command(flatten)]
    query: QueryArgs,
}

impl LinkAcceptArgs {
    fn run(&self) -> Result<()> {
        let token =
            if self.token == "-" { read_token(std::io::stdin())? } else { self.token.clone() };
        let parsed: LinkToken = token.parse().map_err(|error: TokenError| {
            CliError::new(error.reason(), error.to_string())
                .fix("create a token with `causeway link invite` in the other cluster")
        })?;
        let namespaces: Vec<_> = self.merge_namespaces.iter().map(ToString::to_string).collect();
        let body = AcceptInviteRequest {
            token,
            merge_namespaces: (!namespaces.is_empty()).then_some(namespaces),
        };
        let request = AdminRequest::post("/v1/links/accept", &body)?.timeout(ACCEPT_TIMEOUT);
        let api = self.query.api()?;
        let sent = api.send(&request);
        let created: LinkInfo =
            sent.with_context(|| format!("cannot link to {}", parsed.core.cluster))?;
        let link = wait_until_up(&api, created);
        self.query.output.show(&link, details)?;
        output::note(&if link.state == LinkState::Up {
            format!(
                "# linked to {}; export a service to it with `causeway export SERVICE`",
                link.cluster
            )
        } else {
            format!(
                "# linked to {0}, but none of its gateways responds yet: follow it with `causeway \
                 link show {0}`, or diagnose it with `causeway check`",
                link.cluster
            )
        });
        Ok(())
    }
}

/// Polls the new link until it is up or [`LINK_UP_TIMEOUT`] elapses, and returns its latest state.
fn wait_until_up(api: &AdminClient, mut link: LinkInfo) -> LinkInfo {
    let path = format!("/v1/links/{}", link.cluster);
    let deadline = Instant::now() + LINK_UP_TIMEOUT;
    while link.state != LinkState::Up && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        match api.get(&path) {
            Ok(now) => link = LinkInfo { warnings: link.warnings, ..now },
            // The link exists even if polling fails.
            Err(error) => {
                output::warn(&format!("cannot check whether the link is up: {error:#}"));
                break;
            }
        }
    }
    link
}

/// Reads a token from a file or pipe.
pub(super) fn read_token(input: impl Read) -> Result<String> {
    let mut text = String::new();
    // Allow for surrounding whitespace.
    let limit = MAX_TOKEN as u64 + 1024;
    input
        .take(limit)
        .read_to_string(&mut text)
        .context("cannot read the token from standard input")?;
    Ok(text.trim().to_owned())
}

const LIST_HELP: &str = "STATE is up (with \"via\" if it goes through other clusters), stale \
    (unresponsive: its services are used last, or as configured with `causeway link set`), down \
    (none of its gateways responds), paused, or one-way (some gateway pair delivers packets in \
    only one direction, and no pair works in both). As long as one pair works, the link is up, and \
    `causeway link show` lists the pairs that do not.\n\nExamples:\n  causeway link list\n  \
    causeway link list -o json";

fn table(links: &[LinkInfo]) -> String {
    let header =
        ["CLUSTER", "STATE", "STALE", "REGION", "GATEWAYS", "IMPORTS", "EXPORTS", "RELEASE"];
    let has_kinds = links.iter().any(|link| link.federated);
    let mut table = TextTable::with_header(header.into_iter().chain(has_kinds.then_some("KIND")));
    for link in links {
        let answering = link.gateways.iter().filter(|gateway| gateway.ports.0 > 0).count();
        let cells: [&dyn std::fmt::Display; 8] = [
            &link.cluster,
            &state(link),
            &seconds(link.stale_for),
            &link.region,
            &format!("{answering}/{}", link.gateways.len()),
            &link.imports,
            &link.exports,
            &link.release.clone().unwrap_or_default(),
        ];
        let kind = has_kinds.then_some(if link.federated { "federation" } else { "pairwise" });
        table.add(cells.iter().map(ToString::to_string).chain(kind.map(str::to_owned)));
    }
    table.to_string()
}

/// The link's state, with any transit clusters.
fn state(link: &LinkInfo) -> String {
    if link.via.is_empty() {
        link.state.to_string()
    } else {
        format!("{} via {}", link.state, link.via.join(", "))
    }
}

const SHOW_HELP: &str = "\"via\" lists the transit clusters used while none of the linked \
    cluster's gateways responds directly. PORTS is how many of our source ports get probe replies \
    from that gateway, and RTT is the probe round-trip time. The other columns describe the \
    control connection between the responding gateway and that one. CTL RTT is the heartbeat \
    round-trip time. LOSS IN and LOSS OUT are the heartbeat loss in each direction over the last \
    20 s (always zero if datagrams are unavailable and heartbeats use a stream). VERDICT is the \
    status according to both ends: up, silent, or the direction that is lost. It is empty without \
    a connection.\n\nThe last table has the paths on which that gateway can send. Those in the \
    states default and chosen get traffic, and \"path choice\" says why.\n\n\
    Examples:\n  causeway link show phx\n  causeway link show phx -o yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = SHOW_HELP)]
pub(crate) struct LinkShowArgs {
    /// The linked cluster
    #[arg(value_name = "CLUSTER")]
    cluster: ClusterName,
    #[command(flatten)]
    query: QueryArgs,
}

impl LinkShowArgs {
    fn run(&self) -> Result<()> {
        self.query.show(&format!("/v1/links/{}", self.cluster), details)
    }
}

fn details(link: &LinkInfo) -> String {
    let mut summary = TextTable::without_header();
    summary.field("cluster", format!("{} (id {})", link.cluster, link.cluster_id));
    summary.field("trust domain", &link.trust_domain);
    summary.field("region", &link.region);
    summary.field("state", &link.state);
    if link.federated {
        summary.field("kind", "federation");
    }
    summary.field("via", link.via.join(", "));
    summary.field("path choice", &link.path_choice);
    summary.field("silent for", seconds(link.stale_for));
    summary.field("linked since", instant(link.established_at));
    summary.field("imports", format!("{} that it offers us", pluralize(link.imports, "service")));
    summary.field("exports", format!("{} that we offer it", pluralize(link.exports, "service")));
    summary.field("roots, SHA-256", list(&link.roots));
    summary.field("release", link.release.clone().unwrap_or_default());
    let paused = [(link.paused, "here"), (link.peer_paused, "by the linked cluster")];
    let paused: Vec<&str> =
        paused.iter().filter(|(paused, _)| *paused).map(|(_, by)| *by).collect();
    summary.field("paused", paused.join(", "));
    summary.field("transit", if link.transit { "on" } else { "off" });
    summary.field("merges in", list(&link.merge_namespaces));
    summary.field(
        "when silent",
        match link.stale {
            StalePolicy::ServeLast => "its services are used last".to_owned(),
            StalePolicy::EjectAfter { seconds } => {
                format!("its services are ejected after {seconds} s")
            }
            StalePolicy::Fence => "its services are not used".to_owned(),
        },
    );
    for refused in &link.refused {
        summary.field("refused offer", refused);
    }
    let mut gateways = TextTable::new([
        "GATEWAY", "ADDRESS", "PORTS", "RTT", "CONTROL", "CTL RTT", "LOSS IN", "LOSS OUT",
        "VERDICT",
    ]);
    for gateway in &link.gateways {
        let (answering, all) = gateway.ports;
        let over_tcp =
            if gateway.transport == Some(PathTransport::Tcp.into()) { " (TCP)" } else { "" };
        let shared = if gateway.load_balanced { " (shared)" } else { "" };
        gateways.row([
            &gateway.node,
            &format!("{}{shared}{over_tcp}", gateway.addr),
            &format!("{answering}/{all}"),
            &rtt(gateway.rtt_us),
            &yes_no(gateway.control),
            &rtt(gateway.rtt_control_us),
            &percent(gateway.loss_in),
            &percent(gateway.loss_out),
            &gateway.verdict.clone().unwrap_or_default(),
        ]);
    }
    let paths = if link.paths.is_empty() { String::new() } else { format!("\n\n{}", paths(link)) };
    format!("{summary}\n\n{gateways}{paths}")
}

fn paths(link: &LinkInfo) -> TextTable {
    let mut table = TextTable::new(["PATH", "STATE", "RTT", "LOSS OUT", "TRAFFIC OUT"]);
    for path in &link.paths {
        let mbit = |rate: u64| format!("{}.{} Mbit/s", rate / 125_000, rate / 12_500 % 10);
        table.row([
            &path.name,
            &format!("{}{}", path.state, if path.preferred { " (preferred)" } else { "" }),
            &rtt(path.rtt_us),
            &percent(path.loss),
            &path.bytes_per_second.map(mbit).unwrap_or_default(),
        ]);
    }
    table
}

/// Formats a percentage. Empty for `None`.
fn percent(share: Option<u8>) -> String {
    share.map_or_else(String::new, |share| format!("{share}%"))
}

const PAUSE_HELP: &str = "While either side has paused the link, neither offers services to the \
    other, so new connections go to other clusters that offer the service. Control connections and \
    established application connections stay open.\n\nExamples:\n  causeway link pause phx";

const RESUME_HELP: &str = "\
Examples:
  causeway link resume phx";

const REMOVE_HELP: &str = "Connections to that cluster are closed and its services are removed \
    immediately. The other cluster is notified and removes the link as well. If it is unreachable, \
    it shows the link as down until the link is removed there. There is no confirmation prompt.\n\n\
    For a member of the federation, see `causeway federation refuse`.\n\n\
    Examples:\n  causeway link remove phx";

#[derive(Debug, clap::Args)]
pub(crate) struct LinkArgs {
    /// The linked cluster
    #[arg(value_name = "CLUSTER")]
    cluster: ClusterName,
    #[command(flatten)]
    target: ClusterArgs,
}

impl LinkArgs {
    fn set_paused(&self, paused: bool) -> Result<()> {
        let path = format!("/v1/links/{}/pause", self.cluster);
        let request = AdminRequest::put(&path, &causeway_api::PauseRequest { paused })?;
        let link: LinkInfo = AdminClient::for_target(&self.target)?.send(&request)?;
        let state = if paused { "paused" } else { "resumed" };
        output::print(&format!("the link to {} is {state}", link.cluster))
    }

    fn remove(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let cluster = &self.cluster;
        let path = format!("/v1/links/{cluster}");
        api.delete(&path)?;
        if api.get::<LinkInfo>(&path).is_ok_and(|link| link.federated) {
            return output::print(&format!(
                "the pairwise link to {cluster} is removed, but it stays linked as a member of the \
                 federation: `causeway federation refuse {cluster}` ends that"
            ));
        }
        output::print(&format!("the link to {} is removed", self.cluster))
    }
}

const SET_HELP: &str = "--stale sets how the cluster's services are used while the link is \
    unresponsive: serve-last (only if no other cluster offers them), eject (the same, until they \
    are ejected after 30 s or --eject-after) or fence (not at all).\n\nWith --transit on at both \
    ends of the links A-B and B-C, clusters A and C can reach each other through B when there is \
    no direct path, and can be linked through it. B cannot read the traffic or impersonate either \
    side. Trust and exports remain between A and C.\n\nExamples:\n  causeway link set phx \
    --transit on\n  causeway link set phx --stale eject --eject-after 30s\n  causeway link set phx \
    --merge shop --merge bank\n  causeway link set phx --merge '*'";

#[derive(Debug, clap::Args)]
#[command(after_help = SET_HELP)]
pub(crate) struct LinkSetArgs {
    /// The linked cluster
    #[arg(value_name = "CLUSTER")]
    cluster: ClusterName,
    /// How its services are used while the link is unresponsive
    #[arg(long, value_enum)]
    stale: Option<StalePolicyArg>,
    /// With --stale eject, how long the link may be unresponsive before its services are ejected
    #[arg(long, value_name = "DURATION", requires = "stale")]
    eject_after: Option<ConfigDuration>,
    /// A namespace in which its services merge with local ones of the same name; replaces the
    /// current list. Use * for all or none for none
    #[arg(long, value_name = "NAMESPACE")]
    merge: Vec<String>,
    /// Whether this cluster relays packets between it and other clusters, and may use it as a relay
    #[arg(long, value_enum, value_name = "ON|OFF")]
    transit: Option<Switch>,
    #[command(flatten)]
    query: QueryArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum StalePolicyArg {
    /// Use them only if no other cluster offers them
    ServeLast,
    /// Like serve-last at first, then stop using them
    Eject,
    /// Stop using them immediately
    Fence,
}

impl LinkSetArgs {
    fn run(&self) -> Result<()> {
        let path = format!("/v1/links/{}/policy", self.cluster);
        let link: LinkInfo = self.query.api()?.send(&AdminRequest::put(&path, &self.policy()?)?)?;
        self.query.output.show(&link, details)
    }

    fn policy(&self) -> Result<LinkPolicyRequest> {
        let stale = match (self.stale, self.eject_after) {
            (Some(StalePolicyArg::Eject), after) => {
                let seconds = after.map(|after| whole_seconds("--eject-after", after));
                let seconds = seconds.transpose()?.map(u32::try_from).transpose()?;
                let seconds = seconds.unwrap_or(StalePolicy::DEFAULT_EJECT_SECS);
                Some(StalePolicy::EjectAfter { seconds })
            }
            (_, Some(_)) => return Err(super::usage_error("--eject-after requires --stale eject")),
            (Some(StalePolicyArg::ServeLast), None) => Some(StalePolicy::ServeLast),
            (Some(StalePolicyArg::Fence), None) => Some(StalePolicy::Fence),
            (None, None) => None,
        };
        let merge_namespaces = match &self.merge[..] {
            [] => None,
            [none] if none == "none" => Some(Vec::new()),
            some => Some(some.to_vec()),
        };
        let transit = self.transit.map(Switch::is_on);
        if stale.is_none() && merge_namespaces.is_none() && transit.is_none() {
            return Err(super::usage_error(
                "nothing to change: pass --stale, --merge or --transit",
            ));
        }
        Ok(LinkPolicyRequest { merge_namespaces, stale, transit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::LinkGatewayInfo;

    #[test]
    fn a_duration_below_one_second_names_its_flag() {
        let command = <LinkSetArgs as clap::Args>::augment_args(clap::Command::new("set"));
        let matches =
            command.get_matches_from(["set", "phx", "--stale=eject", "--eject-after=5ms"]);
        let args = <LinkSetArgs as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
        let error = args.policy().unwrap_err().to_string();
        assert!(error.contains("--eject-after 5ms is too short"), "{error}");
    }

    fn link() -> LinkInfo {
        let gateway = |node: &str, ports, rtt_us: Option<u32>| LinkGatewayInfo {
            load_balanced: false,
            node: node.into(),
            addr: "192.0.2.1:7443".into(),
            transport: rtt_us.map(|_| "udp".into()),
            ports,
            rtt_us,
            control: rtt_us.is_some(),
            rtt_control_us: rtt_us.map(|us| us + 300),
            loss_in: rtt_us.map(|_| 0),
            loss_out: rtt_us.map(|_| 12),
            verdict: rtt_us.map(|_| "up".into()),
        };
        LinkInfo {
            federated: false,
            paths: Vec::new(),
            path_choice: String::new(),
            cluster: "phx".into(),
            cluster_id: 77,
            trust_domain: "phx.mesh".into(),
            region: "us-phoenix-1".into(),
            state: "stale".into(),
            stale_for: Some(12),
            established_at: 1_700_000_000,
            imports: 3,
            exports: 1,
            refused: vec!["x.y: identity of iad.mesh".into()],
            gateways: vec![gateway("01", (2, 2), Some(40_100)), gateway("02", (0, 2), None)],
            roots: vec!["ab".into()],
            release: None,
            paused: false,
            peer_paused: true,
            merge_namespaces: vec!["*".into()],
            stale: StalePolicy::EjectAfter { seconds: 30 },
            transit: false,
            via: Vec::new(),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn links_are_listed() {
        let expected = "\
CLUSTER  STATE  STALE  REGION        GATEWAYS  IMPORTS  EXPORTS  RELEASE
phx      stale  12s    us-phoenix-1  1/2       3        1        -";
        assert_eq!(table(&[link()]), expected);
        let through =
            LinkInfo { state: "up".into(), via: vec!["lhr".into(), "77".into()], ..link() };
        let listed = table(std::slice::from_ref(&through));
        assert!(listed.contains("phx      up via lhr, 77  12s"), "{listed}");
        let shown = details(&through);
        assert!(shown.contains("via             lhr, 77\n"), "{shown}");
        assert!(shown.contains("transit         off\n"), "{shown}");
    }

    #[test]
    fn a_link_is_shown_with_its_paths() {
        let shown = details(&link());
        let expected = "\
GATEWAY  ADDRESS         PORTS  RTT     CONTROL  CTL RTT  LOSS IN  LOSS OUT  VERDICT
01       192.0.2.1:7443  2/2    40.1ms  yes      40.4ms   0%       12%       up
02       192.0.2.1:7443  0/2    -       no       -        -        -         -";
        assert!(shown.ends_with(expected), "{shown}");
        assert!(shown.starts_with("cluster         phx (id 77)\n"), "{shown}");
        assert!(shown.contains("refused offer   x.y: identity of iad.mesh\n"), "{shown}");
    }

    #[test]
    fn token_input_is_trimmed_and_bounded() {
        assert_eq!(read_token(" cwl1_abc\n\n".as_bytes()).unwrap(), "cwl1_abc");
        let endless = read_token(std::io::repeat(b'x')).unwrap();
        assert!(endless.len() <= MAX_TOKEN + 1024);
    }
}
