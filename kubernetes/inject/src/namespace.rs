//! Reads what the annotations of a namespace say about its sidecars.

use crate::config::ConfigLayer;
use crate::{CONFIG, Error, LayeredConfig};
use serde_json::Value;

/// The sidecar's user, unless the namespace restricts users.
const DEFAULT_USER: u32 = 1337;
/// The users that OpenShift allows in a namespace: `FIRST/COUNT` or `FIRST-LAST`.
const USER_RANGE: &str = "openshift.io/sa.scc.uid-range";

/// The annotations of a namespace that affect its sidecars.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceSettings {
    config: Option<String>,
    user_range: Option<String>,
}

impl NamespaceSettings {
    /// Reads the `metadata` of a namespace. Mistakes are reported when the settings are used.
    pub fn read(metadata: &Value) -> Self {
        let annotation = |name: &str| metadata["annotations"][name].as_str().map(str::to_owned);
        Self { config: annotation(CONFIG), user_range: annotation(USER_RANGE) }
    }

    /// The settings of the `mesh`, overridden by those of this namespace, which has that `name`.
    ///
    /// # Errors
    /// The sidecar would not start with the result.
    pub fn apply_to(&self, mesh: &LayeredConfig, name: &str) -> Result<LayeredConfig, Error> {
        let Some(text) = &self.config else { return Ok(mesh.clone()) };
        let origin = format!("annotation {CONFIG} of namespace {name}");
        mesh.clone().with(ConfigLayer::parse(origin, text)?)
    }

    pub(crate) fn is_on_openshift(&self) -> bool {
        self.user_range.is_some()
    }

    /// The sidecar's user, whose traffic is exempt from capture. It is the last of a range, because
    /// OpenShift gives the first to the application.
    pub(crate) fn sidecar_user(&self) -> Result<u32, Error> {
        let Some(range) = &self.user_range else { return Ok(DEFAULT_USER) };
        last_user(range).ok_or_else(|| Error::Annotation {
            name: format!("{USER_RANGE} of the namespace"),
            value: range.clone(),
            rule: "expected FIRST/COUNT or FIRST-LAST with at least two users, because the sidecar \
                   needs its own",
        })
    }
}

fn last_user(range: &str) -> Option<u32> {
    let (first, second) = range.split_once(['/', '-'])?;
    let first: u32 = first.parse().ok()?;
    let second: u32 = second.parse().ok()?;
    let last =
        if range.contains('/') { first.checked_add(second.checked_sub(1)?)? } else { second };
    (last > first).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_needs_a_user_besides_the_first() {
        assert_eq!(last_user("1000680000/10000"), Some(1_000_689_999));
        assert_eq!(last_user("5000-5999"), Some(5999));
        for range in ["", "5000", "5000/1", "5000/0", "9-5", "4294967295/2", "a/b"] {
            assert_eq!(last_user(range), None, "{range}");
        }
    }
}
