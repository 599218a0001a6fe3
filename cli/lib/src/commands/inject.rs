//! `causeway inject`: adds sidecars to Kubernetes manifests.

pub(super) mod installation;
mod namespaces;

use super::documents::{FileArgs, SourceDocument, write_manifests};
use crate::error::CliError;
use crate::kube::{Kubectl, with_client};
use crate::output;
use anyhow::Result;
use causeway_inject::{Error, InjectionResult, InjectionSettings, PinSource, inject};
use clap::builder::NonEmptyStringValueParser;
use serde_json::Value;

/// Add a sidecar to the pods in Kubernetes manifests and print the result
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --kube-context, each pod gets the sidecar that the installation's webhook \
        would add, with the same image, resources and cluster pin. The controller assigns its \
        services.\n\nWithout it, a pod serves the Services in the manifests that select it, plus \
        those in its causeway.mesh/serve annotation. It joins with its service account, so the \
        cluster needs an attestor (causeway explain attestor), and the pod's namespace needs a \
        ConfigMap with the pin (causeway ca pin). The image must contain causeway, nft and ip.\n\n\
        Examples:\n  causeway inject -f shop.yaml --kube-context phx |\n      kubectl --context \
        phx apply -f -\n  causeway inject -f shop.yaml --image IMAGE | kubectl apply -f -\n  \
        kubectl -n shop get deploy,svc -o yaml |\n      causeway inject -f - -n shop --image IMAGE \
        | kubectl apply -f -"
)]
pub(crate) struct Args {
    #[command(flatten)]
    files: FileArgs,
    /// The image with causeway, nft and ip [default: the installation's image, with --kube-context]
    #[arg(
        long,
        value_name = "IMAGE",
        value_parser = NonEmptyStringValueParser::new(),
        required_unless_present = "kube_context"
    )]
    image: Option<String>,
    /// The namespace for manifests that do not specify one
    #[arg(short = 'n', long, value_name = "NS", default_value = "default")]
    namespace: String,
    /// The ConfigMap in each namespace whose `pin` key holds the output of `causeway ca pin`
    /// [default: causeway, or none with --kube-context]
    #[arg(long, value_name = "CONFIGMAP")]
    pin_config_map: Option<String>,
    /// The audience of the pods' service account tokens; must match the attestor
    #[arg(long, value_name = "AUDIENCE", default_value = "causeway")]
    audience: String,
    /// The kubeconfig context of the installation to take sidecar settings from
    #[arg(long, value_name = "CONTEXT")]
    kube_context: Option<String>,
    /// The Kubernetes namespace where Causeway is installed
    #[arg(long, value_name = "NS", default_value = "causeway-system", requires = "kube_context")]
    kube_namespace: String,
}

impl Args {
    pub(crate) fn run(self) -> Result<()> {
        if self.files.is_empty() {
            return Err(super::usage_error(
                "no manifests given: use -f FILE, or -f - for standard input",
            ));
        }
        let found = self.files.read_manifests(
            "pass Kubernetes manifests, such as the output of `kubectl get deploy,svc -o yaml`",
            |_| false,
        )?;
        let mut manifests: Vec<Value> = found.iter().map(SourceDocument::value).collect();
        let mut settings = self.settings()?;
        let objects = found.into_iter().flat_map(SourceDocument::into_objects);
        let objects: Vec<Value> = objects.map(|object| object.value()).collect();
        settings.namespaces = namespaces::settings(&objects, &self.namespace, self.kubectl())?;
        let inject = if self.kube_context.is_some() { inject_without_services } else { inject };
        let injected =
            inject(&mut manifests, &self.namespace, &settings).map_err(|(workload, error)| {
                CliError::new("pod-invalid", format!("cannot add a sidecar to {workload}"))
                    .cause(error.to_string())
            })?;
        for one in &injected {
            if let Some(reason) = &one.skipped {
                output::note(&format!("{} gets no sidecar: {reason}", one.workload));
            }
        }
        if injected.is_empty() {
            output::note("no pods found in these manifests: printing them unchanged");
        }
        output::print(&write_manifests(&manifests))
    }

