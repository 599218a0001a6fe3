//! Histograms with fixed buckets and plain counters.

/// The most buckets of any scale, including the one without an upper bound.
const BUCKETS: usize = 20;

/// The buckets of a histogram.
#[derive(Debug)]
pub(crate) struct BucketScale {
    /// Upper bounds, in the recorded unit; fewer than [`BUCKETS`].
    bounds: &'static [u64],
    /// Recorded units per exposed unit.
    divisor: f64,
}

/// Microseconds, exposed as seconds.
pub(crate) const RESPONSE_SECONDS: BucketScale = BucketScale {
    bounds: &[
        500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000, 10_000_000, 30_000_000,
    ],
    divisor: 1e6,
};

/// Microseconds, exposed as seconds: from 250 us (a peer in the same rack) to 4 s (about the
/// default timeout).
pub(crate) const CONNECT_SECONDS: BucketScale =
    BucketScale { bounds: &exponential::<15>(250, 2), divisor: 1e6 };

/// Microseconds, exposed as seconds: from 1 ms to 70 min.
pub(crate) const DURATION_SECONDS: BucketScale =
    BucketScale { bounds: &exponential::<12>(1_000, 4), divisor: 1e6 };

const fn exponential<const N: usize>(first: u64, factor: u64) -> [u64; N] {
    let mut bounds = [first; N];
    let mut at = 1;
    while at < N {
        bounds[at] = bounds[at - 1] * factor;
        at += 1;
    }
    bounds
}

/// Envoy's default buckets, in thousandths.
const ENVOY_BOUNDS: &[u64] = &[
    500,
    1_000,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    30_000_000,
    60_000_000,
    300_000_000,
    600_000_000,
    1_800_000_000,
    3_600_000_000,
];

/// Microseconds, exposed as milliseconds.
pub(crate) const ISTIO_MILLISECONDS: BucketScale =
    BucketScale { bounds: ENVOY_BOUNDS, divisor: 1e3 };

/// Bytes. Envoy uses the same bounds for every unit.
pub(crate) const ISTIO_BYTES: BucketScale = BucketScale {
    bounds: &[
        1, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000,
        600_000, 1_800_000, 3_600_000,
    ],
    divisor: 1.0,
};

/// Counts of values by bucket. Every call must pass the same scale.
#[derive(Clone, Debug, Default)]
pub(crate) struct BucketCounts {
    counts: [u64; BUCKETS],
    sum: u64,
}

impl BucketCounts {
    pub(crate) fn record(&mut self, scale: &BucketScale, value: u64) {
        self.counts[scale.bounds.partition_point(|bound| *bound < value)] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(total, count)| *total += count);
        self.sum = self.sum.saturating_add(other.sum);
    }

    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all values, in the exposed unit.
    pub(crate) fn sum(&self, scale: &BucketScale) -> f64 {
        self.sum as f64 / scale.divisor
    }

    /// The upper bound, in the exposed unit, and the count of each bucket.
    pub(crate) fn buckets(&self, scale: &BucketScale) -> Vec<(f64, u64)> {
        let bounds = scale.bounds.iter().map(|bound| *bound as f64 / scale.divisor);
        bounds.chain([f64::INFINITY]).zip(self.counts).collect()
    }
}
