//! What happens to the services of a linked cluster that stops responding.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// How to treat a peer's services while its link is stale. The variant names are the admin API's
/// format, and their order is the registry log's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum StalePolicy {
    /// Use them only if no other cluster offers the service.
    #[default]
    ServeLast,
    /// Like `ServeLast` for a limited time, then stop using them until the peer responds again.
    EjectAfter {
        /// The time limit. In JSON, a missing or null value means the default.
        #[serde(default = "default_seconds", deserialize_with = "seconds_or_default")]
        seconds: u32,
    },
    /// Stop using them immediately.
    Fence,
}

impl StalePolicy {
    /// The default time limit for `EjectAfter`, in seconds.
    pub const DEFAULT_EJECT_SECS: u32 = 30;
}

fn default_seconds() -> u32 {
    StalePolicy::DEFAULT_EJECT_SECS
}

fn seconds_or_default<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    if deserializer.is_human_readable() {
        Ok(Option::deserialize(deserializer)?.unwrap_or_else(default_seconds))
    } else {
        u32::deserialize(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json, to_value};

    #[test]
    fn the_json_form_is_stable() {
        for (policy, json) in [
            (StalePolicy::ServeLast, json!("serve-last")),
            (StalePolicy::EjectAfter { seconds: 5 }, json!({ "eject-after": { "seconds": 5 } })),
            (StalePolicy::Fence, json!("fence")),
        ] {
            assert_eq!(to_value(policy).unwrap(), json);
            assert_eq!(from_value::<StalePolicy>(json).unwrap(), policy);
        }
    }

    #[test]
    fn the_time_limit_is_optional_in_json() {
        let parse = |fields| from_value::<StalePolicy>(json!({ "eject-after": fields }));
        for fields in [json!({}), json!({ "seconds": null })] {
            assert_eq!(parse(fields).unwrap(), StalePolicy::EjectAfter { seconds: 30 });
        }
        assert!(parse(json!({ "second": 5 })).is_err());
    }
}
