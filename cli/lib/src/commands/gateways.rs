//! `causeway gateways`: lists, drains and removes the gateways of this cluster.

#[cfg(target_os = "linux")]
mod recover;

#[cfg(not(target_os = "linux"))]
use super::linux_only::Args as RecoverArgs;
use super::query::QueryArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::CliError;
use crate::output::{self, TextTable, list, rtt, yes_no};
use anyhow::Result;
use causeway_api::text::pluralize;
use causeway_api::{DrainRequest, GatewayDetail, RegistryMembership};
use causeway_runtime::ConfigDuration;
#[cfg(target_os = "linux")]
use recover::RecoverArgs;
use serde::Deserialize;
use std::time::{Duration, Instant};

/// How long `undrain` waits for a running gateway to take traffic again.
const UNDRAIN_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const AFTER_HELP: &str = "ALIVE and RTT are measured by the responding gateway, which shows a dash \
    for itself. LAG is how many revisions a registry replica is behind, SIDECARS is the number \
    attached, and PACKETS/S is the forwarding rate. CLUSTER-ADDRS are advertised to this cluster's \
    sidecars and gateways, LINK-ADDRS to linked clusters.\n\nExamples:\n  causeway gateways\n  \
    causeway gateways -o json\n  causeway gateways drain iad-2\n  causeway gateways remove \
    5f1c2a9b00d4e6f7\n\nIf quorum is permanently lost, see: causeway gateways recover --help";

#[derive(Debug, clap::Args)]
#[command(
    after_help = AFTER_HELP, args_conflicts_with_subcommands = true,
    subcommand_precedence_over_arg = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Option<Command>,
    #[command(flatten)]
    query: QueryArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Drain(DrainArgs),
    Undrain(UndrainArgs),
    Remove(RemoveArgs),
    Recover(RecoverArgs),
}

/// Drain a gateway: sidecars and linked clusters move to other gateways, so it can be stopped
/// without disruption
#[derive(Debug, clap::Args)]
#[command(after_help = "A drained gateway keeps forwarding any packets it receives and keeps its \
        registry replica. It transfers its leadership and vote to another gateway if one is \
        available. It stays drained until `undrain`, even across restarts.\n\nExamples:\n  \
        causeway gateways drain iad-2\n  causeway gateways drain 5f1c --wait 30s")]
struct DrainArgs {
    /// The gateway's name, node id or node id prefix
    #[arg(value_name = "GATEWAY")]
    node: String,
    /// Maximum time to wait for all sidecars to detach; 0s returns immediately
    #[arg(long, value_name = "TIME", default_value = "15s")]
    wait: ConfigDuration,
    #[command(flatten)]
    target: ClusterArgs,
}

/// Put a drained gateway back in service
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  causeway gateways undrain iad-2")]
struct UndrainArgs {
    /// The gateway's name, node id or node id prefix
    #[arg(value_name = "GATEWAY")]
    node: String,
    #[command(flatten)]
    target: ClusterArgs,
}

/// Permanently remove a gateway, whether it is running, hung or dead
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The gateway is removed from the registry and its connections are refused. If it \
        is still running, it exits. Drain a working gateway first. Its node id is never reused: to \
        bring the host back, join with a new --data-dir and a new token.\n\nIts disk holds the \
        seal key of the cluster's certificate authority. If the disk was stolen, also run \
        `causeway ca rotate`.\n\nExamples:\n  causeway gateways remove 5f1c2a9b00d4e6f7"
)]
struct RemoveArgs {
    /// The gateway's name, node id or node id prefix
    #[arg(value_name = "GATEWAY")]
    node: String,
    #[command(flatten)]
    target: ClusterArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        match &self.verb {
            None => self.query.show("/v1/gateways", table),
            Some(Command::Drain(args)) => args.run(),
            Some(Command::Undrain(args)) => args.run(),
            Some(Command::Remove(args)) => args.run(),
            Some(Command::Recover(args)) => args.run(),
        }
    }
}

