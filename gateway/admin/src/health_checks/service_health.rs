//! Checks for local and imported services that have endpoints but no healthy one.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_model::{Health, ServiceName, SpiffeId, WorkloadId};

/// Maximum number of endpoints listed per service.
pub(super) const MAX_ENDPOINTS: usize = 3;
/// Maximum number of services that become causes.
const MAX_DESCRIBED: usize = 10_000;

/// The first services that are down, and their total count.
pub(super) struct DownServices<T> {
    first: Vec<T>,
    count: usize,
}

impl<T> Default for DownServices<T> {
    fn default() -> Self {
        Self { first: Vec::new(), count: 0 }
    }
}

impl<T> DownServices<T> {
    /// Counts a service. `describe` is only called if it will be listed.
    pub(super) fn add(&mut self, describe: impl FnOnce() -> T) {
        self.count += 1;
        if self.first.len() < MAX_DESCRIBED {
            self.first.push(describe());
        }
    }

    /// Counts the services that [`Self::each`] leaves out, if any.
    pub(super) fn gap(&self) -> Option<String> {
        let more = self.count - self.first.len();
        (more > 0).then(|| format!("{more} more services have no healthy endpoint"))
    }

    /// Splits the listed services into lists of one.
    pub(super) fn each(self) -> impl Iterator<Item = Self> {
        self.first.into_iter().map(|service| Self { first: vec![service], count: 1 })
    }

    /// The first listed service.
    pub(super) fn first(&self) -> Option<&T> {
        self.first.first()
    }

    /// Formats each listed service, followed by the number of omitted ones.
    fn describe(&self, describe_one: impl Fn(&T) -> String) -> String {
        let named: Vec<String> = self.first.iter().take(MAX_LISTED).map(describe_one).collect();
        let more = self.count - named.len();
        format!(
            "{}{}",
            named.join("; "),
            if more > 0 { format!("; and {more} more") } else { String::new() }
        )
    }
}

/// A local service that is down.
pub(super) struct DownService {
    pub(super) name: ServiceName,
    /// Total number of endpoints.
    pub(super) total: usize,
    /// The first few endpoints.
    pub(super) endpoints: Vec<DownEndpoint>,
}

/// An endpoint that accepts no requests.
pub(super) struct DownEndpoint {
    pub(super) workload: WorkloadId,
    pub(super) identity: SpiffeId,
    pub(super) health: Health,
    pub(super) host: Option<String>,
}

impl DownEndpoint {
    fn cause(&self) -> String {
        let Self { workload, identity, health, host } = self;
        let host = host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
        let cause = match health {
            Health::Draining => "it is shutting down",
            Health::Unhealthy | Health::Healthy => {
                "its application does not accept connections, or fails its health check"
            }
        };
        format!("workload {workload} of {identity}{host}: {cause}")
    }
}

/// Checks the local services.
pub(super) fn local(down: &DownServices<DownService>) -> CheckResult {
    const NAME: &str = "services";
    if down.count == 0 {
        return ok(NAME, "every service that has endpoints has a healthy one");
    }
    let seen = down
        .describe(|service| format!("{}: 0 of {} endpoints healthy", service.name, service.total));
    let cause = down.describe(|service| {
        let why: Vec<String> = service.endpoints.iter().map(DownEndpoint::cause).collect();
        format!("{}: {}", service.name, why.join(", "))
    });
    let fix = "check that the application is running and listens on the address in its sidecar's \
        --serve, and read its log; the sidecar's log shows the address and the error";
    warning(NAME, seen, cause, fix)
}

/// An imported service that is down.
pub(super) struct DownImport {
    pub(super) name: ServiceName,
    pub(super) cluster: String,
    /// Total number of endpoints.
    pub(super) total: u32,
}

/// Checks the imported services.
pub(super) fn imported(down: &DownServices<DownImport>) -> CheckResult {
    const NAME: &str = "imported services";
    if down.count == 0 {
        return ok(NAME, "every imported service that has endpoints has a healthy one");
    }
    let seen = down.describe(|DownImport { name, cluster, total }| {
        format!("{name} of {cluster}: 0 of {total} endpoints healthy")
    });
    let mut clusters: Vec<&str> =
        down.first.iter().take(MAX_LISTED).map(|import| import.cluster.as_str()).collect();
    clusters.dedup();
    let clusters = clusters.join(", ");
    let cause = format!(
        "their applications in {clusters} do not accept connections, fail their health checks, or \
         are shutting down"
    );
    let fix = format!("run `causeway check` in {clusters} to list the workloads");
    warning(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    fn service(n: u64, health: Health) -> DownService {
        let identity = "spiffe://iad.mesh/ns/shop/sa/orders".parse().unwrap();
        let endpoints =
            vec![DownEndpoint { workload: WorkloadId(n), identity, health, host: None }];
        DownService { name: format!("s{n}.shop").parse().unwrap(), total: 1, endpoints }
    }

    #[test]
    fn a_service_without_a_healthy_endpoint_is_reported_with_the_cause() {
        assert_eq!(local(&DownServices::default()).state, CheckState::Ok);
        let mut down = DownServices::default();
        down.add(|| service(1, Health::Unhealthy));
        down.add(|| service(2, Health::Draining));
        let check = local(&down);
        assert_eq!(check.state, CheckState::Warning);
        assert_eq!(
            check.seen,
            "s1.shop: 0 of 1 endpoints healthy; s2.shop: 0 of 1 endpoints healthy"
        );
        let cause = check.cause.unwrap();
        assert!(
            cause.starts_with(
                "s1.shop: workload 0000000000000001 of \
                spiffe://iad.mesh/ns/shop/sa/orders: its application does not accept"
            ),
            "{cause}"
        );
        assert!(cause.ends_with("it is shutting down"), "{cause}");
        (3..=20).for_each(|n| down.add(|| service(n, Health::Unhealthy)));
        assert!(local(&down).seen.ends_with("s8.shop: 0 of 1 endpoints healthy; and 12 more"));
    }

    #[test]
    fn an_imported_service_is_reported_with_its_cluster() {
        let mut down = DownServices::default();
        assert_eq!(imported(&down).state, CheckState::Ok);
        down.add(|| DownImport {
            name: "inv.shop".parse().unwrap(),
            cluster: "phx".to_owned(),
            total: 1,
        });
        let check = imported(&down);
        assert_eq!(
            (check.state.as_str(), check.seen.as_str()),
            ("warning", "inv.shop of phx: 0 of 1 endpoints healthy")
        );
        assert!(check.cause.unwrap().contains("in phx do not accept connections"));
    }
}
