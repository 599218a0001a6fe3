//! Command-line arguments.

use clap::{Parser, ValueEnum};
use std::path::{Path, PathBuf};

/// A benchmark scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// The federation importer, fed with frames from linked clusters
    Imports,
    /// A real gateway with the same links, and one sidecar
    Gateway,
    /// The presence core
    Workloads,
    /// Three gateways with many sidecars: a cold start, replacements and a killed gateway
    #[value(alias = "subscribers")]
    Sidecars,
    /// Propagation of a change in one cluster to the sidecars of another
    Visibility,
    /// Registry writes
    Writes,
    /// Leader election after the leader is killed
    Election,
}

impl Scenario {
    /// Its name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Imports => "imports",
            Self::Gateway => "gateway",
            Self::Workloads => "workloads",
            Self::Sidecars => "sidecars",
            Self::Visibility => "visibility",
            Self::Writes => "writes",
            Self::Election => "election",
        }
    }
}

/// Measures the registry at scale and prints a table.
#[derive(Clone, Debug, Parser)]
#[command(name = "causeway-bench-scale")]
pub(crate) struct Args {
    /// Linked clusters
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=900))]
    pub(crate) clusters: u32,
    /// Services of each linked cluster
    #[arg(
        long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(10..=10_000)
    )]
    pub(crate) services: u64,
    /// Gateways per linked cluster that send its exports; one run per value
    #[arg(
        long, value_delimiter = ',', default_values_t = [1, 3],
        value_parser = clap::value_parser!(u64).range(1..=16)
    )]
    pub(crate) gateways: Vec<u64>,
    /// Seconds over which the gateways of linked clusters connect; 0 means all at once
    #[arg(long, default_value_t = 0)]
    pub(crate) spread: u64,
    /// Workloads of one cluster
    #[arg(
        long, default_value_t = 100_000,
        value_parser = clap::value_parser!(u64).range(100..=100_000)
    )]
    pub(crate) workloads: u64,
    /// Simulated sidecars of one cluster; one run per value
    #[arg(
        long, value_delimiter = ',', default_values_t = [100, 1_000, 10_000],
        value_parser = clap::value_parser!(u32).range(50..=50_000)
    )]
    pub(crate) sidecars: Vec<u32>,
    /// Sidecars that may be starting at the same time; their handshakes share this machine's cores
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) starting: u32,
    /// Duration of each phase in which sidecars are replaced, in seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) churn_seconds: u64,
    /// Changes of each kind to time
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..))]
    pub(crate) changes: u32,
    /// Duration of each write load, in seconds
    #[arg(long, default_value_t = 10)]
    pub(crate) seconds: u64,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) kills: u32,
    /// Run only these scenarios
    #[arg(long, value_delimiter = ',')]
    only: Vec<Scenario>,
    /// Exit with 1 when a goal is missed
    #[arg(long)]
    pub(crate) check: bool,
    /// Also write the results to a file
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// The binary under test; defaults to the one that deploy/build made
    #[arg(long, value_name = "FILE")]
    causeway: Option<PathBuf>,
    /// Run this scenario in this process
    #[arg(long, hide = true)]
    pub(crate) inside: Option<Scenario>,
}

impl Args {
    /// The scenarios to run.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let all = Scenario::value_variants().iter().copied();
        all.filter(|scenario| self.only.is_empty() || self.only.contains(scenario)).collect()
    }

    /// The binary under test.
    pub(crate) fn causeway(&self) -> PathBuf {
        let path = self.causeway.clone().unwrap_or_else(|| {
            let own = std::env::current_exe().expect("the path of this executable");
            own.with_file_name("../dist/causeway")
        });
        assert!(path.is_file(), "{}: no such file: run deploy/build first", path.display());
        path
    }

    /// The arguments of a child process that runs one scenario and writes its results to `file`.
    pub(crate) fn again(&self, scenario: Scenario, file: &Path) -> Vec<String> {
        let sidecars: Vec<String> = self.sidecars.iter().map(ToString::to_string).collect();
        let gateways: Vec<String> = self.gateways.iter().map(ToString::to_string).collect();
        [
            ("--clusters", self.clusters.to_string()),
            ("--services", self.services.to_string()),
            ("--gateways", gateways.join(",")),
            ("--spread", self.spread.to_string()),
            ("--workloads", self.workloads.to_string()),
            ("--sidecars", sidecars.join(",")),
            ("--starting", self.starting.to_string()),
            ("--churn-seconds", self.churn_seconds.to_string()),
            ("--changes", self.changes.to_string()),
            ("--seconds", self.seconds.to_string()),
            ("--kills", self.kills.to_string()),
            ("--inside", scenario.name().to_owned()),
            ("--json", file.display().to_string()),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inner_run_has_the_sizes_of_the_outer_one() {
        let args = Args::parse_from([
            "bench",
            "--clusters",
            "7",
            "--kills",
            "3",
            "--gateways",
            "2",
            "--only",
            "writes,election",
        ]);
        assert_eq!(args.scenarios(), [Scenario::Writes, Scenario::Election]);
        let again = args.again(Scenario::Writes, Path::new("/x"));
        let inner = Args::parse_from(std::iter::once("bench".to_owned()).chain(again));
        assert_eq!((inner.clusters, inner.kills, inner.gateways), (7, 3, vec![2]));
        assert_eq!((inner.inside, inner.workloads), (Some(Scenario::Writes), args.workloads));
    }
}