impl DrainArgs {
    fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let node = find(&api, &self.node)?;
        let gateway = set_draining(&api, &node, true)?;
        let has_sidecars =
            |gateway: &GatewayDetail| gateway.attached.is_some_and(|count| count > 0);
        let gateway = wait_while(&api, gateway, self.wait.into(), has_sidecars)?;
        let message = match gateway.attached {
            Some(0) => {
                format!(
                    "gateway {node} is drained: no sidecar is attached to it, and it can be stopped"
                )
            }
            Some(left) => {
                format!("gateway {node} is draining: it still has {}", pluralize(left, "sidecar"))
            }
            None => format!("gateway {node} is marked as drained, but is not reporting its status"),
        };
        output::print(&message)?;
        // the drain has succeeded, even if this request fails
        let gateways = api.get::<Vec<GatewayDetail>>("/v1/gateways");
        if gateways.is_ok_and(|gateways| quorum_needs_drained(&gateways)) {
            output::warn(
                "the registry's quorum needs the votes of drained gateways: stop them normally, so \
                 that they give up their votes first; killing them blocks all changes",
            );
        }
        Ok(())
    }
}

/// Whether the voters in use are no majority, even after learners have replaced drained ones.
fn quorum_needs_drained(gateways: &[GatewayDetail]) -> bool {
    use RegistryMembership::{Leader, Learner, Voter};
    let voters = gateways.iter().filter(|gateway| gateway.registry.is_any_of(&[Leader, Voter]));
    let in_use = gateways
        .iter()
        .filter(|gateway| gateway.role == "gateway" && !gateway.draining)
        .filter(|gateway| gateway.registry.is_any_of(&[Leader, Voter, Learner]))
        .filter(|gateway| gateway.attached.is_some());
    in_use.count() <= voters.count() / 2
}

/// Returns the state of `gateway` once `is_pending` no longer holds, or after `limit`.
fn wait_while(
    api: &AdminClient,
    mut gateway: GatewayDetail,
    limit: Duration,
    is_pending: impl Fn(&GatewayDetail) -> bool,
) -> Result<GatewayDetail> {
    let deadline = Instant::now() + limit;
    while is_pending(&gateway) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        gateway = api.get(&format!("/v1/gateways/{}", gateway.node))?;
    }
    Ok(gateway)
}

/// Whether a running gateway has yet to report the latest change, or to respond to probes.
fn is_returning(gateway: &GatewayDetail) -> bool {
    gateway.attached.is_some() && (gateway.lag != Some(0) || gateway.alive == Some(false))
}

impl UndrainArgs {
    fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let node = find(&api, &self.node)?;
        let gateway = set_draining(&api, &node, false)?;
        // Until then, the next drain can be refused. The change is made even if the wait fails.
        let _ = wait_while(&api, gateway, UNDRAIN_WAIT, is_returning);
        output::print(&format!("gateway {node} is in use again"))
    }
}

/// The response to a removal request.
#[derive(Debug, Deserialize)]
struct GatewayRemovalReply {
    left: bool,
}

impl RemoveArgs {
    fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let node = find(&api, &self.node)?;
        let removed: GatewayRemovalReply =
            api.send(&AdminRequest::delete(&format!("/v1/gateways/{node}")))?;
        output::print(&if removed.left {
            format!("gateway {node} is removed")
        } else {
            format!(
                "gateway {node} is removed; the registry's membership change is still in progress"
            )
        })
    }
}

fn set_draining(api: &AdminClient, node: &str, draining: bool) -> Result<GatewayDetail> {
    api.send(&AdminRequest::put(&format!("/v1/gateways/{node}/drain"), &DrainRequest { draining })?)
}

/// Returns the node id of the single gateway that matches `wanted` by name or node id prefix.
fn find(api: &AdminClient, wanted: &str) -> Result<String> {
    let gateways: Vec<GatewayDetail> = api.get("/v1/gateways")?;
    Ok(match_gateway(&gateways, wanted)?)
}

