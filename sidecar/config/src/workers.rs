//! The `[workers]` table.

use causeway_runtime::config::setting::{optional, value};
use causeway_runtime::workers::MAX_WORKERS;
use causeway_runtime::{ConfigSection, settings};

settings! {
    /// How many threads proxy traffic.
    #[derive(Eq)]
    pub struct WorkersConfig {
        /// Threads that proxy traffic from the start.
        pub min: u16 = value("N", 1).range(1, 16),
        /// The most threads under load [default: the CPU limit in whole cores, up to 16].
        ///
        /// One is added when the others are saturated.
        pub max: Option<u16> = optional("N"),
    }
    then check;
}

impl WorkersConfig {
    fn check(&self, section: &ConfigSection) {
        if self.max.is_some_and(|max| max < self.min || usize::from(max) > MAX_WORKERS) {
            let min = self.min;
            section.reject(
                "max",
                format!("expected an integer from workers.min ({min}) to {MAX_WORKERS}"),
            );
        }
    }

    /// The most workers for this process.
    pub fn limit(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.max.map_or_else(cores, usize::from).max(self.min.into()).min(MAX_WORKERS)
    }
}
