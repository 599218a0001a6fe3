//! `causeway federation create` and `causeway federation join`.

use super::{PATH, consent, labels, members, merged_namespaces};
use crate::api::{AdminClient, AdminRequest};
use crate::commands::link::{LINK_UP_TIMEOUT, POLL_INTERVAL, read_token};
use crate::commands::query::QueryArgs;
use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_api::{
    ExportConsent, FederationEntryRequest, FederationInfo, FederationMemberInfo, FederationPreview,
};
use causeway_model::{ClusterLabels, ClusterName, Label};
use causeway_wire::join_token::FederationToken;
use std::time::{Duration, Instant};

/// Timeout for joining. The gateway must reach the admitter and store all members first.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

const CREATE_HELP: &str = "If existing exports could become visible to future members, the command \
    lists them and asks what to do. Without a terminal, it then needs --existing-exports.\n\n\
    Examples:\n  causeway federation create\n  causeway federation create shops --label env=prod \
    --existing-exports hold";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct FederationCreateArgs {
    /// The name of the federation
    #[arg(value_name = "NAME", default_value = "fleet")]
    name: Label,
    #[command(flatten)]
    entry: FederationEntryArgs,
}

impl FederationCreateArgs {
    pub(super) fn run(&self) -> Result<()> {
        let name = Some(self.name.to_string());
        self.entry.run(FederationEntryRequest { name, ..self.entry.request()? })
    }
}

const JOIN_HELP: &str = "This cluster must reach the one that made the invitation. If existing \
    exports could become visible to members, the command lists them and asks what to do. Without a \
    terminal, it then needs --existing-exports.\n\nExamples:\n  causeway federation join - < \
    token\n  causeway federation join - --dry-run < token\n  causeway federation join - \
    --existing-exports share --merge shop < token";

#[derive(Debug, clap::Args)]
#[command(after_help = JOIN_HELP)]
pub(crate) struct FederationJoinArgs {
    /// The invitation, or - to read it from standard input
    #[arg(value_name = "TOKEN")]
    token: String,
    /// In a member whose links stay down after a restore: update roots and addresses on both sides
    #[arg(long, conflicts_with_all = ["existing_exports", "labels", "merge", "refuse", "dry_run"])]
    reconnect: bool,
    #[command(flatten)]
    entry: FederationEntryArgs,
}

impl FederationJoinArgs {
    pub(super) fn run(&self) -> Result<()> {
        let token =
            if self.token == "-" { read_token(std::io::stdin())? } else { self.token.clone() };
        if let Err(error) = token.parse::<FederationToken>() {
            return Err(CliError::new(error.reason(), error.to_string()).into());
        }
        let reconnect = self.reconnect;
        let body =
            FederationEntryRequest { token: Some(token), reconnect, ..self.entry.request()? };
        match reconnect {
            true => self.entry.enter(&self.entry.query.api()?, &body),
            false => self.entry.run(body),
        }
    }
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum ExportConsentArg {
    /// They reach the current and future members that they select
    Share,
    /// They reach only pairwise links, until you share them
    Hold,
}

#[derive(Debug, clap::Args)]
struct FederationEntryArgs {
    /// What happens to this cluster's exports [default: ask, if any could become visible]
    #[arg(long, value_name = "CHOICE")]
    existing_exports: Option<ExportConsentArg>,
    /// A label of this cluster, which an invitation must allow; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<ClusterLabels>,
    /// The namespaces in which members' services merge with local ones of the same name, or '*'
    /// [default: none]
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    merge: Vec<String>,
    /// Current or future members not to link with
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    refuse: Vec<ClusterName>,
    /// Only show the members and the exports that could become visible
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl FederationEntryArgs {
    fn request(&self) -> Result<FederationEntryRequest> {
        Ok(FederationEntryRequest {
            labels: labels::combine(&self.labels)?,
            refuse: self.refuse.iter().map(ToString::to_string).collect(),
            merge_namespaces: merged_namespaces(&self.merge),
            existing_exports: self.existing_exports.map(|choice| match choice {
                ExportConsentArg::Share => ExportConsent::Share,
                ExportConsentArg::Hold => ExportConsent::Hold,
            }),
            ..FederationEntryRequest::default()
        })
    }

    fn run(&self, mut body: FederationEntryRequest) -> Result<()> {
        let api = self.query.api()?;
        let request = AdminRequest::post(&format!("{PATH}/preview"), &body)?;
        let preview: FederationPreview = api.send(&request.timeout(JOIN_TIMEOUT))?;
        if self.dry_run {
            return self.query.output.show(&preview, consent::describe);
        }
        if !preview.exports.is_empty() {
            output::note(&consent::describe(&preview));
            if body.existing_exports.is_none() {
                body.existing_exports = Some(consent::ask()?);
                body.previewed = Some(preview.digest);
            }
        }
        self.enter(&api, &body)
    }

    fn enter(&self, api: &AdminClient, body: &FederationEntryRequest) -> Result<()> {
        let entered = api.send(&AdminRequest::post(PATH, body)?.timeout(JOIN_TIMEOUT))?;
        members::show(&self.query, &wait_for_links(api, entered))
    }
}

/// Polls until all links are up or [`LINK_UP_TIMEOUT`] elapses, and returns the latest state.
fn wait_for_links(api: &AdminClient, mut federation: FederationInfo) -> FederationInfo {
    let deadline = Instant::now() + LINK_UP_TIMEOUT;
    while federation.members.iter().any(FederationMemberInfo::is_disconnected)
        && Instant::now() < deadline
    {
        std::thread::sleep(POLL_INTERVAL);
        // The cluster is a member even if polling fails.
        let now = match api.get(PATH) {
            Ok(now) => now,
            Err(error) => {
                output::warn(&format!("cannot check whether the links are up: {error:#}"));
                break;
            }
        };
        federation = FederationInfo { warnings: federation.warnings, ..now };
    }
    federation
}
