//! Runs CLI commands as subprocesses, as an operator would, and captures their output.

use super::child::DemoEnvironment;
use anyhow::{Context, Result, bail};
use causeway_api::{OfferInfo, ServiceInfo, ServicePage, WorkloadInfo};
use serde::de::DeserializeOwned;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Timeout for one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);

/// Exit status and output of a command.
#[derive(Debug)]
pub(super) struct DemoCommandOutput {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
    pub(super) took: Duration,
}

impl DemoEnvironment {
    /// Runs `causeway ARGS`.
    pub(super) async fn run(&self, args: &[&str]) -> Result<DemoCommandOutput> {
        let line = || format!("causeway {}", args.first().copied().unwrap_or_default());
        let mut command = tokio::process::Command::from(self.command());
        command.args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let start = Instant::now();
        let output = match tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await {
            Ok(output) => output.with_context(|| format!("cannot run `{}`", line()))?,
            Err(_) => bail!("`{}` did not finish within {COMMAND_TIMEOUT:?}", line()),
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        Ok(DemoCommandOutput {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
            took: start.elapsed(),
        })
    }

    /// Runs a command that must succeed and returns its standard output.
    pub(super) async fn run_ok(&self, args: &[&str]) -> Result<String> {
        let output = self.run(args).await?;
        if output.code != Some(0) {
            // Keep tokens out of the error message.
            let shown: Vec<_> = args.iter().filter(|arg| !arg.starts_with("cw")).copied().collect();
            bail!("`causeway {}` failed:\n{}", shown.join(" "), output.stderr);
        }
        Ok(output.stdout)
    }

    async fn run_json<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let stdout = self.run_ok(args).await?;
        serde_json::from_str(&stdout).with_context(|| {
            format!("cannot parse the JSON output of `causeway {}`", args.join(" "))
        })
    }

    /// Lists services through the given context.
    pub(super) async fn services(&self, context: &str) -> Result<Vec<ServiceInfo>> {
        let page: ServicePage =
            self.run_json(&["services", "-o", "json", "--context", context]).await?;
        Ok(page.services)
    }

    /// Lists workloads through the given context.
    pub(super) async fn workloads(&self, context: &str) -> Result<Vec<WorkloadInfo>> {
        self.run_json(&["workloads", "-o", "json", "--context", context]).await
    }
}

/// Finds a cluster's offer of a service.
pub(super) fn offer<'a>(
    services: &'a [ServiceInfo],
    name: &str,
    cluster: &str,
) -> Option<&'a OfferInfo> {
    let service = services.iter().find(|service| service.name == name)?;
    service.offers.iter().find(|offer| offer.cluster == cluster)
}

/// Formats an offer as one line.
pub(super) fn describe(name: &str, offer: &OfferInfo) -> String {
    let stale =
        offer.stale_for.map_or("not stale".to_owned(), |seconds| format!("stale for {seconds} s"));
    format!(
        "{name}: cluster {}, region {}, zones {}, {}/{} healthy, {}, {stale}",
        offer.cluster,
        offer.region,
        offer.zones.join(","),
        offer.healthy,
        offer.total,
        offer.origin
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services() -> Vec<ServiceInfo> {
        let json = r#"[{"name": "payments.shop", "offers": [{
            "cluster": "phx", "region": "us-phoenix-1", "zones": ["AD-1"], "ports": ["80/tcp"],
            "healthy": 2, "total": 2, "origin": "imported", "exported_to": [], "identities": [],
            "stale_for": null, "endpoints": []}]}]"#;
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn an_offer_is_found_and_described() {
        let services = services();
        assert!(offer(&services, "payments.shop", "iad").is_none());
        assert!(offer(&services, "orders.shop", "phx").is_none());
        let found = offer(&services, "payments.shop", "phx").unwrap();
        assert_eq!(
            describe("payments.shop", found),
            "payments.shop: cluster phx, region us-phoenix-1, zones AD-1, 2/2 healthy, imported, \
             not stale"
        );
    }

    #[tokio::test]
    async fn a_failed_command_is_reported_with_its_error() {
        let env = DemoEnvironment { exe: "/bin/sh".into(), dir: "/nonexistent".into() };
        let output = env.run(&["-c", "echo out; echo why >&2; exit 3"]).await.unwrap();
        assert_eq!(
            (output.code, output.stdout.as_str(), output.stderr.as_str()),
            (Some(3), "out", "why")
        );
        let error = env.run_ok(&["-c", "echo why >&2; exit 1"]).await.unwrap_err().to_string();
        assert!(error.ends_with("failed:\nwhy"), "{error}");
    }
}