fn match_gateway(gateways: &[GatewayDetail], name_or_prefix: &str) -> Result<String, CliError> {
    let has_name = |gateway: &&GatewayDetail| gateway.name.as_deref() == Some(name_or_prefix);
    let named: Vec<&str> =
        gateways.iter().filter(has_name).map(|gateway| gateway.node.as_str()).collect();
    match named[..] {
        [one] => return Ok(one.to_owned()),
        [] => {}
        _ => {
            let message = format!(
                "{} gateways are named {name_or_prefix:?}: {}",
                named.len(),
                named.join(", ")
            );
            return Err(CliError::new("gateway-ambiguous", message).fix("use the node id"));
        }
    }
    let wanted = name_or_prefix.to_ascii_lowercase();
    let found: Vec<&str> = gateways
        .iter()
        .map(|gateway| gateway.node.as_str())
        .filter(|node| node.starts_with(&wanted))
        .collect();
    match found[..] {
        [one] if !wanted.is_empty() => Ok(one.to_owned()),
        [] => Err(CliError::new(
            "gateway-unknown",
            format!("no gateway in this cluster has the name or node id prefix {name_or_prefix:?}"),
        )
        .fix("list them with `causeway gateways`")),
        _ => Err(CliError::new(
            "gateway-ambiguous",
            format!(
                "{name_or_prefix:?} is a prefix of {} node ids: {}",
                found.len(),
                found.join(", ")
            ),
        )
        .fix("use a longer prefix")),
    }
}

