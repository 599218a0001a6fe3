//! The format and sampling of the access log.

use crate::variant_names::from_variant_name;
use causeway_runtime::config::PodUse::Annotation;
use causeway_runtime::config::setting::{optional, value};
use causeway_runtime::settings;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Maximum number of sampling rules.
const MAX_SAMPLING_RULES: usize = 32;
const RULE_SYNTAX: &str = "expected rules such as failed=1,404=0,2xx=0.01,all=0.1: each has \
    failed, a status, a status class or all, and a share from 0 to 1";

settings! {
    /// The keys that start with `access-log-`.
    pub struct AccessLogConfig {
        /// Format of the access log; combined is Apache's [default: as --log-format].
        pub format: Option<AccessLogFormat> =
            optional("text|json|combined").key("access-log-format").in_pods(Annotation),
        /// Share of access log lines to write, by the first matching rule, such as
        /// failed=1,404=0,2xx=0.01,all=0.1 [default: all=1].
        pub sampling: Option<AccessLogRules> =
            optional("RULES").key("access-log-sampling").in_pods(Annotation),
        /// Maximum access log lines per second, and as many for failures; 0 means no limit.
        pub rate: u32 = value("N", 0).key("access-log-rate").in_pods(Annotation),
    }
}

/// The format of access log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLogFormat {
    /// `name=value` pairs.
    Text,
    /// One JSON object.
    Json,
    /// Apache's combined log format.
    Combined,
}

from_variant_name!(AccessLogFormat, &'static str, |_, _| "expected text, json or combined");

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
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct AccessLogRules {
    text: String,
    /// Each with the lines that it keeps, out of [`Self::ALL`].
    #[serde(skip)]
    rules: Vec<(LineSelector, u32)>,
}

impl AccessLogRules {
    /// The share that keeps every line.
    pub const ALL: u32 = 1_000_000_000;

    /// The share of such lines that is kept, out of [`Self::ALL`].
    pub fn share(&self, status: Option<u16>, is_failed: bool) -> u32 {
        let rule = self.rules.iter().find(|(selector, _)| match selector {
            LineSelector::Failed => is_failed,
            LineSelector::Statuses(range) => status.is_some_and(|status| range.contains(&status)),
            LineSelector::All => true,
        });
        rule.map_or(Self::ALL, |(_, share)| *share)
    }
}

/// Why a text is not valid [`AccessLogRules`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessLogRulesError {
    /// A rule has an invalid selector or share.
    #[error("{}", RULE_SYNTAX)]
    Syntax,
    /// There are too many rules.
    #[error("expected at most {} rules", MAX_SAMPLING_RULES)]
    TooMany,
    /// A rule follows one that matches every line.
    #[error("the first rule that matches applies, so put all last")]
    Unreachable,
}

impl FromStr for AccessLogRules {
    type Err = AccessLogRulesError;

    #[expect(clippy::cast_possible_truncation, reason = "the share is from 0 to 1")]
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rule = |rule: &str| {
            let (selector, share) = rule.split_once('=')?;
            let share = share.trim().parse::<f64>().ok().filter(|s| (0.0..=1.0).contains(s))?;
            let share = (share * f64::from(Self::ALL)).round() as u32;
            Some((LineSelector::parse(selector.trim())?, share))
        };
        let rules: Vec<_> =
            text.split(',').map(rule).collect::<Option<_>>().ok_or(AccessLogRulesError::Syntax)?;
        if rules.len() > MAX_SAMPLING_RULES {
            return Err(AccessLogRulesError::TooMany);
        }
        if rules.iter().rev().skip(1).any(|(selector, _)| *selector == LineSelector::All) {
            return Err(AccessLogRulesError::Unreachable);
        }
        Ok(Self { text: text.to_owned(), rules })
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
