//! The format and sampling of the access log.

use causeway_runtime::config::ConfigSection;
use serde::{Serialize, Serializer};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Maximum number of sampling rules.
const MAX_SAMPLING_RULES: usize = 32;
const RULE_SYNTAX: &str = "expected rules such as failed=1,404=0,2xx=0.01,all=0.1: each has \
    failed, a status, a status class or all, and a share from 0 to 1";

/// The keys that start with `access-log-`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AccessLogConfig {
    /// The format; `None` uses that of the other log lines.
    #[serde(rename = "access-log-format")]
    pub format: Option<AccessLogFormat>,
    /// Which lines are written; `None` writes all.
    #[serde(rename = "access-log-sampling")]
    pub sampling: Option<AccessLogRules>,
    /// Maximum lines per second, for failures and for the rest separately; 0 means no limit.
    #[serde(rename = "access-log-rate")]
    pub rate: u32,
}

impl AccessLogConfig {
    pub(super) fn read(file: &ConfigSection) -> Self {
        Self {
            format: file.optional("access-log-format"),
            sampling: file.optional("access-log-sampling"),
            rate: file.or("access-log-rate", 0),
        }
    }
}

/// The format of access log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLogFormat {
    /// `name=value` pairs.
    Text,
    /// One JSON object.
    Json,
    /// Apache's combined log format.
    Combined,
}

impl FromStr for AccessLogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "combined" => Ok(Self::Combined),
            _ => Err("expected text, json or combined"),
        }
    }
}

/// The lines that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LineSelector {
    Failed,
    Statuses(RangeInclusive<u16>),
    All,
}

impl LineSelector {
    fn parse(text: &str) -> Option<Self> {
        let statuses = match (text, text.strip_suffix("xx")) {
            ("failed", _) => return Some(Self::Failed),
            ("all", _) => return Some(Self::All),
            (_, Some(class)) => {
                let first = u16::from(class.parse::<u8>().ok()?) * 100;
                first..=first + 99
            }
            (_, None) => text.parse().ok()?..=text.parse().ok()?,
        };
        (100..600).contains(statuses.start()).then_some(Self::Statuses(statuses))
    }
}

/// Sampling rules, of which the first that matches applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessLogRules {
    text: String,
    /// Each with the lines that it keeps, out of [`Self::ALL`].
    rules: Vec<(LineSelector, u32)>,
}

impl AccessLogRules {
    /// The share that keeps every line.
    pub(crate) const ALL: u32 = 1_000_000_000;

    /// The share of such lines that is kept, out of [`Self::ALL`].
    pub(crate) fn share(&self, status: Option<u16>, is_failed: bool) -> u32 {
        let rule = self.rules.iter().find(|(selector, _)| match selector {
            LineSelector::Failed => is_failed,
            LineSelector::Statuses(range) => status.is_some_and(|status| range.contains(&status)),
            LineSelector::All => true,
        });
        rule.map_or(Self::ALL, |(_, share)| *share)
    }
}

impl FromStr for AccessLogRules {
    type Err = String;

    #[expect(clippy::cast_possible_truncation, reason = "the share is from 0 to 1")]
    fn from_str(text: &str) -> Result<Self, String> {
        let rule = |rule: &str| {
            let (selector, share) = rule.split_once('=')?;
            let share = share.trim().parse::<f64>().ok().filter(|s| (0.0..=1.0).contains(s))?;
            let share = (share * f64::from(Self::ALL)).round() as u32;
            Some((LineSelector::parse(selector.trim())?, share))
        };
        let rules: Vec<_> = text.split(',').map(rule).collect::<Option<_>>().ok_or(RULE_SYNTAX)?;
        if rules.len() > MAX_SAMPLING_RULES {
            return Err(format!("expected at most {MAX_SAMPLING_RULES} rules"));
        }
        if rules.iter().rev().skip(1).any(|(selector, _)| *selector == LineSelector::All) {
            return Err("the first rule that matches applies, so put all last".to_owned());
        }
        Ok(Self { text: text.to_owned(), rules })
    }
}

impl Serialize for AccessLogRules {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_rule_applies() {
        let rules: AccessLogRules = "failed=1, 404=0,4xx=0.5,5xx=0".parse().unwrap();
        let all = AccessLogRules::ALL;
        assert_eq!(rules.share(Some(503), true), all);
        assert_eq!(rules.share(Some(404), false), 0);
        assert_eq!(rules.share(Some(499), false), all / 2);
        assert_eq!(rules.share(None, false), all);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for text in ["", "0.5", "2xx=2", "2xx=NaN", "6xx=1", "99=1", "ok=1", "all=0,failed=1"] {
            assert!(text.parse::<AccessLogRules>().is_err(), "{text}");
        }
    }
}
