//! `causeway import-config`: converts another mesh's configuration to documents, without contacting
//! a gateway.

use super::documents::{FileArgs, SourceDocument, write_manifests};
use super::usage_error;
use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_istio::{Conversion, ConvertedDocument, FindingEffect, IstioSettings, convert};
use clap::ValueEnum;
use serde_json::Value;
use std::process::ExitCode;

/// The mesh to convert from.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Convert the traffic and security objects of Istio
    Istio(IstioImportArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        match self {
            Self::Istio(args) => args.run(),
        }
    }
}

const ISTIO_HELP: &str = "VirtualServices and DestinationRules become routes, \
    AuthorizationPolicies become access policies, ServiceEntries and Sidecars become egress \
    policies, and Gateways become those of the Gateway API. Outbound policies and CUSTOM actions \
    depend on the ConfigMap istio. Pass all objects of a namespace together, \
    including its Services and Deployments, which are needed to resolve selectors and subsets. No \
    cluster is modified.\n\nAnything without an equivalent is listed on standard error with an \
    alternative. `not converted` marks a skipped object, `left out` a skipped field, and `note` is \
    informational. A converted access policy never allows more than its source, but a service \
    without a policy accepts all clients. The exit code is 1 if anything was left out or not \
    converted.\n\nExamples:\n  causeway import-config istio -f istio.yaml | causeway apply -f - \
    --dry-run\n  kubectl -n shop get -o yaml \\\n      \
    vs,dr,authorizationpolicy,requestauthentication,svc,deploy |\n      \
    causeway import-config istio -f - -o kubernetes > shop.yaml";

/// Suggested fix when the input has no objects.
const INPUT_HINT: &str = "pass the output of `kubectl get \
    virtualservices,destinationrules,authorizationpolicies -o yaml`";

