//! How much traffic data is kept for a cluster of a given size.

/// The limits stop growing at this many services or sidecars.
const MAX_SIZE: usize = 20_000;

/// The limits of a [`crate::TrafficStore`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesLimits {
    /// Maximum number of edges, of endpoints, and of routes and paths.
    pub(crate) series: usize,
    /// Maximum number of edges and endpoints, and of routes and paths, that one identity may add.
    pub(crate) per_identity: usize,
    /// Maximum memory of finished intervals. Beyond it, the oldest are dropped early. Routes and
    /// paths get half as much on top.
    pub(crate) bytes: usize,
}

impl SeriesLimits {
    /// The limits for a cluster with `size` services or sidecars.
    pub(crate) fn for_size(size: usize) -> Self {
        let size = size.min(MAX_SIZE);
        Self {
            series: 16_384 + 8 * size,
            // one identity may run on every host and call every service
            per_identity: 2_048 + 2 * size,
            bytes: (64 << 20) + 8_192 * size,
        }
    }
}
