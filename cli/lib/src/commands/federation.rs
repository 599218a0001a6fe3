//! `causeway federation`: manages this cluster's membership in a federation.

mod consent;
mod entry;
mod invite;
mod labels;
pub(super) mod members;

use super::query::QueryArgs;
use crate::api::AdminRequest;
use anyhow::Result;
use causeway_api::{FederationInfo, FederationPolicyRequest, MemberUpdateRequest};
use causeway_model::ClusterName;
use labels::LabelEdit;

const PATH: &str = "/v1/federation";

/// Subcommands of `causeway federation`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a federation, with this cluster as its first member and admitter
    Create(entry::FederationCreateArgs),
    /// Create a token that lets other clusters join
    Invite(invite::FederationInviteArgs),
    /// Join a federation and link with all its members
    Join(entry::FederationJoinArgs),
    /// List the members
    #[command(after_help = LIST_HELP)]
    List(QueryArgs),
    /// Change which of this cluster's services are merged and shared
    Set(FederationSetArgs),
    /// Change the labels of a member
    Label(MemberLabelArgs),
    /// Make a member an admitter
    Promote(MemberPromoteArgs),
    /// Make an admitter an ordinary member
    #[command(after_help = DEMOTE_HELP)]
    Demote(MemberArgs),
    /// Keep a current or future member from linking with this cluster
    #[command(after_help = REFUSE_HELP)]
    Refuse(MemberArgs),
    /// Link with a member that was refused or has a new key
    #[command(after_help = ACCEPT_HELP)]
    Accept(MemberArgs),
    /// Remove a member from the whole federation
    #[command(after_help = REMOVE_HELP)]
    Remove(MemberArgs),
    /// Leave the federation
    Leave(FederationLeaveArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        let admitter = |is| MemberUpdateRequest { admitter: Some(is), ..Default::default() };
        match self {
            Self::Create(args) => args.run(),
            Self::Invite(args) => args.run(),
            Self::Join(args) => args.run(),
            Self::List(query) => members::show(query, &query.api()?.get(PATH)?),
            Self::Set(args) => args.run(),
            Self::Label(args) => args.member.update(&labels::update(&args.edits)?, "labeled"),
            Self::Promote(MemberPromoteArgs { member, takeover: true }) => member.update(
                &MemberUpdateRequest { takeover: true, ..Default::default() },
                "is accepted as an admitter here; run this in every member, including that one",
            ),
            Self::Promote(args) => args.member.update(&admitter(true), "is an admitter"),
            Self::Demote(args) => args.update(&admitter(false), "is not an admitter"),
            Self::Refuse(args) => {
                args.send(&AdminRequest::put(&args.path("refusals"), &())?, "refused")
            }
            Self::Accept(args) => {
                args.send(&AdminRequest::delete(&args.path("refusals")), "accepted")
            }
            Self::Remove(args) => args
                .send(&AdminRequest::delete(&args.path("members")), "removed from the federation"),
            Self::Leave(args) => args.run(),
        }
    }
}

const LIST_HELP: &str = "STATE is that of the link with the member, as in `causeway link list`, or \
    the reason why there is none: self, refused, refused-by-peer, key-changed (an earlier member \
    had its name), conflict (another cluster has its name, ID or trust domain), or pending (its \
    addresses have not arrived).\n\nExamples:\n  causeway federation list\n  causeway federation \
    list -o json";

const PROMOTE_HELP: &str = "Run this in an admitter. Admitters can invite, label, promote, demote \
    and remove members. Have at least two, so that losing one cluster does not prevent these \
    changes. If all are lost, run this with --takeover in every remaining member.\n\nExamples:\n  \
    causeway federation promote phx\n  causeway federation promote phx --takeover";

#[derive(Debug, clap::Args)]
#[command(after_help = PROMOTE_HELP)]
pub(crate) struct MemberPromoteArgs {
    #[command(flatten)]
    member: MemberArgs,
    /// All admitters are lost: accept the member as one in this cluster
    #[arg(long)]
    takeover: bool,
}

const DEMOTE_HELP: &str = "Run this in an admitter. The member's open invitations stop working. \
    The last admitter cannot be demoted.\n\nExamples:\n  causeway federation demote phx";

