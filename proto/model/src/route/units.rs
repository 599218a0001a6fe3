//! Percentages and durations in routes.

use crate::ParseError;
use crate::text::string_conversions;
use derive_more::Display;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A percentage from 0 to 100, in steps of 0.0001.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{}%", f64::from(*_0) / 1e4)]
pub struct Percent(u32);

impl Percent {
    /// 100 percent.
    pub const ALL: Self = Self(1_000_000);
    const RULE: &str = "expected a number from 0 to 100 with at most 4 decimals";

    /// Creates a whole percentage, clamped to 100.
    pub const fn whole(percent: u8) -> Self {
        Self(if percent > 100 { 1_000_000 } else { percent as u32 * 10_000 })
    }

    /// The value in parts per million.
    pub const fn millionths(self) -> u32 {
        self.0
    }

    /// Whether the sample `random`, in `[0, 1)`, falls within the percentage.
    pub fn includes(self, random: f64) -> bool {
        random * 1e6 < f64::from(self.0)
    }
}

impl TryFrom<f64> for Percent {
    type Error = ParseError;

    fn try_from(percent: f64) -> Result<Self, ParseError> {
        let steps = (percent * 1e4).round();
        if !(0.0..=1e6).contains(&steps) || (percent * 1e4 - steps).abs() > 1e-3 {
            return Err(ParseError::new("percentage", &percent.to_string(), Self::RULE));
        }
        #[expect(clippy::cast_possible_truncation, reason = "a whole number from 0 to a million")]
        Ok(Self(steps as u32))
    }
}

impl Serialize for Percent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Write 20 rather than 20.0.
        if self.0.is_multiple_of(10_000) {
            serializer.serialize_u32(self.0 / 10_000)
        } else {
            serializer.serialize_f64(f64::from(self.0) / 1e4)
        }
    }
}

impl<'de> Deserialize<'de> for Percent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_f64(PercentVisitor)
    }
}

struct PercentVisitor;

impl Visitor<'_> for PercentVisitor {
    type Value = Percent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number from 0 to 100")
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Percent, E> {
        Percent::try_from(number).map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Percent, E> {
        self.visit_f64(u32::try_from(number).map_or(f64::INFINITY, f64::from))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Percent, E> {
        self.visit_f64(i32::try_from(number).map_or(f64::INFINITY, f64::from))
    }
}

/// A duration from one millisecond to one day, in the Gateway API format (GEP-2257): `10s`,
/// `1m30s`, `250ms`. Spaces between the parts are accepted, as in other documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RouteDuration(u32);

/// The units of [`RouteDuration`] in milliseconds, largest first.
const UNITS: [(&str, u32); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

impl RouteDuration {
    const MAX: u32 = 24 * 3_600_000;

    /// Creates a duration of `ms` milliseconds, clamped to the valid range. Intended for defaults.
    pub const fn millis(ms: u32) -> Self {
        Self(if ms == 0 {
            1
        } else if ms > Self::MAX {
            Self::MAX
        } else {
            ms
        })
    }

    /// The value as a [`Duration`].
    pub const fn get(self) -> Duration {
        Duration::from_millis(self.0 as u64)
    }
}

impl FromStr for RouteDuration {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        parse_millis(s).map(Self).ok_or_else(|| {
            ParseError::new(
                "duration",
                s,
                "expected 1ms to 24h with the units h, m, s or ms, for example 10s or 1m30s; omit \
                 it for none",
            )
        })
    }
}

/// Parses `text` to milliseconds. `None` if it is malformed or out of range.
fn parse_millis(text: &str) -> Option<u32> {
    let mut rest = text;
    let mut total = 0_u32;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u32 = rest.get(..digits).filter(|number| number.len() <= 8)?.parse().ok()?;
        rest = rest.get(digits..)?;
        let letters = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        let (_, unit) = UNITS.iter().find(|(name, _)| rest.get(..letters) == Some(name))?;
        total = total.checked_add(number.checked_mul(*unit)?)?;
        rest = rest.get(letters..)?;
        rest = rest.strip_prefix(' ').filter(|rest| !rest.is_empty()).unwrap_or(rest);
    }
    (1..=RouteDuration::MAX).contains(&total).then_some(total)
}

string_conversions!(RouteDuration);

impl fmt::Display for RouteDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = self.0;
        for (name, unit) in UNITS {
            if left >= unit {
                write!(f, "{}{name}", left / unit)?;
                left %= unit;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_percentage_round_trips() {
        for (text, millionths) in
            [("0", 0), ("20", 200_000), ("0.5", 5000), ("99.9999", 999_999), ("100", 1_000_000)]
        {
            let percent: Percent = serde_json::from_str(text).unwrap();
            assert_eq!(percent.millionths(), millionths);
            assert_eq!(serde_json::to_string(&percent).unwrap(), text);
        }
        for bad in ["-1", "100.1", "101", "0.00001", "\"5\"", "99999999999", "-99999999999"] {
            assert!(serde_json::from_str::<Percent>(bad).is_err(), "{bad}");
        }
        assert!(!Percent::whole(0).includes(0.0) && Percent::ALL.includes(0.999_999_99));
        assert!(Percent::whole(10).includes(0.099) && !Percent::whole(10).includes(0.1));
    }

    #[test]
    fn a_duration_needs_units() {
        let rows = [
            ("10s", 10_000, "10s"),
            ("90s", 90_000, "1m30s"),
            ("1m 30s", 90_000, "1m30s"),
            ("1h2ms", 3_600_002, "1h2ms"),
        ];
        for (text, ms, shown) in rows {
            let span: RouteDuration = text.parse().unwrap();
            assert_eq!((span.get(), span.to_string().as_str()), (Duration::from_millis(ms), shown));
        }
        for bad in [
            "",
            "0s",
            "10",
            "s",
            "1d",
            "25h",
            "1.5s",
            "-1s",
            "10s ",
            " 1s",
            "99999999h",
            "1s  1s",
            "1ms\u{e4}",
        ] {
            assert!(bad.parse::<RouteDuration>().is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn a_duration_round_trips(ms in 1..=RouteDuration::MAX) {
            prop_assert_eq!(
                RouteDuration(ms).to_string().parse::<RouteDuration>().unwrap(), RouteDuration(ms)
            );
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "([0-9]{0,9}[hmsµ ]{0,2}){0,4}|\\PC{0,12}") {
            let _ = text.parse::<RouteDuration>();
        }
    }
}
