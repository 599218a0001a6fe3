//! `causeway revoke`, `reinstate` and `revocations`: certificates that are refused before they expire.

use super::listing::ListingArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output::{self, OutputArgs, TextTable, instant};
use anyhow::Result;
use causeway_gateway::admin::api::{self, RevocationInfo};

const REVOKE_HELP: &str = "\
Certificates of the subject that were issued until now are refused in this cluster and in every linked one, and connections made \
with them end within 5 s. Tokens of the identity are revoked, too. A new token gives the identity a new, good certificate.

A workload that joined by its platform (--join-with) comes back with the next token that the platform gives it. To keep it out, take \
it out of the attestor first, or delete its service account.

--workload revokes the keys of the certificates that the workload has: the newest, and up to three before it. One that may have \
asked for more is shut out by its identity alone.

Examples:
  causeway revoke shop/payments
  causeway revoke spiffe://iad.mesh/ns/shop/sa/payments
  causeway revoke --workload 5f1c2a9b00d4e6f7";

/// Refuse the certificates of an identity, or of one workload, from now on
#[derive(Debug, clap::Args)]
#[command(after_help = REVOKE_HELP)]
#[group(id = "whom", required = true, multiple = false)]
pub(crate) struct RevokeArgs {
    /// The identity: NAMESPACE/ACCOUNT, or a SPIFFE ID of this cluster
    #[arg(value_name = "IDENTITY", group = "whom")]
    identity: Option<String>,
    /// Only the certificates of this live workload
    #[arg(long, value_name = "ID", group = "whom")]
    workload: Option<String>,
    /// Only certificates of this public key: key: and its SHA-256
    #[arg(long, value_name = "KEY", group = "whom")]
    key: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl RevokeArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let body = api::RevokeRequest {
            identity: self.identity.clone(),
            workload: self.workload.clone(),
            key: self.key.clone(),
        };
        let revoked: Vec<RevocationInfo> =
            AdminClient::for_target(&self.target)?.post("/v1/revocations", &body)?;
        let line = |revoked: &RevocationInfo| {
            format!("revoked: {}, issued until {}", revoked.subject, instant(revoked.issued_before))
        };
        self.output.show(&revoked, |revoked| revoked.iter().map(line).collect::<Vec<_>>().join("\n"))
    }
}

/// Accept revoked certificates again
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Tokens that the revocation ended stay revoked.

Examples:
  causeway reinstate shop/payments
  causeway reinstate spiffe://iad.mesh/ns/shop/sa/payments")]
pub(crate) struct ReinstateArgs {
    /// Whom or what: NAMESPACE/ACCOUNT, or a SPIFFE ID or key as `causeway revocations` shows it
    #[arg(value_name = "SUBJECT")]
    subject: String,
    #[command(flatten)]
    target: ClusterArgs,
}

impl ReinstateArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let request = AdminRequest::delete("/v1/revocations").query("subject", Some(&self.subject));
        AdminClient::for_target(&self.target)?.send::<serde_json::Value>(&request)?;
        output::print(&format!("{} is accepted again", self.subject))
    }
}

/// List the revocations of this cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A revocation is forgotten when everything that it refuses has expired.

Examples:
  causeway revocations
  causeway revocations -o json")]
pub(crate) struct RevocationListArgs {
    #[command(flatten)]
    listing: ListingArgs,
}

impl RevocationListArgs {
    pub(crate) fn run(&self) -> Result<()> {
        self.listing.show("/v1/revocations", table)
    }
}

fn table(revocations: &[RevocationInfo]) -> String {
    let mut table = TextTable::new(["SUBJECT", "ISSUED UNTIL", "FORGOTTEN", "BY"]);
    for revocation in revocations {
        table.row([
            revocation.subject.clone(),
            instant(revocation.issued_before),
            instant(revocation.ends_at),
            revocation.by.clone(),
        ]);
    }
    table.to_string()
}
