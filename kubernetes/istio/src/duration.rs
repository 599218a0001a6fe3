//! Parses Istio durations: `10s`, `1.500s`, `1h30m`, `250ms`.

use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::route::RouteDuration;

/// Nanoseconds per unit.
const UNITS: [(&str, u64); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1000),
    ("ns", 1),
];

/// A parsed duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IstioDuration {
    /// Zero, which means no limit.
    None,
    /// A positive duration.
    Span(RouteDuration),
}

/// Reads a duration; `None` for zero, which means no limit.
pub(crate) fn span(
    fields: &mut UnreadFields<'_>,
    name: &str,
    findings: &mut ObjectFindings<'_>,
) -> Option<RouteDuration> {
    let text = fields.text(name, findings)?;
    match parse_duration(text) {
        Some(IstioDuration::Span(span)) => Some(span),
        Some(IstioDuration::None) => None,
        None => {
            findings.refuse(
                &fields.path_of(name),
                &text,
                "write whole milliseconds up to 24h, for example 1.5s",
            );
            None
        }
    }
}

/// Parses a duration of whole milliseconds up to one day; `None` for anything else.
pub(crate) fn parse_duration(text: &str) -> Option<IstioDuration> {
    let mut rest = text;
    let mut total = 0_u64;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, after) =
            after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let (_, nanos) = UNITS.iter().find(|(name, _)| *name == unit)?;
        total = total.checked_add(scaled(number, *nanos)?)?;
        rest = after;
    }
    match total {
        0 => (!text.is_empty()).then_some(IstioDuration::None),
        _ if !total.is_multiple_of(1_000_000) => None,
        _ => format!("{}ms", total / 1_000_000).parse().ok().map(IstioDuration::Span),
    }
}

/// Multiplies the decimal `number` by `unit`.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if number.is_empty() || !decimals.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let mut sum = whole.parse::<u64>().ok()?.checked_mul(unit)?;
    let mut part = unit;
    for digit in decimals.bytes() {
        part /= 10;
        sum = sum.checked_add(u64::from(digit - b'0') * part)?;
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_and_protobuf_durations_are_parsed() {
        let rows = [
            ("10s", "10s"),
            ("1.500s", "1s500ms"),
            ("180.000s", "3m"),
            ("1h30m", "1h30m"),
            ("250ms", "250ms"),
            ("0.25s", "250ms"),
            ("24h", "24h"),
        ];
        for (text, expected) in rows {
            assert_eq!(
                parse_duration(text),
                Some(IstioDuration::Span(expected.parse().unwrap())),
                "{text}"
            );
        }
        assert_eq!(
            (parse_duration("0s"), parse_duration("0.000s")),
            (Some(IstioDuration::None), Some(IstioDuration::None))
        );
        for bad in [
            "",
            "10",
            "s",
            "1d",
            "1.2.3s",
            ".5s",
            "-1s",
            "25h",
            "1us",
            "99999999999999999999s",
            "1 s",
            "ä",
        ] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }
}
