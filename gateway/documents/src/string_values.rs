//! Values that documents encode as strings, and their schemas.

use causeway_model::{ClusterName, Label, ServicePort};
use causeway_runtime::ConfigDuration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

/// Pattern of resource names: DNS labels separated by dots.
pub(crate) const NAME_PATTERN: &str =
    "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$";
const LABEL_PATTERN: &str = "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$";

/// A type with a string format.
pub(crate) trait StringFormat {
    /// Its title in schemas.
    const NAME: &str;
    /// Its format, as an ECMA-262 regular expression.
    const PATTERN: &str;
}

impl StringFormat for ClusterName {
    const NAME: &str = "cluster name";
    const PATTERN: &str = LABEL_PATTERN;
}

impl StringFormat for Label {
    const NAME: &str = "namespace";
    const PATTERN: &str = LABEL_PATTERN;
}

impl StringFormat for ServicePort {
    const NAME: &str = "port";
    const PATTERN: &str = "^[0-9]{1,5}(/(tcp|udp|http|grpc|opaque))?$";
}

impl StringFormat for WholeSeconds {
    const NAME: &str = "duration";
    const PATTERN: &str = "^([0-9]+ ?[a-z]+ ?)+$";
}

/// Serializes a `T` as a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AsString<T>(pub(crate) T);

impl<T: Display> Serialize for AsString<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for AsString<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AsStringVisitor(PhantomData))
    }
}

struct AsStringVisitor<T>(PhantomData<T>);

impl<T: FromStr<Err: Display>> Visitor<'_> for AsStringVisitor<T> {
    type Value = AsString<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<AsString<T>, E> {
        text.parse().map(AsString).map_err(E::custom)
    }

    /// YAML parses `80` as a number.
    fn visit_u64<E: Error>(self, number: u64) -> Result<AsString<T>, E> {
        self.visit_str(&number.to_string())
    }
}

impl<T: StringFormat> JsonSchema for AsString<T> {
    fn schema_name() -> Cow<'static, str> {
        T::NAME.into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "title": T::NAME, "pattern": T::PATTERN })
    }
}

/// Whole seconds, at least one, written as a duration: `30s`, `1m 30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}", ConfigDuration::from_secs(u64::from(*_0)))]
pub(crate) struct WholeSeconds(pub(crate) u32);

impl FromStr for WholeSeconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let duration: ConfigDuration = text.parse().map_err(|error| format!("{error}"))?;
        let whole = duration.subsec_nanos() == 0;
        let seconds =
            u32::try_from(duration.as_secs()).ok().filter(|seconds| whole && *seconds > 0);
        seconds.map(Self).ok_or_else(|| {
            format!("{text} is out of range: expected whole seconds from 1s to {}s", u32::MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_whole_seconds_with_a_unit() {
        for (text, shown) in
            [("30s", "30s"), ("90s", "1m 30s"), ("1m 30s", "1m 30s"), ("2days", "2days")]
        {
            assert_eq!(text.parse::<WholeSeconds>().unwrap().to_string(), shown);
        }
        for bad in ["0s", "30", "1500ms", "", "200years", "-1s"] {
            assert!(bad.parse::<WholeSeconds>().is_err(), "{bad}");
        }
        let numbers: Vec<AsString<ServicePort>> =
            serde_json::from_str("[80, \"443/http\"]").unwrap();
        assert_eq!(serde_json::to_string(&numbers).unwrap(), "[\"80/tcp\",\"443/http\"]");
        let largest = WholeSeconds(u32::MAX);
        assert_eq!(largest.to_string().parse::<WholeSeconds>().unwrap(), largest);
    }

    #[test]
    fn the_port_pattern_accepts_every_protocol() {
        let pattern = regex::Regex::new(<ServicePort as StringFormat>::PATTERN).unwrap();
        for port in ["80", "80/tcp", "53/udp", "80/http", "80/grpc", "80/opaque"] {
            assert!(port.parse::<ServicePort>().is_ok(), "{port}");
            assert!(pattern.is_match(port), "{port}");
        }
        assert!(!pattern.is_match("80/smtp"));
    }
}
