//! Selects the cluster and credential that a command uses.
//!
//! This module defines the flags and lookup order. The gateway defines the context file format.

use crate::error::{CliError, usage_error};
use crate::kube::{self, KubeClusterArgs, PortForward};
use anyhow::{Context, Result};
use causeway_api::context::{ContextFile, context_dir, context_names, context_path};
use causeway_runtime::files::read_limited;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum size of a credential or CA file.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Environment variable that selects a context.
const CONTEXT_ENV_VAR: &str = "CAUSEWAY_CONTEXT";

/// Flags that select the cluster.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Cluster selection")]
pub(crate) struct ClusterArgs {
    /// The context to use; apply, diff and get take several [default: $CAUSEWAY_CONTEXT, else the
    /// only existing context]
    #[arg(
        long, value_name = "NAME", value_delimiter = ',',
        conflicts_with_all = ["admin", "credential", "ca"]
    )]
    context: Vec<String>,
    /// A gateway's admin API, for a cluster without a context: https://HOST:PORT
    #[arg(long, value_name = "URL", requires = "credential")]
    admin: Option<String>,
    /// A context file, or a file with a bare credential (which requires --admin and --ca)
    #[arg(long, value_name = "FILE")]
    credential: Option<PathBuf>,
    /// The cluster's root certificates in PEM format [default: from the context file]
    #[arg(long, value_name = "FILE", requires = "credential")]
    ca: Option<PathBuf>,
    #[command(flatten)]
    kube: KubeClusterArgs,
}

/// A resolved context: everything needed to reach a cluster's admin API.
#[derive(Clone, Debug)]
pub(crate) struct AdminContext {
    /// Description of the source for messages, such as `context iad`.
    pub(crate) origin: String,
    /// The file that holds the credential.
    pub(crate) path: PathBuf,
    /// Address, credential and roots.
    pub(crate) file: ContextFile,
    /// Keeps the port forward open while the address is in use.
    pub(crate) forward: Option<Arc<PortForward>>,
}

impl AdminContext {
    /// Whether the gateway is reached through a port forward. If so, there is no context file and
    /// the gateway may not be directly reachable.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.forward.is_some()
    }
}

