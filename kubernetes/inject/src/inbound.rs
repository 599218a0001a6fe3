//! Computes which ports of a pod refuse plaintext traffic from other hosts.

use crate::annotations::{PodAnnotations, ports};
use serde_json::Value;
use std::ops::RangeInclusive;

/// Whether the annotations of `pod` refuse plaintext traffic.
pub fn refuses_plain_traffic(pod: &Value) -> bool {
    let annotations = pod.pointer("/metadata/annotations").and_then(Value::as_object);
    let options = annotations.and_then(|annotations| PodAnnotations::read(annotations).ok());
    options.is_some_and(|options| options.refuse_inbound)
}

/// All TCP ports except `open` and those excluded by `options`, in `--served-port` syntax.
pub(crate) fn closed_ports(options: &PodAnnotations, open: impl Iterator<Item = u16>) -> String {
    let excluded = options.open_ports.iter().filter_map(|text| ports(text));
    let mut open: Vec<RangeInclusive<u16>> = excluded.chain(open.map(|port| port..=port)).collect();
    open.sort_unstable_by_key(|range| *range.start());
    let (mut next, mut closed_ports) = (1_u32, Vec::new());
    for range in open {
        let (first, last) = (u32::from(*range.start()), u32::from(*range.end()));
        if next < first {
            closed_ports.push(format!("{next}-{}", first - 1));
        }
        next = next.max(last + 1);
    }
    if next <= u32::from(u16::MAX) {
        closed_ports.push(format!("{next}-{}", u16::MAX));
    }
    closed_ports.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_closed_unless_excluded() {
        let of = |excluded: &[&str], open: &[u16]| {
            let open_ports = excluded.iter().map(ToString::to_string).collect();
            closed_ports(
                &PodAnnotations { open_ports, ..PodAnnotations::default() },
                open.iter().copied(),
            )
        };
        assert_eq!(of(&[], &[]), "1-65535");
        assert_eq!(of(&["9100-9110", "9105-9200", "1"], &[7446]), "2-7445,7447-9099,9201-65535");
        assert_eq!(of(&["2-65535"], &[]), "1-1");
        assert_eq!(of(&["1-65535"], &[7446]), "");
    }
}
