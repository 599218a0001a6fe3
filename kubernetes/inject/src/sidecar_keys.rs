//! Looks up the sidecar's settings by what their declarations say about pods.

use causeway_runtime::Settings;
use causeway_runtime::config::{PodUse, SettingInfo};
use causeway_sidecar_config::SidecarConfig;
use std::sync::LazyLock;

static SETTINGS: LazyLock<Vec<SettingInfo>> = LazyLock::new(SidecarConfig::describe);

/// The keys for which an annotation of the same name stands.
pub(crate) fn shorthands() -> Vec<&'static str> {
    keys(|setting| setting.in_pods == PodUse::Annotation)
}

/// The keys that the injector determines.
pub(crate) fn reserved() -> Vec<&'static str> {
    keys(|setting| setting.in_pods == PodUse::Reserved)
}

/// The other keys whose value is the path of a file.
pub(crate) fn files() -> Vec<&'static str> {
    keys(|setting| setting.value_name == "FILE" && setting.in_pods != PodUse::Reserved)
}

fn keys(is_wanted: fn(&&SettingInfo) -> bool) -> Vec<&'static str> {
    let mut keys: Vec<_> = SETTINGS.iter().filter(is_wanted).map(|one| one.key.as_str()).collect();
    keys.sort_unstable();
    keys
}
