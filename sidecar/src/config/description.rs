//! The names that describe a workload in metrics, and the rule for them.

use super::SidecarConfig;
use causeway_runtime::config::ConfigSection;
use causeway_wire::data::WorkloadDescription;

/// The longest name of a Kubernetes object. Three of them fit into a frame of the hello stream.
const MAX_LEN: usize = 253;

impl SidecarConfig {
    /// What this sidecar tells its peers about the workload.
    pub(crate) fn description(&self) -> WorkloadDescription {
        sanitize_description(WorkloadDescription {
            owner: self.workload_owner.clone().unwrap_or_default(),
            version: self.workload_version.clone().unwrap_or_default(),
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        })
    }
}

/// Clears the values that are not fit for labels and terminals.
pub(crate) fn sanitize_description(description: WorkloadDescription) -> WorkloadDescription {
    let WorkloadDescription { owner, version, host } = description;
    let [owner, version, host] =
        [owner, version, host].map(|text| if is_valid(&text) { text } else { String::new() });
    WorkloadDescription { owner, version, host }
}

/// Reads the owner or the version. Empty means unknown, which Kubernetes sets for a missing label.
pub(super) fn read_name(file: &ConfigSection, key: &str, flag: Option<String>) -> Option<String> {
    let flag = flag.filter(|text| !text.is_empty());
    let shown = flag.as_ref().map(|text| format!(", not {text:?}")).unwrap_or_default();
    let name = file.merged(key, flag).filter(|text| !text.is_empty())?;
    if !is_valid(&name) {
        let rule = format!("expected at most {MAX_LEN} ASCII letters, digits and any of -_.+");
        file.reject(key, rule + &shown);
    }
    Some(name)
}

fn is_valid(text: &str) -> bool {
    text.len() <= MAX_LEN
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte))
}
