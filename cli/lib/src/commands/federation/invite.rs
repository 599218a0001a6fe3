//! `causeway federation invite`.

use super::{PATH, labels};
use crate::api::AdminClient;
use crate::commands::whole_seconds;
use crate::context::ClusterArgs;
use crate::output::{self, relative};
use crate::value_parsers::integer_in;
use anyhow::Result;
use causeway_api::text::pluralize;
use causeway_api::{CreatedToken, MemberInviteRequest};
use causeway_model::{ClusterLabels, ClusterName};
use causeway_runtime::ConfigDuration;
use std::time::SystemTime;

const INVITE_HELP: &str = "Run this in an admitter that the new clusters can reach. Only the token \
    is printed to standard output. Whoever has it can join, so treat it like a password. `causeway \
    token list` shows its remaining uses, and `causeway token revoke` ends it.\n\nExamples:\n  \
    causeway federation invite --for phx --admitter > token\n  causeway federation invite --uses \
    40 --ttl 2h --label env=prod > token";

#[derive(Debug, clap::Args)]
#[command(after_help = INVITE_HELP)]
pub(crate) struct FederationInviteArgs {
    /// The only cluster that may join [default: any]
    #[arg(long = "for", value_name = "CLUSTER", conflicts_with = "uses")]
    for_cluster: Option<ClusterName>,
    /// How many clusters may join
    #[arg(long, value_name = "N", default_value = "1", value_parser = integer_in(1..=1000_u32))]
    uses: u32,
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "15m")]
    ttl: ConfigDuration,
    /// Make the new members admitters
    #[arg(long)]
    admitter: bool,
    /// A label of the new members; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<ClusterLabels>,
    /// A label whose value they may choose when they join; repeatable
    #[arg(long = "allow-label", value_name = "KEY", value_delimiter = ',')]
    allow_labels: Vec<String>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl FederationInviteArgs {
    pub(super) fn run(&self) -> Result<()> {
        let body = MemberInviteRequest {
            for_cluster: self.for_cluster.as_ref().map(ToString::to_string),
            ttl_seconds: Some(whole_seconds("--ttl", self.ttl)?),
            uses: Some(self.uses),
            admitter: self.admitter,
            labels: labels::combine(&self.labels)?,
            allow_labels: self.allow_labels.clone(),
        };
        let created: CreatedToken =
            AdminClient::for_target(&self.target)?.post(&format!("{PATH}/invite"), &body)?;
        let invitees = body.for_cluster.unwrap_or_else(|| pluralize(self.uses, "cluster"));
        let until = relative(created.expires_at, SystemTime::now());
        output::note(&format!("# invitation {} for {invitees}, valid until {until}", created.id));
        output::note("# in each new cluster: causeway federation join - < FILE");
        output::note("# a member that has lost its links adds --reconnect");
        output::print(&created.token)
    }
}