    fn kubectl(&self) -> Option<Kubectl<'_>> {
        Some(Kubectl { context: self.kube_context.as_ref()?, namespace: &self.kube_namespace })
    }

    /// Builds the injection settings. Flags override the installation's values.
    fn settings(&self) -> Result<InjectionSettings> {
        let mut settings = match self.kubectl() {
            Some(kubectl) => with_client(kubectl, installation::settings)?,
            None => InjectionSettings::default(),
        };
        if let Some(image) = &self.image {
            settings.image.clone_from(image);
        }
        if let Some(name) = &self.pin_config_map {
            settings.pin = PinSource::ConfigMap(name.clone());
        }
        settings.audience.clone_from(&self.audience);
        if self.kube_context.is_some() && settings.image.is_empty() {
            return Err(CliError::new(
                "image-unknown",
                "the installation does not specify a sidecar image",
            )
            .fix("pass --image")
            .into());
        }
        Ok(settings)
    }
}

/// Adds a sidecar to each pod, ignoring the Services in the manifests. The installation's
/// controller assigns services and keeps them up to date.
fn inject_without_services(
    manifests: &mut [Value],
    namespace: &str,
    settings: &InjectionSettings,
) -> Result<Vec<InjectionResult>, (String, Error)> {
    let mut all = Vec::new();
    for manifest in manifests {
        all.extend(match manifest.get_mut("items").and_then(Value::as_array_mut) {
            Some(items) => inject_without_services(items, namespace, settings)?,
            None => inject(std::slice::from_mut(manifest), namespace, settings)?,
        });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use serde_json::json;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> Result<Args, clap::Error> {
        TestCli::try_parse_from(std::iter::once("x").chain(line.split(' '))).map(|only| only.args)
    }

    #[test]
    fn empty_input_suggests_where_to_get_manifests() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = ["x", "--image", "causeway:1", "-f", file.path().to_str().unwrap()];
        let error = TestCli::parse_from(line).args.run().unwrap_err();
        let fixes = error.downcast::<CliError>().unwrap().fixes;
        assert!(fixes[0].contains("kubectl get"), "{fixes:?}");
    }

    #[test]
    fn an_image_is_required_without_a_kube_context() {
        let given = parse("-f - --image causeway:1").unwrap().settings().unwrap();
        let expected =
            InjectionSettings { image: "causeway:1".to_owned(), ..InjectionSettings::default() };
        assert_eq!(given, expected);
        let other = parse("-f - --image causeway:1 --pin-config-map pin --audience mesh").unwrap();
        let other = other.settings().unwrap();
        assert_eq!(
            (other.pin, other.audience.as_str()),
            (PinSource::ConfigMap("pin".to_owned()), "mesh")
        );
        assert!(parse("-f -").unwrap_err().to_string().contains("--image"));
        assert!(parse("-f - --kube-context phx").is_ok());
    }

    #[test]
    fn with_a_controller_services_in_the_input_are_ignored() {
        let pod = json!({
            "kind": "Pod", "apiVersion": "v1",
            "metadata": { "name": "a", "labels": { "app": "a" } },
            "spec": { "containers": [{ "name": "app" }] },
        });
        let service = json!({
            "kind": "Service", "apiVersion": "v1", "metadata": { "name": "a" },
            "spec": { "selector": { "app": "a" }, "ports": [{ "port": 80 }] },
        });
        let list = || [json!({ "kind": "List", "apiVersion": "v1", "items": [pod, service] })];
        let settings =
            InjectionSettings { image: "causeway:1".to_owned(), ..InjectionSettings::default() };
        let mut alone = list();
        let mut together = list();
        assert_eq!(inject_without_services(&mut alone, "shop", &settings).unwrap().len(), 1);
        inject(&mut together, "shop", &settings).unwrap();
        let serves = |list: &[Value]| list[0].to_string().contains("--serve=a.shop:80");
        assert_eq!((serves(&alone), serves(&together)), (false, true));
    }
}