impl ClusterArgs {
    /// Resolves the selected cluster. `variable` looks up an environment variable.
    pub(crate) fn resolve(
        &self,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<AdminContext> {
        if self.is_several() {
            let message = "this command takes one context: only apply, diff and get take several";
            return Err(usage_error(message));
        }
        if let Some(context) = self.kube.kube_context.first() {
            return connect_through_kubernetes(context, &self.kube.kube_namespace);
        }
        if let Some(path) = &self.credential {
            return self.resolve_credential_file(path);
        }
        let dir = context_dir(&variable)?;
        let from_variable = variable(CONTEXT_ENV_VAR).filter(|name| !name.is_empty());
        let from_variable = from_variable.map(|name| name.to_string_lossy().into_owned());
        match self.context.first().cloned().or(from_variable) {
            Some(name) => load_named_context(&dir, &name),
            None => load_only_context(&dir),
        }
    }

    pub(crate) fn is_several(&self) -> bool {
        self.context.len() + self.kube.kube_context.len() > 1
    }

    /// The flags for each selected cluster, in order. Of several, each has its context's name.
    pub(crate) fn each(&self) -> Vec<(Option<&str>, Self)> {
        if !self.is_several() {
            return vec![(None, self.clone())];
        }
        let names = self.context.iter().chain(&self.kube.kube_context).enumerate();
        let each = names.map(|(index, name)| {
            let mut one = self.clone();
            for list in [&mut one.context, &mut one.kube.kube_context] {
                *list = Vec::from_iter(list.get(index).cloned());
            }
            (Some(name.as_str()), one)
        });
        each.collect()
    }

    /// The kubeconfig context and namespace, if `--kube-context` was given.
    pub(crate) fn kubernetes(&self) -> Option<(&str, &str)> {
        Some((self.kube.kube_context.first()?, &self.kube.kube_namespace))
    }

    fn resolve_credential_file(&self, path: &Path) -> Result<AdminContext> {
        let mut file = match read_bare_credential(path)? {
            None => ContextFile::read(path)?,
            Some(credential) => {
                let (Some(admin), Some(_)) = (&self.admin, &self.ca) else {
                    let what = format!("{} contains a bare credential", path.display());
                    return Err(CliError::new("credential_incomplete", what)
                        .cause("it has neither the cluster's address nor its root certificates")
                        .fix("also pass --admin URL and --ca FILE, or use a context file")
                        .into());
                };
                ContextFile {
                    admin: admin.clone(),
                    credential,
                    ca: String::new(),
                    also: Vec::new(),
                }
            }
        };
        if let Some(admin) = &self.admin {
            file.admin = parse_admin_url(admin)?;
            file.also = Vec::new();
        }
        if let Some(ca) = &self.ca {
            file.ca = String::from_utf8_lossy(&read_limited(ca, MAX_FILE_BYTES)?).into_owned();
        }
        Ok(AdminContext {
            origin: format!("file {}", path.display()),
            path: path.to_owned(),
            file,
            forward: None,
        })
    }
}

/// Reaches the installation in `namespace` of a kubeconfig context.
pub(crate) fn connect_through_kubernetes(context: &str, namespace: &str) -> Result<AdminContext> {
    let (file, forward) = kube::connect(context, namespace)?;
    let origin = format!("Kubernetes context {context}");
    Ok(AdminContext { origin, path: PathBuf::new(), file, forward: Some(Arc::new(forward)) })
}

/// Reads a file that contains only a credential. Returns `None` for any other file.
fn read_bare_credential(path: &Path) -> Result<Option<String>> {
    let bytes = read_limited(path, MAX_FILE_BYTES)?;
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim();
    let is_bare = !text.is_empty() && !text.contains(char::is_whitespace);
    Ok(is_bare.then(|| text.to_owned()))
}

/// Normalizes `text` to an HTTPS URL.
fn parse_admin_url(text: &str) -> Result<String> {
    let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    if !url.starts_with("https://") {
        return Err(CliError::new("admin_url", format!("cannot use --admin {text}"))
            .cause("credentials are only sent over HTTPS")
            .fix("use https://HOST:PORT")
            .into());
    }
    Ok(url.trim_end_matches('/').to_owned())
}

pub(crate) fn load_named_context(dir: &Path, name: &str) -> Result<AdminContext> {
    let path = context_path(dir, name)?;
    match ContextFile::read(&path) {
        Ok(file) => {
            Ok(AdminContext { origin: format!("context {name}"), path, file, forward: None })
        }
        Err(error) if error.is_missing() => {
            let names = context_names(dir)?;
            let available = if names.is_empty() { "none".into() } else { names.join(", ") };
            Err(CliError::new(
                "context_unknown",
                format!("context {name:?} not found in {}", dir.display()),
            )
            .cause(format!("available contexts: {available}"))
            .fix(
                "select one with --context NAME, or copy the gateway's context file to that \
                 directory",
            )
            .into())
        }
        Err(error) => Err(error).with_context(|| format!("cannot use context {name:?}")),
    }
}

fn load_only_context(dir: &Path) -> Result<AdminContext> {
    match context_names(dir)?.as_slice() {
        [name] => load_named_context(dir, name),
        [] => Err(CliError::new("context_none", "no cluster configured")
            .cause(format!("no context found in {}", dir.display()))
            .fix(
                "run `causeway gateway` here, which writes one on its first start, or run \
                `causeway demo`",
            )
            .fix("copy a context file from a gateway host to that directory (mode 0600)")
            .fix("pass --admin URL --credential FILE")
            .into()),
        names => Err(CliError::new("context_ambiguous", "no cluster selected")
            .cause(format!(
                "there are {} contexts in {}: {}",
                names.len(),
                dir.display(),
                names.join(", ")
            ))
            .fix(format!("pass --context {}, or set {CONTEXT_ENV_VAR}", names[0]))
            .into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Setting {
        dir: tempfile::TempDir,
        variable: Option<&'static str>,
    }

    impl Setting {
        fn new(names: &[&str], variable: Option<&'static str>) -> Self {
            let dir = tempfile::tempdir().unwrap();
            for name in names {
                file(name).write(&context_path(dir.path(), name).unwrap()).unwrap();
            }
            Self { dir, variable }
        }

        fn find(&self, target: &ClusterArgs) -> Result<AdminContext> {
            target.resolve(|name| match name {
                "CAUSEWAY_CONTEXT_DIR" => Some(self.dir.path().into()),
                CONTEXT_ENV_VAR => self.variable.map(Into::into),
                _ => None,
            })
        }

        fn path(&self, name: &str, text: &str) -> PathBuf {
            let path = self.dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        }
    }

    fn file(name: &str) -> ContextFile {
        ContextFile {
            admin: format!("https://{name}:7444"),
            credential: format!("secret-{name}"),
            ca: "PEM".into(),
            also: vec![format!("https://{name}-2:7444")],
        }
    }

    fn context(name: &str) -> ClusterArgs {
        ClusterArgs { context: vec![name.into()], ..ClusterArgs::default() }
    }

    fn failure(result: Result<AdminContext>) -> CliError {
        result.unwrap_err().downcast::<CliError>().unwrap()
    }

    #[test]
    fn context_precedence_is_flag_then_variable_then_sole_context() {
        let two = Setting::new(&["iad", "phx"], Some("phx"));
        assert_eq!(two.find(&context("iad")).unwrap().file, file("iad"));
        assert_eq!(two.find(&ClusterArgs::default()).unwrap().file, file("phx"));
        let one = Setting::new(&["iad"], Some(""));
        let found = one.find(&ClusterArgs::default()).unwrap();
        assert_eq!((found.file, found.origin.as_str()), (file("iad"), "context iad"));
    }

    #[test]
    fn a_credential_file_overrides_any_context() {
        let setting = Setting::new(&["iad"], Some("iad"));
        let path = context_path(setting.dir.path(), "iad").unwrap();
        let ca = setting.path("ca.pem", "OTHER");
        let target = ClusterArgs {
            credential: Some(path),
            admin: Some("h:1/".into()),
            ca: Some(ca),
            ..ClusterArgs::default()
        };
        let expected = ContextFile {
            admin: "https://h:1".into(),
            ca: "OTHER".into(),
            also: vec![],
            ..file("iad")
        };
        assert_eq!(setting.find(&target).unwrap().file, expected);
    }

    #[test]
    fn a_bare_credential_needs_an_https_address_and_a_ca() {
        let setting = Setting::new(&[], None);
        let credential = Some(setting.path("credential", "s3cret\n"));
        let mut target =
            ClusterArgs { credential, admin: Some("https://h:1".into()), ..ClusterArgs::default() };
        assert_eq!(failure(setting.find(&target)).reason.as_str(), "credential_incomplete");
        target.ca = Some(setting.path("ca.pem", "PEM"));
        let found = setting.find(&target).unwrap().file;
        assert_eq!((found.credential.as_str(), found.ca.as_str()), ("s3cret", "PEM"));
        target.admin = Some("http://h:1".into());
        assert_eq!(failure(setting.find(&target)).reason.as_str(), "admin_url");
    }

    #[test]
    fn errors_list_the_available_contexts() {
        let two = Setting::new(&["phx", "iad"], None);
        let unknown = failure(two.find(&context("fra")));
        assert_eq!(
            (unknown.reason.as_str(), unknown.causes[0].as_str()),
            ("context_unknown", "available contexts: iad, phx")
        );
        let ambiguous = failure(two.find(&ClusterArgs::default()));
        assert_eq!(ambiguous.reason.as_str(), "context_ambiguous");
        assert!(ambiguous.causes[0].ends_with(": iad, phx"), "{ambiguous:?}");
        assert_eq!(
            failure(Setting::new(&[], None).find(&ClusterArgs::default())).reason.as_str(),
            "context_none"
        );
        assert!(
            two.find(&context("../x")).unwrap_err().to_string().contains("invalid context name")
        );
    }

    #[test]
    fn a_broken_context_is_named_without_its_secret() {
        let setting = Setting::new(&[], None);
        setting.path("iad.toml", "credential = \"s3cret\"\nwhat = 1\n");
        let error = format!("{:#}", setting.find(&context("iad")).unwrap_err());
        assert!(error.contains("iad.toml:2: what") && error.contains("admin: required"), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}