fn table(gateways: &[GatewayDetail]) -> String {
    let header = [
        "NODE",
        "NAME",
        "ROLE",
        "REGISTRY",
        "STATE",
        "ZONE",
        "ALIVE",
        "RTT",
        "LAG",
        "SIDECARS",
        "PACKETS/S",
        "CLUSTER-ADDRS",
        "LINK-ADDRS",
        "RELEASE",
    ];
    let mut table = TextTable::new(header);

    for gateway in gateways {
        table.row([
            &gateway.node,
            &gateway.name.clone().unwrap_or_default(),
            &gateway.role,
            &gateway.registry,
            &state(gateway),
            &gateway.zone,
            &gateway.alive.map_or_else(String::new, |answers_probes| {
                yes_no(is_alive(gateway, answers_probes)).to_owned()
            }),
            &rtt(gateway.rtt_us),
            &output::optional(gateway.lag),
            &output::optional(gateway.attached),
            &output::optional(gateway.packets_per_second),
            &list(&gateway.cluster_addrs),
            &list(&gateway.link_addrs),
            &gateway.release.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}

/// A draining gateway counts as drained once no sidecar is attached. An unresponsive one has none.
fn state(gateway: &GatewayDetail) -> &'static str {
    match (gateway.draining, gateway.attached.unwrap_or(0)) {
        (false, _) => "in use",
        (true, 0) => "drained",
        (true, _) => "draining",
    }
}

/// Whether the gateway reported recently, which is the only case in which `attached` is set. One
/// that has never reported is alive if it answers probes, which drained gateways do not.
fn is_alive(gateway: &GatewayDetail, answers_probes: bool) -> bool {
    gateway.attached.is_some() || (answers_probes && gateway.heard_ms_ago.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(node: &str, registry: &str, alive: Option<bool>) -> GatewayDetail {
        GatewayDetail {
            node: node.into(),
            name: Some(format!("iad-{node}")),
            role: "gateway".into(),
            registry: registry.into(),
            region: "r".into(),
            zone: "z".into(),
            cluster_addrs: vec!["10.0.0.1:7443".into()],
            link_addrs: vec![],
            alive,
            rtt_us: alive.and_then(|alive| alive.then_some(180)),
            draining: registry == "learner",
            lag: alive.filter(|alive| *alive).map(|_| 0),
            attached: alive.filter(|alive| *alive).map(|_| 7),
            packets_per_second: None,
            release: alive.filter(|alive| *alive).map(|_| "0.2.0+1a2b3c4".into()),
            up_seconds: None,
            heard_ms_ago: None,
        }
    }

    #[test]
    fn a_drain_warns_if_the_quorum_needs_drained_gateways() {
        for (states, expected) in [
            ("leader:up voter:up voter:drained", false),
            ("leader:up voter:drained voter:drained", true),
            ("leader:up voter:dead voter:drained", true),
            ("leader:up voter:drained voter:drained learner:up", false),
            ("leader:drained learner:up", false),
        ] {
            let gateways: Vec<GatewayDetail> = states
                .split(' ')
                .filter_map(|state| state.split_once(':'))
                .map(|(registry, state)| GatewayDetail {
                    draining: state == "drained",
                    ..gateway("a", registry, Some(state != "dead"))
                })
                .collect();
            assert_eq!(quorum_needs_drained(&gateways), expected, "{states}");
        }
    }

    #[test]
    fn an_undrain_waits_only_for_a_running_gateway() {
        let in_use = gateway("a", "voter", Some(true));
        assert!(is_returning(&GatewayDetail { lag: Some(1), ..in_use.clone() }));
        assert!(is_returning(&GatewayDetail { alive: Some(false), ..in_use.clone() }));
        assert!(!is_returning(&in_use));
        assert!(!is_returning(&gateway("a", "voter", Some(false))));
    }

    #[test]
    fn gateways_are_listed() {
        let gateways = [
            gateway("01", "leader", None),
            gateway("02", "learner", Some(true)),
            gateway("03", "none", Some(false)),
        ];
        let expected = "\
NODE  NAME    ROLE     REGISTRY  STATE     ZONE  ALIVE  RTT    LAG  SIDECARS  \
    PACKETS/S  CLUSTER-ADDRS  LINK-ADDRS  RELEASE
01    iad-01  gateway  leader    in use    z     -      -      -    -         \
    -          10.0.0.1:7443  -           -
02    iad-02  gateway  learner   draining  z     yes    0.2ms  0    7         \
    -          10.0.0.1:7443  -           0.2.0+1a2b3c4
03    iad-03  gateway  none      in use    z     no     -      -    -         \
    -          10.0.0.1:7443  -           -";
        assert_eq!(table(&gateways), expected);
    }

    #[test]
    fn a_drained_gateway_is_alive_while_it_sends_heartbeats() {
        let drained = GatewayDetail {
            attached: Some(0),
            heard_ms_ago: Some(300),
            ..gateway("02", "learner", Some(false))
        };
        assert_eq!((state(&drained), is_alive(&drained, false)), ("drained", true));
        let silent = GatewayDetail { attached: None, heard_ms_ago: Some(60_000), ..drained };
        assert_eq!((state(&silent), is_alive(&silent, true)), ("drained", false));
        let busy = GatewayDetail { attached: Some(3), ..silent };
        assert_eq!(state(&busy), "draining");
    }

    #[test]
    fn a_gateway_is_found_by_name_or_id_prefix() {
        let mut gateways = [
            gateway("01ab", "leader", None),
            gateway("01cd", "voter", None),
            gateway("02", "voter", None),
        ];
        assert_eq!(match_gateway(&gateways, "iad-01cd").unwrap(), "01cd");
        assert_eq!(
            match_gateway(&gateways, "iad-0").unwrap_err().reason.as_str(),
            "gateway-unknown"
        );
        // A name takes precedence over an id prefix.
        gateways[0].name = Some("02".into());
        assert_eq!(match_gateway(&gateways, "02").unwrap(), "01ab");
        gateways[1].name = Some("02".into());
        assert_eq!(
            match_gateway(&gateways, "02").unwrap_err().reason.as_str(),
            "gateway-ambiguous"
        );
        gateways[0].name = None;
        gateways[1].name = None;
        assert_eq!(match_gateway(&gateways, "02").unwrap(), "02");
        assert_eq!(match_gateway(&gateways, "01CD").unwrap(), "01cd");
        for (name_or_prefix, reason) in
            [("01", "gateway-ambiguous"), ("", "gateway-ambiguous"), ("9", "gateway-unknown")]
        {
            assert_eq!(
                match_gateway(&gateways, name_or_prefix).unwrap_err().reason.as_str(),
                reason,
                "{name_or_prefix}"
            );
        }
    }
}
