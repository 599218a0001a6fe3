//! `causeway revoke`, `reinstate` and `revocations`: manage certificate revocations.

use super::query::QueryArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output::{self, TextTable, instant};
use anyhow::Result;
use causeway_api::{self as api, RevocationInfo};

const REVOKE_HELP: &str = "All certificates issued to the subject so far are refused in this \
    cluster and all linked clusters, and connections that use them close within 5 s. The \
    identity's tokens are revoked as well. A new token gives the identity a new, valid \
    certificate.\n\nA workload that joined by platform attestation (--join-with) rejoins with the \
    next token from its platform. To keep it out, first remove it from the attestor or delete its \
    service account.\n\n--workload revokes the keys of the workload's newest certificate and up to \
    three earlier ones. If it may have obtained more, revoke its identity instead.\n\nExamples:\n  \
    causeway revoke shop/payments\n  causeway revoke spiffe://iad.mesh/ns/shop/sa/payments\n  \
    causeway revoke --workload 5f1c2a9b00d4e6f7";

/// Revoke the certificates of an identity or a single workload
#[derive(Debug, clap::Args)]
#[command(after_help = REVOKE_HELP)]
#[group(id = "whom", required = true, multiple = false)]
pub(crate) struct RevokeArgs {
    /// The identity: NAMESPACE/ACCOUNT, or a SPIFFE ID of this cluster
    #[arg(value_name = "IDENTITY", group = "whom")]
    identity: Option<String>,
    /// Revoke only the certificates of this live workload
    #[arg(long, value_name = "ID", group = "whom")]
    workload: Option<String>,
    /// Revoke only certificates with this public key, written as key: followed by its SHA-256
    #[arg(long, value_name = "KEY", group = "whom")]
    key: Option<String>,
    #[command(flatten)]
    query: QueryArgs,
}

impl RevokeArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let body = api::RevokeRequest {
            identity: self.identity.clone(),
            workload: self.workload.clone(),
            key: self.key.clone(),
        };
        let revoked: Vec<RevocationInfo> = self.query.api()?.post("/v1/revocations", &body)?;
        let line = |revoked: &RevocationInfo| {
            format!("revoked: {}, issued until {}", revoked.subject, instant(revoked.issued_before))
        };
        self.query
            .output
            .show(&revoked, |revoked| revoked.iter().map(line).collect::<Vec<_>>().join("\n"))
    }
}

/// Accept revoked certificates again
#[derive(Debug, clap::Args)]
#[command(after_help = "Tokens revoked along with the certificates stay revoked.\n\nExamples:\n  \
        causeway reinstate shop/payments\n  causeway reinstate \
        spiffe://iad.mesh/ns/shop/sa/payments")]
pub(crate) struct ReinstateArgs {
    /// NAMESPACE/ACCOUNT, or a SPIFFE ID or key as shown by `causeway revocations`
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
#[command(after_help = "A revocation is removed once all certificates it covers have expired.\n\n\
        Examples:\n  causeway revocations\n  causeway revocations -o json")]
pub(crate) struct RevocationListArgs {
    #[command(flatten)]
    query: QueryArgs,
}

impl RevocationListArgs {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show("/v1/revocations", table)
    }
}

fn table(revocations: &[RevocationInfo]) -> String {
    let mut table = TextTable::new(["SUBJECT", "ISSUED UNTIL", "FORGOTTEN", "BY"]);
    for revocation in revocations {
        table.row([
            &revocation.subject,
            &instant(revocation.issued_before),
            &instant(revocation.ends_at),
            &revocation.by,
        ]);
    }
    table.to_string()
}
