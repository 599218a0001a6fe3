//! Power of two choices: draws two candidates and compares their costs.

/// Latency differences up to this value are noise, in seconds.
const LATENCY_NOISE: f64 = 0.002;
/// Costs within this ratio are equal.
const EQUAL_COST_RATIO: f64 = 2.0;

/// The cost of giving a candidate one more connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndpointCost {
    /// Estimated latency, in seconds.
    pub(crate) latency: f64,
    /// Open connections, including the new one, divided by weight.
    pub(crate) load: f64,
    /// Total connections assigned, divided by weight.
    pub(crate) served: f64,
}

impl EndpointCost {
    /// Whether this cost is lower than `other`. On a tie, the candidate that has served less wins.
    pub(crate) fn beats(&self, other: &Self) -> bool {
        let ratio =
            ratio(self.latency, other.latency, LATENCY_NOISE) * ratio(self.load, other.load, 0.0);
        if ratio == 1.0 { self.served < other.served } else { ratio < 1.0 }
    }
}

/// Whether `latency` is significantly worse than `best`.
pub(crate) fn is_worse(latency: f64, best: f64) -> bool {
    ratio(latency, best, LATENCY_NOISE) > 1.0
}

/// The ratio of `one` to `other`, or 1 if they count as equal.
#[expect(clippy::float_cmp, reason = "equal values may be 0, which cannot be a divisor")]
fn ratio(one: f64, other: f64, noise: f64) -> f64 {
    if one == other || (one - other).abs() <= noise {
        return 1.0;
    }
    let ratio = one / other;
    if ratio > 1.0 / EQUAL_COST_RATIO && ratio < EQUAL_COST_RATIO { 1.0 } else { ratio }
}

/// Draws two distinct indices by weight. Returns the same index twice if only one weight is
/// positive, and `None` if none is.
pub(crate) fn draw_pair(weights: &[f64], random: [f64; 2]) -> Option<(usize, usize)> {
    let first = draw_one(weights, None, random[0])?;
    Some((first, draw_one(weights, Some(first), random[1]).unwrap_or(first)))
}

fn draw_one(weights: &[f64], without: Option<usize>, random: f64) -> Option<usize> {
    let open =
        || weights.iter().enumerate().filter(|(at, weight)| Some(*at) != without && **weight > 0.0);
    let mut left = random * open().map(|(_, weight)| weight).sum::<f64>();
    for (at, weight) in open() {
        left -= weight;
        if left < 0.0 {
            return Some(at);
        }
    }
    // rounding may leave a remainder
    open().next_back().map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cost(latency: f64, load: f64, served: f64) -> EndpointCost {
        EndpointCost { latency, load, served }
    }

    #[test]
    fn ties_are_broken_by_past_selections() {
        let a = cost(0.010, 1.0, 3.0);
        let b = cost(0.019, 1.9, 4.0);
        assert!(a.beats(&b) && !b.beats(&a));
        let b = cost(0.019, 1.9, 2.0);
        assert!(!a.beats(&b) && b.beats(&a));
        // A latency difference this small is noise.
        assert!(cost(0.0022, 1.0, 1.0).beats(&cost(0.0003, 1.0, 2.0)));
    }

    #[test]
    fn a_slow_or_busy_endpoint_loses() {
        assert!(cost(0.005, 1.0, 9.0).beats(&cost(0.050, 1.0, 1.0)));
        assert!(cost(0.005, 1.0, 9.0).beats(&cost(0.005, 2.0, 1.0)));
        // ten times faster, but with thirty times the load
        assert!(cost(0.050, 1.0, 9.0).beats(&cost(0.005, 30.0, 1.0)));
        assert!(cost(0.0, 1.0, 9.0).beats(&cost(0.050, 1.0, 1.0)));
    }

    proptest! {
        #[test]
        fn two_distinct_endpoints_are_drawn(
            weights in prop::collection::vec(0.0f64..1000.0, 0..20), a in 0.0f64..1.0,
            b in 0.0f64..1.0
        ) {
            let open = weights.iter().filter(|weight| **weight > 0.0).count();
            match draw_pair(&weights, [a, b]) {
                None => prop_assert_eq!(open, 0),
                Some((first, second)) => {
                    prop_assert!(weights[first] > 0.0 && weights[second] > 0.0);
                    prop_assert_eq!(first == second, open == 1);
                }
            }
        }

        #[test]
        fn cost_comparison_is_asymmetric(
            a in (0.0f64..1.0, 0.01f64..9.0, 0.0f64..9.0),
            b in (0.0f64..1.0, 0.01f64..9.0, 0.0f64..9.0)
        ) {
            let a = cost(a.0, a.1, a.2);
            let b = cost(b.0, b.1, b.2);
            prop_assert!(!(a.beats(&b) && b.beats(&a)));
        }
    }
}
