//! An encoding of traffic counts that can be added up without allocating. A query of a large
//! cluster adds a million of them.

use causeway_wire::telemetry::TrafficCounts;

fn totals(counts: &mut TrafficCounts) -> [&mut u64; 8] {
    [
        &mut counts.requests,
        &mut counts.failed_requests,
        &mut counts.shed_requests,
        &mut counts.connections,
        &mut counts.failed_connections,
        &mut counts.retries,
        &mut counts.bytes_to_server,
        &mut counts.bytes_to_client,
    ]
}

/// Encodes `counts`, without examples and waiting requests.
pub(crate) fn pack(counts: &mut TrafficCounts) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    totals(counts).into_iter().for_each(|total| put_varint(&mut bytes, *total));
    put_varint(&mut bytes, counts.latency.indexed().len() as u64);
    for &(index, count) in counts.latency.indexed() {
        bytes.push(index);
        put_varint(&mut bytes, count.into());
    }
    put_varint(&mut bytes, counts.spills.entries().len() as u64);
    for &(spill, calls) in counts.spills.entries() {
        bytes.push(spill.into());
        put_varint(&mut bytes, calls);
    }
    for failure in &counts.failures {
        put_varint(&mut bytes, failure.count);
        put_prefixed(&mut bytes, failure.reason.as_bytes());
    }
    bytes
}

/// A sum of packed and plain counts.
pub(crate) struct CountSum {
    pub(crate) plain: TrafficCounts,
    /// The latencies of packed counts, by bucket.
    buckets: [u32; 256],
}

impl Default for CountSum {
    fn default() -> Self {
        Self { plain: TrafficCounts::default(), buckets: [0; 256] }
    }
}

impl CountSum {
    /// Adds the result of [`pack`].
    pub(crate) fn add_packed(&mut self, mut bytes: &[u8]) {
        for total in totals(&mut self.plain) {
            *total = total.saturating_add(take_varint(&mut bytes));
        }
        for _ in 0..take_varint(&mut bytes) {
            let Some(&index) = bytes.split_off_first() else { return };
            let count = u32::try_from(take_varint(&mut bytes)).unwrap_or(u32::MAX);
            let bucket = &mut self.buckets[usize::from(index)];
            *bucket = bucket.saturating_add(count);
        }
        for _ in 0..take_varint(&mut bytes) {
            let Some(&spill) = bytes.split_off_first() else { return };
            self.plain.spills.record(spill.into(), take_varint(&mut bytes));
        }
        while !bytes.is_empty() {
            let count = take_varint(&mut bytes);
            let reason = take_prefixed(&mut bytes);
            self.plain.add_failure(&String::from_utf8_lossy(reason), count, "");
        }
    }

    pub(crate) fn finish(mut self) -> TrafficCounts {
        for (index, count) in (0..=u8::MAX).zip(&self.buckets).filter(|(_, count)| **count > 0) {
            self.plain.latency.add_to_bucket(index, *count);
        }
        self.plain
    }
}

/// Appends `value` as LEB128.
pub(crate) fn put_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
}

pub(crate) fn take_varint(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    let mut shift = 0;
    while let Some(&byte) = bytes.split_off_first() {
        value |= u64::from(byte & 0x7f).unbounded_shl(shift);
        shift += 7;
        if byte < 0x80 {
            break;
        }
    }
    value
}

/// Appends the length of `part`, and then `part`.
pub(crate) fn put_prefixed(bytes: &mut Vec<u8>, part: &[u8]) {
    put_varint(bytes, part.len() as u64);
    bytes.extend_from_slice(part);
}

pub(crate) fn take_prefixed<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(take_varint(bytes)).unwrap_or(usize::MAX);
    bytes.split_off(..length).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::cid::mix;

    #[test]
    fn packed_counts_add_up_like_plain_ones() {
        for seed in 0..500_u64 {
            let mut draws = seed << 32;
            let mut number = || {
                draws += 1;
                mix(draws) >> (mix(!draws) % 64)
            };
            let mut sum = CountSum::default();
            let mut expected = TrafficCounts::default();
            for _ in 0..seed % 6 {
                let mut counts = TrafficCounts::default();
                totals(&mut counts).into_iter().for_each(|total| *total = number());
                for _ in 0..number() % 200 {
                    let count = u32::try_from(number()).unwrap_or(u32::MAX).max(1);
                    counts.latency.add_to_bucket(number().to_le_bytes()[0], count);
                }
                for _ in 0..number() % 10 {
                    counts.add_failure(&format!("é-{}", number() % 12), number(), "");
                }
                for _ in 0..number() % 4 {
                    counts.spills.record((number().to_le_bytes()[0] % 18).into(), number());
                }
                expected.add(&counts);
                sum.add_packed(&pack(&mut counts));
            }
            assert_eq!(sum.finish(), expected, "seed {seed}");
        }
    }
}
