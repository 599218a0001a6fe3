//! Reads an installation's injection settings from its controller's arguments.

use crate::error::CliError;
use crate::kube::object::arguments;
use crate::kube::{KubeClient, SelectedGatewayPod};
use anyhow::Result;
use causeway_inject::{
    AGENT_PORT, CaptureInstaller, GatewayPlatform, InjectionSettings, LayeredConfig, MeshProfile,
    PinSource,
};
use k8s_openapi::api::core::v1::ConfigMap;

/// The container in a gateway pod that runs the webhook.
const CONTROLLER_CONTAINER: &str = "controller";

/// Fetches the settings of the installation.
pub(super) async fn settings(client: &KubeClient<'_>) -> Result<InjectionSettings> {
    let gateway = SelectedGatewayPod::find(client).await?;
    let arguments = arguments(&gateway.object, CONTROLLER_CONTAINER);
    let pin = PinSource::Text(pin(client, &format!("{}-pin", gateway.prefix)).await?);
    Ok(InjectionSettings { pin, ..parse_arguments(&arguments)? })
}

/// Parses the controller's arguments.
pub(in crate::commands) fn parse_arguments(arguments: &[&str]) -> Result<InjectionSettings> {
    let one = |flag: &str| values(arguments, flag).next().map(str::to_owned);
    let defaults = InjectionSettings::default();
    let has_agents = arguments.contains(&"--agents");
    let unknown = |cause: String| {
        CliError::new("settings-unknown", "cannot read the installation's sidecar settings")
            .cause(cause)
            .fix("use the same release of causeway as the installation")
    };
    let profile = one("--profile").map(|name| name.parse::<MeshProfile>()).transpose();
    let profile = profile.map_err(|hint| unknown(format!("profile: {hint}")))?;
    let config = LayeredConfig::for_mesh(
        profile.unwrap_or(MeshProfile::Default),
        &one("--sidecar-config").unwrap_or_default(),
        one("--sidecar-log").as_deref(),
        values(arguments, "--sidecar-telemetry"),
    )
    .map_err(|error| unknown(error.to_string()))?;
    Ok(InjectionSettings {
        image: one("--sidecar-image").unwrap_or(defaults.image),
        pull_policy: one("--sidecar-pull-policy"),
        pull_secrets: values(arguments, "--sidecar-pull-secret").map(str::to_owned).collect(),
        capture: if has_agents {
            CaptureInstaller::Agent(AGENT_PORT)
        } else {
            CaptureInstaller::Privileged
        },
        domain: one("--cluster-domain").unwrap_or(defaults.domain),
        cpu: one("--sidecar-cpu").unwrap_or(defaults.cpu),
        memory: one("--sidecar-memory").unwrap_or(defaults.memory),
        cpu_limit: one("--sidecar-cpu-limit"),
        memory_limit: one("--sidecar-memory-limit"),
        platform: profile.map_or(GatewayPlatform::EarlierChart, |_| GatewayPlatform::Chart),
        config,
        ..InjectionSettings::default()
    })
}

/// The values of all `--flag=VALUE` arguments.
fn values<'a>(arguments: &'a [&'a str], flag: &'a str) -> impl Iterator<Item = &'a str> {
    arguments.iter().filter_map(move |argument| argument.strip_prefix(flag)?.strip_prefix('='))
}

/// Reads the pin from ConfigMap `name`.
async fn pin(client: &KubeClient<'_>, name: &str) -> Result<String, CliError> {
    let what = format!("cannot read ConfigMap {name}, which holds the cluster's pin");
    let map = client.get::<ConfigMap>(Some(client.kubectl.namespace), name).await;
    let map = map.map_err(|error| client.kubectl.explain(&error, what))?;
    map.data.unwrap_or_default().remove("pin").filter(|pin| !pin.is_empty()).ok_or_else(|| {
        CliError::new("pin-missing", format!("the ConfigMap {name} has no pin"))
            .fix("if Causeway was just installed, wait for the gateways to start")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn injection_settings_are_parsed_from_controller_arguments() {
        let arguments = [
            "--prefix=mesh-causeway",
            "--sidecar-image=registry.example/causeway:0.1.0",
            "--sidecar-pull-policy=IfNotPresent",
            "--sidecar-pull-secret=a",
            "--sidecar-pull-secret=b",
            "--sidecar-cpu=20m",
            "--sidecar-memory-limit=128Mi",
            "--cluster-domain=corp.example",
            "--agents",
            "--sidecar-telemetry=trace-sampling=1",
            "--profile=production",
            "--sidecar-config=weight = 2",
        ];
        let text = "weight = 2\ntrace-sampling = '1'";
        let expected = InjectionSettings {
            image: "registry.example/causeway:0.1.0".to_owned(),
            pull_policy: Some("IfNotPresent".to_owned()),
            pull_secrets: vec!["a".to_owned(), "b".to_owned()],
            capture: CaptureInstaller::Agent(AGENT_PORT),
            cpu: "20m".to_owned(),
            memory_limit: Some("128Mi".to_owned()),
            domain: "corp.example".to_owned(),
            platform: GatewayPlatform::Chart,
            config: LayeredConfig::for_mesh(MeshProfile::Production, text, None, [].into_iter())
                .unwrap(),
            ..InjectionSettings::default()
        };
        assert_eq!(parse_arguments(&arguments).unwrap(), expected);
        assert_eq!(parse_arguments(&arguments[..1]).unwrap().capture, CaptureInstaller::Privileged);
    }
}