/// The input files, and settings that the objects do not contain.
#[derive(Debug, clap::Args)]
#[command(after_help = ISTIO_HELP)]
pub(crate) struct IstioImportArgs {
    #[command(flatten)]
    files: FileArgs,
    /// The namespace for objects that do not specify one
    #[arg(short = 'n', long, value_name = "NS", default_value = "default")]
    namespace: String,
    /// The namespace whose policies apply to the whole mesh
    #[arg(long, value_name = "NS", default_value = "istio-system")]
    root_namespace: String,
    /// Causeway's namespace, which gets the policies for the whole cluster
    #[arg(long, value_name = "NS", default_value = "causeway-system")]
    install_namespace: String,
    /// The Istio trust domain
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    trust_domain: String,
    /// The cluster whose clients the policies allow, with at most one * [default: this cluster and
    /// all linked clusters]
    #[arg(long, value_name = "PATTERN")]
    cluster: Option<String>,
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    format: ImportFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum ImportFormat {
    /// Documents for `causeway apply`
    #[default]
    Yaml,
    /// Objects for `kubectl apply`
    Kubernetes,
    /// The annotations for PeerAuthentications, for `kubectl apply --server-side`
    Annotations,
}

impl IstioImportArgs {
    fn run(&self) -> Result<ExitCode> {
        if self.files.is_empty() {
            return Err(usage_error("no objects given: use -f FILE, or -f - for standard input"));
        }
        let found = self.objects()?;
        let conversion = self.convert(&found);
        if conversion.objects == 0 && conversion.findings.is_empty() {
            let failure = CliError::new("no-documents", "no Istio objects found in these files");
            return Err(failure.fix(INPUT_HINT).into());
        }
        output::print(&render(&conversion, self.format))?;
        finding_lines(&conversion, &found).iter().for_each(|line| output::note(line));
        if self.cluster.is_none() && conversion.documents.iter().any(allows_named_callers) {
            output::note(
                "note: access policies allow clients in this cluster, and clients with the same \
                 names in linked clusters that the service is exported to; use --cluster to \
                 restrict this",
            );
        }
        let complete =
            conversion.findings.iter().all(|finding| finding.effect == FindingEffect::Note);
        Ok(if complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn objects(&self) -> Result<Vec<SourceDocument>> {
        let manifests = self.files.read_manifests(INPUT_HINT, |object| {
            object["apiVersion"].as_str().is_some_and(|version| version.contains(".istio.io/"))
        })?;
        Ok(manifests.into_iter().flat_map(SourceDocument::into_objects).collect())
    }

    fn convert(&self, found: &[SourceDocument]) -> Conversion {
        let manifests: Vec<Value> = found.iter().map(SourceDocument::value).collect();
        let settings = IstioSettings {
            namespace: self.namespace.clone(),
            root_namespace: self.root_namespace.clone(),
            install_namespace: self.install_namespace.clone(),
            trust_domain: self.trust_domain.clone(),
            cluster: self.cluster.clone(),
            is_for_kubernetes: self.format != ImportFormat::Yaml,
        };
        convert(&manifests, &settings)
    }
}

/// Renders the documents in `format`.
fn render(conversion: &Conversion, format: ImportFormat) -> String {
    let value = match format {
        ImportFormat::Yaml => ConvertedDocument::to_document,
        ImportFormat::Kubernetes => ConvertedDocument::to_object,
        ImportFormat::Annotations => return write_manifests(&conversion.annotations),
    };
    write_manifests(&conversion.documents.iter().map(value).collect::<Vec<_>>())
}

/// Formats each finding with its file and line.
fn finding_lines(conversion: &Conversion, found: &[SourceDocument]) -> Vec<String> {
    let line = |finding: &causeway_istio::ConversionFinding| {
        let location = found.get(finding.index).map(|found| found.location(&finding.path));
        output::printable(&format!("{}: {finding}", location.unwrap_or_default()))
    };
    conversion.findings.iter().map(line).collect()
}

/// Whether a policy has an allow rule that names clients.
fn allows_named_callers(document: &ConvertedDocument) -> bool {
    let rules = document.spec.get("rules").and_then(Value::as_array).into_iter().flatten();
    document.kind == "AccessPolicy"
        && rules.into_iter().any(|rule| rule["action"] == "allow" && rule.get("from").is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_documents::check_documents;
    use clap::Parser;
    use std::path::{Path, PathBuf};

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: IstioImportArgs,
    }

    fn parse(flags: &[&str]) -> IstioImportArgs {
        TestCli::parse_from(["x"].iter().chain(flags)).args
    }

    /// The example manifests. `tests/mesh` also converts them, using real processes.
    fn examples() -> Vec<PathBuf> {
        let examples_dir =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../kubernetes/istio/examples");
        let files = std::fs::read_dir(examples_dir).unwrap().map(|entry| entry.unwrap().path());
        let mut inputs: Vec<PathBuf> = files.filter(|path| !path.ends_with("expected")).collect();
        inputs.sort();
        inputs
    }

    #[test]
    fn the_examples_become_the_expected_documents() {
        let examples = examples();
        assert_eq!(examples.len(), 10);
        for path in examples {
            let args = parse(&["-f", path.to_str().unwrap()]);
            let conversion = args.convert(&args.objects().unwrap());
            let documents: Vec<Value> =
                conversion.documents.iter().map(ConvertedDocument::to_document).collect();
            assert_eq!(check_documents(&documents), [], "{}", path.display());

            let findings: String =
                conversion.findings.iter().map(|finding| format!("# {finding}\n")).collect();
            let text = findings + &render(&conversion, args.format);
            let expected = path.parent().unwrap().join("expected").join(path.file_name().unwrap());
            if std::env::var_os("UPDATE_GOLDEN").is_some() {
                std::fs::write(&expected, &text).unwrap();
            }
            let known = std::fs::read_to_string(&expected).unwrap_or_default();
            assert_eq!(text, known, "{}", expected.display());
        }
    }

    /// The JSON pointers of everything inside `value`.
    fn pointers(value: &Value) -> Vec<String> {
        let items = value.as_array().into_iter().flatten().enumerate();
        let fields = value.as_object().into_iter().flatten();
        let children = items
            .map(|(index, item)| (index.to_string(), item))
            .chain(fields.map(|(key, field)| (key.replace('/', "~1"), field)));
        let below = |(step, child): (String, &Value)| {
            let all = pointers(child).into_iter().chain([String::new()]);
            all.map(move |rest| format!("/{step}{rest}"))
        };
        children.flat_map(below).collect()
    }

    #[test]
    fn a_wrongly_typed_field_never_changes_the_result_silently() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = parse(&["-f", file.path().to_str().unwrap()]);
        let mut silent = Vec::new();
        for path in examples() {
            let found = parse(&["-f", path.to_str().unwrap()]).objects().unwrap();
            let before = args.convert(&found);
            let original: Value = found.iter().map(SourceDocument::value).collect();
            // a whole document that is no object causes a warning
            for pointer in
                pointers(&original).into_iter().filter(|pointer| pointer.rfind('/') > Some(0))
            {
                let mut changed = original.clone();
                let field = changed.pointer_mut(&pointer).unwrap();
                *field = if field.is_string() { true.into() } else { field.to_string().into() };
                std::fs::write(file.path(), changed.to_string()).unwrap();
                let Ok(after) = args.objects().map(|found| args.convert(&found)) else { continue };
                let mut new = after.findings.iter().filter(|one| !before.findings.contains(one));
                if after.documents != before.documents
                    && new.all(|finding| finding.effect == FindingEffect::Note)
                {
                    silent.push(format!("{}: {pointer}", path.display()));
                }
            }
        }
        assert!(silent.is_empty(), "{silent:#?}");
    }

    #[test]
    fn unconverted_fields_are_reported_with_their_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: office }
spec:
  rules:
    - from:
        - source:
            ipBlocks: [10.0.0.0/8]
";
        std::fs::write(file.path(), text).unwrap();
        let args = parse(&["-f", file.path().to_str().unwrap(), "-n", "shop"]);
        let found = args.objects().unwrap();
        let conversion = args.convert(&found);
        let [line] = &finding_lines(&conversion, &found)[..] else { panic!("{conversion:?}") };
        let start = format!(
            "{}:8: AuthorizationPolicy shop/office: spec.rules[0].from[0].source.ipBlocks \
             [\"10.0.0.0/8\"]: not converted: ",
            file.path().display()
        );
        assert!(line.starts_with(&start), "{line}");
        assert!(args.run().is_ok_and(|code| code == ExitCode::FAILURE));
    }

    #[test]
    fn kubernetes_objects_have_a_separate_namespace_field() {
        let document = ConvertedDocument {
            kind: "Route",
            name: "a".to_owned(),
            namespace: "shop".to_owned(),
            spec: serde_json::json!({}),
            annotations: Default::default(),
        };
        let text = render(
            &Conversion { documents: vec![document], ..Conversion::default() },
            ImportFormat::Kubernetes,
        );
        assert!(
            text.contains("apiVersion: causeway.mesh/v1\n") && text.contains("namespace: shop\n"),
            "{text}"
        );
    }
}
