//! `causeway ca`: the cluster's certificate authority.

use super::query::QueryArgs;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::error::CliError;
use crate::output::{self, TextTable, instant, yes_no};
use anyhow::{Context, Result};
use causeway_api::{CaInfo, RotateRequest, RotateResponse, SealKeyRotated};
use causeway_runtime::ConfigDuration;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Poll interval while waiting for a rotation.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Subcommands of `causeway ca`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the roots and the progress of a rotation
    Show(CaShowArgs),
    /// Print the cluster's pin (gateway addresses and root fingerprints), for sidecars that join
    /// without a token
    Pin(CaPinArgs),
    /// Rotate the root: distribute a new one, sign with it, then drop the old one
    Rotate(CaRotateArgs),
    /// Sign with the announced root now, even if it is not fully distributed
    Activate(CaActivateArgs),
    /// Stop trusting a root
    Drop(CaDropArgs),
    /// Replace the key that encrypts the CA key in the registry and in backups
    RotateSealKey(CaRotateSealKeyArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Show(args) => args.run(),
            Self::Pin(args) => args.run(),
            Self::Rotate(args) => args.run(),
            Self::Activate(args) => args.run(),
            Self::Drop(args) => args.run(),
            Self::RotateSealKey(args) => args.run(),
        }
    }
}

const SHOW_HELP: &str = "STATE is signing, announced (trusted but not signing yet) or kept (old \
    but still trusted). IN USE means that a connected process has a certificate from that root.\n\n\
    Examples:\n  causeway ca show\n  causeway ca show --pem > roots.pem";

