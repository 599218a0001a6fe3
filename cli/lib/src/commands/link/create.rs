//! `causeway link create`: sets up both sides of a link, for operators with access to both
//! clusters.

use super::{ACCEPT_TIMEOUT, details, wait_until_up};
use crate::api::{AdminClient, AdminRequest};
use crate::commands::query::QueryArgs;
use crate::context::{connect_through_kubernetes, load_named_context};
use crate::output;
use anyhow::{Context, Result};
use causeway_api::context::context_dir;
use causeway_api::{
    AcceptInviteRequest, CreatedToken, InviteRequest, LinkInfo, LinkState, StatusResponse,
};

/// Lifetime of the invitation, which is used immediately.
const INVITE_TTL_SECONDS: u64 = 300;

const CREATE_HELP: &str = "This combines `causeway link invite` in one cluster with `causeway link \
    accept` in the other. It does not export any service: see `causeway export`.\n\nExamples:\n  \
    causeway link create --context phx --peer-context iad\n  causeway link create --kube-context \
    phx --peer-kube-context iad";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct LinkCreateArgs {
    /// The context of the other cluster
    #[arg(long, value_name = "NAME", required_unless_present = "peer_kube_context")]
    peer_context: Option<String>,
    /// The kubeconfig context of the other cluster, if it is on Kubernetes
    #[arg(long, value_name = "CONTEXT", conflicts_with = "peer_context")]
    peer_kube_context: Option<String>,
    /// The Kubernetes namespace where Causeway is installed in the other cluster
    #[arg(
        long,
        value_name = "NS",
        default_value = "causeway-system",
        requires = "peer_kube_context"
    )]
    peer_kube_namespace: String,
    #[command(flatten)]
    query: QueryArgs,
}

impl LinkCreateArgs {
    pub(super) fn run(&self) -> Result<()> {
        let api = self.query.api()?;
        let name = self.peer_context.as_deref().unwrap_or_default();
        let peer = AdminClient::new(match &self.peer_kube_context {
            Some(context) => connect_through_kubernetes(context, &self.peer_kube_namespace)?,
            None => load_named_context(&context_dir(|name| std::env::var_os(name))?, name)?,
        })?;
        let own: StatusResponse = api.get("/v1/status")?;
        let invite =
            InviteRequest { for_cluster: Some(own.cluster), ttl_seconds: Some(INVITE_TTL_SECONDS) };
        let invitation: CreatedToken = peer.post("/v1/links/invite", &invite)?;
        let accept = AcceptInviteRequest { token: invitation.token, merge_namespaces: None };
        let created: LinkInfo = api
            .send(&AdminRequest::post("/v1/links/accept", &accept)?.timeout(ACCEPT_TIMEOUT))
            .context("the other cluster issued an invitation, but accepting it failed")?;
        let link = wait_until_up(&api, created);
        self.query.output.show(&link, details)?;
        let what = if link.state == LinkState::Up {
            "is up"
        } else {
            "was created but is not up yet: see `causeway link list`"
        };
        output::note(&format!("# the link with {} {what}", link.cluster));
        Ok(())
    }
}
