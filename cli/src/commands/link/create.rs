//! `causeway link create`: both sides of a link with one command, for who may change both clusters.

use super::{ACCEPT_TIMEOUT, STATE_UP, details, wait_until_up};
use crate::api::{AdminClient, AdminRequest};
use crate::context::{ClusterArgs, ClusterSelector};
use crate::output::{self, OutputArgs};
use anyhow::{Context, Result};
use causeway_gateway::admin::api::{
    AcceptInviteRequest, CreatedToken, InviteRequest, LinkInfo, StatusResponse,
};

/// How long the invitation is good, in seconds: it is used at once.
const INVITE_TTL_SECONDS: u64 = 300;

const CREATE_HELP: &str = "\
It does what `causeway link invite` does in one cluster and `causeway link accept` in the
other. Nothing is exported by it: see `causeway export`.

Examples:
  causeway link create --context phx --peer-context iad
  causeway link create --kube-context phx --peer-kube-context iad";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct LinkCreateArgs {
    /// The context of the other cluster
    #[arg(long, value_name = "NAME", required_unless_present = "peer_kube_context")]
    peer_context: Option<String>,
    /// The other cluster, if it is on Kubernetes: its context in the kubeconfig
    #[arg(long, value_name = "CONTEXT", conflicts_with = "peer_context")]
    peer_kube_context: Option<String>,
    /// The namespace that Causeway is installed in there
    #[arg(long, value_name = "NS", default_value = "causeway-system", requires = "peer_kube_context")]
    peer_kube_namespace: String,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl LinkCreateArgs {
    pub(super) fn run(&self) -> Result<()> {
        let peer = match (&self.peer_context, &self.peer_kube_context) {
            (_, Some(context)) => ClusterSelector::Kube { context, namespace: &self.peer_kube_namespace },
            (context, None) => ClusterSelector::Context(context.as_deref().unwrap_or_default()),
        };
        let (api, peer) = (AdminClient::for_target(&self.target)?, AdminClient::new(peer.resolve()?)?);
        let own: StatusResponse = api.get("/v1/status")?;
        let invite = InviteRequest { for_cluster: Some(own.cluster), ttl_seconds: Some(INVITE_TTL_SECONDS) };
        let invitation: CreatedToken = peer.post("/v1/links/invite", &invite)?;
        let accept = AcceptInviteRequest { token: invitation.token, merge_namespaces: None };
        let created: LinkInfo = api
            .send(&AdminRequest::post("/v1/links/accept", &accept)?.timeout(ACCEPT_TIMEOUT))
            .context("the other cluster has made an invitation, but no link came of it")?;
        let link = wait_until_up(&api, created);
        self.output.show(&link, details)?;
        let what = if link.state == STATE_UP {
            "is up"
        } else {
            "is made, but not up yet: `causeway link list` shows it"
        };
        output::note(&format!("# the link with {} {what}", link.cluster));
        Ok(())
    }
}