const REFUSE_HELP: &str = "This closes the member's connections with this cluster, in both \
    directions. Its links with other members stay, and so does a pairwise link with this \
    cluster.\n\nExamples:\n  causeway federation refuse lab";

const ACCEPT_HELP: &str = "A member with a new key gets all that exports and policies grant to its \
    name. Ask its operator whether it was rebuilt before you accept it.\n\nExamples:\n  causeway \
    federation accept lab";

const REMOVE_HELP: &str = "Run this in an admitter. All members close their connections with that \
    cluster, and an unreachable member does so when it reconnects. The invitation that it joined \
    with is revoked. Pairwise links stay. There is no confirmation prompt.\n\nExamples:\n  \
    causeway federation remove lab";

#[derive(Debug, clap::Args)]
pub(crate) struct MemberArgs {
    /// The member
    #[arg(value_name = "CLUSTER")]
    cluster: ClusterName,
    #[command(flatten)]
    query: QueryArgs,
}

impl MemberArgs {
    fn path(&self, collection: &str) -> String {
        format!("{PATH}/{collection}/{}", self.cluster)
    }

    fn update(&self, body: &MemberUpdateRequest, result: &str) -> Result<()> {
        self.send(&AdminRequest::put(&self.path("members"), body)?, result)
    }

    fn send(&self, request: &AdminRequest, result: &str) -> Result<()> {
        change(&self.query, request, &format!("{} {result}", self.cluster))
    }
}

/// Sends `request`, and prints `result` unless another output format is selected.
fn change(query: &QueryArgs, request: &AdminRequest, result: &str) -> Result<()> {
    let federation: FederationInfo = query.api()?.send(request)?;
    query.output.show(&federation, |_| result.to_owned())
}

const LABEL_HELP: &str = "Run this in an admitter. Exports and access policies select members by \
    their labels, so this can grant or end access in every cluster.\n\nExamples:\n  causeway \
    federation label phx env=prod tier=1\n  causeway federation label phx tier-";

#[derive(Debug, clap::Args)]
#[command(after_help = LABEL_HELP)]
pub(crate) struct MemberLabelArgs {
    #[command(flatten)]
    member: MemberArgs,
    /// A label to set, or NAME- to remove one
    #[arg(value_name = "NAME=VALUE", required = true, value_delimiter = ',')]
    edits: Vec<LabelEdit>,
}

const SET_HELP: &str = "--merge applies to all current and future links that the federation makes, \
    and replaces what `causeway link set --merge` has set for them.\n\nExamples:\n  causeway \
    federation set --merge shop,bank\n  causeway federation set --share-exports";

#[derive(Debug, clap::Args)]
#[command(after_help = SET_HELP)]
pub(crate) struct FederationSetArgs {
    /// The namespaces in which members' services merge with local ones of the same name, '*' or
    /// none
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    merge: Vec<String>,
    /// Let all exports that `causeway exports` shows as held reach the members
    #[arg(long)]
    share_exports: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl FederationSetArgs {
    fn run(&self) -> Result<()> {
        let merge_namespaces = (!self.merge.is_empty()).then(|| merged_namespaces(&self.merge));
        if merge_namespaces.is_none() && !self.share_exports {
            return Err(super::usage_error("nothing to change: pass --merge or --share-exports"));
        }
        let body = FederationPolicyRequest { merge_namespaces, share_exports: self.share_exports };
        change(
            &self.query,
            &AdminRequest::put(&format!("{PATH}/policy"), &body)?,
            "federation configured",
        )
    }
}

/// Converts the values of `--merge` for the admin API.
fn merged_namespaces(values: &[String]) -> Vec<String> {
    if values == ["none"] { Vec::new() } else { values.to_vec() }
}

const LEAVE_HELP: &str = "This removes all links that the federation made, and closes their \
    connections. Pairwise links stay. There is no confirmation prompt.\n\nExamples:\n  causeway \
    federation leave";

#[derive(Debug, clap::Args)]
#[command(after_help = LEAVE_HELP)]
pub(crate) struct FederationLeaveArgs {
    /// Leave even as the only admitter; the other members then need `promote --takeover`
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl FederationLeaveArgs {
    fn run(&self) -> Result<()> {
        let request = AdminRequest::delete(PATH).query("force", self.force.then_some("true"));
        change(&self.query, &request, "left the federation")
    }
}