#[derive(Debug, clap::Args)]
#[command(after_help = SHOW_HELP)]
pub(crate) struct CaShowArgs {
    /// Print only the trusted root certificates (PEM)
    #[arg(long)]
    pem: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl CaShowArgs {
    fn run(&self) -> Result<()> {
        let ca: CaInfo = self.query.api()?.get("/v1/ca")?;
        if self.pem {
            let pem: String = ca.roots.iter().map(|root| root.pem.as_str()).collect();
            return output::print(pem.trim_end());
        }
        self.query.output.show(&ca, details)
    }
}

fn details(ca: &CaInfo) -> String {
    let mut summary = TextTable::without_header();
    summary.field("trust domain", &ca.trust_domain);
    summary.field("signing since", instant(ca.activated_at));
    if !ca.intermediates.is_empty() {
        summary.field("signer, SHA-256", ca.intermediates.join(", "));
    }
    let signer_ends = if ca.intermediates.is_empty() { None } else { ca.expires_at };
    let optional = [
        ("signer ends", signer_ends.map(instant)),
        ("renewed from", ca.file.clone()),
        ("file not used", ca.file_problem.clone()),
        ("seal key since", ca.seal_key_rotated_at.map(instant)),
    ];
    for (name, value) in optional {
        if let Some(value) = value {
            summary.field(name, value);
        }
    }
    summary.field("rotation", if ca.rotating { "in progress" } else { "none" });
    for waits_for in &ca.waits_for {
        summary.field("waits for", waits_for);
    }
    if let Some(warning) = &ca.warning {
        summary.field("warning", warning);
    }
    let mut roots = TextTable::new(["ROOT, SHA-256", "STATE", "IN USE", "ENDS"]);
    for root in &ca.roots {
        roots.row([
            &root.fingerprint,
            &root.state,
            &yes_no(root.in_use),
            &root.not_after.map(instant).unwrap_or_default(),
        ]);
    }
    format!("{summary}\n\n{roots}")
}

const PIN_HELP: &str = "A sidecar that joins by platform attestation (--join-with) has no token, \
    so it uses the pin to find and verify the cluster. The pin is not secret, and is valid as long \
    as the roots it names. During a rotation it names both the old and the new root: print it \
    again when a rotation starts and when it completes.\n\nExamples:\n  causeway ca pin\n  kubectl \
    -n shop create configmap causeway \\\n      --from-literal=pin=\"$(causeway ca pin)\"";

#[derive(Debug, clap::Args)]
#[command(after_help = PIN_HELP)]
pub(crate) struct CaPinArgs {
    #[command(flatten)]
    target: ClusterArgs,
}

impl CaPinArgs {
    fn run(&self) -> Result<()> {
        let ca: CaInfo = AdminClient::for_target(&self.target)?.get("/v1/ca")?;
        let what = "no gateway of this cluster advertises an address for sidecars";
        let fix = "start one with --advertise HOST:PORT, or with a --listen address that is not a \
            wildcard";
        output::print(&ca.pin.ok_or_else(|| CliError::new("no-address", what).fix(fix))?)
    }
}

const ROTATE_HELP: &str = "The new root is announced first. It starts signing once every gateway \
    and sidecar in this cluster and all linked clusters has it. Gateways and sidecars then renew \
    their certificates. When no connected process uses the old root, it is kept for --keep, to \
    cover stopped workloads, and then dropped. Nothing restarts and no connection breaks. \
    `causeway ca show` shows the progress. Gateways update the CLI contexts they wrote; update \
    copies with `ca show --pem`.\n\nTo use your own CA, pass --certificates and --key in PEM \
    format, or give the gateways --ca-certificate-file to renew it.\n\nExamples:\n  causeway ca \
    rotate\n  causeway ca rotate --keep 0s --wait 2m\n  causeway ca rotate --certificates \
    chain.pem --key intermediate.key";

#[derive(Debug, clap::Args)]
#[command(after_help = ROTATE_HELP)]
pub(crate) struct CaRotateArgs {
    /// How long the old root stays trusted after no connected process uses it; at most 90 days
    /// [default: 25h, or more if certificates have longer lifetimes]
    #[arg(long, value_name = "DURATION")]
    keep: Option<ConfigDuration>,
    /// Your own CA's certificate and its issuers up to the root (PEM file)
    #[arg(long, value_name = "FILE", requires = "key")]
    certificates: Option<PathBuf>,
    /// The signer's private key (PEM file, not encrypted)
    #[arg(long, value_name = "FILE", requires = "certificates")]
    key: Option<PathBuf>,
    /// Maximum time to wait for the rotation to complete; 0s returns immediately
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    wait: ConfigDuration,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CaRotateArgs {
    fn run(&self) -> Result<()> {
        let read = |path: &Option<PathBuf>| -> Result<Option<String>> {
            let read = |path: &PathBuf| {
                std::fs::read_to_string(path)
                    .with_context(|| format!("cannot read {}", path.display()))
            };
            path.as_ref().map(read).transpose()
        };
        let body = RotateRequest {
            keep_seconds: self.keep.map(|keep| keep.get().as_secs()),
            certificates: read(&self.certificates)?,
            key: read(&self.key)?,
        };
        let api = AdminClient::for_target(&self.target)?;
        let rotated: RotateResponse = api.post("/v1/ca/rotate", &body)?;
        output::note(&format!(
            "# root {} announced; follow the rotation with `causeway ca show`",
            rotated.root
        ));
        self.wait(&api)
    }

    fn wait(&self, api: &AdminClient) -> Result<()> {
        let wait = self.wait.get();
        if wait.is_zero() {
            return Ok(());
        }
        let deadline = Instant::now() + wait;
        loop {
            let ca: CaInfo = api.get("/v1/ca")?;
            if !ca.rotating {
                return output::print("the rotation is complete");
            }
            if Instant::now() >= deadline {
                let failure = CliError::new(
                    "timeout",
                    format!("the rotation did not complete within {wait:?}"),
                )
                .fix("the rotation continues: check it with `causeway ca show`");
                let causes = ca.waits_for.iter().map(|what| format!("waiting for {what}"));
                return Err(failure.causes(causes).into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Sign with the announced root now
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A process that does not have the new root yet refuses all certificates signed by \
        it until it receives the root. Use this when a rotation is waiting for a cluster that will \
        not come back, although removing that link is preferable.\n\nExamples:\n  causeway ca \
        activate --yes"
)]
pub(crate) struct CaActivateArgs {
    /// Proceed even if connections are refused
    #[arg(long, required = true)]
    yes: bool,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CaActivateArgs {
    fn run(&self) -> Result<()> {
        let empty = serde_json::json!({});
        AdminClient::for_target(&self.target)?
            .post::<serde_json::Value>("/v1/ca/activate", &empty)?;
        output::print("the announced root is now signing")
    }
}

/// Stop trusting a root
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Dropping a root that is only announced cancels the rotation. A process with a \
        certificate from a dropped root can no longer connect and must join again. The signing \
        root cannot be dropped.\n\nExamples:\n  causeway ca drop 3f9a20c1"
)]
pub(crate) struct CaDropArgs {
    /// The root's SHA-256 fingerprint, or a prefix of at least 8 digits
    #[arg(value_name = "ROOT")]
    root: String,
    #[command(flatten)]
    target: ClusterArgs,
}

impl CaDropArgs {
    fn run(&self) -> Result<()> {
        AdminClient::for_target(&self.target)?.delete(&format!("/v1/ca/roots/{}", self.root))?;
        output::print(&format!("root {} is no longer trusted", self.root))
    }
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Gateways add the new key to their seal key files. Back up such a file again: \
        later backups need it. Traffic, tokens and personal credentials keep working. The shared \
        credential changes, so copies of the contexts that gateways wrote stop working.\n\n\
        Examples:\n  causeway ca rotate-seal-key"
)]
pub(crate) struct CaRotateSealKeyArgs {
    #[command(flatten)]
    target: ClusterArgs,
}

impl CaRotateSealKeyArgs {
    fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let SealKeyRotated { gateway, file, pending } =
            api.post("/v1/ca/seal-key", &serde_json::json!({}))?;
        for node in pending {
            output::note(&format!("# gateway {node} fetches the key when it is reachable again"));
        }
        output::print(&format!(
            "the seal key is rotated; later backups need {file} of gateway {gateway}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CaRootInfo;

    #[test]
    fn a_rotation_is_shown_with_its_blockers() {
        let root = |fingerprint: &str, state: &str, in_use| CaRootInfo {
            fingerprint: fingerprint.into(),
            state: state.into(),
            in_use,
            not_after: None,
            pem: String::new(),
        };
        let ca = CaInfo {
            trust_domain: "iad.mesh".into(),
            pin: None,
            roots: vec![root("aa", "signing", true), root("bb", "announced", false)],
            intermediates: Vec::new(),
            activated_at: 0,
            rotating: true,
            waits_for: vec!["everybody in cluster phx".into()],
            warning: None,
            expires_at: None,
            file: None,
            file_problem: None,
            seal_key_rotated_at: None,
        };
        let shown = details(&ca);
        assert!(shown.contains("waits for      everybody in cluster phx\n"), "{shown}");
        let expected = "\
ROOT, SHA-256  STATE      IN USE  ENDS
aa             signing    yes     -
bb             announced  no      -";
        assert!(shown.ends_with(expected), "{shown}");
    }
}
