//! The names that describe a workload in metrics, and the rule for them.

use causeway_runtime::config::ConfigSection;
use causeway_runtime::config::PodUse::Annotation;
use causeway_runtime::config::setting::{Setting, optional};
use causeway_wire::data::WorkloadDescription;

/// The longest name of a Kubernetes object. Three of them fit into a frame of the hello stream.
const MAX_LEN: usize = 253;

/// Clears the values that are not fit for labels and terminals.
pub fn sanitize_description(description: WorkloadDescription) -> WorkloadDescription {
    let WorkloadDescription { owner, version, host } = description;
    let [owner, version, host] =
        [owner, version, host].map(|text| if is_valid(&text) { text } else { String::new() });
    WorkloadDescription { owner, version, host }
}

/// Declares the owner or the version.
pub(crate) fn workload_name() -> Setting<Option<String>> {
    optional("NAME").basic().in_pods(Annotation).read_with(|file, key| Some(read_name(file, key)))
}

/// Empty means unknown, which Kubernetes sets for a missing label.
fn read_name(file: &ConfigSection, key: &str) -> Option<String> {
    let flag = file.flag::<String>(key).filter(|text| !text.is_empty());
    let shown = flag.as_ref().map(|text| format!(", not {text:?}")).unwrap_or_default();
    let name = flag.or(file.optional(key)).filter(|text| !text.is_empty())?;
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
