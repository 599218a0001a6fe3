//! Flag value parsers whose errors state the expected format.

use std::fmt::Display;
use std::ops::RangeInclusive;

/// The value of an `ON|OFF` flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

impl Switch {
    pub(crate) fn is_on(self) -> bool {
        self == Self::On
    }
}

/// A parser for integers in `allowed`.
pub(crate) fn integer_in<T>(
    allowed: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: Copy + Display + PartialOrd + TryFrom<u64>,
{
    move |text| {
        let number = text.parse::<u64>().ok().and_then(|number| T::try_from(number).ok());
        let hint = || format!("expected an integer from {} to {}", allowed.start(), allowed.end());
        number.filter(|number| allowed.contains(number)).ok_or_else(hint)
    }
}

/// The name of `value` on the command line.
pub(crate) fn value_name(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::args::CausewayCli;
    use clap::Parser;

    #[test]
    fn an_error_names_the_flag_the_value_and_the_expected_format() {
        let rows = [
            ("token create --uses x", "'x' for '--uses <N>': expected an integer from 1 to 100000"),
            ("token create --uses 0", "'0' for '--uses <N>': expected an integer from 1 to 100000"),
            ("audit --limit x", "'x' for '--limit <N>': expected an integer from 1 to 1000"),
            (
                "services --limit 1001",
                "'1001' for '--limit <N>': expected an integer from 1 to 1000",
            ),
            ("demo --gateways=-1", "'-1' for '--gateways <N>': expected an integer from 1 to 5"),
            ("sidecar --weight x", "'x' for '--weight <N>': expected an integer from 1 to 1000"),
            (
                "sidecar --outbound-port 70000",
                "'70000' for '--outbound-port <PORT>': expected a port from 1 to 65535",
            ),
            ("sidecar --telemetry 9090", "'9090' for '--telemetry <IP:PORT>': expected IP:PORT"),
            (
                "sidecar --delivery-source x",
                "'x' for '--delivery-source <IP>': expected an IP address",
            ),
        ];
        for (line, told) in rows {
            let error =
                CausewayCli::try_parse_from(["causeway"].into_iter().chain(line.split(' ')))
                    .unwrap_err();
            assert!(error.to_string().contains(told), "{line}: {error}");
        }
    }

    #[test]
    fn valid_values_parse_into_the_type_of_their_flag() {
        for line in [
            "token create --uses 2",
            "audit --limit 7",
            "services --limit 7",
            "demo --check --gateways 3 --rounds 2",
            "sidecar --weight 7 --outbound-port 15001 --telemetry 127.0.0.1:9 --delivery-source \
             127.0.0.6",
        ] {
            assert!(
                CausewayCli::try_parse_from(["causeway"].into_iter().chain(line.split(' ')))
                    .is_ok(),
                "{line}"
            );
        }
    }
}
