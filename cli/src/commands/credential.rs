//! `causeway credential`: who may use the admin API, and with which role.

use super::listing::ListingArgs;
use super::token::whole_seconds;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, TextTable, relative};
use anyhow::Result;
use causeway_gateway::admin::api::{CreateCredentialRequest, CreatedCredential, CredentialInfo};
use causeway_gateway::context::ContextFile;
use causeway_model::Label;
use causeway_runtime::ConfigDuration;
use clap::ValueEnum;
use std::path::PathBuf;
use std::time::SystemTime;

/// What `causeway credential` can do.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Make a credential for a person or a program; it is printed once, as a context file
    Create(CredentialCreateArgs),
    /// List the credentials of this cluster, without their secrets
    List(CredentialListArgs),
    /// Make a credential worthless
    Revoke(CredentialRevokeArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Create(args) => args.run(),
            Self::List(args) => args.run(),
            Self::Revoke(args) => args.run(),
        }
    }
}

const CREATE_HELP: &str = "\
The file is a context: its owner puts it into ~/.config/causeway/contexts as CLUSTER.toml, or gives it with --credential FILE. What is done \
with it stands in `causeway audit` under the name.

Roles:
  viewer    reads everything but backups; `diff` and `policy test`
  operator  also services, exports, policies, routes, tokens of workloads,
            revocations
  admin     also links, gateways, attestors, credentials, backups, the
            certificate authority

Examples:
  causeway credential create ana --role operator -o ana.toml
  causeway credential create ci --role viewer --ttl 30d -o ci.toml";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum CredentialRoleArg {
    /// Reads
    #[default]
    Viewer,
    /// Changes what services do
    Operator,
    /// Changes whom the cluster trusts, too
    Admin,
}

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct CredentialCreateArgs {
    /// Whom it is for, as the audit will say
    #[arg(value_name = "PERSON")]
    name: Label,
    /// What it allows
    #[arg(long, value_enum, default_value_t)]
    role: CredentialRoleArg,
    /// For how long it is good, a year at most
    #[arg(long, value_name = "DURATION", default_value = "90d")]
    ttl: ConfigDuration,
    /// The file, made with mode 0600 and replaced if it is there; standard output unless given
    #[arg(long = "file", short = 'o', value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CredentialCreateArgs {
    fn run(&self) -> Result<()> {
        let role = self.role.to_possible_value().map(|role| role.get_name().to_owned()).unwrap_or_default();
        let ttl_seconds = Some(whole_seconds(self.ttl)?);
        let body = CreateCredentialRequest { name: self.name.to_string(), role, ttl_seconds };
        let api = AdminClient::for_target(&self.target)?;
        let created: CreatedCredential = api.post("/v1/credentials", &body)?;
        let until = relative(created.expires_at, SystemTime::now());
        output::note(&format!("# credential of {} with role {}, until {until}", body.name, body.role));
        let context = ContextFile { credential: created.credential, ..api.access().file.clone() };
        match &self.file {
            Some(path) => Ok(context.write(path)?),
            None => output::print(&context.to_toml()?),
        }
    }
}

const LIST_HELP: &str = "\
`gateways` is the credential that gateways write into the contexts of their hosts. It does not expire; when it is revoked, they write another \
one.

Examples:
  causeway credential list
  causeway credential list -o json";

#[derive(Debug, clap::Args)]
#[command(after_help = LIST_HELP)]
pub(crate) struct CredentialListArgs {
    #[command(flatten)]
    listing: ListingArgs,
}

impl CredentialListArgs {
    fn run(&self) -> Result<()> {
        self.listing.show("/v1/credentials", |all| table(all, SystemTime::now()))
    }
}

fn table(credentials: &[CredentialInfo], now: SystemTime) -> String {
    let mut table = TextTable::new(["NAME", "ROLE", "STATE", "EXPIRES", "CREATED BY"]);
    for credential in credentials {
        table.row([
            credential.name.clone(),
            credential.role.clone(),
            credential.state.clone(),
            credential.expires_at.map(|at| relative(at, now)).unwrap_or_default(),
            credential.created_by.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}

const REVOKE_HELP: &str = "\
Every gateway refuses it from now on. When `gateways` is revoked, contexts that were copied from hosts of gateways stop working, and those on \
the hosts get another credential. That takes the credential of an admin.

Examples:
  causeway credential revoke ana
  causeway credential revoke gateways";

#[derive(Debug, clap::Args)]
#[command(after_help = REVOKE_HELP)]
pub(crate) struct CredentialRevokeArgs {
    /// Whose credential, as `causeway credential list` shows it
    #[arg(value_name = "PERSON")]
    name: Label,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CredentialRevokeArgs {
    fn run(&self) -> Result<()> {
        AdminClient::for_target(&self.target)?.delete(&format!("/v1/credentials/{}", self.name))?;
        output::print(&format!("the credential of {} is revoked", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn credentials_are_listed() {
        let credential = |name: &str, expires_at| CredentialInfo {
            name: name.into(),
            id: None,
            role: "admin".into(),
            expires_at,
            state: "valid".into(),
            created_by: expires_at.map(|_| "operator at 127.0.0.1".into()),
        };
        let expected = "\
NAME      ROLE   STATE  EXPIRES                       CREATED BY
gateways  admin  valid  -                             -
ana       admin  valid  2023-11-14T23:13:20Z (in 1h)  operator at 127.0.0.1";
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        assert_eq!(
            table(&[credential("gateways", None), credential("ana", Some(1_700_003_600))], now),
            expected
        );
    }
}
