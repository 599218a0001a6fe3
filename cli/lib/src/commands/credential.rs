//! `causeway credential`: manages admin API credentials and their roles.

use super::query::QueryArgs;
use super::whole_seconds;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, TextTable, relative};
use crate::value_parsers::value_name;
use anyhow::Result;
use causeway_api::context::ContextFile;
use causeway_api::{CreateCredentialRequest, CreatedCredential, CredentialInfo};
use causeway_model::Label;
use causeway_runtime::ConfigDuration;
use clap::ValueEnum;
use std::path::PathBuf;
use std::time::SystemTime;

/// Subcommands of `causeway credential`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a credential for a person or program; it is printed once, as a context file
    Create(CredentialCreateArgs),
    /// List the credentials of this cluster, without their secrets
    #[command(after_help = LIST_HELP)]
    List(QueryArgs),
    /// Revoke a credential
    Revoke(CredentialRevokeArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Create(args) => args.run(),
            Self::List(query) => query.show("/v1/credentials", |all| table(all, SystemTime::now())),
            Self::Revoke(args) => args.run(),
        }
    }
}

const CREATE_HELP: &str = "The output is a context file. Its owner saves it as \
    ~/.config/causeway/contexts/CLUSTER.toml or passes it with --credential FILE. Changes made \
    with it appear under its name in `causeway audit`.\n\nRoles:\n  viewer    read everything \
    except backups; `diff` and `policy test`\n  operator  also manage services, exports, policies, \
    routes, workload tokens\n            and revocations\n  admin     also manage links, gateways, \
    attestors, credentials, backups and\n            the certificate authority\n\nExamples:\n  \
    causeway credential create ana --role operator -o ana.toml\n  causeway credential create ci \
    --role viewer --ttl 30d -o ci.toml\n  causeway credential create shop --role operator \
    --namespace shop -o shop.toml";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum CredentialRoleArg {
    /// Read-only access
    #[default]
    Viewer,
    /// Can also configure services
    Operator,
    /// Can also change whom the cluster trusts
    Admin,
}

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct CredentialCreateArgs {
    /// The owner's name, as shown in the audit log
    #[arg(value_name = "PERSON")]
    name: Label,
    /// The role to grant
    #[arg(long, value_enum, default_value_t)]
    role: CredentialRoleArg,
    /// Limit a viewer or operator to this namespace; repeatable [default: all]
    #[arg(long = "namespace", short = 'n', value_name = "NS")]
    namespaces: Vec<Label>,
    /// How long the credential is valid, at most one year
    #[arg(long, value_name = "DURATION", default_value = "90d")]
    ttl: ConfigDuration,
    /// Output file, created with mode 0600 and replaced if it exists [default: standard output]
    #[arg(long = "file", short = 'o', value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CredentialCreateArgs {
    fn run(&self) -> Result<()> {
        let role = value_name(&self.role);
        let ttl_seconds = Some(whole_seconds("--ttl", self.ttl)?);
        let namespaces: Vec<_> = self.namespaces.iter().map(Label::to_string).collect();
        let body = CreateCredentialRequest {
            name: self.name.to_string(),
            role,
            ttl_seconds,
            namespaces: (!namespaces.is_empty()).then_some(namespaces),
            temporary: false,
        };
        let api = AdminClient::for_target(&self.target)?;
        let created: CreatedCredential = api.post("/v1/credentials", &body)?;
        let until = relative(created.expires_at, SystemTime::now());
        output::note(&format!(
            "# credential for {} with role {}, valid until {until}",
            body.name,
            role_text(&body.role, body.namespaces.as_deref())
        ));
        let context = ContextFile { credential: created.credential, ..api.access().file.clone() };
        match &self.file {
            Some(path) => Ok(context.write(path)?),
            None => output::print(&context.to_toml()?),
        }
    }
}

fn role_text(role: &str, namespaces: Option<&[String]>) -> String {
    namespaces.map_or_else(|| role.to_owned(), |names| format!("{role} in {}", names.join(",")))
}

const LIST_HELP: &str = "`gateways` is the credential that gateways write to the contexts on their \
    hosts. It does not expire. If it is revoked, they write a new one.\n\nExamples:\n  causeway \
    credential list\n  causeway credential list -o json";

fn table(credentials: &[CredentialInfo], now: SystemTime) -> String {
    let mut table = TextTable::new(["NAME", "ROLE", "STATE", "EXPIRES", "CREATED BY"]);
    for credential in credentials {
        table.row([
            &credential.name,
            &role_text(&credential.role, credential.namespaces.as_deref()),
            &credential.state,
            &credential.expires_at.map(|at| relative(at, now)).unwrap_or_default(),
            &credential.created_by.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}

const REVOKE_HELP: &str = "All gateways refuse the credential from now on. Revoking `gateways` \
    invalidates contexts copied from gateway hosts, while the contexts on those hosts get a new \
    credential. This requires an admin credential.\n\nExamples:\n  causeway credential revoke \
    ana\n  causeway credential revoke gateways";

#[derive(Debug, clap::Args)]
#[command(after_help = REVOKE_HELP)]
pub(crate) struct CredentialRevokeArgs {
    /// The credential's name, as shown by `causeway credential list`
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
            namespaces: None,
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
