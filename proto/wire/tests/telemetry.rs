//! Properties of the telemetry messages and of the latency histogram.

#![allow(clippy::unwrap_used, reason = "test code outside test functions")]

use causeway_wire::codec::{from_slice, to_vec};
use causeway_wire::telemetry::details::TrafficDetails;
use causeway_wire::telemetry::links::LinkQuery;
use causeway_wire::telemetry::siblings::RelayedReports;
use causeway_wire::telemetry::{LatencyHistogram, TrafficCounts, TrafficReport};
use causeway_wire::{Frame, Message};
use proptest::collection::vec;
use proptest::prelude::*;
use std::time::Duration;

proptest! {
    #[test]
    fn percentiles_are_within_seven_percent(mut all in vec(64u64..120_000_000, 1..300)) {
        let mut halves = [LatencyHistogram::default(), LatencyHistogram::default()];
        for (n, micros) in all.iter().enumerate() {
            halves[n % 2].record(Duration::from_micros(*micros));
        }
        let [mut sum, other] = halves;
        sum.add(&other);
        all.sort_unstable();
        for percent in [0, 50, 95, 99, 100] {
            let exact = all[(all.len() * usize::from(percent) / 100).min(all.len() - 1)] as f64;
            let found = sum.percentile(percent).unwrap().as_micros() as f64;
            prop_assert!((found / exact - 1.0).abs() < 0.07, "p{percent}: {found} for {exact}");
        }
    }

    #[test]
    fn any_buckets_from_a_peer_can_be_added_and_read(buckets in vec(any::<(u8, u32)>(), 0..176)) {
        let latency: LatencyHistogram = from_slice(&to_vec(&buckets).unwrap()).unwrap();
        let counts = TrafficCounts { requests: u64::MAX, latency, ..TrafficCounts::default() };
        let mut sum = TrafficCounts::default();
        (0..3).for_each(|_| sum.add(&counts));
        prop_assert!(sum.latency.buckets().map(|(time, _)| time).is_sorted());
        prop_assert_eq!(counts.latency.percentile(99).is_some(), counts.latency.count() > 0);
        prop_assert_eq!(from_slice::<TrafficCounts>(&to_vec(&sum).unwrap()).unwrap(), sum);
    }

    #[test]
    fn any_relayed_entries_can_be_read(
        reports in vec(vec(prop_oneof![Just(0xffu8), 0u8..6], 0..8), 0..6),
    ) {
        let relayed = RelayedReports { reports };
        prop_assert!(relayed.decode::<TrafficDetails>().count() <= relayed.reports.len());
    }

    #[test]
    fn what_decodes_encodes_again(kind in 0u16..9, bytes in vec(0u8..4, 0..40)) {
        if let Ok(report) = from_slice::<TrafficReport>(&bytes) {
            prop_assert_eq!(to_vec(&report).unwrap(), bytes.clone());
        }
        let frame = Frame { kind, version: LinkQuery::VERSION, body: bytes.into() };
        if let Ok(Some(query)) = LinkQuery::from_frame(&frame) {
            prop_assert_eq!(query.kind(), kind);
        }
    }
}
